//! Gives the leader's state to the members whose states differ, or at an operator's order to all members.
//!
//! The leader overwrites one follower after the other with a snapshot (`raft/overwrite.rs`), so the cluster keeps serving.
//! A follower gets no entries meanwhile. The attempt therefore ends as soon as the cluster needs that follower.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::node::{Action, Actions, Node, Note};
use crate::raft::{LogIndex, NodeId, Term, is_majority};
use crate::replica::{self, Request, StateMachine};
use crate::time::Micros;

/// The time after a failed repair before the next begins.
const RETRY: Micros = 30_000_000;

/// The time between two looks at the progress.
const PAUSE: Micros = 20_000;

/// The time for which saving or loading a snapshot may show no progress.
const PATIENCE: Micros = 600_000_000;

/// The number of election timeouts for which the other voters may commit nothing.
const STALL_TIMEOUTS: u64 = 10;

/// A value, and the time at which it last changed.
#[derive(Debug, Clone, Copy)]
struct Watched(u64, Micros);

impl Watched {
    fn age(&mut self, value: u64, now: Micros) -> Micros {
        if self.0 != value {
            *self = Self(value, now);
        }
        now - self.1
    }
}

/// What the current follower does. Each stage ends when the follower has acknowledged the given index.
#[derive(Debug, Clone, Copy)]
enum Turn {
    Installing(NodeId, LogIndex),
    CatchingUp(NodeId, LogIndex),
}

/// The overwriting that a leader does.
#[derive(Debug, Default)]
pub(super) struct Overwriting {
    attempt: Option<Attempt>,
    /// The result of an operator's order, until it is taken.
    result: Option<Result<(), String>>,
    rests_until: Micros,
}

#[derive(Debug)]
struct Attempt {
    term: Term,
    /// The nodes to repair. `None` if an operator has ordered to overwrite all.
    only: Option<Vec<NodeId>>,
    done: Vec<NodeId>,
    turn: Option<Turn>,
    commit: Watched,
    sent_bytes: Watched,
    failed_snapshots: u64,
    looks_at: Micros,
}

impl Attempt {
    fn new<S: StateMachine>(node: &Node<S>, only: Option<Vec<NodeId>>) -> Self {
        let fresh = Watched(u64::MAX, 0);
        Self {
            term: node.term,
            only,
            done: Vec::new(),
            turn: None,
            commit: fresh,
            sent_bytes: fresh,
            failed_snapshots: node.counters.snapshots_failed,
            looks_at: 0,
        }
    }

    /// Returns the followers to overwrite, if the leader `node` can overwrite each of them.
    fn check<S: StateMachine>(&self, node: &Node<S>) -> Result<Vec<NodeId>, String> {
        let (own, members) = (node.config.raft.id, &node.roster.configuration);
        if !node.leads() || node.term != self.term {
            return Err(format!(
                "node {own} does not lead; if its state is the right one, transfer the leadership to it"
            ));
        } else if !node.is_running() {
            return Err("this node stops; start it".into());
        } else if node.counters.snapshots_failed > self.failed_snapshots {
            return Err(format!("node {own} cannot save a snapshot; see its health"));
        } else if self.only.is_some() && node.is_doubted() {
            return Err(format!("the state of node {own} is doubted itself"));
        }
        let is_meant = |id: &NodeId| *id != own && self.only.as_ref().is_none_or(|it| it.contains(id));
        let followers = Vec::from_iter(members.members.keys().copied().filter(is_meant));
        for &peer in &followers {
            if node.links.link_of(peer).is_none() {
                return Err(format!(
                    "node {peer} is not connected; start it, or remove it if it is gone for good"
                ));
            } else if !is_majority(members, |it| it != peer) {
                return Err(format!("the voters have no majority without node {peer}; add a third voter"));
            }
        }
        Ok(followers)
    }

    /// Returns whether all followers have the state, or why they cannot get it.
    fn advance<S: StateMachine>(&mut self, node: &mut Node<S>, out: &mut Actions<S>) -> Result<bool, String> {
        let followers = self.check(node)?;
        if self.only.is_none() && node.is_doubted() {
            node.accept_own_state(out);
        }
        let longest_stall = node.config.raft.election_timeout.saturating_mul(STALL_TIMEOUTS);
        let (now, replica) =
            (node.now.mono, &mut node.member.as_mut().ok_or("this node has no state")?.replica);
        let (applied, raft) = (replica.applied().index, replica.raft_mut());
        let status = raft.status();
        let has = |peer, index| raft.matched().all(|(id, matched)| id != peer || matched >= index);
        match self.turn {
            Some(Turn::Installing(peer, index)) if has(peer, index) => {
                raft.overwrite(None);
                self.done.push(peer);
                self.turn = Some(Turn::CatchingUp(peer, status.commit));
            }
            Some(Turn::Installing(peer, index) | Turn::CatchingUp(peer, index)) if !has(peer, index) => {
                let bytes = raft.tend_overwrite(applied).ok_or_else(|| {
                    format!("node {peer} cannot load the snapshot; see its log, and start the same build on all nodes")
                })?;
                if self.sent_bytes.age(bytes, now) > PATIENCE {
                    return Err(format!("node {peer} makes no progress; see its health"));
                }
                if status.commit >= status.last.index.max(index) {
                    self.commit.1 = now;
                }
                if self.commit.age(status.commit, now) > longest_stall {
                    return Err(format!("the voters commit nothing without node {peer}; see their health"));
                }
                if status.last.index < index {
                    let (tag, deadline) = (node.requests.tag(), now.saturating_add(longest_stall));
                    node.inbox.push(replica::Event::Request {
                        tag,
                        client: 0,
                        deadline,
                        request: Request::MARKER,
                    });
                }
            }
            Some(_) | None => {
                let Some(peer) = followers.into_iter().find(|it| !self.done.contains(it)) else {
                    return Ok(true);
                };
                self.turn = Some(Turn::Installing(peer, raft.overwrite(Some(peer))));
                self.commit.1 = now;
                self.sent_bytes.1 = now;
            }
        }
        Ok(false)
    }
}

impl<S: StateMachine> Node<S> {
    /// Starts to overwrite all other members, in place of any repair.
    pub(in crate::node) fn order_alignment(&mut self) {
        self.give_up_overwriting("");
        self.divergence.overwriting =
            Overwriting { attempt: Some(Attempt::new(self, None)), ..Overwriting::default() };
    }

    /// Returns the result of that order, or `None` while the work goes on.
    pub(in crate::node) fn alignment_result(&mut self) -> Option<Result<(), String>> {
        let Overwriting { attempt, result, .. } = &mut self.divergence.overwriting;
        // A node that repairs its own disk forgets the order.
        result.take().or_else(|| attempt.is_none().then(|| Err("this node has given up its state".into())))
    }

    /// Starts to overwrite the nodes that the last comparison has found wrong. Runs once a second.
    pub(super) fn begin_repairs(&mut self, out: &mut Actions<S>) {
        let Overwriting { attempt, result, rests_until } = &self.divergence.overwriting;
        let is_free = attempt.is_none() && result.is_none() && *rests_until <= self.now.mono;
        let outliers = self.divergence.trust.outliers().iter().copied();
        let outliers = Vec::from_iter(outliers.filter(|it| self.links.link_of(*it).is_some()));
        if is_free && self.leads() && !outliers.is_empty() && !planted!("differing-state-is-not-repaired") {
            for peer in &outliers {
                out.warn(format!(
                    "this leader overwrites the state of node {peer}, which differs from its own"
                ));
            }
            self.divergence.overwriting.attempt = Some(Attempt::new(self, Some(outliers)));
        }
    }

    /// Goes on with the overwriting. A leader takes a step for each heartbeat, so this needs no timer.
    #[inline]
    pub(in crate::node) fn tend_overwriting(&mut self, out: &mut Actions<S>) {
        let (now, leads) = (self.now.mono, self.leads());
        let Some(mut attempt) =
            self.divergence.overwriting.attempt.take_if(|it| it.looks_at <= now || !leads)
        else {
            return;
        };
        self.timers.is_replica_due = true;
        attempt.looks_at = now + PAUSE;
        let (progress, is_ordered) = (attempt.advance(self, out), attempt.only.is_none());
        match progress {
            Ok(false) => self.divergence.overwriting.attempt = Some(attempt),
            Ok(true) if is_ordered => {
                self.divergence.overwriting.result = Some(Ok(()));
                self.announce_alignment(out);
            }
            Ok(true) => {
                self.end_repairs(&attempt.done);
                out.push(Action::Note(Note("the nodes that differed have the state of this leader".into())));
            }
            Err(why) => {
                self.divergence.overwriting.attempt = Some(attempt);
                self.give_up_overwriting(&why);
                if !is_ordered && leads {
                    self.divergence.overwriting.rests_until = now + RETRY;
                    self.notices.warn_once(format!("this leader could not repair a state: {why}"), out);
                }
            }
        }
    }

    pub(in crate::node) fn give_up_overwriting(&mut self, why: &str) {
        let Some(Attempt { only, turn, done, .. }) = self.divergence.overwriting.attempt.take() else {
            return;
        };
        if let Some(member) = &mut self.member {
            member.replica.raft_mut().overwrite(None);
        }
        self.end_repairs(&done);
        let effect =
            if turn.is_none() { "no state was changed" } else { "only some nodes may have the new state" };
        self.divergence.overwriting.result = only.is_none().then(|| Err(format!("{effect}: {why}")));
    }

    /// Lets the states be compared again, after the nodes `done` have got this leader's state.
    fn end_repairs(&mut self, done: &[NodeId]) {
        let applied = self.replica().map_or(0, |it| it.applied().index);
        self.divergence.trust.note_overwritten(done, applied);
        self.divergence.states.suspect();
    }
}
