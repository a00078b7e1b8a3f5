//! Makes a read tell the final outcome of a write whose caller has stopped waiting.
//!
//! A write that ends as undetermined may still be on its way to the log. If its caller read the state at once, saw no
//! trace of the write and repeated it, the write could run twice. So later reads wait until the write is *settled*: it
//! has run, or it never will. Either of two entries proves that:
//!
//! * A later write that acknowledges the doubtful sequence number, which the session refuses from then on.
//! * A *fence*, which closes the session. The clerk sends it only if a read waits and no write is in flight.
//!
//! A clerk's doubts end with its process. After a restart, the leader settles them (`node/requests/read_gate.rs`).
//!
//! Calls are numbered in the order of their arrival, and a read waits for all writes up to one such *ordinal*.

use alloc::vec::Vec;

use super::session::Number;
use super::{Action, AttemptId, Call, CallError, Clerk, Pending};
use crate::replica::Request;

#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// The ordinal up to which writes must be settled before a new read is sent.
    pub(super) awaited: u64,
    /// An ordinal up to which all writes are known to be settled.
    pub(super) settled: u64,
    open: Option<Doubt>,
    /// Whether a fence is in flight.
    pub(super) is_fencing: bool,
    /// Whether a fence has been sent, and none has succeeded. No write gets a number meanwhile, because its session may
    /// end at any moment, and take the write's outcome with it.
    pub(super) is_session_doomed: bool,
}

impl Doubts {
    pub(super) const fn is_any_open(&self) -> bool {
        self.open.is_some()
    }
}

/// The undetermined writes that are not settled.
#[derive(Debug, Clone, Copy)]
struct Doubt {
    lowest_ordinal: u64,
    /// The highest sequence number. A write outside the clerk's session has none, and is settled by any later entry,
    /// because a node sends its writes to the log in order.
    number: Option<Number>,
    /// The clerk's last attempt before the latest of these writes ended.
    last_attempt: AttemptId,
}

impl<T> Clerk<T> {
    /// Records that `write` ends as undetermined.
    pub(super) fn doubt(&mut self, write: &Pending<T>) {
        planted!("read-overtakes-a-doubted-write" => return);
        let earlier = self.doubts.open;
        self.doubts.awaited = self.doubts.awaited.max(write.ordinal);
        self.doubts.open = Some(Doubt {
            lowest_ordinal: earlier.map_or(write.ordinal, |it| it.lowest_ordinal.min(write.ordinal)),
            number: earlier.and_then(|it| it.number).max(write.number),
            last_attempt: self.last_attempt,
        });
    }

    /// Settles the doubtful writes if the success of `attempt`, which belongs to `done`, proves enough.
    pub(super) fn settle_by(&mut self, attempt: AttemptId, done: &Pending<T>) {
        let Some(doubt) = self.doubts.open else { return };
        let is_fence = done.is_own_close() && self.doubts.is_fencing;
        let is_acknowledged = |own: Number| doubt.number.is_none_or(|it| it < own.minus(done.unacknowledged));
        if attempt > doubt.last_attempt && (is_fence || done.number.is_some_and(is_acknowledged)) {
            self.doubts.open = None;
        }
    }

    /// Returns whether a new read has no undetermined or abandoned write to wait for.
    pub(crate) fn may_read(&mut self) -> bool {
        self.is_settled(self.doubts.awaited)
    }

    /// Returns whether some read waits for an undetermined or abandoned write.
    pub(crate) fn holds_reads(&self) -> bool {
        self.reads.queue.back().is_some_and(|it| it.ordinal > self.doubts.settled)
    }

    /// Returns whether all writes up to the ordinal `awaited` are settled.
    pub(super) fn is_settled(&mut self, awaited: u64) -> bool {
        if awaited > self.doubts.settled {
            let begun = self.sent.values().chain(&self.backing_off).chain(&self.unnumbered).chain(&self.held);
            let writes = begun.filter(|it| it.call.is_command()).chain(self.writes.queue.front());
            let in_runs = self.runs.first_write_ordinal().filter(|_| !planted!("read-overtakes-a-run"));
            let first = writes
                .map(|it| it.ordinal)
                .chain(in_runs)
                .chain(self.doubts.open.map(|it| it.lowest_ordinal))
                .min();
            self.doubts.settled = first.map_or(self.last_ordinal, |first| first - 1);
        }
        awaited <= self.doubts.settled
    }

    /// Returns the fence if a call needs one, and no write in flight would lose its session to it.
    pub(super) fn fence(&mut self) -> Option<Request> {
        let doubt = self.doubts.open.filter(|_| self.session.is_idle())?;
        if self.unnumbered.is_empty() {
            self.reads.queue.front().filter(|read| read.ordinal >= doubt.lowest_ordinal)?;
        }
        (self.doubts.is_fencing, self.doubts.is_session_doomed) = (true, true);
        // Closing a session that does not exist still takes an entry.
        Some(Request::CloseSession { session: self.session.id().unwrap_or(0) })
    }

    /// Handles the end of a `fence`. Its `error` goes to the calls that were waiting when it was sent.
    pub(super) fn end_fence(
        &mut self,
        fence: &Pending<T>,
        error: Option<CallError>,
        out: &mut Vec<Action<T>>,
    ) {
        (self.doubts.is_fencing, self.doubts.is_session_doomed) = (false, error.is_some());
        let Some(error) = error else {
            if matches!(fence.call, Call::Other(Request::CloseSession { session }) if self.session.id() == Some(session))
            {
                self.session.renew();
            }
            return;
        };
        self.fail_unnumbered(fence.deadline, &error, out);
        while self.reads.queue.front().is_some_and(|it| it.deadline <= fence.deadline)
            && let Some(read) = self.reads.queue.pop_front()
        {
            self.finish(read, Err(error.clone()), out);
        }
    }
}
