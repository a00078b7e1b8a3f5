//! Sets aside blocking commands whose leader or link is gone, so that they do not hold up other writes. Such
//! commands are called *strays*.
//!
//! After a failover, new writes wait until the log shows whether the earlier in-flight writes have run. A node
//! with a full disk may never apply that part of the log, and a blocking command has no deadline, so the wait
//! could last for ever. But a blocking command is the only outstanding request of its connection, so no other
//! write depends on its order. It is therefore moved out of the way and given a deadline.

use core::mem;

use bytes::Bytes;

use super::{Asked, Route, State};
use crate::node::context::Context;
use crate::node::outbox::Outbox;
use crate::node::requests::Requests;
use crate::replica::{Outcome, Request, StateMachine, Tag};

/// A blocking command that was sent on a route that is gone, and whose outcome is not known yet.
#[derive(Debug)]
pub(super) struct Stray {
    pub(super) asked: Asked,
    pub(super) route: Route,
    /// The tag of the marker (a write without effect) that was sent after this command. Once the marker is
    /// applied, the command cannot run any more.
    pub(super) marker: Option<Tag>,
}

impl Requests {
    /// Sets the in-flight writes aside if all of them are blocking commands, and they have kept the route `new`
    /// waiting for an election timeout.
    ///
    /// Usually the log settles them sooner. They are then retried normally, and keep their position ahead of
    /// clients that blocked later.
    ///
    /// A command that is set aside gets a deadline: one request timeout after its route was lost, but at least
    /// four election timeouts from now. A blocking query changes nothing, so it is ended at once, and its
    /// connection repeats it.
    pub(super) fn set_strays_aside<S: StateMachine>(&mut self, new: Route, cx: &mut Context<'_, S>) {
        // Only count the time during which a leader is actually heard. A former leader that has restarted also
        // offers a new link, but accepts no writes on it.
        let is_led = cx.replica().is_some_and(|it| it.raft().hears_leader(cx.node.now.mono));
        let (now, patience, writes) = (cx.node.now.mono, cx.node.patience(), &mut self.writes);
        writes.replaced_at.take_if(|(by, _)| *by != new || !is_led);
        let Some(route) = writes.traced().filter(|_| !planted!("waiter-holds-back-its-node")) else { return };
        let due = writes
            .replaced_at
            .get_or_insert((new, now))
            .1
            .saturating_add(cx.node.config.raft.election_timeout);
        if due > now {
            return self.wake_by(due);
        }
        if writes.running() > 0 {
            return;
        }
        let deadline = writes.lost_at.unwrap_or(now).saturating_add(cx.node.config.request_timeout);
        let deadline = deadline.max(now.saturating_add(patience));
        let marker = writes.marker.map(|(tag, _)| tag);
        for (tag, asked) in writes.close_all(|_, _| true) {
            writes.enter(State::Stray { tag, route, marker }, Asked { deadline, ..asked });
        }
        self.wake_by(deadline);
        let is_query = |it: &Stray| matches!(it.asked.request, Request::Block { is_query: true, .. });
        self.end_strays(|_, it| is_query(it).then(not_run), cx.out);
    }

    /// Answers the set-aside blocking command `tag` with an outcome from the log or from its former leader. A
    /// refusal becomes an empty reply, which makes the connection retry. Returns whether `tag` belonged to such
    /// a command.
    pub(in crate::node) fn end_stray<S: StateMachine>(
        &mut self,
        tag: Tag,
        outcome: Outcome,
        out: &mut Outbox<S>,
    ) -> bool {
        let outcome = if matches!(outcome, Outcome::Refused(_)) { not_run() } else { outcome };
        self.writes.strays.remove(&tag).map(|it| self.answer(&it.asked, outcome, out)).is_some()
    }

    /// Ends the set-aside commands that match `which`, once it is certain that none of them is in the log after
    /// the applied index.
    ///
    /// A command that an installed snapshot may contain gets `Undetermined`. Every other command gets an empty
    /// reply, which makes its connection retry.
    pub(super) fn undo_strays<S: StateMachine>(
        &mut self,
        which: impl Fn(&Stray) -> bool,
        out: &mut Outbox<S>,
    ) {
        let covered = self.writes.covered_up_to;
        let outcome = |tag| if tag <= covered { Outcome::Undetermined } else { not_run() };
        self.end_strays(|tag, it| which(it).then(|| outcome(tag)), out);
    }

    pub(super) fn expire_strays<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let now = cx.node.now.mono;
        self.end_strays(|_, it| (it.asked.deadline <= now).then_some(Outcome::Undetermined), cx.out);
        if let Some(next) = self.writes.strays.values().map(|it| it.asked.deadline).min() {
            self.wake_by(next);
        }
    }

    pub(super) fn end_strays<S: StateMachine>(
        &mut self,
        outcome: impl Fn(Tag, &Stray) -> Option<Outcome>,
        out: &mut Outbox<S>,
    ) {
        let mut strays = mem::take(&mut self.writes.strays);
        strays.retain(|tag, it| outcome(*tag, it).map(|end| self.answer(&it.asked, end, out)).is_none());
        self.writes.strays = strays;
    }
}

/// Returns the empty reply which says that a blocking command has not run. The client's connection then sends
/// the command again.
fn not_run() -> Outcome {
    Outcome::Reply(Bytes::new())
}
