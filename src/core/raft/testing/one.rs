//! One core, whose peers are played by the test.

use alloc::vec::Vec;

use super::{WALL, configuration, entries};
use crate::raft::{Action, Actions, Config, DiskId, Event, Message, NodeId, Raft, Recovered, Role, Term};
use crate::time::{Micros, Now};

/// A core and its clock. Each method that steps it returns the actions of that step.
///
/// Its log begins with the founding entry, at index 1 and term 0. A candidate with an empty log gets no vote.
///
/// # Panics
/// Every step panics if it breaks an invariant of the core.
#[derive(Debug)]
pub struct One {
    /// The core.
    pub raft: Raft,
    /// Its monotonic clock, in microseconds.
    pub now: Micros,
    pub(crate) out: Vec<Action>,
}

impl One {
    /// Node 1 of `size` voters in term 0, ready to vote. A core ignores vote requests for an election timeout after
    /// its start, so that time has passed.
    pub fn follower_of(size: u64) -> Self {
        let mut one = Self::of(&(1..=size).collect::<Vec<_>>(), &[], 0, &[]);
        one.now = one.raft.config.election_timeout;
        one
    }

    /// Node 1 of `size` voters as the leader of term 1. Only its own disk has its first entry, at index 2.
    pub fn leader_of(size: u64) -> Self {
        let mut one = Self::follower_of(size);
        one.lead();
        one
    }

    /// Node 1, just started in `term`. After the founding entry, its log has a command for each of `terms`.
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

    /// The role of the core.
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

    /// Steps one event.
    pub fn step(&mut self, event: Event) -> Vec<Action> {
        self.out.clear();
        self.batch([event].into());
        self.out.clone()
    }

    /// Steps a message of the node `from`.
    pub fn receive(&mut self, from: u64, message: Message) -> Vec<Action> {
        self.step(Event::Receive { from: NodeId(from), message })
    }

    /// Reports all writes as durable. Votes and acknowledgements leave only then.
    pub fn sync(&mut self) -> Vec<Action> {
        self.step(Event::Persisted { id: self.raft.writes.issued() })
    }

    /// Advances the clock, and lets timers fire.
    pub fn pass(&mut self, micros: Micros) -> Vec<Action> {
        self.now += micros;
        self.step(Event::Wake)
    }

    /// Lets a voter that does not lead win the next term, and syncs its first entry.
    pub fn lead(&mut self) {
        self.pass(2 * self.raft.config.election_timeout);
        let (term, mut peers) = (self.raft.hard.term + 1, self.raft.configuration().members.clone());
        peers.remove(&self.raft.config.id);
        for peer in peers.keys() {
            self.receive(peer.0, Message::PreVoteReply { term, granted: true });
        }
        self.sync();
        for peer in peers.keys() {
            if self.role() == Role::Candidate {
                self.receive(peer.0, Message::VoteReply { term, granted: true, wall: WALL });
            }
        }
        assert_eq!(self.role(), Role::Leader);
        self.sync();
    }
}
