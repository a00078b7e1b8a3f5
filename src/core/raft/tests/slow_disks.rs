//! Elections where a write to disk takes as long as an election timeout, or longer.

use std::collections::BTreeMap;

use super::super::*;
use super::cluster::{Cluster, configuration};
use super::one::*;

/// A cluster whose network takes no time. A sync takes `latency` of its node, and covers all writes that wait when it begins.
struct Slow {
    cluster: Cluster,
    latency: fn(NodeId) -> Micros,
    /// When the sync under way ends at each node, and how many writes it covers.
    syncs: BTreeMap<NodeId, (Micros, usize)>,
}

impl Slow {
    fn new(voters: &[u64], configure: impl Fn(NodeId) -> Config, latency: fn(NodeId) -> Micros) -> Self {
        let mut cluster = Cluster::new(&configuration(voters, &[]), configure);
        voters.iter().for_each(|&id| cluster.start(NodeId(id)));
        Self { cluster, latency, syncs: BTreeMap::new() }
    }

    /// Delivers what is under way, and begins a sync at each node that has something to write and no sync under way.
    fn deliver(&mut self) {
        while !self.cluster.flights.is_empty() {
            let flight = self.cluster.flights.remove(0);
            if !self.cluster.is_cut(flight.from, flight.to) {
                let event = Event::Receive { from: flight.from, message: flight.message };
                self.cluster.step(flight.to, vec![event]);
            }
        }
        for (id, member) in &self.cluster.members {
            if !member.writes.is_empty() && !self.syncs.contains_key(id) {
                self.syncs.insert(*id, (self.cluster.now + (self.latency)(*id), member.writes.len()));
            }
        }
    }

    /// The next sync ends, or the next timer fires.
    fn advance(&mut self) {
        let sync = self.syncs.iter().map(|(id, (at, _))| (*at, *id)).min();
        let wake = self.cluster.members.values().filter_map(|m| Some((m.wake?, m.config.id))).min();
        match (sync, wake) {
            // What is durable is reported before a timer fires, as the contract wants it.
            (Some((at, id)), wake) if wake.is_none_or(|(wake, _)| at <= wake) => {
                self.cluster.now = self.cluster.now.max(at);
                let (_, count) = self.syncs.remove(&id).unwrap();
                let event = self.cluster.sync(id, count).unwrap();
                self.cluster.step(id, vec![event]);
            }
            (_, Some((at, id))) => {
                self.cluster.now = self.cluster.now.max(at);
                self.cluster.members.get_mut(&id).unwrap().wake = None;
                self.cluster.step(id, vec![Event::Wake]);
            }
            (_, None) => panic!("nothing will ever happen"),
        }
    }

    /// Runs until somebody leads; the time. `None` if nobody does by `until`.
    fn elect(&mut self, until: Micros) -> Option<Micros> {
        while self.cluster.now < until {
            self.deliver();
            if self.cluster.leader().is_some() {
                return Some(self.cluster.now);
            }
            self.advance();
        }
        None
    }
}

/// The times, in election timeouts, at which 20 clusters have a leader, ascending.
fn elections(voters: &[u64], change: fn(&mut Config), latency: fn(NodeId) -> Micros) -> Vec<Micros> {
    let led = |seed| {
        let configure = |id| {
            let mut config = Config::new(id, seed);
            change(&mut config);
            config
        };
        let at = Slow::new(voters, configure, latency).elect(400 * ET);
        at.unwrap_or_else(|| panic!("seed {seed}: no leader in 400 election timeouts")) / ET
    };
    let mut led: Vec<Micros> = (0..20).map(led).collect();
    led.sort_unstable();
    led
}

#[test]
pub(super) fn a_single_node_whose_disk_is_slower_than_an_election_timeout_leads() {
    assert!(elections(&[1], |_| {}, |_| 2 * ET).iter().all(|&at| at <= 3));
    assert!(elections(&[1], |_| {}, |_| 9 * ET).iter().all(|&at| at <= 10));
}

/// A vote takes one sync at the candidate, and up to two at a voter whose disk is busy with its term.
#[test]
pub(super) fn nodes_whose_disks_take_an_election_timeout_elect() {
    for voters in [&[1, 2, 3][..], &[1, 2, 3, 4, 5]] {
        let slowest = |latency| *elections(voters, |_| {}, latency).last().unwrap();
        assert!(slowest(|_| ET / 2) <= 3);
        assert!(slowest(|_| ET) <= 5);
        assert!(slowest(|_| 3 * ET) <= 20);
    }
}

#[test]
fn election_succeeds_with_any_one_slow_disk() {
    for voters in [&[1, 2, 3][..], &[1, 2, 3, 4, 5]] {
        let slowest = |latency| *elections(voters, |_| {}, latency).last().unwrap();
        assert!(
            slowest(|id| if id == ME { 1_000 } else { 3 * ET }) <= 15,
            "the fast one asks again and again"
        );
        assert!(slowest(|id| if id == ME { 3 * ET } else { 1_000 }) <= 6);
        assert!(slowest(|id| id.0 * ET) <= 20);
    }
}

/// Without pre-votes a timeout begins a new term. Candidates give the others as long as their own disks take.
#[test]
fn slow_disks_elect_without_pre_votes() {
    for voters in [&[1, 2, 3][..], &[1, 2, 3, 4, 5]] {
        let median = |latency| elections(voters, |config| config.pre_vote = false, latency)[10];
        assert!(median(|_| ET) <= 10);
        assert!(median(|_| 3 * ET) <= 40);
    }
}

#[test]
fn a_leader_whose_followers_have_slow_disks_stays_and_commits() {
    let mut slow = Slow::new(&[1, 2, 3], |id| Config::new(id, 1), |_| 3 * ET);
    let elected = slow.elect(100 * ET).expect("somebody leads");
    let leader = slow.cluster.leader();
    let term = slow.cluster.raft(leader.unwrap()).status().term;
    while slow.cluster.now < elected + 50 * ET {
        slow.deliver();
        slow.advance();
        assert_eq!(slow.cluster.leader(), leader);
    }
    let status = slow.cluster.raft(leader.unwrap()).status();
    assert_eq!((status.term, status.commit), (term, status.last.index));
}

/// A successor that takes longer to vote for itself than the others wait is overtaken by one of them.
#[test]
fn a_transfer_to_a_node_with_a_slow_disk_leaves_nobody_waiting_for_it() {
    let mut slow = Slow::new(&[1, 2, 3], |id| Config::new(id, 1), |id| if id == N3 { 3 * ET } else { 1_000 });
    slow.elect(100 * ET).expect("somebody leads");
    for _ in 0..100 {
        slow.deliver();
        slow.advance();
    }
    let leader = slow.cluster.leader().unwrap();
    let event = slow.cluster.transfer(Some(N3));
    slow.cluster.step(leader, vec![event]);
    let asked = slow.cluster.now;
    while slow.cluster.leader() == Some(leader) {
        slow.deliver();
        slow.advance();
    }
    assert_eq!(slow.cluster.raft(N3).status().role, Role::Candidate);
    assert!(slow.elect(asked + 3 * ET).is_some());
}
