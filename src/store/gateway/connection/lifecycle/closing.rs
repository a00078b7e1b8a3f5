//! How a connection ends. This file keeps one rule for all causes:
//!
//! **The reply to a write that has run is not dropped while the client is reading.**
//!
//! A consumer whose `LPOP` has run has no other way to get its jobs. A connection *owes a reply* from the
//! moment it sends a write to the node until the last byte of that reply has been written to the socket.
//! A client counts as *reading* until it has neither taken nor sent a byte for a minute.
//!
//! | function | used for | what the client gets |
//! | --- | --- | --- |
//! | [`close_after_replies`](Connection::close_after_replies) | `QUIT`, timeouts, protocol errors, lost rights | the replies to all commands that have begun |
//! | [`kill`](Connection::kill) | `CLIENT KILL`, a stop, a node that cannot serve | the same, but a long reply is cut if nothing is owed |
//! | [`evict`](Connection::evict) | every limit of memory or output | the same if a reply is owed, and otherwise nothing more |
//!
//! Only [`close`](Connection::close) discards replies. Besides the functions above, its callers are a client
//! that has stopped reading a long reply, and a piece of a long read that was lost with the leader. No write
//! runs behind such a read before its last piece.

use alloc::vec::Vec;
use core::mem;

use crate::codec::resp::RequestParser;
use crate::gateway::connection::action::Action;
use crate::gateway::connection::batching::pipeline::Pipelines;
use crate::gateway::connection::replies::output::Output;
use crate::gateway::connection::replies::queue::Queue;
use crate::gateway::connection::step::Phase;
use crate::gateway::connection::{Connection, Step};
use crate::time::{Micros, Now};

impl Connection {
    /// A client that has neither taken nor sent a byte for this many microseconds has stopped reading.
    pub const PATIENCE: Micros = 60_000_000;

    /// Whether a write is pending, or the reply to one has not been [written](Self::written) completely.
    /// A driver must not drop such a connection while its client [is reading](Self::is_reading).
    #[inline]
    pub fn owes_reply(&self) -> bool {
        self.queue.has_write() || self.output.has_owed()
    }

    /// Whether no output waits for the client, or it was active within the last `patience` microseconds.
    pub fn is_reading(&self, now: Now, patience: Micros) -> bool {
        self.output.len() == 0
            || self.has_written
            || now.mono < self.client.last_activity.saturating_add(patience)
    }

    /// Whether a planned stop has to wait for this connection: it owes a reply, and its client is reading. A
    /// pending write counts only if the node `can_serve`.
    #[doc(hidden)]
    pub fn delays_stop(&self, now: Now, can_serve: bool) -> bool {
        let is_answered = self.output.has_owed() || self.long.is_some();
        self.owes_reply()
            && (can_serve || is_answered)
            && self.is_reading(now, crate::gateway::Stop::PATIENCE)
    }

    /// Dates the calls of [`written`](Self::written) since the last step. Call it after writing, so that
    /// [`is_reading`](Self::is_reading) knows when the client last took bytes.
    #[inline]
    pub fn note_progress(&mut self, now: Now) {
        if mem::take(&mut self.has_written) {
            self.client.note_activity(now);
        }
    }

    /// Whether the connection has ever sent a write to the node. The socket's own buffer may then still
    /// hold such a reply, so a driver should let it drain before it closes the socket.
    pub fn has_sent_writes(&self) -> bool {
        self.has_sent_writes
    }

    /// Ends the connection because it holds too much memory. Returns `true` if the driver may drop it now,
    /// without writing its output.
    ///
    /// A connection that [owes a reply](Self::owes_reply) returns `false`. It frees the commands that have
    /// not begun, and closes by itself after its replies. Ask [`wake_at`](Self::wake_at) again.
    #[must_use]
    pub fn evict(&mut self) -> bool {
        if !self.owes_reply() || planted!("eviction-drops-owed-replies") {
            return true;
        }
        self.close_after_replies();
        self.transaction = None;
        self.unwatch();
        self.discard_input();
        false
    }

    /// Evicts the connection within one of its own steps.
    pub(in crate::gateway::connection) fn evict_now(&mut self, step: &mut Step<'_>) {
        if self.evict() {
            self.output = Output::default();
            self.close(step);
        }
    }

    /// Runs no more commands, and closes after the replies to those that the node has.
    pub(in crate::gateway) fn close_after_replies(&mut self) {
        if self.phase == Phase::Open {
            (self.phase, self.held) = (Phase::Closing, None);
            self.cancel_reservation();
        }
    }

    /// Closes as soon as nothing is lost. A long reply may take any time, so it is completed only if a
    /// write is part of it or stands behind it.
    pub(in crate::gateway::connection) fn kill(&mut self, step: &mut Step<'_>) {
        if self.long.is_some() && (!self.queue.has_write() || planted!("kill-drops-owed-replies")) {
            self.close(step);
        } else {
            self.close_after_replies();
        }
    }

    /// Whether the connection takes further commands. After [`deliver`](Self::deliver) has ended that, ask
    /// [`wake_at`](Self::wake_at) again.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Whether the connection has only to emit `Action::Close`.
    #[inline]
    pub(in crate::gateway::connection) fn is_finished(&self) -> bool {
        self.phase == Phase::Closing && self.queue.is_empty() && self.held.is_none()
    }

    /// Discards the replies that are not in the output yet, and tells the driver to close after the output.
    pub(in crate::gateway::connection) fn close(&mut self, step: &mut Step<'_>) {
        self.phase = Phase::Closed;
        self.held = None;
        self.cancel_reservation();
        if self.queue.has_write() {
            self.output.mark_owed();
        }
        self.queue = Queue::default();
        self.pipelines = Pipelines::default();
        (self.long, self.refusals.spared) = (None, None);
        step.out.push(Action::Close);
    }

    /// Frees input that will never run. Many clients send a whole pipeline before they read, so a closing
    /// connection must go on taking input, or its client would never get to the replies.
    #[cold]
    pub(in crate::gateway::connection) fn discard_input(&mut self) {
        self.inbound.input = crate::gateway::connection::step::new_input();
        self.inbound.parser = RequestParser::new(self.request_limits());
        self.inbound.arguments = Vec::new();
    }
}
