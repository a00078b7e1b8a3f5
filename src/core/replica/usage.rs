//! What a state machine reports about its size and its use, for status reports and for `maxmemory`.

/// The number of keys in a state machine, for status reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StateSize {
    /// The total number of keys.
    pub keys: u64,
    /// The number of keys that have a TTL.
    pub mortal: u64,
}

/// A state machine's memory usage and statistics, for `INFO` and metrics. The counters are local to a node, and
/// not part of the replicated state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Usage {
    /// The size of the data in bytes, which must be the same on all nodes. `None` if the state machine does not
    /// track its size.
    pub bytes: Option<u64>,
    /// The number of key lookups by reads that found the key.
    pub hits: u64,
    /// The number of key lookups by reads that did not find the key.
    pub misses: u64,
    /// The number of keys that were removed because their TTL ran out.
    pub expired: u64,
    /// The number of keys that were evicted to free memory.
    pub evicted: u64,
    /// The key counts of the store's databases 1 to 15. Database 0 holds the remaining keys of
    /// `StateMachine::size`.
    pub other_databases: [StateSize; 15],
    /// The number of scripts in the store's script cache.
    pub scripts: usize,
    /// The number of function libraries that are loaded in the store.
    pub libraries: usize,
    /// The total number of functions in the loaded function libraries.
    pub functions: usize,
    /// Whether the store is out of memory, and so refuses writes that add data.
    pub is_full: bool,
    /// The most bytes that the state has saved by sharing values instead of copying them, even if they are gone
    /// again.
    pub copied: u64,
    /// The bytes that the data would take if nothing were shared. Only needed if `copied` is not 0.
    pub unshared: u64,
}

impl Usage {
    /// Returns the memory in bytes that a process which uses `used` bytes will need after it has loaded a
    /// snapshot, where no value is shared.
    pub fn memory_after_restart(&self, used: u64) -> u64 {
        self.unshared.saturating_add(crate::budget::EMPTY).clamp(used, used.saturating_add(self.copied))
    }

    /// Returns this usage with the event counters of an `earlier` state added, so that the counters continue
    /// after a snapshot has replaced that state.
    pub(super) fn after(self, earlier: &Self) -> Self {
        Self {
            bytes: self.bytes,
            other_databases: self.other_databases,
            scripts: self.scripts,
            libraries: self.libraries,
            functions: self.functions,
            is_full: self.is_full,
            copied: self.copied,
            unshared: self.unshared,
            hits: self.hits.saturating_add(earlier.hits),
            misses: self.misses.saturating_add(earlier.misses),
            expired: self.expired.saturating_add(earlier.expired),
            evicted: self.evicted.saturating_add(earlier.evicted),
        }
    }
}
