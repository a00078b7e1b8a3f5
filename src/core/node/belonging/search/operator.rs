//! The deployments from which the search starts, and the moves of their operators.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::super::admission::Step;
use super::super::settings::Settings;
use super::Violation;
use super::protocol::Action;
use super::world::{Disk, History, Host, Meaning, Shared, World};
use crate::node::{Addresses, Founded};
use crate::raft::{Change, Configuration, DiskId, Member, MemberChange, NodeId};

/// The kinds of settings that all nodes of a deployment have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Style {
    /// Each node lists all nodes of its cluster.
    AllPeers,
    /// The first node of a cluster is its only founder, and each other node lists only itself and that node.
    FirstPeer,
    /// Like `AllPeers`, but both clusters have the same name, as a restored cluster and its predecessor have.
    OneName,
    /// Like `AllPeers`, but beyond loopback, so that a cluster is founded only by a call.
    Unasked,
}

/// The hosts are numbered through both clusters. Each begins at the address with its number, and 9 is a free address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Move {
    Crash(usize),
    /// Starts the node again, with its old settings.
    Start(usize),
    Wipe(usize),
    Damage(usize),
    /// All nodes of the first cluster start without their volumes.
    WipeAll,
    /// The call that founds a cluster, at a time at which the host accepts it.
    Init(usize),
    /// The node loses its disk, and dies once the leader has removed that disk.
    DieInRepair(usize),
    /// The node starts at an address, with a fresh list of peers. Any other node there ends.
    Go(usize, usize),
    /// The same with an empty disk.
    Replace(usize, usize),
    Partition(usize),
    /// A node with the next id starts at the free address.
    Grow(Meaning),
    Leave(usize),
    Remove(usize),
    /// The host becomes a new cluster of one, from a backup.
    Restore(usize),
    /// The first hosts, up to this number, are wiped to found a new cluster.
    Refound(usize),
    /// A copy of the host's directory from the beginning starts at the free address.
    StartCopy(usize),
}

const FREE: usize = 9;

impl World {
    /// Returns a world in which clusters with the given `sizes` serve.
    pub(super) fn new(style: Style, sizes: &[usize]) -> Self {
        let mut world = Self {
            hosts: Vec::new(),
            histories: BTreeMap::new(),
            links: BTreeSet::new(),
            made: 0,
            is_asked: false,
        };
        for (meaning, &size) in sizes.iter().enumerate() {
            for id in 1..=size {
                world.add_host(meaning, NodeId(id as u64), world.hosts.len());
            }
        }
        for host in 0..world.hosts.len() {
            world.configure(style, host);
            world.restart(host);
        }
        for _ in 0..12 {
            for host in (0..world.hosts.len()).filter(|_| style == Style::Unasked) {
                world.init(host);
            }
            for action in world.actions() {
                let is_possible = world.actions().contains(&action);
                assert!(!is_possible || world.take(&action).is_ok());
            }
        }
        assert!(world.histories.len() == sizes.len() && world.actions().is_empty(), "{:?}", world.actions());
        world.is_asked = false;
        // The clusters are older than their probation.
        world.hosts.iter_mut().for_each(|it| it.edit().standing().elapse(u64::MAX));
        world
    }

    fn add_host(&mut self, meaning: Meaning, id: NodeId, address: usize) -> usize {
        let (settings, host) = (Rc::new(Settings::of(id, BTreeMap::new())), self.hosts.len());
        let (disk, address) = (empty(DiskId(100 * (host as u128 + 1))), address.to_string());
        self.hosts.push(Shared::new(Host { meaning, address, settings, disk, process: None, is_cut: false }));
        host
    }

    /// Gives `host` settings with the present addresses of its cluster.
    fn configure(&mut self, style: Style, host: usize) {
        let it = &self.hosts[host];
        let peers = self.hosts.iter().filter(|other| other.meaning == it.meaning).rev().chain([it]);
        let addresses = |peer: &String| Addresses { peer: peer.clone(), client: String::new() };
        let mut founders = BTreeMap::from_iter(peers.map(|it| (it.id(), addresses(&it.address))));
        if style == Style::FirstPeer {
            founders.retain(|id, _| [NodeId(1), it.id()].contains(id));
        }
        let name = if it.meaning == 0 || style == Style::OneName { "shop" } else { "test" }.into();
        let settings = Settings {
            name,
            repairs: true,
            may_found: style != Style::Unasked,
            ..Settings::of(it.id(), founders)
        };
        self.hosts[host].edit().settings = Rc::new(settings);
    }

    /// Starts `host`, after ending its process and any other at its address.
    fn restart(&mut self, host: usize) {
        for other in
            Vec::from_iter(self.running().filter(|it| self.hosts[*it].address == self.hosts[host].address))
        {
            self.end(other);
        }
        self.end(host);
        self.hosts[host].edit().start();
        self.follow(host);
        if self.hosts[host].disk.is_restored {
            let (it, standing) = (&self.hosts[host], self.standing(host));
            let peers = standing.settings().listed().filter_map(|(_, address)| self.reach(host, address));
            let is_rival = |at: &usize| {
                self.hosts[*at].settings.name == it.settings.name && self.history_of(*at).is_some()
            };
            let rivals = peers.filter(is_rival).collect();
            self.hosts[host].edit().process.as_mut().expect("it runs").rivals = rivals;
        }
    }

    /// Asks `host` to found its cluster. Returns whether it begins to.
    fn init(&mut self, host: usize) -> bool {
        let it = &self.hosts[host];
        let Some(mut standing) =
            it.process.as_ref().filter(|_| it.disk.cluster.is_none()).map(|it| it.standing.clone())
        else {
            return false;
        };
        let unmet = standing.founding.missing();
        let is_connected =
            |id| !unmet.contains(&id) && self.reach(host, &it.settings.founders[&id].peer).is_some();
        let has_begun = standing.found(is_connected) == Founded::Begun;
        *self.hosts[host].edit().standing() = standing;
        self.is_asked |= has_begun;
        has_begun
    }

    fn wipe(&mut self, host: usize) {
        self.end(host);
        let disk = &mut self.hosts[host].edit().disk;
        *disk = empty(DiskId(disk.id.0 + 1));
    }

    fn give_up(&mut self, meaning: Meaning) {
        for history in self.histories.values_mut().filter(|it| it.meaning == meaning) {
            history.edit().is_given_up = true;
        }
    }

    /// Makes a move in a world that has begun as `first`. Returns `false` if it is not possible now.
    pub(super) fn make(&mut self, style: Style, first: &Self, chosen: Move) -> Result<bool, Violation> {
        match chosen {
            Move::Crash(host) => self.end(host),
            Move::Start(host) => self.restart(host),
            Move::Wipe(host) | Move::Damage(host) => {
                let Disk { id, cluster, home, earlier, .. } = self.hosts[host].disk;
                self.wipe(host);
                if chosen == Move::Damage(host) {
                    self.hosts[host].edit().disk.home = cluster.map(|it| it as u64).or(home);
                    self.hosts[host].edit().disk.earlier = cluster.map_or(earlier, |_| id.0 as u64);
                }
                self.restart(host);
            }
            Move::WipeAll => {
                self.give_up(0);
                let hosts = Vec::from_iter((0..self.hosts.len()).filter(|at| self.hosts[*at].meaning == 0));
                hosts.iter().for_each(|host| self.wipe(*host));
                hosts.iter().for_each(|host| self.restart(*host));
            }
            Move::Init(host) => return Ok(self.init(host)),
            Move::DieInRepair(host) => {
                self.wipe(host);
                self.restart(host);
                for action in self
                    .actions()
                    .into_iter()
                    .filter(|it| matches!(it, Action::Dial(from, ..) if *from == host))
                {
                    self.take(&action)?;
                }
                for _ in 0..2 {
                    self.take(&Action::Apply(host))?;
                }
                self.end(host);
            }
            Move::Go(host, address) | Move::Replace(host, address) => {
                if chosen == Move::Replace(host, address) {
                    self.wipe(host);
                }
                self.hosts[host].edit().address = address.to_string();
                self.configure(style, host);
                self.restart(host);
            }
            Move::Partition(host) => {
                self.hang_up(host);
                self.hosts[host].edit().is_cut = true;
            }
            Move::Grow(meaning) => {
                let count = first.hosts.iter().filter(|it| it.meaning == meaning).count();
                let host = self.add_host(meaning, NodeId(count as u64 + 1), FREE);
                self.configure(style, host);
                self.restart(host);
            }
            Move::Leave(host) if self.hosts[host].process.is_none() => return Ok(false),
            Move::Leave(host) => self.hosts[host].edit().standing().set_leaving(true),
            Move::Remove(host) => return self.remove(host),
            Move::Restore(host) => self.restore(host),
            Move::Refound(count) => {
                self.give_up(0);
                for host in 0..count {
                    self.wipe(host);
                    let settings = Rc::make_mut(&mut self.hosts[host].edit().settings);
                    settings.founders.retain(|id, _| id.0 <= count as u64);
                    self.restart(host);
                }
            }
            Move::StartCopy(original) => {
                let host = self.add_host(0, first.hosts[original].id(), FREE);
                self.hosts[host].edit().disk = first.hosts[original].disk.clone();
                self.configure(style, host);
                self.restart(host);
            }
        }
        self.replicate();
        self.check_histories().map(|()| true)
    }

    fn remove(&mut self, host: usize) -> Result<bool, Violation> {
        let is_led = |it: &History| it.meaning == self.hosts[host].meaning && it.leader.is_some();
        let Some((&cluster, _)) = self.histories.iter().find(|it| is_led(it.1)) else { return Ok(false) };
        let removal = MemberChange::Remove(self.hosts[host].id());
        let change = Change::one(removal.clone());
        while let Some(step) = self.decide(cluster, |it| it.bars_before(&change).or(it.seats_before(&change)))
        {
            if !self.commit(cluster, step, true)? {
                return Ok(false);
            }
        }
        self.commit(cluster, Step::Change(removal), true)?;
        self.replicate();
        Ok(true)
    }

    fn restore(&mut self, host: usize) {
        self.wipe(host);
        self.give_up(self.hosts[host].meaning);
        let it = self.hosts[host].edit();
        let member =
            Member { disk: it.disk.id, peer_address: it.address.clone(), client_address: String::new() };
        let members = Configuration::of_voters([(it.id(), member)].into());
        let cluster = Some(it.disk.id.0);
        it.disk =
            Disk { cluster, members: members.clone(), commit: 1, is_restored: true, ..empty(it.disk.id) };
        self.histories.insert(it.disk.id.0, Shared::new(History::new(it.meaning, members, true)));
        self.restart(host);
    }
}

fn empty(id: DiskId) -> Disk {
    Disk {
        id,
        cluster: None,
        members: Configuration::default(),
        commit: 0,
        home: None,
        earlier: 0,
        is_restored: false,
    }
}
