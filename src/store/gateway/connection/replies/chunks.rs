//! Long replies, which the node has as views and gives in pieces.
//!
//! A connection asks for one piece at a time: of the reply that is next in order, and only while its
//! output has space. So a client that does not read holds views and no bytes. The connection starts no
//! command until these replies are complete.
//!
//! Joined reads whose replies are too long together wait for space in the same way.
//!
//! RESP cannot end a reply halfway with an error. If a piece is lost, the connection closes.

use crate::gateway::connection::batching::pipeline::Sent;
use crate::gateway::connection::{Connection, Continuation, DriverRequest, Step};
use crate::replica::{Outcome, Request};
use crate::time::{Micros, Now};

/// The incomplete long replies of a connection.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct LongReplies {
    count: usize,
    /// Whether it is the file of SYNC, whose pieces the driver has.
    is_dump: bool,
    /// Whether a request for a piece of the first one is pending.
    is_asked: bool,
    /// The reads that were joined behind the last one. They are sent again after it, or their replies would
    /// pile up.
    rest: Option<Sent>,
}

impl Connection {
    /// Whether this outcome begins, continues or ends a long reply.
    #[inline]
    pub(in crate::gateway::connection) fn is_about_chunks(&self, number: u64, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Piece(_))
            || (self.long.is_some() && self.queue.first_in_chunks().is_some_and(|(first, _)| first == number))
    }

    #[cold]
    pub(in crate::gateway::connection) fn on_chunk(
        &mut self,
        number: u64,
        outcome: Outcome,
        step: &mut Step<'_>,
    ) {
        let Some((_, protocol)) = self.queue.first_in_chunks().filter(|(first, _)| *first == number) else {
            return self.begin_chunks(number, outcome, step);
        };
        let is_last = matches!(outcome, Outcome::Reply(_));
        let (Outcome::Piece(chunk) | Outcome::Reply(chunk)) = outcome else { return self.close(step) };
        let is_silent = self
            .queue
            .stamp(number)
            .is_some_and(|stamp| stamp.marks & crate::gateway::connection::Stamp::SILENT != 0);
        if !is_silent && self.output.add_chunk(chunk, protocol).is_err() {
            return self.close(step);
        }
        let Some(long) = &mut self.long else { return };
        long.is_asked = false;
        if is_last {
            long.count -= 1;
            self.queue.end_chunks();
            self.long.take_if(|long| long.count == 0 && long.rest.is_none());
        }
    }

    #[cold]
    pub(in crate::gateway::connection) fn postpone_reads(&mut self, rest: Sent) {
        self.long.get_or_insert_default().rest = Some(rest);
    }

    /// A request was answered with a view.
    fn begin_chunks(&mut self, number: u64, outcome: Outcome, step: &mut Step<'_>) {
        if self.queue.waiting(number).is_none() {
            return;
        }
        let is_dump = matches!(self.continuations.get(&number), Some(Continuation::Open { .. }));
        self.on_reply(number, outcome, step);
        let rest = self.pipelines.remove(number).and_then(|sent| self.after_long_reply(sent, step));
        let long = self.long.get_or_insert_default();
        long.count += 1;
        long.is_dump = is_dump;
        long.rest = long.rest.take().or(rest);
    }

    /// The reply of which the output can take a piece.
    fn wanted_chunk(&self) -> Option<u64> {
        self.long.as_ref().filter(|long| !long.is_asked && self.output.len() < self.output_limit)?;
        self.queue.first_in_chunks().map(|(number, _)| number)
    }

    /// Whether only postponed reads are left, and the output can take their replies.
    fn wants_rest(&self) -> bool {
        self.long.as_ref().is_some_and(|long| long.count == 0) && self.output.len() < self.output_limit
    }

    #[cold]
    pub(in crate::gateway::connection) fn ask_for_chunk(&mut self, step: &mut Step<'_>) {
        if self.wants_rest()
            && let Some(rest) = self.long.take().and_then(|long| long.rest)
        {
            self.send(rest, step);
        } else if let Some((number, long)) = self.wanted_chunk().zip(self.long.as_mut()) {
            long.is_asked = true;
            if long.is_dump {
                self.send_order(number, DriverRequest::ReadDump, step)
            } else {
                self.send_request(number, Request::NextPiece, step)
            }
        }
    }

    /// The wake-up time during a long reply: at once after the client has made space.
    #[cold]
    pub(in crate::gateway::connection) fn wake_for_chunk(&self) -> Option<Micros> {
        if self.wanted_chunk().is_some() || self.wants_rest() { Some(0) } else { self.stalls_at() }
    }

    fn stalls_at(&self) -> Option<Micros> {
        let long = self.long.as_ref().filter(|_| self.output.len() >= self.output_limit)?;
        // A view keeps old data in memory.
        let patience = if long.count > 0 { Self::PATIENCE } else { self.deadlines.idle? };
        let patience = if self.queue.has_write() { patience.max(Self::PATIENCE) } else { patience };
        Some(self.client.last_activity.saturating_add(patience))
    }

    /// Whether the client has stopped reading a long reply.
    pub(in crate::gateway::connection) fn is_stalled(&self, now: Now) -> bool {
        self.stalls_at().is_some_and(|at| at <= now.mono)
    }
}
