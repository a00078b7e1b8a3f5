//! Reads the two clocks that a node needs: a monotonic clock for timeouts and leases, and the wall clock.

use std::time::{Duration, SystemTime};

use quorate_core::time::{Micros, Millis, Now};
use rustix::time::{ClockId, clock_gettime};

/// The system clock used for elapsed time. It must keep running while the machine is suspended. Otherwise a
/// leader could resume with a lease that the other nodes consider expired, and serve stale reads.
///
/// The event loop's poll timeout uses the plain monotonic clock, which stops during a suspension. A timer can
/// therefore fire late after a resume, by at most the remainder of one poll timeout.
#[cfg(any(target_os = "linux", target_os = "android"))]
const ELAPSED: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const ELAPSED: ClockId = ClockId::Monotonic;

/// Reads the monotonic clock and the wall clock. Monotonic time is counted from the call to
/// [`start`](Self::start).
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    origin: Micros,
}

impl Clock {
    pub fn start() -> Self {
        Self { origin: elapsed() }
    }

    pub fn now(&self) -> Now {
        Now::new(self.mono(), unix_ms())
    }

    /// Returns the monotonic time in microseconds, without reading the wall clock.
    pub fn mono(&self) -> Micros {
        elapsed().saturating_sub(self.origin)
    }
}

/// Returns the microseconds since the machine booted.
fn elapsed() -> Micros {
    read(ELAPSED)
}

fn read(clock: ClockId) -> Micros {
    let time = clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    let micros = u64::try_from(time.tv_nsec / 1_000).unwrap_or_default();
    seconds.saturating_mul(1_000_000).saturating_add(micros)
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
pub fn suspended() -> Micros {
    let with_suspensions = elapsed();
    with_suspensions.saturating_sub(read(ClockId::Monotonic))
}
