//! Delays a write until there is memory for its reply.
//!
//! The reply to a write that has run is never dropped (see `lifecycle/closing.rs`), so the only way to bound
//! the memory of such replies is to delay the write. A reply's length is known only afterwards. The connection
//! therefore predicts the length from its own recent replies, and reserves that much in the node's
//! [`ClientMemory`](crate::gateway::connection::ClientMemory) before it sends the write.
//!
//! For example, four consumers send `LPOP jobs 1000` to a node whose budget has space for two replies. Two pops
//! run at once. The other two wait in a FIFO queue (called `line` in the code), and each runs when an earlier
//! reply has been read.
//!
//! Most writes reserve nothing, and so never wait for another client. These are the writes that return no data,
//! and all writes of a connection whose recent replies were short.
//!
//! A new connection has no recent replies. Its prediction is what the same command has returned to other new
//! connections ([`FirstReplies`]). Without such a reply the connection can only guess, and a guess delays a
//! write for at most a second. Otherwise a pool of 500 connections would run its first scripts four at a time.

use alloc::collections::BTreeMap;

use crate::gateway::connection::step::Held;
use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::gateway::reply::Reply;
use crate::gateway::table::CommandId;
use crate::kv::{self, Returns};
use crate::replica::Request;
use crate::time::Micros;

/// A reply that is predicted to have at most this many bytes needs no reservation.
const SHORT: usize = 16 << 10;

/// The assumed reply size in bytes when there is no prediction: `FIRST_ELEMENT` for a command that returns one
/// element, and `FIRST_MANY` for a command that returns many.
const FIRST_ELEMENT: usize = 256 << 10;
const FIRST_MANY: usize = 4 << 20;

/// The maximum time that a write waits for a reservation whose size is only a guess. It is also how long a
/// short reply on another new connection stays valid as a prediction.
const GUESS_LASTS: Micros = 1_000_000;

/// How long a long reply on another new connection stays valid as a prediction.
const LONG_REPLY_LASTS: Micros = 60_000_000;

/// A waiting write is refused if no reservation has been granted for this long, which means that the clients
/// that hold the memory are not reading.
const STANDSTILL: Micros = 5_000_000;

/// How often a connection that waits for a reservation checks whether the wait queue has advanced.
const CHECK_INTERVAL: Micros = 250_000;

/// The time after which a blocking command releases its reservation. Without a reply by then, it has evidently
/// found nothing to pop, and idle workers must not use up the budget.
const BLOCKED_AFTER: Micros = 50_000;

const NO_MEMORY: &str = "TRYAGAIN there is no memory for the reply until earlier ones are complete and read \
    (maxmemory-clients); nothing was done";

/// Predicts the reply size of a connection's next write that returns data, from the sizes of its earlier
/// replies.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Forecast {
    /// The predicted length of the next reply in bytes, or `None` before the first one.
    expected: Option<usize>,
    /// The number of bytes currently reserved for the replies to pending writes.
    pub(in crate::gateway::connection) reserved: usize,
    has_replied: bool,
    /// Whether a reply was so long that it was streamed in chunks. The default size is then treated as a real
    /// prediction, not as a guess that stops delaying the write after `GUESS_LASTS`.
    was_in_chunks: bool,
    /// The command and length of the connection's first reply, until `ClientMemory` collects them. `has_failed`
    /// likewise reports whether the last write with a reservation was refused or has an unknown outcome.
    pub(in crate::gateway::connection) first_reply: Option<(CommandId, usize)>,
    pub(in crate::gateway::connection) has_failed: Option<bool>,
}

/// Predicts reply sizes for new connections. For each command, stores the length of its first reply on recent
/// connections, and the time of the latest such reply.
#[derive(Debug, Clone)]
pub(in crate::gateway::connection) struct FirstReplies(BTreeMap<CommandId, (usize, Micros)>);

impl FirstReplies {
    pub(in crate::gateway::connection) const NONE: Self = Self(BTreeMap::new());

    pub(in crate::gateway::connection) fn add(&mut self, command: CommandId, bytes: usize, now: Micros) {
        let (known, at) = self.0.entry(command).or_default();
        (*known, *at) = (bytes.max(*known / 2), now.max(*at));
    }

    /// Replaces the guessed size of `reservation` with the size that other new connections have seen, if that
    /// is recent enough. Returns the predicted size if the reply is short enough to need no reservation.
    pub(in crate::gateway::connection) fn inform(&self, reservation: &mut Reservation) -> Option<usize> {
        let &(bytes, at) = self.0.get(&reservation.first_of?)?;
        // A short reply stays valid only briefly as a prediction, because a list that was empty a moment ago
        // may be full by now.
        if at + if bytes <= SHORT { GUESS_LASTS } else { LONG_REPLY_LASTS } < reservation.asked_at {
            return None;
        }
        (reservation.bytes, reservation.is_guess) = (if bytes > SHORT { bytes } else { 0 }, false);
        (bytes <= SHORT).then_some(bytes)
    }
}

impl Forecast {
    /// Releases the reservation of an answered write, and updates the prediction from its reply.
    ///
    /// The prediction rises immediately but falls by only a quarter per reply, because a worker typically
    /// alternates between large pops and short acknowledgements.
    pub(in crate::gateway::connection) fn answered(
        &mut self,
        command: Option<CommandId>,
        reserved: u32,
        reply: &Reply,
    ) {
        self.reserved -= reserved as usize;
        if reserved > 0 {
            self.has_failed = Some(reply.is_error() && super::once::leaves_open(reply.error_text()));
        }
        if !reply.is_error() {
            self.note_first(command, reply.len());
            self.has_replied = true;
            self.expected = Some(reply.len().max(self.expected.map_or(0, |bytes| bytes - bytes / 4)));
        }
    }

    pub(in crate::gateway::connection) fn note_first(&mut self, command: Option<CommandId>, bytes: usize) {
        if !self.has_replied {
            self.first_reply = command.zip(Some(bytes));
        }
    }

    /// Adopts a prediction from other connections if this connection has none, so that its next writes need not
    /// ask the budget again.
    pub(in crate::gateway::connection) fn adopt(&mut self, bytes: usize) {
        self.expected.get_or_insert(bytes);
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
    /// The command by which to look up a prediction in `FirstReplies`. Set only if the connection has no
    /// prediction of its own.
    first_of: Option<CommandId>,
    is_guess: bool,
    pub(in crate::gateway::connection) is_granted: bool,
    /// The connection's ticket number in the queue for reservations, once it has joined that queue.
    pub(in crate::gateway::connection) ticket: Option<u64>,
    /// The total number of reservations that the node had granted at the last check. A change shows that the
    /// wait queue is advancing.
    grants: u64,
    asked_at: Micros,
    moved_at: Micros,
    checked_at: Micros,
}

impl Reservation {
    /// Records the number of reservations that the node has granted so far. If the number has changed, the wait
    /// queue has advanced, and the `STANDSTILL` timeout restarts.
    pub(in crate::gateway::connection) fn follow_line(&mut self, grants: u64) {
        if core::mem::replace(&mut self.grants, grants) != grants {
            self.moved_at = self.checked_at;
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
    pub(in crate::gateway::connection) fn reserve(&mut self, data: &NodeRequest, now: Micros) -> Admission {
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
            let is_guess = self.queue.forecast.expected.is_none() && !self.queue.forecast.was_in_chunks;
            reservations.next = (self.queue.forecast.reserved < reservations.most).then_some(Reservation {
                bytes,
                first_of: self.current.command.filter(|_| is_guess),
                is_guess,
                is_granted: false,
                ticket: None,
                grants: 0,
                asked_at: now,
                moved_at: now,
                checked_at: now,
            });
            return Admission::Later;
        };
        // Refuse the write if the client has closed its connection during the wait. A pop would remove data
        // that the client never receives.
        let is_abandoned = self.inbound.has_ended && now - next.asked_at >= CHECK_INTERVAL;
        if is_abandoned || (!next.is_granted && now - next.moved_at >= STANDSTILL) {
            return Admission::Refused;
        }
        if next.is_guess && !next.is_granted && now - next.asked_at >= GUESS_LASTS {
            next.bytes = 0;
        } else if !next.is_granted {
            next.checked_at = now;
            return Admission::Later;
        }
        if matches!(data.continuation, Continuation::Block(_)) {
            reservations.releases_at = Some(now + BLOCKED_AFTER);
        }
        Admission::Now(reservations.next.take().map(|it| it.bytes.try_into().unwrap_or(u32::MAX)))
    }

    /// Records that a reply was so long that it is streamed in chunks. Its length is unknown, so the connection
    /// discards its prediction and allows only one pending command with a potentially long reply.
    pub(in crate::gateway) fn note_reply_in_chunks(&mut self) {
        self.queue.narrow_window();
        (self.queue.forecast.expected, self.queue.forecast.was_in_chunks) = (None, true);
    }

    /// Refuses a write that got no memory reservation, together with the rest of its pipeline.
    #[cold]
    pub(in crate::gateway::connection) fn refuse_for_memory(&mut self, data: &NodeRequest) {
        self.begin_refusal();
        self.reject(Reply::error(NO_MEMORY));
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
