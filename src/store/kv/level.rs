//! The level of the store from which each feature may be in the log. A command has its own in its row.

use crate::raft::Version;

/// Databases other than 0.
pub(crate) const DATABASES: u64 = 1;
/// Libraries of functions.
pub(crate) const FUNCTIONS: u64 = 1;
/// Texts of scripts that stay while they are used.
pub(crate) const USED_SHELF: u64 = 1;
/// Probes of blocking commands.
pub(crate) const BLOCKING: u64 = 1;
/// The leader nominates the victims of evictions.
pub(crate) const NOMINATIONS: u64 = 1;
/// Reads within a pipeline of writes, and their replies in pieces.
pub(crate) const LOGGED_READS: u64 = 1;

/// Settings of the cluster replace the fixed limits, and a transaction that meets one does nothing.
pub(crate) const COMMAND_LIMITS: u64 = 2;

/// Commands answer as those of Redis 7.4, and no longer as those of 7.0. Some have options of later releases.
pub(crate) const REDIS_7_4: u64 = 2;

/// `maxmemory` counts the fixed part of large collections.
pub(crate) const COUNTED_TREES: u64 = 2;

/// The store remembers the versions of removed keys, for WATCH.
pub(crate) const TOMBSTONES: u64 = 2;

/// The store can be a group of a sharded cluster.
pub(crate) const SHARDS: u64 = 2;

/// In a transaction or a script, XREADGROUP and XAUTOCLAIM fail for a limit instead of leaving entries out.
pub(crate) const WHOLE_DELIVERIES: u64 = 3;

/// A repair keeps the keys that it takes from a group, all groups know of each plan, a move brings the scripts
/// along, and a cache with a `volatile-` policy takes slots when it is full.
pub(crate) const SAFE_REPAIRS: u64 = 3;

/// Whether a log entry may contain reads. That needs cluster version 6 too.
pub(crate) const fn has_logged_reads(version: Version) -> bool {
    version.cluster >= 6 && version.machine >= LOGGED_READS
}

/// Whether the leader chooses the keys that `maxmemory` evicts. That needs cluster version 6 too.
pub(crate) const fn has_nominations(version: Version) -> bool {
    version.cluster >= 6 && version.machine >= NOMINATIONS
}

/// Whether WATCH notices a key that was created and deleted again.
pub(crate) const fn has_tombstones(version: Version) -> bool {
    version.machine >= TOMBSTONES
}
