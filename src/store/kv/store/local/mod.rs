//! Data that each node keeps for itself. None of it is replicated state, so it is not in snapshots or in the
//! digest, and may differ between nodes.
//!
//! * `events`: published messages, keyspace events, and the changed keys for blocked commands and client-side
//!   caches.
//! * `idle`: when keys were last used, for OBJECT IDLETIME.
//! * `memo`: a cache of the cardinalities that were computed from HyperLogLogs.

pub(super) mod events;
pub(super) mod idle;
pub(super) mod memo;
