//! Limits the bytes that a node's writes have in flight, and decides what becomes of the writes that wait for
//! room.
//!
//! A write that has been sent cannot be taken back, so its timeout ends as `Undetermined`. If the timeout
//! simply ran in the queue, an overloaded node would send each write just before its deadline. The cluster
//! would do all the work, and no client would learn the outcome. Three rules prevent that:
//!
//! 1. Each follower's *window* is an eighth of `max_uncommitted_bytes`. The leader's own clients get half of that
//!    limit, but only an eighth while the followers use their windows. The queues of all nodes then drain equally fast.
//! 2. Whenever a write of this node completes, the request timeout of the waiting writes starts again. A write thus
//!    times out only if the writes before it stand still. A deadline that the driver has set itself is not moved.
//! 3. A write that gets room with too little time left to complete is refused as `Busy` instead of being sent.
//!
//! The size of the queue bounds the wait (`queue.rs`).

use super::Asked;
use crate::node::Node;
use crate::replica::{Outcome, StateMachine};
use crate::time::Micros;

/// The divisor of `max_uncommitted_bytes` that gives a node's window.
const EQUAL_SHARE: usize = 8;

/// The divisor for a leader whose followers forward little.
const LONE_SHARE: usize = 2;

/// What a node knows about the progress of its writes while its window is full.
#[derive(Debug, Default)]
pub(in crate::node::requests) struct Window {
    /// The queued writes that have arrived before this time have found the window full.
    held_before: Micros,
    /// One request timeout after the last write has completed.
    renewed_until: Micros,
    /// The latest deadline that the driver has set for a write. No deadline up to this time is renewed.
    fixed_until: Micros,
    /// How long the last write was in flight, and when that has ended.
    flight: Micros,
    flight_ended_at: Micros,
    /// Until this time, a leader's window is as small as those of its followers.
    shared_until: Micros,
}

impl Window {
    /// Records that the writes which are queued at `now` wait for room.
    pub(super) fn hold(&mut self, now: Micros) {
        self.held_before = now.saturating_add(1);
    }

    /// Returns whether the queued `write` has waited for room.
    #[inline]
    pub(super) fn has_held(&self, write: &Asked) -> bool {
        write.since < self.held_before
    }

    /// Records that the driver has set `deadline` for a write.
    #[inline]
    pub(in crate::node::requests) fn fix_deadline(&mut self, deadline: Micros) {
        self.fixed_until = self.fixed_until.max(deadline);
    }

    /// Follows the deadlines of all writes, which a pause has extended by `time`.
    pub(in crate::node::requests) fn postpone(&mut self, time: Micros) {
        self.renewed_until = self.renewed_until.saturating_add(time);
        self.fixed_until = self.fixed_until.saturating_add(time);
    }

    /// Forgets how long writes have taken, because that says nothing about another leader or link.
    pub(super) fn change_route(&mut self) {
        self.flight = 0;
    }

    /// Brings the deadline of the queued `write` up to date. That is done only when the deadline is needed, so
    /// that a completed write does not visit the whole queue.
    pub(in crate::node::requests) fn renew(&self, write: &mut Asked) {
        if self.has_held(write) && write.deadline > self.fixed_until {
            write.deadline = write.deadline.max(self.renewed_until);
        }
    }
}

impl<S: StateMachine> Node<S> {
    fn share(&self, divisor: usize) -> usize {
        self.memory_budget.soft(self.config.raft.max_uncommitted_bytes) / divisor
    }

    /// Returns the number of bytes that this node's own writes may have in flight.
    #[inline]
    pub(super) fn window_bytes(&self, leads: bool) -> usize {
        let is_alone = leads && self.now.mono >= self.requests.writes.window.shared_until;
        self.share(if is_alone { LONE_SHARE } else { EQUAL_SHARE })
    }

    /// Shrinks a leader's window for one request timeout if the forwarded writes fill half of a follower's
    /// window. The effect must outlast those writes, or the leader would refill its large window each time that
    /// they complete.
    #[inline]
    pub(in crate::node::requests) fn share_window(&mut self) {
        if self.requests.delegated_bytes > self.share(EQUAL_SHARE) / 2 {
            self.requests.writes.window.shared_until =
                self.now.mono.saturating_add(self.config.request_timeout);
        }
    }

    /// Records how the in-flight `write` has ended, if other writes are queued behind it.
    #[inline]
    pub(super) fn note_flight(&mut self, write: &Asked, outcome: &Outcome) {
        let writes = &mut self.requests.writes;
        // A blocking command waits for data, so its end says nothing about the speed of writes.
        if writes.queue.is_empty() || write.request.is_block() || matches!(outcome, Outcome::Refused(_)) {
            return;
        }
        writes.window.flight = self.now.mono.saturating_sub(write.since);
        writes.window.flight_ended_at = self.now.mono;
        if !matches!(outcome, Outcome::Undetermined) {
            writes.window.renewed_until = self.now.mono.saturating_add(self.config.request_timeout);
        }
    }

    /// Ends the wait of a `write` that the window has held, and returns whether enough time is left to send it.
    ///
    /// Twice the time of the last write is enough. So is half of the write's own timeout, or one slow write
    /// would get all waiting writes refused. If no write has ended just now, this one has waited for something else, such as a
    /// leader, and is sent in any case.
    #[cold]
    pub(super) fn leave_queue(&self, write: &mut Asked) -> bool {
        let (window, now) = (&self.requests.writes.window, self.now.mono);
        window.renew(write);
        let timeout = write.deadline.saturating_sub(write.since).min(self.config.request_timeout);
        write.since = now;
        now.saturating_sub(window.flight_ended_at) > timeout / 16
            || write.deadline.saturating_sub(now) >= window.flight.saturating_mul(2).min(timeout / 2)
    }
}
