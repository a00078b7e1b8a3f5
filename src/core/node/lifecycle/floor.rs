//! The floor: a node replays the entries of every version, but serves only from the version of the previous release.
//!
//! Code that serves requests therefore knows one version, and only the replay keeps the old rules. While the applied
//! version is below the floor, all requests wait:
//!
//! * **A leader** appends the upgrade as soon as it has applied an entry of its own term. Every peer that passes the
//!   handshake supports the floor, so this upgrade needs only a majority. It keeps the feature level of a user's state.
//! * **A new cluster** has no older build to return to. Its leader therefore goes straight to the newest version and
//!   feature level that the founders support, as far as it has met them.
//! * **A follower** waits for that entry. A leader of the previous release appends none by itself. So if the follower has
//!   caught up and the entry is *overdue*, it asks its operator for the upgrade, and refers its clients to the leader.

use alloc::format;
use alloc::string::String;

use crate::node::{Actions, Node};
use crate::raft::{EntryKind, LogIndex, OLDEST_SERVED, Recovered, Version};
use crate::replica::{self, Exported, Request, StateMachine, Tag};
use crate::time::Micros;

/// The rounds of housekeeping after which a follower that has caught up no longer expects the upgrade.
const PATIENCE: u8 = 2;

/// How far a node is from the floor.
#[derive(Debug)]
pub(in crate::node) struct Floor {
    version: Version,
    is_below: bool,
    /// Whether the cluster had no command when this node started.
    is_new: bool,
    /// Whether this node leads below the floor, and so holds back the requests of its peers and its own commands.
    pub(in crate::node) holds_requests: bool,
    proposal: Option<Tag>,
    /// The earliest time of the next proposal. The replica may refuse a proposal within the same step.
    proposes_at: Micros,
    /// The rounds of housekeeping for which this follower has been caught up, but below the floor.
    rounds: u8,
}

impl Floor {
    /// Returns the floor for a state that serves from the feature level `oldest_level`.
    pub(in crate::node) const fn new(oldest_level: u64) -> Self {
        Self {
            version: Version::new(OLDEST_SERVED, oldest_level),
            is_below: true,
            is_new: false,
            holds_requests: false,
            proposal: None,
            proposes_at: 0,
            rounds: 0,
        }
    }

    /// Returns the floor of a build that still serves at `version`, as the previous release does.
    #[cfg(test)]
    pub(in crate::node) const fn at(version: Version) -> Self {
        Self { version, ..Self::new(0) }
    }

    /// Returns whether the node has not applied the upgrade to the floor yet.
    #[inline]
    pub(in crate::node) fn is_below(&self) -> bool {
        self.is_below && !planted!("call-overtakes-the-first-upgrade")
    }

    /// Returns whether this follower has waited in vain for that upgrade.
    pub(in crate::node) const fn is_overdue(&self) -> bool {
        self.is_below && self.rounds >= PATIENCE
    }

    pub(super) const fn note_new_cluster(&mut self) {
        self.is_new = true;
    }

    /// Returns whether `tag` identifies this node's proposal, which has ended then.
    pub(in crate::node) fn end_proposal(&mut self, tag: Tag) -> bool {
        self.proposal.take_if(|it| *it == tag).is_some()
    }

    /// Takes note of the `applied` version, and of whether the node `leads`.
    fn follow(&mut self, applied: Version, leads: bool) {
        self.is_below = !applied.covers(&self.version);
        self.holds_requests = self.is_below() && leads;
    }

    /// Returns the version to which a leader raises a cluster from the version `applied`. `common` is the newest version
    /// that the members support.
    fn target(&self, applied: Version, common: Version) -> Version {
        let is_new = self.is_new && applied == Version::FIRST;
        self.version.at_least(if is_new { common } else { applied })
    }

    /// Counts a round of housekeeping. Returns whether the upgrade has become overdue with it.
    const fn count_round(&mut self, has_caught_up: bool) -> bool {
        self.rounds = if self.is_below && has_caught_up { self.rounds.saturating_add(1) } else { 0 };
        self.rounds == PATIENCE
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns whether the `recovered` log, which ends at `last`, is that of a cluster without any command. A cluster
    /// that was founded from an export is new too.
    pub(super) fn is_new_cluster(&self, recovered: &Recovered, last: LogIndex) -> bool {
        let Some(snapshot) = &recovered.snapshot else {
            let kinds = recovered.entries.iter().map(|it| it.kind);
            let of_raft = kinds.filter(|it| !matches!(it, EntryKind::Command | EntryKind::Configuration));
            return last == 1 + of_raft.count() as u64;
        };
        self.has_database()
            && snapshot.id.last == Exported::FOUNDING
            && !planted!("cluster-from-an-export-is-not-raised")
    }

    /// Notices that the node has reached the floor, or lets a leader propose the upgrade.
    #[inline]
    pub(in crate::node) fn tend_floor(&mut self, out: &mut Actions<S>) {
        if self.floor.is_below {
            self.approach_floor(out);
        }
    }

    #[cold]
    fn approach_floor(&mut self, out: &mut Actions<S>) {
        let (applied, now) = (self.version(), self.now.mono);
        self.floor.follow(applied, self.leads());
        let Floor { is_below, proposal, proposes_at, .. } = self.floor;
        if !is_below || !self.leads() || proposal.is_some() || now < proposes_at {
            return;
        }
        // An earlier leader may have raised the feature level, which this upgrade must not lower again.
        let Some(replica) = self.replica().filter(|it| it.applied().term == self.term) else { return };
        if replica.raft().raised().is_some_and(|it| it.covers(&self.floor.version)) {
            return;
        }
        let met = replica.raft().configuration().members.keys().filter_map(|id| self.links.incarnation(*id));
        let common = met.fold(self.can_do(), |common, it| common.common(it.announcement.can_do));
        let target = self.floor.target(applied, common);
        if !self.floor.is_new && proposes_at == 0 {
            out.warn(format!(
                "this leader upgrades the cluster from version {applied} to {target}, because its build serves no \
                 earlier version; releases before 0.1.9 then refuse the directories"
            ));
        }
        let (tag, request) = (self.requests.tag(), Request::Raise(target));
        let deadline = now.saturating_add(self.config.request_timeout);
        self.inbox.push(replica::Event::Request { tag, client: 0, deadline, request });
        self.floor.proposal = Some(tag);
        self.floor.proposes_at = now.saturating_add(self.config.raft.heartbeat_interval);
    }

    /// Warns once if this follower has waited in vain for the upgrade.
    pub(in crate::node) fn housekeep_floor(&mut self, out: &mut Actions<S>) {
        let follows = self.leader.is_some() && !self.leads();
        let is_current = |it: &replica::Replica<S>| it.applied().term == self.term;
        let has_caught_up = follows && self.replica().is_some_and(is_current);
        if self.floor.count_round(has_caught_up) {
            out.warn(format!("this node serves no requests, because {}", self.explain_floor()));
        }
    }

    /// Says why a node whose upgrade is overdue does not serve, and what to do.
    pub(in crate::node) fn explain_floor(&self) -> String {
        format!(
            "its cluster is at version {}, and its build serves only from version {}; {} before you restart another node",
            self.version(),
            self.floor.version,
            self.options.advice.upgrading()
        )
    }
}

#[test]
fn only_a_new_cluster_gets_a_higher_feature_level_than_the_floor_has() {
    let (newest, floor) = (Version::new(OLDEST_SERVED + 1, 7), |level| Version::new(OLDEST_SERVED, level));
    for (is_new, applied, expected) in [
        (true, Version::FIRST, newest),
        (true, Version::new(9, 0), floor(2)),
        (false, Version::FIRST, floor(2)),
        (false, Version::new(9, 5), floor(5)),
    ] {
        assert_eq!(Floor { is_new, ..Floor::new(2) }.target(applied, newest), expected);
    }
}
