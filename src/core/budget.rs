//! What all clients together can make a node hold besides its data, in bytes, and how a step counts its work.
//!
//! The page on limits says what a client gets beyond each budget. An [`MemoryBudget`] shrinks them. Those
//! of the log are [settings](crate::raft::Config), and so is the [work of a step](crate::node::Config::step_work).

mod memory;

/// The earlier name of [`MemoryBudget`].
pub use self::memory::MemoryBudget as Allowance;
pub use self::memory::{MemoryBudget, Pressure};

/// The end of the log for followers that lag, unless an eighth of the state is more.
pub(crate) const LOG: usize = 32 << 20;

/// The default for the buffers of all connections: see `ClientMemory`.
pub const CLIENTS: usize = 256 << 20;

/// The commands that wait for their turn, of writes and of reads each. Further ones are refused.
pub(crate) const QUEUED: usize = 256 << 20;

/// With more than this of them, a node is [congested](crate::node::Node::is_congested).
pub(crate) const CONGESTED: usize = 32 << 20;

/// The blocked commands at a leader. Further ones are refused.
pub(crate) const BLOCKED: usize = 64 << 20;

/// The replies with which a leader answers the blocked readers of one entry. Further ones read at their own nodes.
pub(crate) const WOKEN_READERS: usize = 16 << 20;

/// The long replies on their way to one follower. It finds further ones by itself, unless a snapshot skips their
/// entries. So this is as much as a link bears beside its entries, and it never shrinks.
pub(crate) const UNREAD_REPLIES: usize = 64 << 20;

/// The replies that all sessions keep. Beyond that, long ones are dropped. All nodes must agree on this number
/// and on the next, so both belong to cluster version 6.
pub(crate) const SESSION_BYTES: u64 = 64 << 20;

/// The number of those replies. Beyond it, sessions that keep many have to acknowledge some first.
pub(crate) const SESSION_REPLIES: usize = 256 << 10;

/// With more than this of undelivered messages, a node takes no new entries.
pub(crate) const MESSAGES_BEHIND: usize = 4 << 20;

/// If the entries that it has already bring more than this besides the largest, it closes its subscribers.
pub(crate) const MESSAGES: usize = 64 << 20;

/// So it does if one entry has more messages than this. A state need not keep further ones.
#[doc(hidden)]
pub const MESSAGES_OF_ENTRY: usize = 2 << 20;

/// The keys that clients cache. Beyond that, some are invalidated although they have not changed.
pub(crate) const TRACKED: usize = 64 << 20;
/// Long replies that are being read may keep this much old data, or as much as the state has.
pub(crate) const LONG_REPLIES: u64 = 64 << 20;

/// By how much a cache may exceed `maxmemory` while evictions catch up. Beyond that, writes get `OOM`. It belongs to
/// level 1 of the store.
#[doc(hidden)]
pub const OVERDRAFT: u64 = 32 << 20;

/// Counts one kind of work, roughly in nanoseconds. A step begins no further task once it has spent its share.
#[derive(Debug, Clone, Copy, Default)]
#[doc(hidden)]
pub struct Work {
    /// Since the start. It may wrap.
    pub(crate) total: u64,
    /// The total when the current step began, and when the last task did.
    step: u64,
    task: u64,
}

impl Work {
    /// Begins a step that has `spent` so much already.
    #[inline]
    pub(crate) fn begin_step(&mut self, spent: u64) {
        self.step = self.total.wrapping_sub(spent);
    }

    #[inline]
    pub(crate) fn begin_task(&mut self) {
        self.task = self.total;
    }

    #[inline]
    pub(crate) fn add(&mut self, work: u64) {
        self.total = self.total.wrapping_add(work.min(1 << 48));
    }

    #[inline]
    pub(crate) fn spent(&self) -> u64 {
        self.total.wrapping_sub(self.step)
    }

    /// What was done since `earlier`, without the last task.
    #[cfg(feature = "sim")]
    #[doc(hidden)]
    pub fn before_last_task(&self, earlier: &Self) -> u64 {
        self.task.saturating_sub(earlier.total)
    }
}
