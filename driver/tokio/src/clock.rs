//! Provides a node's monotonic clock and wall clock on tokio.
//!
//! Elapsed time comes from tokio, so that tests with a frozen clock and simulators such as turmoil can control
//! it. However, tokio's clock stops while the machine is suspended, which the node's I/O contract forbids: a
//! leader could resume with a lease that all other nodes consider expired. This module therefore adds the time
//! spent suspended.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use quorate_core::replica::Supervisor;
use quorate_core::time::{Micros, Now};
use quorate_files::internal::clock::{micros, suspended};
use tokio::time::Instant;

/// The smallest increase of the suspended time that counts as a suspension, in microseconds. Smaller changes
/// are noise from reading two clocks one after the other.
const NOISE: Micros = 100_000;

/// Times the user's code by tokio's clock, so that it takes no time while that is paused.
pub(crate) const SUPERVISOR: Supervisor = quorate_files::SUPERVISOR.stopwatch(nanos);

/// Reads tokio's clock, in nanoseconds.
pub(crate) fn nanos() -> u64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(|| std::time::Instant::now().into());
    ORIGIN.elapsed().as_nanos() as u64
}

/// Returns whether tokio's clock stands still while the system's clock advances.
pub(crate) fn is_paused() -> bool {
    let (before, real) = (Instant::now(), std::time::Instant::now());
    // A simulator may have stopped the system's clock too.
    let has_advanced = (0..100_000).any(|_| !real.elapsed().is_zero());
    !has_advanced || Instant::now() == before
}

#[derive(Debug)]
pub(crate) struct Clock {
    origin: Instant,
    wall: fn() -> SystemTime,
    /// Two readings of the machine's total suspended time, in microseconds: when this clock was created, and
    /// after the latest detected suspension.
    suspended: (Micros, Micros),
}

impl Clock {
    pub(crate) fn start(wall: fn() -> SystemTime) -> Self {
        let before = suspended();
        Self { origin: Instant::now(), wall, suspended: (before, before) }
    }

    pub(crate) fn now(&mut self) -> Now {
        let total = suspended();
        if total > self.suspended.1 + NOISE {
            self.suspended.1 = total;
        }
        let since_1970 = (self.wall)().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Now::new(micros(self.origin.elapsed()) + self.skipped(), micros(since_1970) / 1000)
    }

    /// Converts the node's monotonic time `at` into a tokio `Instant`.
    pub(crate) fn instant(&self, at: Micros) -> Instant {
        self.origin + Duration::from_micros(at.saturating_sub(self.skipped()))
    }

    const fn skipped(&self) -> Micros {
        self.suspended.1 - self.suspended.0
    }
}
