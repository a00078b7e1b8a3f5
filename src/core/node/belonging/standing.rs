//! The node's side: a pure machine that decides whether a node waits, founds, applies, serves or halts.
//!
//! This file has the machine's state, and what the node asks for. `choice.rs` chooses a cluster, `founding.rs` founds
//! one, `greeting.rs` judges handshakes, `refusals.rs` decides on halts, and `rivals.rs` holds a restored node back.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::choice::{Choice, Evidence, Past, has_same_name};
use super::founding::{Founded, Founding};
use super::refusals::Refusals;
use super::rivals::Rivals;
use super::settings::Settings;
use crate::codec::card::{Card, Memory};
use crate::codec::letter::{Application, Terms, Wish};
use crate::node::network::links::LONGEST_PAUSE;
use crate::raft::{Configuration, DiskId, LogIndex, NodeId, Version};
use crate::storage::{ClusterId, is_successor};
use crate::time::{Micros, earliest};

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
    pub(super) founding: Founding,
    pub(super) evidence: Evidence,
    pub(super) refusals: Refusals,
    pub(super) rivals: Rivals,
    /// Whether this founder has accepted a call to found.
    is_asked: bool,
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
            rivals: Rivals::default(),
            is_asked: false,
            listens_until: None,
            probation: None,
            was_member: false,
            is_settled: false,
            is_leaving: false,
        }
    }

    /// Returns a warning if another cluster with this node's name is heard.
    pub(in crate::node) fn rival_warning(&self) -> Option<String> {
        self.rivals.warning()
    }

    pub(in crate::node) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(super) fn advise(&mut self, advice: crate::node::options::Advice) {
        Arc::make_mut(&mut self.settings).advice = advice;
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
        self.disk = disk;
        self.founding.learn(self.settings.id, disk, None);
        if !self.founding.is_joining() && !planted!("repairing-founder-does-not-listen") {
            self.listens_until = self.end_of_listening(now);
        }
    }

    /// Returns the time by which an older cluster would have called a node that starts `now`, if the node waits for that.
    fn end_of_listening(&self, now: Micros) -> Option<Micros> {
        self.settings.repairs.then(|| now.saturating_add(LISTENING))
    }

    /// Starts, or goes on, with a `disk` that belongs to `cluster`.
    pub(in crate::node) fn begin_formed(&mut self, disk: DiskId, cluster: ClusterId) {
        self.disk = disk;
        self.cluster = Some(cluster);
        self.founding.learn(self.settings.id, disk, Some(cluster));
        self.evidence = Evidence::default();
        self.refusals = Refusals::default();
    }

    /// Holds this restored node back until it has asked its listed peers (rule 8).
    pub(in crate::node) fn begin_restored(&mut self, now: Micros) {
        let listed = self.settings.listed().map(|it| it.1.into()).collect();
        self.rivals.begin_inquiry(listed, self.end_of_listening(now));
    }

    /// Returns the listed peers that the only member of a restored cluster dials. It goes on after its inquiry, because
    /// a rival that has restored a backup too would never call.
    pub(in crate::node) fn watched_peers(&self, log: &Log<'_>) -> Vec<(NodeId, String)> {
        if !self.cluster.is_some_and(is_successor) || log.committed.members.len() != 1 || !self.is_member(log)
        {
            return Vec::new();
        }
        self.settings.listed().map(|(id, address)| (id, address.into())).collect()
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
        self.rivals.elapse(now);
    }

    /// Returns whether the first seconds after an empty start or a founding are not over yet.
    #[cfg(test)]
    pub(super) fn is_young(&self) -> bool {
        let is_racing = self.probation.as_ref().is_some_and(|it| it.race_until.is_some());
        self.listens_until.is_some() || is_racing || self.rivals.is_listening()
    }

    /// Returns the time at which an empty founder or a restored node has listened for long enough.
    #[inline]
    pub(in crate::node) fn wake_at(&self) -> Option<Micros> {
        earliest([self.listens_until, self.rivals.wake_at()])
    }

    /// Records the `card` of a node that has called, or has answered at the address `dialled`.
    pub(in crate::node) fn hear(&mut self, card: &Card, dialled: Option<&str>, now: Micros) {
        if self.cluster.is_none() {
            self.evidence.hear(&self.settings, &self.past, card, dialled, now);
        } else {
            let is_rival = card.cluster.is_some()
                && card.cluster != self.cluster
                && has_same_name(&self.settings, &card.name);
            self.rivals.hear(card, is_rival, dialled, now);
        }
    }

    /// Records that something has accepted a connection at `address`.
    pub(in crate::node) fn reach(&mut self, address: &str, now: Micros) {
        if self.rivals.holds_node() && self.settings.listed().any(|it| it.1 == address) {
            self.rivals.suspect(address, now);
        }
    }

    /// Says why this node is still forming, if it waits for a call or for a rival.
    pub(in crate::node) fn why_waiting(&self) -> Option<String> {
        self.why_unfounded().or_else(|| self.rivals.why_held())
    }

    /// Records that nobody has answered at `address`.
    pub(in crate::node) fn miss(&mut self, address: &str, now: Micros) {
        if self.cluster.is_none() {
            self.evidence.miss(&self.settings, address, now);
        }
        self.rivals.end_dial(address);
    }

    /// Handles a call to found the cluster. The call takes effect only if the founding can begin at once, so a call that
    /// has failed does nothing later. `is_connected` says whether this node has a link to a peer.
    pub(in crate::node) fn found(&mut self, is_connected: impl Fn(NodeId) -> bool) -> Founded {
        let settings = &self.settings;
        let absent =
            settings.listed().filter(|it| !is_connected(it.0)).map(|(id, at)| format!("node {id} at {at:?}"));
        let absent = Vec::from_iter(absent).join(", ");
        let has_foreign_peer = absent.is_empty() && self.founding.first_configuration().is_none();
        if self.cluster.is_some() {
            return if self.founding.is_complete || self.rivals.holds_node() {
                Founded::Yes
            } else {
                Founded::Begun
            };
        } else if self.past.has_old_files {
            return Founded::Refused(
                "this node has files of an earlier cluster, and waits for that cluster".into(),
            );
        } else if settings.wish == Wish::Nothing {
            return Founded::Refused(
                "this node is not among its own peers, so it can only join a cluster".into(),
            );
        } else if self.founding.is_joining() || has_foreign_peer {
            return Founded::Refused("the cluster exists already, and this node waits to join it".into());
        } else if !absent.is_empty() {
            return Founded::NotYet(format!(
                "there is no link to {absent}. Start every listed peer, with the same name, list of peers and credential"
            ));
        } else if self.listens_until.is_some() && settings.listed().next().is_some() {
            return Founded::NotYet(
                "this node listens for an older cluster in its first 2.5 s. Wait for that".into(),
            );
        }
        // A node without peers is usually new, and its caller has said so. If an older cluster counts it as a member all
        // the same, that cluster halts it (rule 5).
        self.listens_until = None;
        self.is_asked = true;
        Founded::Begun
    }

    /// Makes this node found only if it is asked to.
    pub(in crate::node) fn await_founding_call(&mut self) {
        Arc::make_mut(&mut self.settings).may_found = false;
    }

    /// Says what an empty founder needs, if it is a call, as a reason for a readiness probe.
    pub(in crate::node) fn why_unfounded(&self) -> Option<String> {
        let is_waiting = self.cluster.is_none() && !self.founding.is_joining() && !self.is_asked;
        (is_waiting && !self.settings.may_found).then(|| {
            format!(
                "its directory is empty, and no peer has answered with a cluster. If the cluster exists, check that \
                 the volumes are mounted, and start the other nodes. Only for a new cluster, start all listed peers, and \
                 {} once",
                self.settings.advice.founding()
            )
        })
    }

    /// Returns the cluster that this node may found now, and its first membership.
    pub(in crate::node) fn may_found(&self) -> Option<(ClusterId, Configuration)> {
        let is_ready = self.cluster.is_none() && !self.founding.is_joining() && self.listens_until.is_none();
        let is_asked = self.is_asked || self.settings.may_found || planted!("empty-node-founds-unasked");
        let is_wanted =
            |cluster| is_asked || (self.founding.has_begun(cluster) && !planted!("founder-does-not-follow"));
        self.founding.first_configuration().filter(|it| is_ready && is_wanted(it.0))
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
            _ if !has_same_name(&self.settings, &card.name) => false,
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
            name: settings.name.clone(),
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
            name: settings.name.clone(),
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
