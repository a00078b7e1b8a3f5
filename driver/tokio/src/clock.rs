//! The two clocks of a node, on tokio's time.
//!
//! Elapsed time comes from tokio, so that paused tests and simulators such as turmoil control it. Tokio's clock
//! stands still while the machine is suspended, which the I/O contract forbids: a leader would resume with a
//! lease that has expired for everybody else. So the time of suspensions is added.

use std::time::{Duration, SystemTime};

use quorate_core::time::{Micros, Now};
use quorate_files::clock::{micros, suspended};
use tokio::time::Instant;

/// Less than this is no suspension, but the noise of reading two clocks. Microseconds.
const NOISE: Micros = 100_000;

#[derive(Debug)]
pub(crate) struct Clock {
    origin: Instant,
    wall: fn() -> SystemTime,
    /// The machine's total time of suspension at the start, and as far as it was counted since.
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

    /// The moment of tokio's clock at which the monotonic clock reads `at`.
    pub(crate) fn instant(&self, at: Micros) -> Instant {
        self.origin + Duration::from_micros(at.saturating_sub(self.skipped()))
    }

    const fn skipped(&self) -> Micros {
        self.suspended.1 - self.suspended.0
    }
}
