//! `READONLY`: when a connection reads from its own node's state, which may be stale.
//!
//! A Redis master ignores `READONLY`, and a replica answers each write with `MOVED`. Some cluster clients rely
//! on that, and send `READONLY` on every connection. A Quorate node that loses its leadership forwards writes
//! instead, so such a client would stay there and read old values for ever.
//!
//! A client that treats its node as the master therefore gets linearizable reads: `READONLY` ends when the
//! connection writes, and when its node leads. With `--redirect moved` a follower behaves like a Redis replica,
//! so `READONLY` only rests while the node leads.

use crate::gateway::connection::{Connection, Step};

/// The effect of `READONLY` on a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::gateway::connection) enum ReadOnly {
    #[default]
    Off,
    /// The client allows stale reads, from the command with this number on.
    Since(u64),
    /// The client has sent `READONLY`, and uses this node as its master.
    Ignored,
}

impl Connection {
    /// `READONLY`, or `READWRITE`.
    pub(in crate::gateway) fn set_readonly(&mut self, is_on: bool, step: &Step<'_>) {
        self.modes.readonly = if is_on { ReadOnly::Since(self.queue.next()) } else { ReadOnly::Off };
        self.review_readonly(step);
    }

    /// Ends the effect of `READONLY` if this node leads.
    #[inline]
    pub(in crate::gateway::connection) fn review_readonly(&mut self, step: &Step<'_>) {
        if matches!(self.modes.readonly, ReadOnly::Since(_))
            && step.context.process.node.leads
            && !self.settings.redirect
            && !planted!("readonly-outlives-the-leadership")
        {
            self.modes.readonly = ReadOnly::Ignored;
        }
    }

    /// Whether the next read is answered from this node's own state.
    #[inline]
    pub(in crate::gateway::connection) fn reads_locally(&self, step: &Step<'_>) -> bool {
        let ReadOnly::Since(number) = self.modes.readonly else { return false };
        let has_written = self.queue.has_write_since(number) && !planted!("readonly-misses-its-own-write");
        !step.context.process.node.leads && (self.settings.redirect || !has_written)
    }
}
