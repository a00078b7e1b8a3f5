//! The node's side: a pure machine that decides whether a node waits, founds, applies, serves or halts.
//!
//! This file has the machine's state, and what the node asks for. `choice.rs` chooses a cluster, `founding.rs` founds
//! one, `greeting.rs` judges handshakes, and `refusals.rs` decides on halts.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::choice::{Choice, Evidence, Past, is_akin};
use super::founding::Founding;
use super::refusals::Refusals;
use super::settings::Settings;
use crate::codec::card::{Card, Memory};
use crate::codec::letter::{Application, Terms, Wish};
use crate::node::network::links::LONGEST_PAUSE;
use crate::raft::{Configuration, DiskId, LogIndex, NodeId, Version};
use crate::storage::ClusterId;
use crate::time::Micros;

/// The time within which a cluster calls a missing member.
pub(super) const LISTENING: Micros = LONGEST_PAUSE + 500_000;

/// The time for which a new cluster yields to an older one. It is limited, so that a wrong address in another
/// cluster cannot stop a cluster that is in use.
const PROBATION: Micros = 600_000_000;

/// The number of listed peers from which a node does not warn of members beyond its list.
const SAFE_LIST: usize = 3;

/// What a member knows from its log and its links.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Log<'a> {
    /// The membership at the index `commit`.
    pub(in crate::node) committed: &'a Configuration,
    pub(in crate::node) commit: LogIndex,
    pub(in crate::node) has_leader: bool,
    /// Whether the node has had no leader for a long time.
    pub(in crate::node) is_cut_off: bool,
    /// Whether the node has seen its own removal since its start.
    pub(in crate::node) was_removed: bool,
}

/// What a node lacks of the place that its settings ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Lack {
    Membership,
    Address,
    /// A vote, or for a permanent learner the absence of one.
    Role,
}

/// A new cluster that may turn out to be the second at its addresses.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Probation {
    /// The members with which the cluster was founded. The settings may have changed since.
    members: Vec<NodeId>,
    until: Micros,
    /// The time until which a call has only lost a race with the founding.
    race_until: Option<Micros>,
}

/// The state of the node's side.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::node) struct Standing {
    pub(super) settings: Arc<Settings>,
    pub(super) past: Past,
    pub(super) disk: DiskId,
    /// `None` while the directory is empty.
    pub(super) cluster: Option<ClusterId>,
    pub(in crate::node) founding: Founding,
    pub(super) evidence: Evidence,
    pub(super) refusals: Refusals,
    /// The time before which this founder does not found.
    listens_until: Option<Micros>,
    probation: Option<Probation>,
    was_member: bool,
    /// Whether the node has all that it will get, so that it asks for no other address or role.
    pub(super) is_settled: bool,
    is_leaving: bool,
}

impl Standing {
    /// Returns the state of a node that has not read its directory yet.
    pub(in crate::node) fn new(settings: Settings) -> Self {
        Self {
            founding: Founding::new(&settings),
            settings: Arc::new(settings),
            past: Past::default(),
            disk: DiskId(0),
            cluster: None,
            evidence: Evidence::default(),
            refusals: Refusals::default(),
            listens_until: None,
            probation: None,
            was_member: false,
            is_settled: false,
            is_leaving: false,
        }
    }

    pub(in crate::node) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Records files of an earlier disk, and the cluster that they name. Such a node founds no empty cluster.
    pub(in crate::node) fn remember(&mut self, home: Option<u64>, is_in_database: bool) {
        self.past.has_old_files = true;
        if is_in_database && home.is_some() {
            self.past.homes.clear();
        }
        self.past.homes.extend(home.filter(|_| !planted!("old-files-name-no-cluster")));
        self.past.is_in_database |= is_in_database;
        if !planted!("damaged-node-founds-a-cluster") {
            self.founding.wait_to_be_added();
        }
    }

    /// Records the `disk` from which such files come.
    pub(in crate::node) fn remember_disk(&mut self, disk: u64) {
        self.past.disks.push(disk);
    }

    /// Starts with an empty `disk`.
    pub(in crate::node) fn begin_empty(&mut self, disk: DiskId, now: Micros) {
        let settings = &self.settings;
        self.disk = disk;
        self.founding.learn(settings.id, disk, None);
        if !settings.may_found {
            self.founding.wait_to_be_added();
        } else if settings.repairs && !planted!("repairing-founder-does-not-listen") {
            self.listens_until = Some(now.saturating_add(LISTENING)).filter(|_| !self.founding.is_joining());
        }
    }

    /// Starts, or goes on, with a `disk` that belongs to `cluster`.
    pub(in crate::node) fn begin_formed(&mut self, disk: DiskId, cluster: ClusterId) {
        self.disk = disk;
        self.cluster = Some(cluster);
        self.founding.learn(self.settings.id, disk, Some(cluster));
        self.evidence = Evidence::default();
        self.refusals = Refusals::default();
    }

    /// Lets an older cluster claim this founder of a cluster of `members`, which has no command yet.
    pub(in crate::node) fn begin_probation(&mut self, members: Vec<NodeId>, has_founded: bool, now: Micros) {
        let race_until = has_founded.then(|| now.saturating_add(LISTENING));
        self.probation = Some(Probation { members, until: now.saturating_add(PROBATION), race_until });
    }

    /// Lets time pass. Call this before each other input.
    pub(in crate::node) fn elapse(&mut self, now: Micros) {
        self.listens_until.take_if(|at| *at <= now);
        self.probation.take_if(|it| it.until <= now);
        if let Some(probation) = &mut self.probation {
            probation.race_until.take_if(|at| *at <= now);
        }
        self.evidence.elapse(now);
    }

    /// Returns whether the first seconds after an empty start or a founding are not over yet.
    #[cfg(test)]
    pub(super) fn is_young(&self) -> bool {
        self.listens_until.is_some() || self.probation.as_ref().is_some_and(|it| it.race_until.is_some())
    }

    /// Returns the time at which an empty founder has listened for long enough.
    pub(in crate::node) const fn wake_at(&self) -> Option<Micros> {
        self.listens_until
    }

    /// Records the `card` of a node that has called, or has answered at the address `dialled`.
    pub(in crate::node) fn hear(&mut self, card: &Card, dialled: Option<&str>, now: Micros) {
        if self.cluster.is_none() {
            self.evidence.hear(&self.settings, &self.past, card, dialled, now);
            // A cluster of release 0.1.9 without a name sends no refusal that would keep this node from founding.
            let is_being_named = card.name.is_none() && is_akin(&self.settings, card);
            if is_being_named && card.cluster.is_some() && card.leader.is_some() {
                self.give_up_founding();
            }
        }
    }

    /// Records that nobody has answered at `address`.
    pub(in crate::node) fn miss(&mut self, address: &str, now: Micros) {
        if self.cluster.is_none() {
            self.evidence.miss(&self.settings, address, now);
        }
    }

    /// Returns the cluster that this node may found now, and its first membership.
    pub(in crate::node) fn may_found(&self) -> Option<(ClusterId, Configuration)> {
        let is_ready = self.cluster.is_none() && !self.founding.is_joining() && self.listens_until.is_none();
        self.founding.first_configuration().filter(|_| is_ready)
    }

    /// Turns an empty founder into a node that joins, because a cluster exists at its addresses.
    pub(in crate::node) fn give_up_founding(&mut self) {
        if self.cluster.is_none() {
            self.founding.wait_to_be_added();
            self.listens_until = None;
        }
    }

    /// Returns the choice of a node that has an empty directory, and founds no cluster.
    pub(in crate::node) fn choice(&self) -> Option<Choice> {
        let is_seeking = self.cluster.is_none() && self.founding.is_joining();
        is_seeking.then(|| self.evidence.choice(&self.settings, &self.past))
    }

    /// Returns the cluster that this node belongs to, or has chosen.
    pub(in crate::node) fn meant_cluster(&self) -> Option<ClusterId> {
        match self.choice() {
            Some(Choice::Join(cluster)) => Some(cluster),
            Some(Choice::Ask | Choice::Wait(_) | Choice::Halt(_)) | None => self.cluster,
        }
    }

    /// Returns whether the sender of `card` is of the cluster that this node belongs to, or has chosen.
    pub(in crate::node) fn means(&self, card: &Card) -> bool {
        card.cluster.is_some() && card.cluster == self.meant_cluster()
    }

    /// Returns whether this empty node may become a member of `cluster`, which has added its disk.
    pub(in crate::node) fn tolerates(&self, cluster: ClusterId) -> bool {
        self.evidence.tolerates(&self.settings, &self.past, cluster)
    }

    /// Returns whether the call with `card` shows that this new cluster of `members` is the second at its addresses,
    /// so that this node must halt (rule 5).
    ///
    /// A caller with the id of one of this node's own members is more likely a member with the wrong directory. And
    /// an operator who has changed the membership has accepted the new cluster.
    pub(in crate::node) fn is_claimed(&self, card: &Card, members: &Configuration) -> bool {
        let Some(probation) = self.probation.as_ref().filter(|_| !planted!("claimed-founder-goes-on")) else {
            return false;
        };
        let is_foreign = card.cluster.is_some() && card.cluster != self.cluster;
        let is_untouched = members.members.keys().eq(&probation.members);
        let is_racing = probation.race_until.is_some();
        let is_proof = match card.memory {
            _ if card.dialled.as_ref().is_none_or(|it| it.0 != self.settings.id) => false,
            _ if !is_akin(&self.settings, card) => false,
            Memory::Stranger => false,
            Memory::Met(_) if is_racing => true,
            Memory::Met(_) | Memory::Member | Memory::Founder => {
                card.leader.is_some() || planted!("stale-node-halts-a-cluster")
            }
        };
        is_foreign && is_untouched && is_proof && !members.members.contains_key(&card.node)
    }

    /// Takes note of the committed membership.
    pub(in crate::node) fn follow(&mut self, log: &Log<'_>) {
        self.was_member |= self.is_member(log);
    }

    /// Records the leader's word that this member gets nothing more.
    pub(in crate::node) const fn settle(&mut self) {
        self.is_settled = true;
    }

    pub(in crate::node) const fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }

    pub(super) fn is_member(&self, log: &Log<'_>) -> bool {
        log.committed.names(self.settings.id, self.disk)
    }

    /// Returns whether the committed membership has this node at other addresses than its settings.
    pub(in crate::node) fn has_moved(&self, log: &Log<'_>) -> bool {
        let (settings, peer) = (&self.settings, self.settings.announced());
        let Some(stored) = log.committed.members.get(&settings.id) else { return false };
        let client = settings.founders.get(&settings.id).map_or("", |it| &it.client);
        let differs = |own: &str, stored: &str| !own.is_empty() && own != stored;
        (differs(peer, &stored.peer_address) || differs(client, &stored.client_address))
            && !planted!("address-is-not-announced")
    }

    /// Returns what this node lacks. `log` is `None` while the directory is empty.
    pub(in crate::node) fn lack(&self, log: Option<&Log<'_>>) -> Option<Lack> {
        let wish = self.settings.wish;
        let Some(log) = log.filter(|it| self.is_member(it)) else {
            return (wish != Wish::Nothing && self.is_outside(log)).then_some(Lack::Membership);
        };
        let is_voter = log.committed.is_voter(self.settings.id);
        let has_wrong_role = (wish == Wish::Voter && !is_voter) || (wish == Wish::Learner && is_voter);
        if self.is_settled {
            None
        } else if self.has_moved(log) {
            Some(Lack::Address)
        } else {
            has_wrong_role.then_some(Lack::Role)
        }
    }

    fn is_outside(&self, log: Option<&Log<'_>>) -> bool {
        match log {
            Some(log) => !self.is_member(log),
            None => self.founding.is_joining(),
        }
    }

    /// Returns whether this node asks to replace a lost disk. It does so until it knows that its addition is
    /// committed, because a new leader may cut an uncommitted addition off the log.
    pub(in crate::node) fn asks_for_repair(&self, log: Option<&Log<'_>>) -> bool {
        self.is_outside(log) && (self.settings.repairs || self.past.has_old_files)
    }

    /// Returns what this node asks of the leader, if anything. A member that has long had no leader asks too, because
    /// it may have been removed. The caller fills in the node's process, term, version and time of waiting.
    pub(in crate::node) fn application(&self, log: Option<&Log<'_>>) -> Option<Application> {
        planted!("applicant-stops-once-it-is-added" => if log.is_some_and(|it| !self.is_member(it)) { return None; });
        let (settings, repairs) = (&self.settings, self.asks_for_repair(log));
        let wish = self.settings.wish;
        let is_lost = wish.is_firm() && log.is_some_and(|it| it.is_cut_off);
        if !(self.is_leaving || repairs || is_lost || self.lack(log).is_some()) {
            return None;
        }
        let own = settings.founders.get(&settings.id);
        let terms = Terms {
            name: Some(settings.name.clone()),
            seeks: self.meant_cluster(),
            wish,
            client_address: own.map(|it| it.client.clone()).unwrap_or_default(),
            repairs,
            was_member: self.was_member,
            waited: 0,
            old_disks: self.past.disks.clone(),
        };
        Some(Application {
            node: settings.id,
            disk: self.disk,
            cluster: self.cluster,
            process: 0,
            term: 0,
            can_do: Version::FIRST,
            address: settings.announced().into(),
            is_leaving: self.is_leaving,
            has_lost_data: self.past.has_old_files
                && !(self.past.is_in_database && planted!("trial-disk-passes-for-new")),
            terms,
        })
    }

    /// Returns this node's card. `stored` is the address of the receiver's id `to` if that is a member, and `met` is the hash of
    /// the settings with which this process has met that member.
    pub(in crate::node) fn card(&self, to: NodeId, stored: Option<&str>, met: Option<u128>) -> Card {
        let settings = &self.settings;
        let are_founders = [settings.id, to].iter().all(|id| settings.founders.contains_key(id));
        let memory = match met {
            _ if stored.is_none() => Memory::Stranger,
            Some(hash) => Memory::Met(hash),
            None if are_founders => Memory::Founder,
            None => Memory::Member,
        };
        Card {
            node: settings.id,
            name: Some(settings.name.clone()),
            settings: settings.hash(),
            address: settings.announced().into(),
            cluster: self.cluster,
            seeks: self.meant_cluster().filter(|_| self.cluster.is_none()),
            leader: None,
            dialled: None,
            is_learner: settings.wish == Wish::Learner,
            memory,
            stored: stored.unwrap_or_default().into(),
            program: Default::default(),
        }
    }

    /// If this node's settings could found a cluster without some of the `members`, says so as the rest of a sentence
    /// that begins with this node.
    pub(in crate::node) fn founding_risk(&self, members: &Configuration) -> Option<String> {
        let settings = &self.settings;
        let others = members.members.keys().filter(|id| !settings.founders.contains_key(id));
        let others = Vec::from_iter(others.map(NodeId::to_string)).join(", ");
        let may_found = settings.may_found && settings.founders.contains_key(&settings.id);
        (may_found && !others.is_empty() && settings.founders.len() < SAFE_LIST).then(|| {
            format!(
                "could found a second cluster without node {others} if it loses its directory; restart it with all \
                 members as its peers"
            )
        })
    }
}
