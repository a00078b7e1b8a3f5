//! What connections hold, and the one budget for all of them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem;

use bytes::Bytes;

use super::step::{Held, Phase};
use super::{Connection, Continuation};

/// So much of each connection is not counted: the limit of clients bounds it, and an idle one must stay.
const ALLOWANCE: usize = 16 << 10;

/// A longer request or reply may exceed the budget, one at a time. `proto-max-bulk-len` bounds it.
const LONG: usize = 16 << 20;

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
            Some(Held::Paused(_, _, words)) => words.iter().map(|word| word.len() + size_of::<Bytes>()).sum(),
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
    fn long_bytes(&self) -> usize {
        let command = match &self.held {
            Some(Held::Request(request)) => request.bytes,
            _ if self.inbound.parser.is_in_array() && self.wants_input() => self.input_bytes(),
            _ => 0,
        };
        let request = command + self.transaction.as_ref().map_or(0, |it| it.memory());
        let longest = self.output.pieces().map(|(_, bytes)| bytes).fold(request, usize::max);
        // A transaction is kept twice, and each word has a handle.
        if longest > LONG { longest.min(self.max_long_request.saturating_mul(3)) } else { 0 }
    }

    /// Whether a driver with a [`ClientMemory`] should read although the connection [wants no
    /// input](Self::wants_input), if the socket takes no output. Many clients send a whole pipeline before they read,
    /// so each side would wait for the other.
    pub fn may_read_ahead(&self) -> bool {
        self.phase == Phase::Open && !self.inbound.has_ended
    }
}

/// One budget for the [memory](Connection::memory) of all connections, beyond 16 KiB each.
///
/// A driver [counts](Self::count) a connection after its reads, steps and writes. When the budget
/// [may be exceeded](Self::may_be_exceeded), it drops the [victims](Self::victims) without writing their output.
#[derive(Debug, Clone)]
pub struct ClientMemory {
    limit: usize,
    /// The sum over all connections, in which a shared message or value counts for each.
    sum: usize,
    /// At least the true amount: what it was at the last search for victims, and all growth since.
    bound: usize,
}

impl ClientMemory {
    /// A budget of so many bytes.
    pub const fn new(limit: usize) -> Self {
        Self { limit, sum: 0, bound: 0 }
    }

    /// The bytes of the budget.
    pub const fn limit(&self) -> usize {
        self.limit
    }

    /// Changes the bytes of the budget.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// An upper bound of the bytes in use.
    pub const fn used(&self) -> usize {
        self.bound
    }

    /// Updates the share of a connection.
    pub fn count(&mut self, connection: &mut Connection) {
        let bytes =
            if connection.modes.is_exempt { 0 } else { connection.memory().saturating_sub(ALLOWANCE) };
        self.replace(mem::replace(&mut connection.counted, bytes), bytes);
    }

    /// Removes the share of a connection that ends.
    pub fn forget(&mut self, connection: &mut Connection) {
        self.replace(mem::take(&mut connection.counted), 0);
    }

    fn replace(&mut self, before: usize, after: usize) {
        self.sum = self.sum.saturating_sub(before).saturating_add(after);
        self.bound = self.bound.saturating_add(after.saturating_sub(before)).min(self.sum);
    }

    /// Whether to ask for [victims](Self::victims).
    pub const fn may_be_exceeded(&self) -> bool {
        self.bound > self.limit
    }

    /// The ids of the connections to drop, the largest first. If there are any, they free an eighth of the budget.
    /// Takes time linear in the number of `all` connections.
    pub fn victims<'a>(&mut self, all: impl Iterator<Item = &'a Connection>) -> Vec<u64> {
        let mut all: Vec<_> = all.filter(|it| it.counted > 0).collect();
        let spared = all.iter().filter(|it| it.counted > LONG).map(|it| (it.long_bytes(), it.id)).max();
        let counted = |it: &Connection| {
            it.counted.saturating_sub(spared.filter(|(_, id)| *id == it.id).map_or(0, |it| it.0))
        };
        all.sort_by_key(|it| (counted(it), Reverse(it.id)));
        // Shared bytes count for the smallest of their holders, which would be the last to go.
        let (mut seen, mut used) = (BTreeMap::new(), 0);
        let add = |it: &&Connection| {
            let shared: usize = it.output.pieces().filter_map(|(end, bytes)| seen.insert(end, bytes)).sum();
            used += counted(it).saturating_sub(shared);
            used
        };
        let sums: Vec<usize> = all.iter().map(add).collect();
        let target = if used > self.limit { self.limit - self.limit / 8 } else { used };
        let kept = sums.partition_point(|sum| *sum <= target);
        self.bound = sums[..kept].last().copied().unwrap_or(0);
        all[kept..].iter().rev().map(|it| it.id).collect()
    }
}
