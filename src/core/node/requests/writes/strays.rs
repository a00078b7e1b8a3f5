//! Blocked requests whose route is gone, at a node that is slow to apply the log.
//!
//! Only the log shows whether they have run, and a full disk may keep it from this node for ever. A blocked request
//! is the only one of its connection, so other writes need not wait for it. It is set aside, with a deadline.

use core::mem;

use bytes::Bytes;

use super::{Asked, Route, State};
use crate::node::{Actions, Node};
use crate::replica::{Outcome, Request, StateMachine, Tag};

#[derive(Debug)]
pub(super) struct Stray {
    pub(super) asked: Asked,
    pub(super) route: Route,
    /// The marker that was sent behind it.
    pub(super) marker: Option<Tag>,
}

impl<S: StateMachine> Node<S> {
    /// Sets the open writes aside if all are blocked, and have kept a new route waiting for an election timeout.
    /// Usually they are undone sooner, and then keep their places before later waiters.
    pub(super) fn set_strays_aside(&mut self, new: Route, out: &mut Actions<S>) {
        // A leader that has restarted has a new link too, but takes no write.
        let is_led = self.replica().is_some_and(|it| it.raft().hears_leader(self.now.mono));
        let (now, patience, writes) = (self.now.mono, self.patience(), &mut self.requests.writes);
        writes.replaced_at.take_if(|(by, _)| *by != new || !is_led);
        let Some(route) = writes.traced().filter(|_| !planted!("waiter-holds-back-its-node")) else { return };
        let due =
            writes.replaced_at.get_or_insert((new, now)).1.saturating_add(self.config.raft.election_timeout);
        if due > now {
            return self.requests.wake_by(due);
        }
        if writes.running() > 0 {
            return;
        }
        let deadline = writes.lost_at.unwrap_or(now).saturating_add(self.config.request_timeout);
        let deadline = deadline.max(now.saturating_add(patience));
        let marker = writes.marker.map(|(tag, _)| tag);
        for (tag, asked) in writes.close_all(|_, _| true) {
            writes.enter(State::Stray { tag, route, marker }, Asked { deadline, ..asked });
        }
        self.requests.wake_by(deadline);
        let is_query = |it: &Stray| matches!(it.asked.request, Request::Block { is_query: true, .. });
        self.end_strays(|_, it| is_query(it).then(not_run), out);
    }

    /// Answers a stray with the outcome that the log or its old leader has. Returns whether `tag` was one.
    pub(in crate::node) fn end_stray(&mut self, tag: Tag, outcome: Outcome, out: &mut Actions<S>) -> bool {
        let outcome = if matches!(outcome, Outcome::Refused(_)) { not_run() } else { outcome };
        self.requests.writes.strays.remove(&tag).map(|it| self.answer(&it.asked, outcome, out)).is_some()
    }

    /// No entry that follows the applied one belongs to these strays.
    pub(super) fn undo_strays(&mut self, which: impl Fn(&Stray) -> bool, out: &mut Actions<S>) {
        let covered = self.requests.writes.covered_up_to;
        let outcome = |tag| if tag <= covered { Outcome::Undetermined } else { not_run() };
        self.end_strays(|tag, it| which(it).then(|| outcome(tag)), out);
    }

    pub(super) fn expire_strays(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        self.end_strays(|_, it| (it.asked.deadline <= now).then_some(Outcome::Undetermined), out);
        if let Some(next) = self.requests.writes.strays.values().map(|it| it.asked.deadline).min() {
            self.requests.wake_by(next);
        }
    }

    pub(super) fn end_strays(
        &mut self,
        outcome: impl Fn(Tag, &Stray) -> Option<Outcome>,
        out: &mut Actions<S>,
    ) {
        let mut strays = mem::take(&mut self.requests.writes.strays);
        strays.retain(|tag, it| outcome(*tag, it).map(|end| self.answer(&it.asked, end, out)).is_none());
        self.requests.writes.strays = strays;
    }
}

/// The connection then sends its command again.
fn not_run() -> Outcome {
    Outcome::Reply(Bytes::new())
}
