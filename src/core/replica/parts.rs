//! A request that is longer than an entry stands in the log in parts, and runs at the entry that joins them.
//!
//! The parts of one request follow each other, and any other entry ends them. So they end with their term, and there
//! is only one request to keep. They are state: a snapshot between two parts contains the earlier ones.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::raft;

/// The most bytes of a command that [travels in parts](super::Replica::defer_heavy_work).
pub const MAX_REQUEST: usize = 3 << 29;

/// So many parts may be under way.
pub(crate) const WINDOW: usize = 4;

/// Whether a command of this length does not fit into an entry.
#[inline]
pub(crate) const fn is_long(len: usize, config: &raft::Config) -> bool {
    len + super::ENTRY_OVERHEAD > config.max_entry_bytes
}

/// The bytes of a part. A heartbeat may wait behind a few of them.
pub(crate) fn part_len(config: &raft::Config) -> usize {
    (config.max_entry_bytes / 2).min(config.max_uncommitted_bytes / (2 * WINDOW)).clamp(1, 1 << 20)
}

/// The parts so far. They share the memory of their entries.
#[derive(Debug, Clone, Default)]
pub(super) struct Parts {
    pub(super) list: Vec<Bytes>,
    pub(super) len: usize,
}

impl Parts {
    /// Adds a part. One that does not continue the others ends them, and at offset 0 another request begins.
    pub(super) fn add(&mut self, offset: u64, part: Bytes) {
        if offset != self.len as u64 && !planted!("new-request-continues-old-parts") {
            *self = Self::default();
        }
        if (offset == 0 || self.len > 0) && self.len <= MAX_REQUEST {
            self.len += part.len();
            self.list.push(part);
        }
    }
}
