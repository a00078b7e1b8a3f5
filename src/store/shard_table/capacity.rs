//! Whether slots fit into their target. The target checks each move, and a command checks its whole plan first.

use alloc::collections::BTreeMap;

use crate::replica::MemoryLimit;

/// The bytes of the keys of each slot that has any, as `maxmemory` counts them.
pub type Sizes = BTreeMap<u16, u64>;

/// The memory of one group.
#[derive(Debug, Clone, Copy)]
pub struct Capacity {
    pub(crate) limit: MemoryLimit,
    pub(crate) bytes: u64,
    pub(crate) lasting: u64,
}

impl Capacity {
    /// A group with this `maxmemory` and policy. Its keys count `bytes`, and those without an expiry time `lasting`.
    pub fn new(limit: MemoryLimit, bytes: u64, lasting: u64) -> Self {
        Self { limit, bytes, lasting: lasting.min(bytes) }
    }

    /// The part of `bytes` from the group `source` that this group's policy cannot evict. All slots of the source
    /// are assumed to have the same share of keys with an expiry time.
    pub(crate) fn lasting(&self, bytes: u64, source: &Self) -> u64 {
        match self.limit.choice {
            Some(choice) if !choice.is_volatile => 0,
            _ if !self.limit.is_cache() || source.bytes == 0 => bytes,
            _ => (u128::from(bytes) * u128::from(source.lasting) / u128::from(source.bytes)) as u64,
        }
    }

    /// Whether the group stays within 90 % of its limit if so many bytes leave, and so many lasting ones arrive.
    pub(crate) fn takes(&self, leaving: u64, arriving: u64) -> bool {
        let own = self.lasting(self.bytes.saturating_sub(leaving), self);
        self.limit.bytes == 0 || own.saturating_add(arriving) <= self.limit.bytes / 10 * 9
    }
}
