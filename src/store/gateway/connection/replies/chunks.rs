//! Streams long replies to the client in chunks.
//!
//! The node does not build a long reply at once. It keeps a *view*, a frozen version of the data, and produces
//! the reply from it chunk by chunk. The connection requests one chunk at a time, only for the reply that is
//! next in order, and only while its output buffer has space. A client that does not read therefore pins views,
//! but accumulates no reply bytes. The connection starts no new command until its long replies are complete.
//!
//! If the replies to a batch of reads are too long together, the remaining reads wait for space in the same
//! way.
//!
//! RESP cannot abort a reply halfway with an error, so the connection closes if a chunk is lost.

use crate::gateway::connection::batching::pipeline::Sent;
use crate::gateway::connection::{Connection, Continuation, DriverRequest, Step};
use crate::replica::{Outcome, Request};
use crate::time::{Micros, Now};

/// The state of a connection's long replies that have not been streamed completely.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct LongReplies {
    count: usize,
    /// Whether the reply is the RDB file for SYNC, whose chunks come from the driver instead of the node.
    is_dump: bool,
    /// Whether a request for the next chunk of the first long reply is pending.
    is_asked: bool,
    /// The unanswered reads of a batch. They are sent again only after the long replies are complete, because
    /// their own replies would otherwise pile up in memory.
    rest: Option<Sent>,
}

impl Connection {
    /// Returns whether this outcome begins, continues or ends a chunked reply.
    #[inline]
    pub(in crate::gateway::connection) fn is_about_chunks(&self, number: u64, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Piece(_))
            || (self.long.is_some() && self.queue.first_in_chunks().is_some_and(|(first, _)| first == number))
    }

    /// Handles an outcome that belongs to a chunked reply.
    ///
    /// The first outcome only announces the reply. After that, each `Outcome::Piece` is appended to the output,
    /// and an `Outcome::Reply` is the last chunk. Any other outcome means that the rest of the reply is lost,
    /// and closes the connection.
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

    /// Registers that the reply to the request `number` will be streamed in chunks, and puts a placeholder into
    /// the reply queue.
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

    /// Returns the number of the request whose next chunk should be fetched, or `None` if a chunk is already
    /// requested or the output buffer is full.
    fn wanted_chunk(&self) -> Option<u64> {
        self.long.as_ref().filter(|long| !long.is_asked && self.output.len() < self.output_limit)?;
        self.queue.first_in_chunks().map(|(number, _)| number)
    }

    /// Returns whether all long replies are complete, so that only postponed reads remain, and the output
    /// buffer has space for their replies.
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

    /// Returns the wake-up time while a long reply is streamed: immediately if the output buffer has space, and
    /// otherwise the time at which the client counts as stalled.
    #[cold]
    pub(in crate::gateway::connection) fn wake_for_chunk(&self) -> Option<Micros> {
        if self.wanted_chunk().is_some() || self.wants_rest() { Some(0) } else { self.stalls_at() }
    }

    fn stalls_at(&self) -> Option<Micros> {
        let long = self.long.as_ref().filter(|_| self.output.len() >= self.output_limit)?;
        // An unfinished long reply keeps an old version of the data in memory, so a stalled client is closed
        // even without an idle timeout. Postponed reads alone pin nothing.
        let patience = if long.count > 0 { Self::PATIENCE } else { self.deadlines.idle? };
        let patience = if self.queue.has_write() { patience.max(Self::PATIENCE) } else { patience };
        Some(self.client.last_activity.saturating_add(patience))
    }

    /// Returns whether the client has stopped reading a long reply for so long that the connection must close.
    pub(in crate::gateway::connection) fn is_stalled(&self, now: Now) -> bool {
        self.stalls_at().is_some_and(|at| at <= now.mono)
    }
}
