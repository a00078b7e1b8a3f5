//! Decides whether migrating slots fit into the memory of their target group. The target checks each migration,
//! and the operator's command checks its whole plan in advance.

use alloc::collections::BTreeMap;

use crate::internal::MemoryLimit;

/// The total size in bytes of the keys in each non-empty slot, as `maxmemory` counts it.
pub type Sizes = BTreeMap<u16, u64>;

/// The memory limit and the memory usage of one group.
#[derive(Debug, Clone, Copy)]
pub struct Capacity {
    pub(crate) limit: MemoryLimit,
    pub(crate) bytes: u64,
    pub(crate) lasting: u64,
}

impl Capacity {
    /// Describes a group with the `maxmemory` and eviction policy in `limit`. `bytes` is the size of all its
    /// keys, and `lasting` is the size of the keys without an expiry time.
    pub fn new(limit: MemoryLimit, bytes: u64, lasting: u64) -> Self {
        Self { limit, bytes, lasting: lasting.min(bytes) }
    }

    /// Estimates how many of `bytes`, taken from the group `source`, this group's eviction policy could not
    /// evict. The estimate assumes that all slots of the source have the same share of keys with an expiry
    /// time.
    pub(crate) fn lasting(&self, bytes: u64, source: &Self) -> u64 {
        match self.limit.choice {
            Some(choice) if !choice.is_volatile => 0,
            _ if !self.limit.is_cache() || source.bytes == 0 => bytes,
            _ => (u128::from(bytes) * u128::from(source.lasting) / u128::from(source.bytes)) as u64,
        }
    }

    /// Returns whether the group's non-evictable data stays within 90 % of `maxmemory` if `leaving` bytes
    /// migrate away and `arriving` non-evictable bytes arrive.
    pub(crate) fn takes(&self, leaving: u64, arriving: u64) -> bool {
        let own = self.lasting(self.bytes.saturating_sub(leaving), self);
        self.limit.bytes == 0 || own.saturating_add(arriving) <= self.limit.bytes / 10 * 9
    }
}
