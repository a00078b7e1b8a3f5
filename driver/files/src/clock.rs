//! Reads the two clocks that a node needs: a monotonic clock for timeouts and leases, and the wall clock.

use std::time::{Duration, SystemTime};

use quorate_core::time::{Micros, Millis, Now};

use crate::sys::{self, elapsed};

/// Reads the monotonic clock and the wall clock. Monotonic time is counted from the call to
/// [`start`](Self::start).
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    origin: Micros,
}

impl Clock {
    /// Starts a clock whose monotonic time goes on while the machine is suspended, as a node requires.
    pub fn start() -> Self {
        Self { origin: elapsed() }
    }

    /// Returns the readings for a step.
    pub fn now(&self) -> Now {
        Now::new(self.mono(), unix_ms())
    }

    /// Returns the monotonic time in microseconds, without reading the wall clock.
    pub fn mono(&self) -> Micros {
        elapsed().saturating_sub(self.origin)
    }
}

/// Returns this machine's wall-clock time in Unix milliseconds, or 0 if the clock is set before 1970.
pub fn unix_ms() -> Millis {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

pub fn micros(duration: Duration) -> Micros {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Returns the total time for which the machine has been suspended since it booted, in microseconds. The value
/// is the difference of two clock readings, so it comes out too low if the thread is preempted between them.
///
/// Returns 0 on Windows, where `Instant` includes that time already.
pub fn suspended() -> Micros {
    sys::suspended()
}

/// Returns a number that changes every few milliseconds and is very cheap to read, if the system has one.
#[doc(hidden)]
pub fn pulse() -> Option<u64> {
    sys::pulse()
}
