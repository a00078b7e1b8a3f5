//! Decides when `READONLY` lets a connection read from its own node's state, which may be stale.
//!
//! A Redis master ignores `READONLY`, and a Redis replica answers each write with `MOVED`. Some cluster clients
//! rely on this, and send `READONLY` on every connection, including their connection to the master. A Quorate
//! node that loses its leadership forwards writes instead of redirecting, so such a client would stay on that
//! node and read stale values forever.
//!
//! A client that treats its node as the master therefore gets linearizable reads: `READONLY` loses its effect
//! once the connection writes, or once its node is the leader. With `--redirect moved`, a follower behaves like
//! a Redis replica, so `READONLY` is merely suspended while the node is the leader.

use crate::gateway::connection::{Connection, Step};

/// The state of the `READONLY` mode on a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::gateway::connection) enum ReadOnly {
    #[default]
    Off,
    /// The client allows stale reads, starting with the command that has this number in the reply queue.
    Since(u64),
    /// The client has sent `READONLY`, but it has no effect, because the client uses this node as its master.
    Ignored,
}

impl Connection {
    /// Handles `READONLY` if `is_on` is set, and `READWRITE` otherwise.
    pub(in crate::gateway) fn set_readonly(&mut self, is_on: bool, step: &Step<'_>) {
        self.modes.readonly = if is_on { ReadOnly::Since(self.queue.next()) } else { ReadOnly::Off };
        self.review_readonly(step);
    }

    /// Cancels the effect of `READONLY` if this node is the leader and does not redirect clients.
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

    /// Returns whether the next read is answered from this node's own, possibly stale, state.
    #[inline]
    pub(in crate::gateway::connection) fn reads_locally(&self, step: &Step<'_>) -> bool {
        let ReadOnly::Since(number) = self.modes.readonly else { return false };
        let has_written = self.queue.has_write_since(number) && !planted!("readonly-misses-its-own-write");
        !step.context.process.node.leads && (self.settings.redirect || !has_written)
    }
}
