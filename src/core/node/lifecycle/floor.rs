//! The floor: a node replays the entries of every version, but serves only from the version of the previous release.
//!
//! Code that serves requests therefore knows one version, and only the replay keeps the old rules. While the applied
//! version is below the floor, all requests wait:
//!
//! * **A leader** appends the upgrade as soon as it has applied an entry of its own term. Every peer that passes the
//!   handshake supports the floor, so this upgrade needs only a majority. It keeps the feature level of a user's state.
//! * **A new cluster** has no older build to return to. Its leader therefore goes straight to the newest version and
//!   feature level that the founders support, as far as it has met them.
//! * **A follower** waits for that entry. A leader of the previous release appends none by itself, because it serves at the
//!   version before the floor. So if the follower has caught up with such a leader, the entry is *overdue*. The follower
//!   then asks its operator for the upgrade, and refers its clients to the leader. With any other leader the entry is only
//!   late, as when disks stall, and the requests go on waiting.

use alloc::format;
use alloc::string::String;

use crate::node::context::Situation;
use crate::node::network::links::Links;
use crate::node::outbox::Outbox;
use crate::raft::{EntryKind, LogIndex, OLDEST_SERVED, Recovered, Stamp, Version};
use crate::replica::{Replica, Request, StateMachine, Tag};
use crate::storage::has_skipped;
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
    holds_requests: bool,
    proposal: Option<Tag>,
    /// The earliest time of the next proposal. The replica may refuse a proposal within the same step.
    proposes_at: Micros,
    /// The rounds of housekeeping for which this follower has been caught up with a leader of the previous release.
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

    #[cfg(test)]
    pub(super) const fn is_new(&self) -> bool {
        self.is_new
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

    #[inline]
    pub(in crate::node) const fn holds_requests(&self) -> bool {
        self.holds_requests
    }

    #[cfg(test)]
    pub(in crate::node) const fn set_holding(&mut self, holds_requests: bool) {
        self.holds_requests = holds_requests;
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
    const fn count_round(&mut self, waits_in_vain: bool) -> bool {
        self.rounds = if self.is_below && waits_in_vain { self.rounds.saturating_add(1) } else { 0 };
        self.rounds == PATIENCE
    }

    /// Takes note of whether the `recovered` log, which ends at `last`, is that of a cluster without any command. A cluster
    /// that was founded from an export is new too.
    pub(in crate::node) fn note_start(&mut self, recovered: &Recovered, last: LogIndex, has_database: bool) {
        let kinds = recovered.entries.iter().map(|it| it.kind);
        let of_raft = kinds.filter(|it| !matches!(it, EntryKind::Command | EntryKind::Configuration));
        self.is_new = match &recovered.snapshot {
            None => last == 1 + of_raft.count() as u64,
            Some(snapshot) => {
                has_database
                    // Only the snapshot from an export has no timestamp.
                    && snapshot.stamp == Stamp::default()
                    && !planted!("cluster-from-an-export-is-not-raised")
            }
        };
    }

    /// Returns whether the node has yet to [approach](Self::approach) the floor.
    #[inline]
    pub(in crate::node) const fn is_due(&self) -> bool {
        self.is_below
    }

    /// Notices that the node has reached the floor, or lets a leader propose the upgrade.
    #[cold]
    pub(in crate::node) fn approach<S: StateMachine>(
        &mut self,
        node: &Situation,
        links: &Links,
        replica: Option<&Replica<S>>,
        out: &mut Outbox<S>,
    ) {
        let (applied, now) = (replica.map_or(Version::FIRST, Replica::version), node.now.mono);
        self.follow(applied, node.leads());
        let Floor { is_below, proposal, proposes_at, .. } = *self;
        if !is_below || !node.leads() || proposal.is_some() || now < proposes_at {
            return;
        }
        // An earlier leader may have raised the feature level, which this upgrade must not lower again.
        let Some(replica) = replica.filter(|it| it.applied().term == node.term) else { return };
        if replica.raft().raised().is_some_and(|it| it.covers(&self.version)) {
            return;
        }
        let met = replica.raft().configuration().members.keys().filter_map(|id| links.incarnation(*id));
        let newest = node.options.hosted.map_or(node.can_do(), |first| node.can_do().common(first));
        let common = met.fold(newest, |common, it| common.common(it.announcement.can_do));
        let target = self.target(applied, common);
        if !self.is_new && !has_skipped(replica.applied().index) && proposes_at == 0 {
            out.warn(format!(
                "this leader upgrades the cluster from version {applied} to {target}, because its build serves no \
                 earlier version; releases before 0.2.0 then refuse the directories"
            ));
        }
        self.proposal =
            Some(out.submit(Request::Raise(target), now.saturating_add(node.config.request_timeout)));
        self.proposes_at = now.saturating_add(node.config.raft.heartbeat_interval);
    }

    /// Warns once if this follower has waited in vain for the upgrade.
    pub(in crate::node) fn housekeep<S: StateMachine>(
        &mut self,
        node: &Situation,
        links: &Links,
        replica: Option<&Replica<S>>,
        out: &mut Outbox<S>,
    ) {
        let applied = replica.map_or(Version::FIRST, Replica::version);
        let leader = node.leader.filter(|_| !node.leads()).and_then(|it| links.incarnation(it));
        // A leader of the previous release upgrades a new cluster by itself too.
        let is_left_to_operator = applied != Version::FIRST
            && leader.is_some_and(|it| it.announcement.can_do.cluster == OLDEST_SERVED);
        let has_caught_up = replica.is_some_and(|it| it.applied().term == node.term);
        if self.count_round(is_left_to_operator && has_caught_up) {
            out.warn(format!("this node serves no requests, because {}", self.explain(applied, node)));
        }
    }

    /// Says why a node whose upgrade is overdue does not serve, and what to do.
    pub(in crate::node) fn explain(&self, applied: Version, node: &Situation) -> String {
        format!(
            "its cluster is at version {applied}, and its build serves only from version {}; {} before you restart another node",
            self.version,
            node.options.advice.upgrading()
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
