//! The INFO statistics that the gateway updates itself. The driver updates the other statistics, which are
//! fields of `Process`.

use alloc::sync::Arc;
use core::cell::Cell;

/// Statistics that only the gateway updates. Some are in cells, because connections have only a shared
/// reference to the `Process`.
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct Counters {
    /// Counts the connections that WATCH keys. Each such connection holds a clone of this `Arc`, so the
    /// reference count gives their number.
    pub(crate) watching: Arc<()>,
    /// The number of hash fields that have expired.
    pub(crate) expired_fields: u64,
    /// The digest of the store's keys alone, and what expiry has subtracted from it. `None` for another service.
    pub(crate) digest_of_keys: Option<(u128, u128)>,
    /// The number of clients, other than subscribers, that were closed because they read too slowly.
    pub(crate) slow_readers: Cell<u64>,
    /// The last time at which a write was refused because other replies had taken the memory for its own.
    pub(crate) standstill_at: Cell<Option<crate::time::Micros>>,
    /// The values of the counters of `INFO stats` at the last CONFIG RESETSTAT.
    pub(crate) reset_at: Cell<[u64; 16]>,
}
