//! Gives the leader's state to the members whose states differ, or at an operator's order to all members.
//!
//! The leader overwrites one follower after the other with a snapshot (`raft/overwrite.rs`), so the cluster keeps serving.
//! A follower gets no entries meanwhile. The attempt therefore ends as soon as the cluster needs that follower.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Divergence;
use crate::node::Counters;
use crate::node::context::{Context, Scene};
use crate::raft::{LogIndex, NodeId, Role, Term, is_majority};
use crate::replica::{Request, StateMachine};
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
    /// The node to repair. `None` if an operator has ordered to overwrite all.
    only: Option<NodeId>,
    done: Vec<NodeId>,
    turn: Option<Turn>,
    commit: Watched,
    sent_bytes: Watched,
    failed_snapshots: u64,
    looks_at: Micros,
}

impl Attempt {
    fn new(only: Option<NodeId>, term: Term, counters: &Counters) -> Self {
        let fresh = Watched(u64::MAX, 0);
        Self {
            term,
            only,
            done: Vec::new(),
            turn: None,
            commit: fresh,
            sent_bytes: fresh,
            failed_snapshots: counters.snapshots_failed,
            looks_at: 0,
        }
    }
}

impl Divergence {
    /// Starts to overwrite all other members, in place of any repair.
    pub(in crate::node) fn order_alignment<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        self.give_up_overwriting("", cx);
        self.overwriting = Overwriting {
            attempt: Some(Attempt::new(None, cx.node.term, &cx.out.counters)),
            ..Overwriting::default()
        };
    }

    /// Returns the result of that order, or `None` while the work goes on.
    pub(in crate::node) fn alignment_result(&mut self) -> Option<Result<(), String>> {
        let Overwriting { attempt, result, .. } = &mut self.overwriting;
        // A node that repairs its own disk forgets the order.
        result.take().or_else(|| attempt.is_none().then(|| Err("this node has given up its state".into())))
    }

    /// Starts to overwrite a node that the last comparison has found wrong. Runs once a second.
    pub(super) fn begin_repairs<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Overwriting { attempt, result, rests_until } = &self.overwriting;
        let is_free = attempt.is_none() && result.is_none() && *rests_until <= cx.node.now.mono;
        if let Some(peer) = self.trust.outlier(cx.node.term)
            && is_free
            && cx.node.leads()
            && !planted!("differing-state-is-not-repaired")
        {
            cx.out
                .warn(format!("this leader overwrites the state of node {peer}, which differs from its own"));
            self.overwriting.attempt = Some(Attempt::new(Some(peer), cx.node.term, &cx.out.counters));
        }
    }

    /// Goes on with the overwriting. A leader takes a step for each heartbeat, so this needs no timer.
    #[inline]
    pub(in crate::node) fn tend_overwriting<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let (now, leads) = (cx.node.now.mono, cx.node.leads());
        // A transfer ends when the old leader steps down, so an operator's order may come before this node has won.
        let awaits_votes = |it: &Attempt| cx.node.role == Role::Candidate && cx.node.term == it.term;
        let is_due = |it: &mut Attempt| (it.looks_at <= now || !leads) && !awaits_votes(it);
        let Some(mut attempt) = self.overwriting.attempt.take_if(is_due) else {
            return;
        };
        cx.out.is_replica_due = true;
        attempt.looks_at = now + PAUSE;
        let (progress, is_ordered) = (self.advance(&mut attempt, cx), attempt.only.is_none());
        match progress {
            Ok(false) => self.overwriting.attempt = Some(attempt),
            Ok(true) if is_ordered => {
                self.overwriting.result = Some(Ok(()));
                self.announce_alignment(cx);
            }
            Ok(true) => {
                self.end_repairs(cx.scene());
                cx.out.note("the node that differed has the state of this leader".into());
            }
            Err(why) => {
                self.overwriting.attempt = Some(attempt);
                self.give_up_overwriting(&why, cx);
                if !is_ordered && leads {
                    self.overwriting.rests_until = now + RETRY;
                    cx.out.warn_once(format!("this leader could not repair a state: {why}"));
                }
            }
        }
    }

    pub(in crate::node) fn give_up_overwriting<S: StateMachine>(
        &mut self,
        why: &str,
        cx: &mut Context<'_, S>,
    ) {
        let Some(Attempt { only, turn, .. }) = self.overwriting.attempt.take() else {
            return;
        };
        if let Some(member) = &mut cx.member {
            member.replica.raft_mut().overwrite(None);
        }
        self.end_repairs(cx.scene());
        let effect =
            if turn.is_none() { "no state was changed" } else { "only some nodes may have the new state" };
        self.overwriting.result = only.is_none().then(|| Err(format!("{effect}: {why}")));
    }

    /// Lets the states be compared again, after other nodes may have got this leader's state.
    fn end_repairs<S: StateMachine>(&mut self, scene: Scene<'_, S>) {
        let applied = scene.replica().map_or(0, |it| it.applied().index);
        self.trust.note_overwritten(applied);
        self.states.suspect();
    }

    /// Returns the followers to overwrite, if this leader can overwrite each of them.
    fn followers_of<S: StateMachine>(
        &self,
        attempt: &Attempt,
        cx: &mut Context<'_, S>,
    ) -> Result<Vec<NodeId>, String> {
        let (own, members) = (cx.node.id(), &cx.network.roster().configuration);
        if !cx.node.leads() || cx.node.term != attempt.term {
            return Err(format!(
                "node {own} does not lead; if its state is the right one, transfer the leadership to it"
            ));
        } else if !cx.node.is_running() {
            return Err("this node stops; start it".into());
        } else if cx.out.counters.snapshots_failed > attempt.failed_snapshots {
            return Err(format!("node {own} cannot save a snapshot; see its health"));
        } else if attempt.only.is_some() && cx.scene().is_doubted() {
            return Err(format!("the state of node {own} is doubted itself"));
        }
        let is_meant = |id: &NodeId| *id != own && attempt.only.is_none_or(|it| it == *id);
        let followers = Vec::from_iter(members.members.keys().copied().filter(is_meant));
        for &peer in &followers {
            if cx.links.link_of(peer).is_none() {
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
    fn advance<S: StateMachine>(
        &mut self,
        attempt: &mut Attempt,
        cx: &mut Context<'_, S>,
    ) -> Result<bool, String> {
        let followers = self.followers_of(attempt, cx)?;
        if attempt.only.is_none() && attempt.turn.is_none() {
            self.accept_own_state(cx);
        }
        let longest_stall = cx.node.config.raft.election_timeout.saturating_mul(STALL_TIMEOUTS);
        let (now, replica) =
            (cx.node.now.mono, &mut cx.member.as_mut().ok_or("this node has no state")?.replica);
        let (applied, raft) = (replica.applied().index, replica.raft_mut());
        let status = raft.status();
        let has = |peer, index| raft.matched().all(|(id, matched)| id != peer || matched >= index);
        match attempt.turn {
            Some(Turn::Installing(peer, index)) if has(peer, index) => {
                raft.overwrite(None);
                attempt.done.push(peer);
                attempt.turn = Some(Turn::CatchingUp(peer, status.commit));
            }
            Some(Turn::Installing(peer, index) | Turn::CatchingUp(peer, index)) if !has(peer, index) => {
                let bytes = raft.tend_overwrite(applied).ok_or_else(|| {
                    format!("node {peer} cannot load the snapshot; see its log, and start the same build on all nodes")
                })?;
                if attempt.sent_bytes.age(bytes, now) > PATIENCE {
                    return Err(format!("node {peer} makes no progress; see its health"));
                }
                if status.commit >= status.last.index.max(index) {
                    attempt.commit.1 = now;
                }
                if attempt.commit.age(status.commit, now) > longest_stall {
                    return Err(format!("the voters commit nothing without node {peer}; see their health"));
                }
                if status.last.index < index {
                    cx.out.submit(Request::MARKER, now.saturating_add(longest_stall));
                }
            }
            Some(_) | None => {
                let Some(peer) = followers.into_iter().find(|it| !attempt.done.contains(it)) else {
                    return Ok(true);
                };
                attempt.turn = Some(Turn::Installing(peer, raft.overwrite(Some(peer))));
                attempt.commit.1 = now;
                attempt.sent_bytes.1 = now;
            }
        }
        Ok(false)
    }
}
