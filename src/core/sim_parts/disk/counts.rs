//! Counts a simulated disk's operations and faults. The counters show which faults a run really exercised,
//! since a passing run proves nothing about a fault that never occurred.

use super::OpKind;

/// Generates the `Counts` struct and the display names of its counters from a single list.
macro_rules! counts {
    ($($(#[$doc:meta])* $name:ident = $words:literal,)+) => {
        /// The numbers of operations and faults since the disk was created. The counters never decrease.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        #[non_exhaustive]
        pub struct Counts {
            $($(#[$doc])* pub $name: u64,)+
        }

        impl Counts {
            /// Returns each counter's display name and value.
            pub fn each(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$(($words, self.$name)),+].into_iter()
            }

            /// Adds each counter of `other` to the matching counter of `self`.
            pub fn add(&mut self, other: &Self) {
                $(self.$name += other.$name;)+
            }
        }
    };
}

counts! {
    /// The number of `List` and `ReadAt` operations.
    reads = "disk: reads",
    /// The number of `WriteAt`, `Zero` and `Truncate` operations.
    writes = "disk: writes",
    /// The number of fsyncs of files.
    syncs = "disk: syncs",
    /// The number of directory operations: creating, renaming or removing a file, or syncing the directory.
    names = "disk: operations on names",
    /// The number of reads that failed with EIO.
    failed_reads = "disk: EIO on read",
    /// The number of writes that failed with EIO, possibly after writing some of the data.
    failed_writes = "disk: EIO on write",
    /// The number of fsyncs that failed with EIO. Their data may or may not have become durable.
    failed_syncs = "disk: failed sync",
    /// The number of creations, renames, removals and directory fsyncs that failed with EIO.
    failed_names = "disk: EIO on names",
    /// The number of writes and fsyncs that failed because the disk was full.
    full = "disk: no room",
    /// The number of writes that stored only part of their data because the disk was full.
    short_writes = "disk: short write",
    /// The number of operations that were interrupted by a process crash.
    interrupted = "disk: operation cut off by a crash",
    /// The number of simulated power failures.
    power_failures = "disk: power failure",
    /// The number of unsynced writes that were lost entirely in a power failure.
    lost_changes = "disk: unsynced write lost",
    /// The number of unsynced writes that survived a power failure only in part.
    torn_writes = "disk: unsynced write torn",
    /// The number of unsynced creations, renames and removals that were lost in a power failure.
    lost_names = "disk: unsynced name lost",
    /// The number of writes that were acknowledged and synced, but never reached the storage medium.
    stale_writes = "disk: stale write",
    /// The number of misdirected writes, counted where the data is missing or where it overwrote other data.
    misdirected_writes = "disk: misdirected write",
    /// The number of bytes corrupted by simulated bit rot.
    rotten_bytes = "disk: rotten byte",
    /// The number of operations that stalled.
    stalls = "disk: stall",
}

impl Counts {
    /// Returns the counter of performed operations of this `kind`.
    pub(super) fn performed(&mut self, kind: OpKind) -> &mut u64 {
        match kind {
            OpKind::Read => &mut self.reads,
            OpKind::Write => &mut self.writes,
            OpKind::Sync => &mut self.syncs,
            OpKind::Names => &mut self.names,
        }
    }

    /// Returns the counter of operations of this `kind` that failed with EIO.
    pub(super) fn failed(&mut self, kind: OpKind) -> &mut u64 {
        match kind {
            OpKind::Read => &mut self.failed_reads,
            OpKind::Write => &mut self.failed_writes,
            OpKind::Sync => &mut self.failed_syncs,
            OpKind::Names => &mut self.failed_names,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adding_disk_counts_sums_each_named_counter() {
        let mut sum = Counts { reads: 1, stalls: 2, ..Counts::default() };
        sum.add(&Counts { stalls: 3, ..Counts::default() });
        let nonzero: Vec<_> = sum.each().filter(|(_, count)| *count > 0).collect();
        assert_eq!(nonzero, [("disk: reads", 1), ("disk: stall", 5)]);
    }
}
