//! The statistics of INFO that connections keep themselves. The driver keeps the others, in `Process`.

use alloc::sync::Arc;
use core::cell::Cell;

/// Statistics that only the gateway updates. Connections share the process immutably, hence the cells.
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct Counters {
    /// Counts the connections that WATCH keys: each of them holds a clone.
    pub(crate) watching: Arc<()>,
    /// The number of hash fields that have expired.
    pub(crate) expired_fields: u64,
    /// The number of clients, other than subscribers, that were closed because they read too slowly.
    pub(crate) slow_readers: Cell<u64>,
    /// The values of the counters of `INFO stats` at the last CONFIG RESETSTAT.
    pub(crate) reset_at: Cell<[u64; 16]>,
}
