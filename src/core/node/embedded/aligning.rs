//! Gives the leader's state to all other members, after their states have come to differ.
//!
//! The leader overwrites one follower after the other with a snapshot (`raft/overwrite.rs`), so the cluster keeps serving.
//! A follower gets no entries meanwhile. The call therefore fails as soon as the cluster needs that follower, and
//! can be repeated.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Action, Embedded, Stage, refusal};
use crate::clerk::CallError;
use crate::node::Node;
use crate::raft::{LogIndex, NodeId, Term, is_majority};
use crate::replica::{Outcome, Refused, Request, StateMachine};
use crate::time::Micros;

/// The time between two looks at the progress.
const PAUSE: Micros = 20_000;

/// The time for which saving or loading a snapshot may show no progress.
const PATIENCE: Micros = 600_000_000;

/// The number of election timeouts for which the other voters may commit nothing.
const STALL_TIMEOUTS: u64 = 10;

/// A value, and the time at which it last changed.
#[derive(Clone, Copy)]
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
#[derive(Clone, Copy)]
enum Turn {
    Installing(NodeId, LogIndex),
    CatchingUp(NodeId, LogIndex),
}

pub(super) struct Aligning<T> {
    tag: T,
    term: Term,
    done: Vec<NodeId>,
    turn: Option<Turn>,
    commit: Watched,
    sent_bytes: Watched,
    failed_snapshots: u64,
    pub(super) wake_at: Micros,
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a call that replaces the state of every other member by that of this node, which must lead. It takes as long
    /// as the snapshots need. Its [`Action::Done`] returns `tag`, and [`Outcome::Applied`] or [`CallError::NotAligned`].
    pub fn align_states(&mut self, tag: T) {
        if self.stage != Stage::Serving {
            return self.early.push(refusal(tag, Refused::Stopping));
        } else if self.aligning.is_some() {
            return self.early.push(refusal(tag, Refused::Busy));
        }
        let fresh = Watched(u64::MAX, 0);
        self.aligning = Some(Aligning {
            tag,
            term: self.node.term,
            done: Vec::new(),
            turn: None,
            commit: fresh,
            sent_bytes: fresh,
            failed_snapshots: self.node.counters.snapshots_failed,
            wake_at: 0,
        });
    }

    #[inline]
    pub(super) fn tend_aligning(&mut self, out: &mut Vec<Action<S, T>>) {
        let Some(mut aligning) = self.aligning.take_if(|it| it.wake_at <= self.now.mono) else { return };
        self.node.timers.is_replica_due = true;
        match self.advance_aligning(&mut aligning) {
            Ok(false) => self.aligning = Some(Aligning { wake_at: self.now.mono + PAUSE, ..aligning }),
            Ok(true) => {
                self.node.announce_alignment(&mut self.node_actions);
                out.push(Action::Done { tag: aligning.tag, result: Ok(Outcome::Applied(self.applied())) });
            }
            Err(why) => {
                self.aligning = Some(aligning);
                self.abort_aligning(&why, out);
            }
        }
    }

    pub(super) fn abort_aligning(&mut self, why: &str, out: &mut Vec<Action<S, T>>) {
        let Some(Aligning { tag, turn, .. }) = self.aligning.take() else { return };
        if let Some(member) = &mut self.node.member {
            member.replica.raft_mut().overwrite(None);
        }
        let effect =
            if turn.is_none() { "no state was changed" } else { "only some nodes may have the new state" };
        out.push(Action::Done { tag, result: Err(CallError::NotAligned(format!("{effect}: {why}"))) });
    }

    /// Returns whether all followers have the state, or why they cannot get it.
    fn advance_aligning(&mut self, aligning: &mut Aligning<T>) -> Result<bool, String> {
        if self.stage != Stage::Serving {
            return Err("this node stops; start it".into());
        }
        let followers = aligning.check(&self.node)?;
        let (now, applied) = (self.now.mono, self.applied());
        let longest_stall = self.node.config.raft.election_timeout.saturating_mul(STALL_TIMEOUTS);
        let raft = self.node.member.as_mut().ok_or("this node has no state")?.replica.raft_mut();
        let status = raft.status();
        let has = |peer, index| raft.matched().all(|(id, matched)| id != peer || matched >= index);
        match aligning.turn {
            Some(Turn::Installing(peer, index)) if has(peer, index) => {
                raft.overwrite(None);
                aligning.done.push(peer);
                aligning.turn = Some(Turn::CatchingUp(peer, status.commit));
            }
            Some(Turn::Installing(peer, index) | Turn::CatchingUp(peer, index)) if !has(peer, index) => {
                let bytes = raft.tend_overwrite(applied).ok_or_else(|| {
                    format!("node {peer} cannot load the snapshot; see its log, and start the same build on all nodes")
                })?;
                if aligning.sent_bytes.age(bytes, now) > PATIENCE {
                    return Err(format!("node {peer} makes no progress; see its health"));
                }
                if status.commit >= status.last.index.max(index) {
                    aligning.commit.1 = now;
                }
                if aligning.commit.age(status.commit, now) > longest_stall {
                    return Err(format!("the voters commit nothing without node {peer}; see their health"));
                }
                if status.last.index < index {
                    self.ask_node(Request::MARKER, now + longest_stall);
                }
            }
            Some(_) | None => {
                let Some(peer) = followers.into_iter().find(|it| !aligning.done.contains(it)) else {
                    return Ok(true);
                };
                aligning.turn = Some(Turn::Installing(peer, raft.overwrite(Some(peer))));
                aligning.commit.1 = now;
                aligning.sent_bytes.1 = now;
            }
        }
        Ok(false)
    }
}

impl<T> Aligning<T> {
    /// Returns the followers, if the leader `node` can overwrite each of them.
    fn check<S: StateMachine>(&self, node: &Node<S>) -> Result<Vec<NodeId>, String> {
        let (own, members) = (node.config.raft.id, &node.roster.configuration);
        if !node.leads() || node.term != self.term {
            return Err(format!(
                "node {own} does not lead; if its state is the right one, transfer the leadership to it"
            ));
        }
        if node.counters.snapshots_failed > self.failed_snapshots {
            return Err(format!("node {own} cannot save a snapshot; see its health"));
        }
        let followers = Vec::from_iter(members.members.keys().copied().filter(|it| *it != own));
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
}
