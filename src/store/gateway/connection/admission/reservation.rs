//! Delays a write until there is memory for its reply.
//!
//! The reply to a write that has run is never dropped (see `lifecycle/closing.rs`), so the only way to bound
//! the memory of such replies is to delay the write. A reply's length is known only afterwards. The connection
//! therefore predicts the length from its own recent replies, and reserves that much in the node's
//! [`ClientMemory`](crate::gateway::connection::ClientMemory) before it sends the write.
//!
//! A client does not wait for the replies of others while the process has free memory. For example, two consumers pop
//! 14 MB each and then hang, which uses up the budget. The pop of a third consumer still runs, because that consumer has
//! no unread reply. Only if memory is short too does the pop wait in a FIFO queue (called `line` in the code).
//!
//! Most writes reserve nothing, and so never wait. These are the writes that return no data, and all writes of a
//! connection whose recent replies were short.
//!
//! # Guesses
//!
//! A new connection has no recent replies, and guesses by the command. Most guesses are far too high, so a
//! guess waits at most a second for clients that do not read, and is never refused because of them. It still
//! takes turns with the writes in progress, which bounds the replies that can arrive at once.
//!
//! If a guess was right and its client does not read either, further guesses must not pile up replies. So while
//! any client has an unread long reply to the same command, a guess counts as a prediction.
//!
//! A blocking pop of many elements guesses so high that only a few run at a time. So it first tries without blocking,
//! and gives its memory back as soon as it has found nothing.
//!
//! # Refusals
//!
//! A write that waits only for writes in progress is not refused, however long those take, for example behind a
//! long script. It would wait as long in the node. A write is refused if the queue stands still for 5 s, either
//! because of unread replies, or because the writes in progress fail.

use crate::gateway::connection::step::Held;
use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::gateway::reply::Reply;
use crate::gateway::table::CommandId;
use crate::internal::methods::*;
use crate::kv::{self, Returns};
use crate::replica::Request;
use crate::time::Micros;

/// A reply that is predicted to have at most this many bytes needs no reservation.
const SHORT: usize = 16 << 10;

/// The assumed reply size in bytes when there is no prediction: `FIRST_ELEMENT` for a command that returns one
/// element, and `FIRST_MANY` for a command that returns many.
const FIRST_ELEMENT: usize = 256 << 10;
const FIRST_MANY: usize = 4 << 20;

/// The longest time that a guess waits for clients that do not read.
const GUESS_LASTS: Micros = 1_000_000;

/// The time without a granted reservation after which unread replies or failing writes get a waiting write
/// refused.
const STANDSTILL: Micros = 5_000_000;

/// How often a connection that waits for a reservation checks whether the wait queue has advanced.
const CHECK_INTERVAL: Micros = 250_000;

/// The time after which a blocking command releases its reservation. Without a reply by then, it has evidently
/// found nothing to pop, and idle workers must not use up the budget.
const BLOCKED_AFTER: Micros = 50_000;

const NO_MEMORY: &str = "TRYAGAIN there is no memory for the reply until earlier ones are complete and read \
    (maxmemory-clients); nothing was done";
const NO_PROGRESS: &str = "TRYAGAIN the earlier writes of this node do not complete; nothing was done";

/// Predicts the reply size of a connection's next write that returns data, from the sizes of its earlier
/// replies.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Forecast {
    /// The predicted length of the next reply in bytes, or `None` before the first one.
    expected: Option<usize>,
    /// The number of bytes currently reserved for the replies to pending writes.
    pub(in crate::gateway::connection) reserved: usize,
    /// Whether a reply was streamed in chunks. The default size is then a prediction, and not a guess.
    was_in_chunks: bool,
    /// Whether the last write with a reservation was refused or has an unknown outcome, until `ClientMemory` asks.
    pub(in crate::gateway::connection) has_failed: Option<bool>,
}

impl Forecast {
    /// Releases the reservation of an answered write, and updates the prediction from its reply.
    ///
    /// The prediction rises immediately but falls by only a quarter per reply, because a worker typically
    /// alternates between large pops and short acknowledgements.
    pub(in crate::gateway::connection) fn answered(&mut self, reserved: u32, reply: &Reply) {
        self.reserved -= reserved as usize;
        if reserved > 0 {
            self.has_failed = Some(reply.is_error() && super::once::leaves_open(reply.error_text()));
        }
        if !reply.is_error() {
            self.expected = Some(reply.len().max(self.expected.map_or(0, |bytes| bytes - bytes / 4)));
        }
    }

    fn bytes_to_reserve(&self, returns: Returns) -> usize {
        match self.expected {
            Some(..=SHORT) => 0,
            Some(bytes) => bytes,
            None if returns == Returns::Many => FIRST_MANY,
            None => FIRST_ELEMENT,
        }
    }
}

/// The state of a connection's memory reservations. Exists only if a `ClientMemory` manages the connection.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Reservations {
    /// The reservation requested for the write that is held back.
    pub(in crate::gateway::connection) next: Option<Reservation>,
    /// The reservation limit of this connection, in bytes. No further reservation is requested while its
    /// pending writes have reserved this much.
    pub(in crate::gateway::connection) most: usize,
    /// The time at which a blocking command releases its reservation.
    pub(in crate::gateway::connection) releases_at: Option<Micros>,
}

/// A request to reserve memory for the reply to one write.
#[derive(Debug)]
pub(in crate::gateway::connection) struct Reservation {
    pub(in crate::gateway::connection) bytes: usize,
    pub(in crate::gateway::connection) command: Option<CommandId>,
    /// Whether `bytes` is based on no reply of this connection.
    pub(in crate::gateway::connection) is_guess: bool,
    pub(in crate::gateway::connection) is_granted: bool,
    /// The connection's ticket number in the queue for reservations, once it has joined that queue.
    pub(in crate::gateway::connection) ticket: Option<u64>,
    /// The progress of the queue at `moved_at`, which is the last time at which the queue was seen to advance.
    seen: Option<Progress>,
    obstacle: Option<Obstacle>,
    asked_at: Micros,
    moved_at: Micros,
    checked_at: Micros,
}

/// The totals by which a waiting write sees whether the queue advances.
#[derive(Debug, Clone, Copy)]
pub(in crate::gateway::connection) struct Progress {
    /// The reservations that were granted in queue order.
    pub(in crate::gateway::connection) grants: u64,
    /// The writes with a reservation that were refused or have an unknown outcome.
    pub(in crate::gateway::connection) failures: u64,
}

/// A reason why a waiting write may never get its turn.
#[derive(Debug, Clone, Copy)]
enum Obstacle {
    /// Unread replies have left no room for the reservation since this time.
    UnreadSince(Micros),
    /// A write has failed since the queue last advanced.
    Failure,
}

impl Reservation {
    /// Records the `progress` of the queue, and whether the write has to wait until clients read their replies.
    pub(in crate::gateway::connection) fn follow_line(&mut self, progress: Progress, awaits_readers: bool) {
        if self.seen.is_none_or(|seen| seen.grants != progress.grants) {
            self.seen = Some(progress);
            self.moved_at = self.checked_at;
        }
        self.obstacle = match self.obstacle {
            Some(Obstacle::UnreadSince(_)) if awaits_readers => self.obstacle,
            _ if awaits_readers => Some(Obstacle::UnreadSince(self.checked_at)),
            _ => self.seen.filter(|seen| seen.failures != progress.failures).map(|_| Obstacle::Failure),
        };
    }

    /// Returns whether the write has waited for as long as a guess may wait for clients that do not read.
    pub(in crate::gateway::connection) fn is_overdue(&self) -> bool {
        self.checked_at - self.asked_at >= GUESS_LASTS
    }

    fn is_stuck(&self, now: Micros) -> bool {
        match self.obstacle {
            Some(Obstacle::UnreadSince(since)) => now - since.max(self.moved_at) >= STANDSTILL,
            Some(Obstacle::Failure) => now - self.moved_at >= STANDSTILL,
            None => false,
        }
    }
}

/// The result of asking for reply memory: whether the request may be sent now, must wait, or is refused.
pub(in crate::gateway::connection) enum Admission {
    /// The request may be sent now, with this many bytes reserved. `None` if the request needs no prediction,
    /// like a write that returns no data.
    Now(Option<u32>),
    Later,
    Refused,
}

impl Connection {
    /// Reserves memory for the reply to a request if necessary, and returns whether the request may be sent.
    ///
    /// A connection cannot access the shared budget during a step, so a reservation takes several calls. The
    /// first call stores a `Reservation` and returns `Later`, and the write is held back. The driver then calls
    /// `ClientMemory::count`, which grants the reservation or puts it into the wait queue. The write is retried
    /// at later steps until this function returns `Now` or `Refused`.
    pub(in crate::gateway::connection) fn reserve(
        &mut self,
        data: &mut NodeRequest,
        now: Micros,
    ) -> Admission {
        let Some(reservations) = self.reservations.as_deref_mut().filter(|_| data.kind == Kind::Write) else {
            return Admission::Now(None);
        };
        let returns = match (&data.continuation, data.request.bare()) {
            (Continuation::Block(blocking), _) => blocking.returns(),
            (_, Request::Write(command) | Request::Once { command, .. }) if self.commands.has_scripts() => {
                kv::returns(command)
            }
            // Services other than the key-value store do not declare what their commands return, so assume a
            // single element.
            (_, Request::Write(_) | Request::Once { .. }) => Returns::Element,
            _ => Returns::Status,
        };
        if returns == Returns::Status {
            return Admission::Now(None);
        }
        let bytes = self.queue.forecast.bytes_to_reserve(returns);
        if bytes == 0 || planted!("write-runs-without-memory-for-its-reply") {
            reservations.next = None;
            return Admission::Now(Some(0));
        }
        let Some(next) = &mut reservations.next else {
            let forecast = &self.queue.forecast;
            reservations.next = (forecast.reserved < reservations.most).then_some(Reservation {
                bytes,
                command: self.current.command,
                is_guess: forecast.expected.is_none() && !forecast.was_in_chunks,
                is_granted: false,
                ticket: None,
                seen: None,
                obstacle: None,
                asked_at: now,
                moved_at: now,
                checked_at: now,
            });
            return Admission::Later;
        };
        // Refuse the write if the client has closed its connection during the wait. A pop would remove data
        // that the client never receives.
        let is_abandoned = self.inbound.has_ended && now - next.asked_at >= CHECK_INTERVAL;
        if is_abandoned || (!next.is_granted && next.is_stuck(now)) {
            return Admission::Refused;
        }
        if !next.is_granted {
            next.checked_at = now;
            return Admission::Later;
        }
        if let Continuation::Block(blocking) = &mut data.continuation {
            if next.is_guess && returns == Returns::Many {
                data.request = blocking.try_first();
            }
            reservations.releases_at = Some(now + BLOCKED_AFTER);
        }
        Admission::Now(reservations.next.take().map(|it| it.bytes.try_into().unwrap_or(u32::MAX)))
    }

    /// Records that a reply was so long that it is streamed in chunks. Its length is unknown, so the connection
    /// discards its prediction and allows only one pending command with a potentially long reply.
    pub(in crate::gateway) fn note_reply_in_chunks(&mut self) {
        self.queue.narrow_window();
        self.queue.forecast.expected = None;
        self.queue.forecast.was_in_chunks = true;
    }

    /// Refuses a write that got no memory reservation, together with the rest of its pipeline.
    #[cold]
    pub(in crate::gateway::connection) fn refuse_for_memory(&mut self, data: &NodeRequest, step: &Step<'_>) {
        let next = self.reservations.as_deref().and_then(|it| it.next.as_ref());
        let is_behind_unread = matches!(next.and_then(|it| it.obstacle), Some(Obstacle::UnreadSince(_)));
        if is_behind_unread && !self.inbound.has_ended {
            step.context.process.counters.standstill_at.set(Some(step.now.mono));
        }
        self.begin_refusal();
        self.reject(Reply::error(if is_behind_unread { NO_MEMORY } else { NO_PROGRESS }));
        // Close the connection if the refused transaction has already changed subscriptions, because that
        // cannot be undone.
        if matches!(&data.continuation, Continuation::Exec(assembly) if assembly.subscribes) {
            self.close_after_replies();
        }
    }

    /// Releases reservations that are not needed any more: that of a write which is not held back any more, and
    /// that of a blocking command which has started to wait. Called at the end of each step.
    #[inline]
    pub(in crate::gateway::connection) fn tend_reservations(&mut self, step: &Step<'_>) {
        let Some(it) = self.reservations.as_deref_mut() else { return };
        // Cancel the reservation while a long reply is streamed. The held write is not retried during that
        // time, so a granted reservation would request immediate wake-ups in a busy loop.
        let is_behind_chunks = || self.long.is_some() && !planted!("reservation-outlasts-a-long-reply");
        if it.next.is_some() && (is_behind_chunks() || !matches!(self.held, Some(Held::Request(_)))) {
            it.next = None;
        }
        if it.releases_at.take_if(|at| *at <= step.now.mono || !self.is_blocked).is_some() && self.is_blocked
        {
            self.queue.release_reserved();
        }
    }

    /// Returns when the connection must be woken because of a reservation. Returns 0 (immediately) once the
    /// reservation is granted.
    #[inline]
    pub(in crate::gateway::connection) fn reservation_due(&self) -> Option<Micros> {
        let it = self.reservations.as_deref()?;
        let next = it.next.as_ref().map(|it| if it.is_granted { 0 } else { it.checked_at + CHECK_INTERVAL });
        next.or(it.releases_at)
    }

    /// Cancels the requested reservation, because the held write was dropped or must first wait for something
    /// else.
    pub(in crate::gateway::connection) fn cancel_reservation(&mut self) {
        if let Some(it) = self.reservations.as_deref_mut() {
            it.next = None;
        }
    }
}
