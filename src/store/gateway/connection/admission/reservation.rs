//! Holds a write back until there is memory for its reply.
//!
//! The reply to a write that has run is never dropped (see `closing.rs`), so the only way to bound such
//! replies is to delay the write. A reply's length is known only afterwards. The connection therefore
//! predicts it from its own last replies, and reserves that much in the [`ClientMemory`](crate::gateway::connection::ClientMemory)
//! of the node before it sends the write.
//!
//! For example, four consumers send `LPOP jobs 1000` to a node whose budget has room for two replies.
//! Two pops run at once. The other two wait in line, and each runs when an earlier reply has been read.
//!
//! Most writes reserve nothing, and so never wait for another client: those that return no data, and all
//! writes of a connection whose recent replies were short.
//!
//! A new connection has no last replies. Its prediction is what the same command has returned to other new
//! connections ([`FirstReplies`]). Without such a reply it can only guess, and a guess delays a write for a second
//! at most. Otherwise a pool of 500 connections would run its first scripts four at a time.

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

/// The guesses, in bytes, for a reply with one element and for a reply with many.
const FIRST_ELEMENT: usize = 256 << 10;
const FIRST_MANY: usize = 4 << 20;

/// The longest that a guess delays a write, and the time for which a short first reply replaces the guess.
const GUESS_LASTS: Micros = 1_000_000;

/// The time for which a long first reply replaces the guess.
const LONG_REPLY_LASTS: Micros = 60_000_000;

/// A write is refused if the line has not moved for this long: the clients that hold the memory are not reading.
const STANDSTILL: Micros = 5_000_000;

/// How often a waiting connection checks whether the line has moved.
const CHECK_INTERVAL: Micros = 250_000;

/// A blocking command that has no reply after this long has found its queue empty. It releases its
/// reservation, or idle workers would use up the budget.
const BLOCKED_AFTER: Micros = 50_000;

const NO_MEMORY: &str = "TRYAGAIN there is no memory for the reply until earlier ones are complete and read \
    (maxmemory-clients); nothing was done";

/// What a connection knows about the replies to its writes that return data.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Forecast {
    /// The predicted length of the next reply in bytes, or `None` before the first one.
    expected: Option<usize>,
    /// The bytes that are reserved for pending writes.
    pub(in crate::gateway::connection) reserved: usize,
    has_replied: bool,
    /// Whether a reply was too long to be built at once. A missing prediction is then no mere guess.
    was_in_chunks: bool,
    /// News for the budget: the command and the length of the first reply, and whether the last write that had
    /// reserved memory was refused or has an unknown outcome.
    pub(in crate::gateway::connection) first_reply: Option<(CommandId, usize)>,
    pub(in crate::gateway::connection) has_failed: Option<bool>,
}

/// The length of the first reply that each command has given to recent connections, and when the last one came.
#[derive(Debug, Clone)]
pub(in crate::gateway::connection) struct FirstReplies(BTreeMap<CommandId, (usize, Micros)>);

impl FirstReplies {
    pub(in crate::gateway::connection) const NONE: Self = Self(BTreeMap::new());

    pub(in crate::gateway::connection) fn add(&mut self, command: CommandId, bytes: usize, now: Micros) {
        let (known, at) = self.0.entry(command).or_default();
        (*known, *at) = (bytes.max(*known / 2), now.max(*at));
    }

    /// Replaces the guess of a reservation. Returns the bytes if the reply is expected to be short.
    pub(in crate::gateway::connection) fn inform(&self, reservation: &mut Reservation) -> Option<usize> {
        let &(bytes, at) = self.0.get(&reservation.first_of?)?;
        // A queue that was empty a while ago may be full now.
        if at + if bytes <= SHORT { GUESS_LASTS } else { LONG_REPLY_LASTS } < reservation.asked_at {
            return None;
        }
        (reservation.bytes, reservation.is_guess) = (if bytes > SHORT { bytes } else { 0 }, false);
        (bytes <= SHORT).then_some(bytes)
    }
}

impl Forecast {
    /// The prediction rises at once and falls slowly, because a worker mixes pops with short acknowledgements.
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

    /// Adopts the prediction of other connections, so that the rest of a pipeline does not ask again.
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

/// The state of a connection's reservations. Only one that a `ClientMemory` manages has it.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Reservations {
    /// The reservation for the write that is held back.
    pub(in crate::gateway::connection) next: Option<Reservation>,
    /// While its pending writes have reserved this many bytes, the connection asks for no more.
    pub(in crate::gateway::connection) most: usize,
    /// When a blocking command releases its reservation.
    pub(in crate::gateway::connection) releases_at: Option<Micros>,
}

/// A request for memory.
#[derive(Debug)]
pub(in crate::gateway::connection) struct Reservation {
    pub(in crate::gateway::connection) bytes: usize,
    /// The command, if its connection has no prediction of its own.
    first_of: Option<CommandId>,
    is_guess: bool,
    pub(in crate::gateway::connection) is_granted: bool,
    /// The connection's number in the line, once it stands there.
    pub(in crate::gateway::connection) ticket: Option<u64>,
    /// How many reservations the node had granted when the connection last looked.
    grants: u64,
    asked_at: Micros,
    moved_at: Micros,
    checked_at: Micros,
}

impl Reservation {
    /// Takes note of the number of reservations that the node has granted so far.
    pub(in crate::gateway::connection) fn follow_line(&mut self, grants: u64) {
        if core::mem::replace(&mut self.grants, grants) != grants {
            self.moved_at = self.checked_at;
        }
    }
}

/// Whether a request may be sent to the node.
pub(in crate::gateway::connection) enum Admission {
    /// It may, with these bytes reserved. `None` if it returns no data.
    Now(Option<u32>),
    Later,
    Refused,
}

impl Connection {
    /// Reserves memory for the reply to a request, as far as that is needed.
    pub(in crate::gateway::connection) fn reserve(&mut self, data: &NodeRequest, now: Micros) -> Admission {
        let Some(reservations) = self.reservations.as_deref_mut().filter(|_| data.kind == Kind::Write) else {
            return Admission::Now(None);
        };
        let returns = match (&data.continuation, data.request.bare()) {
            (Continuation::Block(blocking), _) => blocking.returns(),
            (_, Request::Write(command) | Request::Once { command, .. }) if self.commands.has_scripts() => {
                kv::returns(command)
            }
            // The commands of another service do not say what they return.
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
        // A client that has closed its connection during the wait would not get what the write takes.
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

    /// Notes that a reply was too long to be built at once. Its length is not known.
    pub(in crate::gateway) fn note_reply_in_chunks(&mut self) {
        self.queue.narrow_window();
        (self.queue.forecast.expected, self.queue.forecast.was_in_chunks) = (None, true);
    }

    /// Refuses a write that got no reservation, and the rest of its pipeline.
    #[cold]
    pub(in crate::gateway::connection) fn refuse_for_memory(&mut self, data: &NodeRequest) {
        self.begin_refusal();
        self.reject(Reply::error(NO_MEMORY));
        // The subscriptions of a transaction cannot be taken back.
        if matches!(&data.continuation, Continuation::Exec(assembly) if assembly.subscribes) {
            self.close_after_replies();
        }
    }

    /// Gives up the reservations that are not needed any more. Called at the end of each step.
    #[inline]
    pub(in crate::gateway::connection) fn tend_reservations(&mut self, step: &Step<'_>) {
        let Some(it) = self.reservations.as_deref_mut() else { return };
        // No held write is tried during a long reply. Its reservation would ask for steps without end.
        let is_behind_chunks = || self.long.is_some() && !planted!("reservation-outlasts-a-long-reply");
        if it.next.is_some() && (is_behind_chunks() || !matches!(self.held, Some(Held::Request(_)))) {
            it.next = None;
        }
        if it.releases_at.take_if(|at| *at <= step.now.mono || !self.is_blocked).is_some() && self.is_blocked
        {
            self.queue.release_reserved();
        }
    }

    /// When a reservation needs a step: at once if it was granted.
    #[inline]
    pub(in crate::gateway::connection) fn reservation_due(&self) -> Option<Micros> {
        let it = self.reservations.as_deref()?;
        let next = it.next.as_ref().map(|it| if it.is_granted { 0 } else { it.checked_at + CHECK_INTERVAL });
        next.or(it.releases_at)
    }

    /// Leaves the line, because the held write has to wait for something else first.
    pub(in crate::gateway::connection) fn cancel_reservation(&mut self) {
        if let Some(it) = self.reservations.as_deref_mut() {
            it.next = None;
        }
    }
}
