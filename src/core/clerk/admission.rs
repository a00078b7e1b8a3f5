//! Decides whether a new call is refused, queued in its lane or sent, and lets queued calls go on.

use alloc::vec::Vec;
use core::mem;

use super::lane::Lane;
use super::{Action, Call, CallError, Clerk, Pending};
use crate::replica::{Key, Kind, Refused};

/// How much more a clerk would take at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Room {
    /// The number of further writes.
    pub writes: usize,
    /// The number of further linearizable reads.
    pub reads: usize,
    /// The total length of their commands and queries, in bytes.
    pub bytes: usize,
}

impl<T> Clerk<T> {
    /// Returns how much the clerk would take before it refuses calls as [`Refused::Busy`]. A driver can pass this on to
    /// other threads, so that they refuse the excess without encoding it.
    pub(crate) fn room(&self) -> Room {
        let calls = self.config.max_calls.saturating_sub(self.pending());
        let bytes = self.config.max_bytes - self.bytes;
        Room { writes: self.writes.room().min(calls), reads: self.reads.room().min(calls), bytes }
    }

    /// Makes the clerk measure its round trips again, because another node has become the leader.
    pub(crate) const fn forget_round_trips(&mut self) {
        self.writes.forget_round_trip();
        self.reads.forget_round_trip();
    }

    /// Returns the lane of `call`. Rare requests, such as membership changes, have none and never wait behind others.
    pub(super) fn lane(&mut self, call: &Call) -> Option<&mut Lane<T>> {
        if call.is_command() { Some(&mut self.writes) } else { call.is_read().then_some(&mut self.reads) }
    }

    pub(super) fn admit(&mut self, tag: T, call: Call, out: &mut Vec<Action<T>>) {
        let is_full =
            self.pending() >= self.config.max_calls || call.len() > self.config.max_bytes - self.bytes;
        let refused = if self.is_closed {
            Refused::Stopping
        } else if call.len() > self.config.max_bytes {
            Refused::TooLarge
        } else if is_full || self.lane(&call).is_some_and(|lane| lane.room() == 0) {
            Refused::Busy
        } else {
            return self.accept(tag, call, out);
        };
        out.push(Action::Done { tag, result: Err(CallError::Refused(refused)) });
    }

    fn accept(&mut self, tag: T, mut call: Call, out: &mut Vec<Action<T>>) {
        self.bytes += call.len();
        self.last_ordinal += 1;
        if call.is_command()
            && self.now - mem::replace(&mut self.written_at, self.now) >= self.config.long_rest
        {
            self.session.rest();
        }
        let mut timeout = self.config.call_timeout;
        if let Call::Other(request) = &mut call
            && !planted!("retry-outlasts-its-key")
        {
            timeout = Key::outlast_retries(request, timeout);
        }
        let (deadline, is_read) = (self.now.saturating_add(timeout), call.is_read());
        let ordinal = if is_read { self.doubts.awaited } else { self.last_ordinal };
        let kind = (self.config.starts_slowly && call.is_command()).then(|| Kind::of_command(call.payload()));
        let (is_held, may_join_run) = (is_read && ordinal > self.doubts.settled, self.may_join_run(&call));
        let pending = |tag, call| Pending { ordinal, kind, ..Pending::new(Some(tag), call, deadline) };
        match self.lane(&call) {
            Some(lane) if is_held || !lane.queue.is_empty() || !lane.may_send(kind) => {
                lane.queue.push_back(pending(tag, call))
            }
            _ if may_join_run => self.join_run((tag, call), (deadline, ordinal, kind), out),
            _ => self.depart(pending(tag, call), out),
        }
    }

    fn depart(&mut self, mut pending: Pending<T>, out: &mut Vec<Action<T>>) {
        if let Some(tag) = pending.tag.take_if(|_| self.may_join_run(&pending.call)) {
            return self.join_run(
                (tag, pending.call),
                (pending.deadline, pending.ordinal, pending.kind),
                out,
            );
        }
        let now = self.now;
        pending.departure =
            self.lane(&pending.call).map(|lane| lane.depart(now, pending.kind, pending.call.len()));
        self.send(pending, out);
    }

    /// Sends the queued calls of both lanes as far as their windows allow, and fails those that have waited too long.
    pub(super) fn work_off_lanes(&mut self, out: &mut Vec<Action<T>>) {
        self.work_off(|it| &mut it.writes, out);
        self.work_off(|it| &mut it.reads, out);
    }

    #[inline]
    fn work_off(&mut self, lane: impl Fn(&mut Self) -> &mut Lane<T>, out: &mut Vec<Action<T>>) {
        let mut error = None;
        while let Some(first) = lane(self).queue.front() {
            let (deadline, awaited) = (first.deadline, if first.call.is_read() { first.ordinal } else { 0 });
            let kind = first.kind;
            let may_send = lane(self).may_send(kind) && self.is_settled(awaited);
            let margin = if may_send { lane(self).margin() } else { 0 };
            let is_late = deadline <= self.now.saturating_add(margin);
            if !is_late && !may_send {
                self.wake_by(deadline);
                break;
            }
            let Some(call) = lane(self).queue.pop_front() else { break };
            if !is_late {
                self.depart(call, out);
            } else if lane(self).has_moved_before(deadline) {
                self.finish(call, Err(CallError::Refused(Refused::Busy)), out);
            } else {
                let error = error.get_or_insert_with(|| self.own_error().unwrap_or(CallError::TimedOut));
                self.finish(call, Err(error.clone()), out);
            }
        }
        lane(self).end_step();
    }
}
