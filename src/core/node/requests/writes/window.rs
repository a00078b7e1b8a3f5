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
use crate::node::context::Situation;
use crate::node::requests::Requests;
use crate::replica::Outcome;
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

impl Requests {
    fn share(&self, divisor: usize, node: &Situation) -> usize {
        node.memory_budget.soft(node.config.raft.max_uncommitted_bytes) / divisor
    }

    /// Returns the number of bytes that this node's own writes may have in flight.
    #[inline]
    pub(super) fn window_bytes(&self, leads: bool, node: &Situation) -> usize {
        let is_alone = leads && node.now.mono >= self.writes.window.shared_until;
        self.share(if is_alone { LONE_SHARE } else { EQUAL_SHARE }, node)
    }

    /// Shrinks a leader's window for one request timeout if the forwarded writes fill half of a follower's
    /// window. The effect must outlast those writes, or the leader would refill its large window each time that
    /// they complete.
    #[inline]
    pub(in crate::node::requests) fn share_window(&mut self, node: &Situation) {
        if self.delegated_bytes > self.share(EQUAL_SHARE, node) / 2 {
            self.writes.window.shared_until = node.now.mono.saturating_add(node.config.request_timeout);
        }
    }

    /// Records how the in-flight `write` has ended, if other writes are queued behind it.
    #[inline]
    pub(super) fn note_flight(&mut self, write: &Asked, outcome: &Outcome, node: &Situation) {
        let writes = &mut self.writes;
        // A blocking command waits for data, so its end says nothing about the speed of writes.
        if writes.queue.is_empty() || write.request.is_block() || matches!(outcome, Outcome::Refused(_)) {
            return;
        }
        writes.window.flight = node.now.mono.saturating_sub(write.since);
        writes.window.flight_ended_at = node.now.mono;
        if !matches!(outcome, Outcome::Undetermined) {
            writes.window.renewed_until = node.now.mono.saturating_add(node.config.request_timeout);
        }
    }

    /// Ends the wait of a `write` that the window has held, and returns whether enough time is left to send it.
    ///
    /// Twice the time of the last write is enough. So is half of the write's own timeout, or one slow write
    /// would get all waiting writes refused. If no write has ended just now, this one has waited for something else, such as a
    /// leader, and is sent in any case.
    #[cold]
    pub(super) fn leave_queue(&self, write: &mut Asked, node: &Situation) -> bool {
        let (window, now) = (&self.writes.window, node.now.mono);
        window.renew(write);
        let timeout = write.deadline.saturating_sub(write.since).min(node.config.request_timeout);
        write.since = now;
        now.saturating_sub(window.flight_ended_at) > timeout / 16
            || write.deadline.saturating_sub(now) >= window.flight.saturating_mul(2).min(timeout / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::RequestId;
    use crate::node::tests::lone::*;
    use crate::replica::Refused;

    fn asked(since: Micros, deadline: Micros) -> Asked {
        Asked { id: RequestId { connection: 1, number: 1 }, epoch: 0, deadline, since, request: write("a") }
    }

    #[test]
    fn write_that_arrives_after_the_window_was_full_has_not_waited_for_room() {
        let mut window = Window::default();
        window.hold(100);
        assert_eq!([100, 101].map(|since| window.has_held(&asked(since, 0))), [true, false]);
    }

    #[test]
    fn window_of_a_leader_shrinks_for_one_timeout_once_forwarded_writes_fill_half_a_window() {
        let node = &mut Lone::only().node;
        node.situation.config.raft.max_uncommitted_bytes = 1_600;
        for (forwarded, time, window) in [(100, 0, 800), (101, 0, 200), (0, TIMEOUT - 1, 200), (0, 1, 800)] {
            node.requests.delegated_bytes = forwarded;
            node.situation.now.mono += time;
            node.requests.share_window(&node.situation);
            assert_eq!(
                (
                    node.requests.window_bytes(true, &node.situation),
                    node.requests.window_bytes(false, &node.situation)
                ),
                (window, 200)
            );
        }
    }

    /// Each write has a timeout of 1,600 µs, of which a sixteenth is 100 µs.
    #[test]
    fn held_write_is_sent_only_with_enough_time_left() {
        let node = &mut Lone::only().node;
        let now = node.situation.now.mono;
        for (flight, ended_ago, left, is_sent) in [
            (200, 100, 400, true),
            (200, 100, 399, false),
            (200, 101, 1, true),
            (900, 0, 800, true),
            (900, 0, 799, false),
        ] {
            node.requests.writes.window =
                Window { flight, flight_ended_at: now - ended_ago, ..Window::default() };
            let mut write = asked(now + left - 1_600, now + left);
            assert_eq!(
                node.requests.leave_queue(&mut write, &node.situation),
                is_sent,
                "{flight}, {ended_ago}, {left}"
            );
        }
    }

    #[test]
    fn flight_is_measured_only_for_a_plain_write_that_has_run_while_others_wait() {
        let node = &mut Lone::only().node;
        let now = node.situation.now.mono;
        for (is_queued, request, outcome, flight) in [
            (false, write("a"), reply("1"), 0),
            (true, block(), reply("1"), 0),
            (true, write("a"), refused(Refused::DiskFull), 0),
            (true, write("a"), reply("1"), 70),
        ] {
            if is_queued {
                node.requests.writes.queue.push(asked(now, now));
            }
            node.requests.note_flight(&Asked { request, ..asked(now - 70, now) }, &outcome, &node.situation);
            assert_eq!(node.requests.writes.window.flight, flight);
        }
    }

    #[test]
    fn flight_is_forgotten_on_a_new_route_but_not_for_a_retry() {
        let mut follower = Lone::follower();
        let tag = follower.ask(1, write("a")).forwards[0].id;
        follower.answer(tag, refused(Refused::Busy));
        follower.node.requests.writes.window.flight = 70;
        follower.node.situation.now.mono += HEARTBEAT;
        let tag = follower.steps(Vec::new()).forwards[0].id;
        follower.answer(tag, reply("1"));
        assert_eq!(follower.node.requests.writes.window.flight, 70);
        follower.node.situation.term += 1;
        follower.ask(2, write("b"));
        assert_eq!(follower.node.requests.writes.window.flight, 0);
    }

    #[test]
    fn held_write_does_not_expire_in_the_queue_before_its_renewed_deadline() {
        let mut only = Lone::only();
        let (now, writes) = (only.now(), &mut only.node.requests.writes);
        writes.queue.push(asked(0, now));
        writes.window = Window { held_before: 1, renewed_until: now + 1, ..Window::default() };
        assert_eq!(only.call(|node| node.requests.expire_queued(&mut lend!(node))).replies, []);
    }

    #[test]
    fn forwarded_writes_shrink_the_window_of_the_leader() {
        let mut leader = Lone::leader();
        leader.node.situation.config.raft.max_uncommitted_bytes = 1_600;
        leader.forward(7, write_of_len(101));
        assert_eq!(leader.node.requests.window_bytes(true, &leader.node.situation), 200);
    }

    #[test]
    fn only_a_write_that_has_waited_for_room_gets_a_new_deadline() {
        let window = Window { held_before: 5, renewed_until: 99, ..Window::default() };
        let mut writes = [asked(4, 10), asked(5, 10)];
        writes.iter_mut().for_each(|write| window.renew(write));
        assert_eq!(writes.map(|write| write.deadline), [99, 10]);
    }

    #[test]
    fn long_wait_for_room_counts_neither_for_the_timeout_nor_for_the_flight() {
        let node = &mut Lone::only().node;
        let now = node.situation.now.mono;
        node.situation.config.request_timeout = 1_600;
        node.requests.writes.window = Window { flight: 900, flight_ended_at: now, ..Window::default() };
        let mut write = asked(now - 2_400, now + 800);
        assert_eq!((node.requests.leave_queue(&mut write, &node.situation), write.since), (true, now));
    }
}
