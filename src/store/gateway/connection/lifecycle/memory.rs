//! Measures the memory that one connection uses, for the shared budget in `budget.rs` and for CLIENT LIST.

use bytes::Bytes;

use crate::gateway::connection::step::{Held, Phase};
use crate::gateway::connection::{Connection, Continuation};

/// The size, in bytes, above which one request or reply at a time may exceed the memory budget without causing
/// an eviction. `proto-max-bulk-len` bounds its size instead.
pub(in crate::gateway::connection) const LONG: usize = 16 << 20;

impl Connection {
    /// Returns approximately how many bytes closing the connection would free: its input, output, transaction,
    /// watched keys and subscriptions. Commands that were sent to the node count towards [the node's
    /// budget](crate::budget) instead.
    pub fn memory(&self) -> usize {
        let of_continuation = |it: &Continuation| match it {
            Continuation::List(listing) => listing.memory(),
            Continuation::Exec(assembly) => assembly.memory,
            _ => 0,
        };
        let held = match &self.held {
            Some(Held::Request(request)) => request.bytes,
            Some(Held::Paused(_, _, argv)) => argv.iter().map(|arg| arg.len() + size_of::<Bytes>()).sum(),
            _ => 0,
        };
        self.input_bytes()
            + held
            + self.tracking_memory()
            + self.queue.memory()
            + self.output.memory()
            + self.transaction.as_ref().map_or(0, |it| it.memory())
            + self.subscriber.as_ref().map_or(0, |it| it.memory())
            + self.watched_bytes
            + self.continuations.values().map(of_continuation).sum::<usize>()
    }

    /// Returns how many bytes of the connection's [memory](Self::memory) are input that has not been parsed
    /// into a complete command yet.
    pub fn input_bytes(&self) -> usize {
        self.inbound.input.filled().len()
            + self.inbound.parser.taken()
            + size_of_val(&self.inbound.arguments[..])
    }

    /// Returns a lower bound on the size of the command that is being received, in bytes, including the
    /// argument length that the client has announced.
    #[doc(hidden)]
    pub fn announced_bytes(&self) -> usize {
        self.input_bytes().max(self.inbound.parser.taken() + self.inbound.parser.needed())
    }

    /// Returns how many bytes of the connection's memory belong to a single request or reply longer than
    /// `LONG`, or 0 if there is none.
    pub(in crate::gateway::connection) fn long_bytes(&self) -> usize {
        let command = match &self.held {
            Some(Held::Request(request)) => request.bytes,
            _ if self.inbound.parser.is_in_array() && (self.wants_input() || self.slice.is_queued) => {
                self.input_bytes()
            }
            _ => 0,
        };
        let request = command + self.transaction.as_ref().map_or(0, |it| it.memory());
        let longest = self.output.chunks().map(|(_, bytes)| bytes).fold(request, usize::max);
        // Allow three times the maximum request size, because a transaction is stored twice and each argument
        // also has a `Bytes` handle.
        if longest > LONG { longest.min(self.max_long_request.saturating_mul(3)) } else { 0 }
    }

    /// Returns whether a driver with a [`ClientMemory`](crate::gateway::connection::ClientMemory) should keep
    /// reading while the socket accepts no output, even though the connection [wants no
    /// input](Self::wants_input).
    ///
    /// This prevents a deadlock: many clients send a whole pipeline before they read, so each side would wait
    /// for the other. A closing connection that [owes a reply](Self::owes_reply) discards such input.
    pub fn may_read_ahead(&self) -> bool {
        (self.phase == Phase::Open || self.owes_reply())
            && !self.inbound.has_ended
            && !self.has_enough_queued()
    }
}
