//! The feature level that each feature of the store requires.
//!
//! A feature may appear in the log only after the cluster has been upgraded to its level, so that all nodes
//! understand it. The level of an individual command is in its command spec instead.
//!
//! A node serves only from `KvStore::OLDEST_LEVEL`, so the levels up to that one matter only to the replay of old logs.

/// The feature level that adds databases other than 0.
pub(crate) const DATABASES: u64 = 1;
/// The feature level that adds function libraries (FUNCTION and FCALL).
pub(crate) const FUNCTIONS: u64 = 1;
/// The feature level from which a cached script can stay cached for as long as clients keep using it.
pub(crate) const USED_SHELF: u64 = 1;
/// The feature level that adds probes: queries that ask whether a blocked command is ready.
pub(crate) const BLOCKING: u64 = 1;
/// The feature level from which the leader chooses the keys to evict, and names them in log entries.
pub(crate) const NOMINATIONS: u64 = 1;
/// The feature level from which a pipeline of writes may contain reads, whose replies may be streamed in
/// chunks.
pub(crate) const LOGGED_READS: u64 = 1;

/// The feature level from which cluster settings replace the fixed command limits, and a transaction that
/// exceeds a limit is rolled back.
pub(crate) const COMMAND_LIMITS: u64 = 2;

/// The feature level from which commands reply as in Redis 7.4 instead of Redis 7.0. Some commands also accept
/// options of later Redis releases.
pub(crate) const REDIS_7_4: u64 = 2;

/// The feature level from which `maxmemory` counts the fixed overhead of each large collection.
pub(crate) const COUNTED_TREES: u64 = 2;

/// The feature level from which the store can be one group of a sharded cluster.
pub(crate) const SHARDS: u64 = 2;

/// The feature level from which XREADGROUP and XAUTOCLAIM, inside a transaction or a script, fail at a limit
/// instead of returning only some of the entries.
pub(crate) const WHOLE_DELIVERIES: u64 = 3;

/// The feature level from which a pipeline of writes may contain EXPIRE and PEXPIRE with a positive TTL. Clients
/// often send one after each write, which would otherwise give every command a log entry of its own.
pub(crate) const JOINED_EXPIRE: u64 = 3;

/// The feature level that adds four things to sharded clusters:
///
/// * A group keeps the keys of slots that a repair takes away from it.
/// * All groups learn of each planned migration.
/// * A migration also copies the cached scripts.
/// * A full cache with a `volatile-` eviction policy still accepts migrating slots.
pub(crate) const SAFE_REPAIRS: u64 = 3;

/// The feature level from which `command-max-growth` also limits a lone SETRANGE, SETBIT or BITFIELD.
pub(crate) const LIMITED_GAPS: u64 = 4;
