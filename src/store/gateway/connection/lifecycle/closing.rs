//! Closes a connection. This file enforces one rule for all reasons to close:
//!
//! **The reply to a write that has run is not dropped while the client is reading.**
//!
//! For example, a consumer whose `LPOP` has run has no other way to get the popped jobs. A connection *owes a
//! reply* from the moment it sends a write to the node until the last byte of the reply has been written to the
//! socket. A client counts as *reading* until it has neither received nor sent a byte for a minute.
//!
//! | function | used for | what the client gets |
//! | --- | --- | --- |
//! | [`close_after_replies`](Connection::close_after_replies) | `QUIT`, timeouts, protocol errors, revoked permissions | the replies to all commands that have started |
//! | [`kill`](Connection::kill) | `CLIENT KILL`, a shutdown, a node that cannot serve | the same, but a long reply is cut off if no reply is owed |
//! | [`evict`](Connection::evict) | every memory or output limit | the same if a reply is owed, and otherwise nothing more |
//!
//! Only [`close`](Connection::close) discards replies. Apart from the functions above, it is called when a
//! client has stopped reading a long reply, and when a chunk of a long read was lost together with the leader.
//! No write runs after such a read until its last chunk has arrived.

use alloc::vec::Vec;
use core::mem;

use crate::gateway::connection::action::Action;
use crate::gateway::connection::batching::pipeline::Pipelines;
use crate::gateway::connection::replies::output::Output;
use crate::gateway::connection::replies::queue::Queue;
use crate::gateway::connection::step::Phase;
use crate::gateway::connection::{Connection, Step};
use crate::redis::resp::RequestParser;
use crate::time::{Micros, Now};

impl Connection {
    /// The time, in microseconds, after which a client that has neither received nor sent a byte counts as
    /// having stopped reading.
    pub const PATIENCE: Micros = 60_000_000;

    /// Returns whether a write is pending, or the reply to a write has not been [written](Self::written)
    /// completely. A driver must not drop such a connection while its client [is reading](Self::is_reading).
    #[inline]
    pub fn owes_reply(&self) -> bool {
        self.queue.has_write() || self.output.has_owed()
    }

    /// Returns whether the client is still reading: it has no buffered output, or it was active within the last
    /// `patience` microseconds.
    pub fn is_reading(&self, now: Now, patience: Micros) -> bool {
        self.output.len() == 0
            || self.has_written
            || now.mono < self.client.last_activity.saturating_add(patience)
    }

    /// Returns whether a graceful shutdown must wait for this connection, because it owes the reply to a write
    /// and its client is reading. A write that is still pending counts only if the node `can_serve` it.
    #[doc(hidden)]
    pub fn delays_stop(&self, now: Now, can_serve: bool) -> bool {
        let is_answered = self.output.has_owed() || self.long.is_some();
        self.owes_reply()
            && (can_serve || is_answered)
            && self.is_reading(now, crate::gateway::Stop::PATIENCE)
    }

    /// Records `now` as the time of the calls of [`written`](Self::written) since the last step. Call this
    /// after writing, so that [`is_reading`](Self::is_reading) knows when the client last accepted bytes.
    #[inline]
    pub fn note_progress(&mut self, now: Now) {
        if mem::take(&mut self.has_written) {
            self.client.note_activity(now);
        }
    }

    /// Returns whether the connection has ever sent a write to the node. If so, the kernel's socket buffer may
    /// still hold the reply to a write, and the driver should let that buffer drain before it closes the
    /// socket.
    pub fn has_sent_writes(&self) -> bool {
        self.has_sent_writes
    }

    /// Evicts the connection because it uses too much memory. Returns `true` if the driver may drop it
    /// immediately, without writing its output.
    ///
    /// Returns `false` if the connection [owes the reply to a write](Self::owes_reply). It then frees the
    /// commands that have not started, and closes by itself after its replies. In that case, call
    /// [`wake_at`](Self::wake_at) again.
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

    /// Evicts the connection from within one of its own steps. Unless the reply to a write is owed, discards
    /// the output and closes immediately.
    pub(in crate::gateway::connection) fn evict_now(&mut self, step: &mut Step<'_>) {
        if self.evict() {
            self.output = Output::default();
            self.close(step);
        }
    }

    /// Starts closing gracefully: runs no more commands, and closes once the commands that have started are
    /// answered. A held command is dropped.
    pub(in crate::gateway) fn close_after_replies(&mut self) {
        if self.phase == Phase::Open {
            (self.phase, self.held) = (Phase::Closing, None);
            self.cancel_reservation();
        }
    }

    /// Closes the connection as soon as no reply to a write would be lost. A chunked reply can take arbitrarily
    /// long, so it is cut off unless it includes the reply to a write or such a reply is queued after it.
    pub(in crate::gateway::connection) fn kill(&mut self, step: &mut Step<'_>) {
        if self.long.is_some() && (!self.queue.has_write() || planted!("kill-drops-owed-replies")) {
            self.close(step);
        } else {
            self.close_after_replies();
        }
    }

    /// Returns whether the connection accepts further commands. If this becomes `false` during
    /// [`deliver`](Self::deliver), call [`wake_at`](Self::wake_at) again.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Returns whether a closing connection has answered all commands, so that it only remains to emit
    /// `Action::Close`.
    #[inline]
    pub(in crate::gateway::connection) fn is_finished(&self) -> bool {
        self.phase == Phase::Closing && self.queue.is_empty() && self.held.is_none()
    }

    /// Discards the replies that are not in the output buffer yet, and tells the driver to close the socket
    /// once that buffer is written.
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

    /// Discards buffered input that will never run.
    ///
    /// A closing connection must keep reading and discarding input. Many clients send a whole pipeline before
    /// they read, and would otherwise block before they get to the replies.
    #[cold]
    pub(in crate::gateway::connection) fn discard_input(&mut self) {
        self.inbound.input = crate::gateway::connection::step::new_input();
        self.inbound.parser = RequestParser::new(self.request_limits());
        self.inbound.arguments = Vec::new();
    }
}
