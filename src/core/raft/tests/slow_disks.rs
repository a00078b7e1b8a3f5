//! Tests that elections succeed even if an fsync takes as long as an election timeout, or longer.

use std::collections::BTreeMap;

use super::super::*;
use super::cluster::{Cluster, configuration};
use super::one::*;

/// A cluster with an instant network and slow disks. An fsync takes the time that `latency` gives for its node,
/// and covers all writes that are pending when it begins.
struct Slow {
    cluster: Cluster,
    latency: fn(NodeId) -> Micros,
    /// The fsync in progress at each node: the time at which it ends, and the number of writes that it covers.
    syncs: BTreeMap<NodeId, (Micros, usize)>,
}

impl Slow {
    fn new(voters: &[u64], configure: impl Fn(NodeId) -> Config, latency: fn(NodeId) -> Micros) -> Self {
        let mut cluster = Cluster::new(&configuration(voters, &[]), configure);
        voters.iter().for_each(|&id| cluster.start(NodeId(id)));
        Self { cluster, latency, syncs: BTreeMap::new() }
    }

    /// Delivers all messages in flight, and starts an fsync at each node that has pending writes and no fsync
    /// in progress.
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

    /// Advances the clock to the next fsync completion or timer, whichever comes first, and steps that node.
    fn advance(&mut self) {
        let sync = self.syncs.iter().map(|(id, (at, _))| (*at, *id)).min();
        let wake = self.cluster.members.values().filter_map(|m| Some((m.wake?, m.config.id))).min();
        match (sync, wake) {
            // If both are due at the same time, report the fsync before the timer fires, as the core requires
            // of its driver.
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

    /// Runs until a node is the leader, and returns the time. Returns `None` if there is no leader by `until`.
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

/// Runs an election with each of 20 seeds. Returns the times until a leader was elected, in election timeouts,
/// sorted in ascending order.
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
pub(super) fn single_node_becomes_leader_even_if_fsync_exceeds_the_election_timeout() {
    assert!(elections(&[1], |_| {}, |_| 2 * ET).iter().all(|&at| at <= 3));
    assert!(elections(&[1], |_| {}, |_| 9 * ET).iter().all(|&at| at <= 10));
}

/// An election takes one fsync at the candidate, and up to two at a voter, whose disk may still be busy
/// persisting the new term.
#[test]
pub(super) fn cluster_elects_a_leader_even_if_fsync_takes_an_election_timeout() {
    for voters in [&[1, 2, 3][..], &[1, 2, 3, 4, 5]] {
        let slowest = |latency| *elections(voters, |_| {}, latency).last().unwrap();
        assert!(slowest(|_| ET / 2) <= 3);
        assert!(slowest(|_| ET) <= 5);
        assert!(slowest(|_| 3 * ET) <= 20);
    }
}

#[test]
fn election_succeeds_when_the_nodes_have_different_disk_latencies() {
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

/// Without PreVote, every election timeout starts a new term. A candidate therefore extends its timeout by the
/// time that its own fsync took, so that the voters can finish theirs.
#[test]
fn nodes_with_slow_disks_elect_a_leader_with_pre_vote_disabled() {
    for voters in [&[1, 2, 3][..], &[1, 2, 3, 4, 5]] {
        let median = |latency| elections(voters, |config| config.pre_vote = false, latency)[10];
        assert!(median(|_| ET) <= 10);
        assert!(median(|_| 3 * ET) <= 40);
    }
}

#[test]
fn leader_keeps_its_term_and_commits_when_all_disks_are_slow() {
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

/// If the transfer target needs longer than an election timeout to persist its own vote, another node starts an
/// election and wins.
#[test]
fn cluster_soon_elects_a_leader_if_the_transfer_target_has_a_slow_disk() {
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
