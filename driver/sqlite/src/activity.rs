//! Counts the work of the connection that writes, so that a command can be stopped, and a node can tell a long command
//! from a stall.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The default of [`App::MAX_STEPS`](crate::App::MAX_STEPS).
pub(crate) const DEFAULT_STEPS: u64 = 2_000_000_000;

pub(crate) struct Activity {
    /// Grows with the steps of SQL, and with the reads and writes of files.
    total: AtomicU64,
    /// The steps that the running command may still take.
    left: AtomicU64,
    is_rehearsing: AtomicBool,
    /// Whether the node has given up the rehearsals in the open transaction.
    is_abandoned: AtomicBool,
}

impl Default for Activity {
    fn default() -> Self {
        Self {
            total: 0.into(),
            left: u64::MAX.into(),
            is_rehearsing: false.into(),
            is_abandoned: false.into(),
        }
    }
}

impl Activity {
    pub(crate) fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    /// Lets the statements from now on take about this number of `steps` together.
    pub(crate) fn limit(&self, steps: u64, is_rehearsing: bool) {
        self.left.store(steps, Relaxed);
        self.is_rehearsing.store(is_rehearsing, Relaxed);
    }

    /// Lets the running command take at least this number of further `steps`.
    pub(crate) fn allow(&self, steps: u64) {
        self.left.fetch_max(steps, Relaxed);
    }

    /// Counts `steps`. Only the thread that has the connection calls this.
    pub(crate) fn spend(&self, steps: u64) {
        self.total.store(self.total().wrapping_add(1), Relaxed);
        self.left.store(self.left.load(Relaxed).saturating_sub(steps), Relaxed);
    }

    pub(crate) fn set_abandoned(&self, is_abandoned: bool) {
        self.is_abandoned.store(is_abandoned, Relaxed);
    }

    /// Returns whether the running command must stop.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.left.load(Relaxed) == 0 || (self.is_rehearsing.load(Relaxed) && self.is_abandoned.load(Relaxed))
    }
}
