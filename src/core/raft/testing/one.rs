//! A test harness for a single Raft node, whose peers are played by the test.

use alloc::vec::Vec;

use super::{WALL, configuration, entries};
use crate::raft::{Action, Actions, Config, DiskId, Event, Message, NodeId, Raft, Recovered, Role, Term};
use crate::time::{Micros, Now};

/// A single Raft node with a simulated clock. Each method that runs one step returns the actions of that step.
///
/// The node's log begins with the initial configuration entry, at index 1 and term 0. The node therefore
/// refuses its vote to a candidate with an empty log.
///
/// # Panics
/// Every step panics if it violates an invariant of the core.
#[derive(Debug)]
pub struct One {
    /// The Raft node under test.
    pub raft: Raft,
    /// The simulated monotonic clock, in microseconds.
    pub now: Micros,
    pub(crate) out: Vec<Action>,
}

impl One {
    /// Creates node 1 of `size` voters as a follower in term 0 that is ready to vote. The clock is advanced by
    /// one election timeout, because a node ignores vote requests for that long after it starts.
    pub fn follower_of(size: u64) -> Self {
        let mut one = Self::of(&(1..=size).collect::<Vec<_>>(), &[], 0, &[]);
        one.now = one.raft.config.election_timeout;
        one
    }

    /// Creates node 1 of `size` voters as the leader of term 1. Its no-op entry, at index 2, is only on its own
    /// disk.
    pub fn leader_of(size: u64) -> Self {
        let mut one = Self::follower_of(size);
        one.lead();
        one
    }

    /// Creates node 1, freshly started in `term`. Its log has the initial configuration entry, followed by one
    /// command for each of `terms`.
    pub fn of(voters: &[u64], learners: &[u64], term: Term, terms: &[Term]) -> Self {
        Self::with(Config::new(NodeId(1), 1), voters, learners, term, terms)
    }

    /// Like [`of`](Self::of), with the id and the settings of `config`, which must be valid.
    pub fn with(config: Config, voters: &[u64], learners: &[u64], term: Term, terms: &[Term]) -> Self {
        let mut recovered = Recovered::formed(DiskId(config.id.0.into()), &configuration(voters, learners));
        recovered.vote.term = term;
        recovered.entries = recovered.entries.iter().chain(entries(2, terms).iter()).cloned().collect();
        let mut raft = Raft::new(config, recovered, Now::new(0, WALL)).expect("valid settings");
        raft.start(Now::new(0, WALL));
        Self { raft, now: 0, out: Vec::new() }
    }

    /// Returns the current role of the node.
    pub fn role(&self) -> Role {
        self.raft.status().role
    }

    pub(crate) fn clock(&self) -> Now {
        Now::new(self.now, WALL + self.now / 1000)
    }

    pub(crate) fn batch(&mut self, events: Vec<Event>) {
        let mut out = Actions::new();
        self.raft.step_into(self.clock(), events, &mut out);
        self.raft.check_invariants().unwrap();
        self.out.extend(out);
    }

    /// Processes one event, and returns the resulting actions.
    pub fn step(&mut self, event: Event) -> Vec<Action> {
        self.out.clear();
        self.batch([event].into());
        self.out.clone()
    }

    /// Delivers `message` from the node `from`, and returns the resulting actions.
    pub fn receive(&mut self, from: u64, message: Message) -> Vec<Action> {
        self.step(Event::Receive { from: NodeId(from), message })
    }

    /// Reports all pending writes as durable. The node sends votes and acknowledgements only after this call.
    pub fn sync(&mut self) -> Vec<Action> {
        self.step(Event::Persisted { id: self.raft.writes.issued() })
    }

    /// Advances the clock by `micros`, and fires any timer that is due.
    pub fn pass(&mut self, micros: Micros) -> Vec<Action> {
        self.now += micros;
        self.step(Event::Wake)
    }

    /// Makes this node win the election for the next term, and makes its no-op entry durable. The node must be
    /// a voter, and must not be the leader already.
    pub fn lead(&mut self) {
        self.pass(2 * self.raft.config.election_timeout);
        let mut peers = self.raft.configuration().members.clone();
        peers.remove(&self.raft.config.id);
        // The peers grant what the node asks for in its current role. Without pre-votes, it is a candidate already.
        for peer in peers.keys() {
            if self.role() == Role::PreCandidate {
                self.receive(peer.0, Message::PreVoteReply { term: self.raft.hard.term + 1, granted: true });
            }
        }
        self.sync();
        let term = self.raft.hard.term;
        for peer in peers.keys() {
            if self.role() == Role::Candidate {
                self.receive(peer.0, Message::VoteReply { term, granted: true, wall: WALL });
            }
        }
        assert_eq!(self.role(), Role::Leader);
        self.sync();
    }
}
