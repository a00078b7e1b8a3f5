//! What one connection holds.

use bytes::Bytes;

use crate::gateway::connection::step::{Held, Phase};
use crate::gateway::connection::{Connection, Continuation};

/// A longer request or reply may exceed the budget, one at a time. `proto-max-bulk-len` bounds it.
pub(in crate::gateway::connection) const LONG: usize = 16 << 20;

impl Connection {
    /// About how many bytes closing it would free: input, output, a transaction, watched keys and subscriptions.
    /// Commands that the node has are in [its budget](crate::budget).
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

    /// The part of its [memory](Self::memory) that is input and has not become a command yet.
    pub fn input_bytes(&self) -> usize {
        self.inbound.input.filled().len()
            + self.inbound.parser.taken()
            + size_of_val(&self.inbound.arguments[..])
    }

    /// How long the input of the current command will be at least.
    #[doc(hidden)]
    pub fn announced_bytes(&self) -> usize {
        self.input_bytes().max(self.inbound.parser.taken() + self.inbound.parser.needed())
    }

    /// The part of its memory that is one long request, or one long reply.
    pub(in crate::gateway::connection) fn long_bytes(&self) -> usize {
        let command = match &self.held {
            Some(Held::Request(request)) => request.bytes,
            _ if self.inbound.parser.is_in_array() && self.wants_input() => self.input_bytes(),
            _ => 0,
        };
        let request = command + self.transaction.as_ref().map_or(0, |it| it.memory());
        let longest = self.output.chunks().map(|(_, bytes)| bytes).fold(request, usize::max);
        // A transaction is kept twice, and each word has a handle.
        if longest > LONG { longest.min(self.max_long_request.saturating_mul(3)) } else { 0 }
    }

    /// Whether a driver with a [`ClientMemory`](crate::gateway::connection::ClientMemory) should read although the connection [wants no
    /// input](Self::wants_input), if the socket takes no output. Many clients send a whole pipeline before they read,
    /// so each side would wait for the other. A closing connection that [owes a reply](Self::owes_reply) discards
    /// such input.
    pub fn may_read_ahead(&self) -> bool {
        (self.phase == Phase::Open || self.owes_reply()) && !self.inbound.has_ended
    }
}
