//! The state of the search: hosts with the real machine of the node's side, and an abstract log for each cluster.
//!
//! A log is only its committed membership and records. A member that has a link to the leader knows all of it, and a
//! step commits at once if a majority of the new membership has such links. The simulation checks the real log.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

use xxhash_rust::xxh3::Xxh3Default;

use super::super::records::{Bars, Seats};
use super::super::settings::Settings;
use super::super::standing::{Log, Standing};
use crate::codec::card::Card;
use crate::codec::peer::Facts;
use crate::raft::{Configuration, DiskId, NodeId, is_majority};
use crate::storage::ClusterId;

pub(super) fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = Xxh3Default::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A part of a state, which most of its successors share. Its hash is computed once.
pub(super) struct Shared<T>(Rc<T>, std::cell::Cell<Option<u64>>);

impl<T: Clone> Shared<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Rc::new(value), None.into())
    }

    pub(super) fn edit(&mut self) -> &mut T {
        self.1.set(None);
        Rc::make_mut(&mut self.0)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0), self.1.clone())
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Hash> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let hash = self.1.get().unwrap_or_else(|| hash_of(&self.0));
        self.1.set(Some(hash));
        state.write_u64(hash);
    }
}

/// The cluster that an operator means: 0 for "shop", and 1 for "test".
pub(super) type Meaning = usize;

#[derive(Clone, Hash)]
pub(super) struct Disk {
    pub(super) id: DiskId,
    pub(super) cluster: Option<ClusterId>,
    /// The committed membership as this disk knows it, and the number of changes that have led to it.
    pub(super) members: Configuration,
    pub(super) commit: u64,
    /// The cluster that damaged files name.
    pub(super) home: Option<u64>,
    /// The id of the disk from which those files come.
    pub(super) earlier: u64,
    /// Whether the disk is restored, and has not served yet.
    pub(super) is_restored: bool,
}

#[derive(Clone, Hash)]
pub(super) struct Process {
    pub(super) standing: Standing,
    /// The hash of the settings with which the process has met each member.
    pub(super) met: BTreeMap<NodeId, u128>,
    /// For a restored node, the hosts of other clusters that it could have reached at any time since its start.
    pub(super) rivals: BTreeSet<usize>,
}

#[derive(Clone, Hash)]
pub(super) struct Host {
    pub(super) meaning: Meaning,
    pub(super) address: String,
    pub(super) settings: Rc<Settings>,
    pub(super) disk: Disk,
    pub(super) process: Option<Process>,
    pub(super) is_cut: bool,
}

#[derive(Clone, Hash)]
pub(super) struct History {
    pub(super) meaning: Meaning,
    pub(super) members: Configuration,
    pub(super) commit: u64,
    pub(super) bars: Bars,
    pub(super) seats: Seats,
    pub(super) leader: Option<usize>,
    pub(super) has_had_leader: bool,
    /// Whether the operator has given this history up for a new or a restored one.
    pub(super) is_given_up: bool,
    /// Whether all its founders' listed peers were empty, or an operator has restored it out of reach of other clusters.
    pub(super) is_excused: bool,
    pub(super) removed: BTreeSet<DiskId>,
}

impl History {
    pub(super) fn new(meaning: Meaning, members: Configuration, is_excused: bool) -> Self {
        let (bars, seats, leader, has_had_leader, is_given_up, removed) = Default::default();
        Self {
            meaning,
            members,
            commit: 1,
            bars,
            seats,
            leader,
            has_had_leader,
            is_given_up,
            is_excused,
            removed,
        }
    }
}

#[derive(Clone, Hash)]
pub(super) struct World {
    pub(super) hosts: Vec<Shared<Host>>,
    pub(super) histories: BTreeMap<ClusterId, Shared<History>>,
    /// The pairs of hosts that have a link, with the lower number first.
    pub(super) links: BTreeSet<(usize, usize)>,
    /// A bit for each of the operator's moves that has been made.
    pub(super) made: u32,
    /// Whether an operator has asked for a founding.
    pub(super) is_asked: bool,
}

impl Host {
    pub(super) fn id(&self) -> NodeId {
        self.settings.id
    }

    pub(super) fn standing(&mut self) -> &mut Standing {
        &mut self.process.as_mut().expect("the node runs").standing
    }

    pub(super) fn is_in(&self, members: &Configuration) -> bool {
        members.names(self.id(), self.disk.id)
    }

    pub(super) fn start(&mut self) {
        let mut standing = Standing::new(Settings::clone(&self.settings));
        if self.disk.home.is_some() {
            standing.remember(self.disk.home, false);
            standing.remember_disk(self.disk.earlier);
        }
        match self.disk.cluster {
            Some(cluster) => standing.begin_formed(self.disk.id, cluster),
            None => standing.begin_empty(self.disk.id, 0),
        }
        if self.disk.is_restored {
            standing.begin_restored(0);
        }
        self.process = Some(Process { standing, met: BTreeMap::new(), rivals: BTreeSet::new() });
    }
}

impl World {
    pub(super) fn running(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.hosts.len()).filter(|at| self.hosts[*at].process.is_some())
    }

    pub(super) fn standing(&self, host: usize) -> &Standing {
        &self.hosts[host].process.as_ref().expect("the node runs").standing
    }

    pub(super) fn are_linked(&self, one: usize, other: usize) -> bool {
        one == other || self.links.contains(&(one.min(other), one.max(other)))
    }

    pub(super) fn peers_of(&self, host: usize) -> impl Iterator<Item = usize> + '_ {
        self.running().filter(move |it| *it != host && self.are_linked(host, *it))
    }

    /// Returns the host that answers when `host` dials `address`.
    pub(super) fn reach(&self, host: usize, address: &str) -> Option<usize> {
        let is_up = |at: &usize| !self.hosts[*at].is_cut && !self.hosts[host].is_cut;
        self.running().find(|at| self.hosts[*at].address == address).filter(is_up)
    }

    pub(super) fn hang_up(&mut self, host: usize) {
        self.links.retain(|it| it.0 != host && it.1 != host);
        for at in Vec::from_iter(self.running().filter(|at| self.hosts[*at].disk.is_restored)) {
            let process = self.hosts[at].edit().process.as_mut().expect("it runs");
            process.rivals.retain(|rival| *rival != host && at != host);
        }
    }

    pub(super) fn end(&mut self, host: usize) {
        self.hang_up(host);
        self.hosts[host].edit().process = None;
        for history in self.histories.values_mut().filter(|it| it.leader == Some(host)) {
            history.edit().leader = None;
        }
    }

    pub(super) fn history_of(&self, host: usize) -> Option<&History> {
        Some(&self.histories[&self.hosts[host].disk.cluster?])
    }

    pub(super) fn leader_of(&self, host: usize) -> Option<usize> {
        self.history_of(host)?.leader.filter(|it| self.are_linked(host, *it))
    }

    /// Returns whether `host` has links to a majority of `members`.
    pub(super) fn has_majority(&self, host: usize, members: &Configuration) -> bool {
        let cluster = self.hosts[host].disk.cluster;
        let counts = |at: usize, id| {
            let it = &self.hosts[at];
            it.id() == id && it.disk.cluster == cluster && it.is_in(members) && self.are_linked(host, at)
        };
        is_majority(members, |id| self.running().any(|at| counts(at, id)))
    }

    pub(super) fn log(&self, host: usize) -> Option<Log<'_>> {
        let (disk, has_leader) = (&self.hosts[host].disk, self.leader_of(host).is_some());
        disk.cluster.map(|_| Log {
            committed: &disk.members,
            commit: disk.commit,
            has_leader,
            is_cut_off: !has_leader,
            was_removed: false,
        })
    }

    pub(super) fn card(&self, host: usize, to: NodeId) -> Card {
        let it = &self.hosts[host];
        let process = it.process.as_ref().expect("the node runs");
        let card = process.standing.card(
            to,
            it.disk.members.members.get(&to).map(|it| it.peer_address.as_str()),
            process.met.get(&to).copied(),
        );
        let leader = self.leader_of(host).map(|at| (self.hosts[at].id(), self.hosts[at].address.clone()));
        Card { leader, ..card }
    }

    pub(super) fn facts(&self, host: usize) -> Facts {
        let (it, founding) = (&self.hosts[host], &self.standing(host).founding);
        let Disk { id: disk, cluster, commit: last, .. } = it.disk;
        Facts { node: it.id(), disk, cluster, boots: 1, last, founders: founding.hash(), complete: false }
    }

    /// Does what Raft does by itself: elects leaders, and replicates to the members that have a link.
    pub(super) fn replicate(&mut self) {
        for cluster in Vec::from_iter(self.histories.keys().copied()) {
            self.elect(cluster);
            let history = self.histories[&cluster].clone();
            let Some(leader) = history.leader else { continue };
            for host in Vec::from_iter(self.running().filter(|it| self.are_linked(leader, *it))) {
                let it = &self.hosts[host];
                if it.disk.cluster == Some(cluster)
                    && it.is_in(&history.members)
                    && it.disk.commit != history.commit
                {
                    let it = self.hosts[host].edit();
                    it.disk.members = history.members.clone();
                    it.disk.commit = history.commit;
                    self.follow(host);
                }
            }
        }
    }

    fn elect(&mut self, cluster: ClusterId) {
        let history = &self.histories[&cluster];
        let is_formed =
            |id: &NodeId| self.hosts.iter().any(|it| it.id() == *id && it.disk.cluster == Some(cluster));
        let is_complete = history.has_had_leader || history.members.voters.iter().all(is_formed);
        if !is_complete || history.leader.is_some_and(|it| self.has_majority(it, &history.members)) {
            return;
        }
        let may_lead = |at: &usize| {
            let it = &self.hosts[*at];
            it.disk.cluster == Some(cluster)
                && it.disk.commit == history.commit
                && it.is_in(&history.members)
                && history.members.is_voter(it.id())
                && self.has_majority(*at, &history.members)
                && !self.standing(*at).rivals.holds_node()
        };
        // A leader that has lost its majority stays until it notices, or until another is elected.
        let Some(leader) = self.running().find(may_lead) else { return };
        let history = self.histories.get_mut(&cluster).expect("it exists").edit();
        history.leader = Some(leader);
        history.has_had_leader = true;
        if self.hosts[leader].disk.is_restored {
            let host = self.hosts[leader].edit();
            host.disk.is_restored = false;
            history.is_excused =
                std::mem::take(&mut host.process.as_mut().expect("it runs").rivals).is_empty();
        }
    }

    /// Shows the node's side of `host` its log.
    pub(super) fn follow(&mut self, host: usize) {
        let (mut standing, Some(log)) = (self.standing(host).clone(), self.log(host)) else { return };
        standing.follow(&log);
        *self.hosts[host].edit().standing() = standing;
    }
}
