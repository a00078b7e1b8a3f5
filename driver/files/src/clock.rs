//! The two clocks of a process.

use std::time::{Duration, SystemTime};

use quorate_core::time::{Micros, Millis, Now};
use rustix::time::{ClockId, clock_gettime};

/// The clock for elapsed time. It also runs while the machine is suspended. Otherwise a leader would resume
/// with a lease that has expired on the other nodes, and answer reads with stale values.
///
/// The poll sleeps by the plain monotonic clock. After a suspension a deadline may therefore be noticed late, by no more than
/// the rest of one sleep.
#[cfg(any(target_os = "linux", target_os = "android"))]
const ELAPSED: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const ELAPSED: ClockId = ClockId::Monotonic;

/// Reads both clocks. The monotonic one counts from [`start`](Self::start).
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

    /// The monotonic clock alone.
    pub fn mono(&self) -> Micros {
        elapsed().saturating_sub(self.origin)
    }
}

/// Microseconds since the machine was started.
fn elapsed() -> Micros {
    read(ELAPSED)
}

fn read(clock: ClockId) -> Micros {
    let time = clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    let micros = u64::try_from(time.tv_nsec / 1_000).unwrap_or_default();
    seconds.saturating_mul(1_000_000).saturating_add(micros)
}

/// Milliseconds of Unix time by this machine; 0 before 1970.
pub fn unix_ms() -> Millis {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

pub fn micros(duration: Duration) -> Micros {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// How long the machine has been suspended since it was started, in microseconds. The result may be too low, by
/// the time for which the thread is interrupted between the two readings.
pub fn suspended() -> Micros {
    let with_suspensions = elapsed();
    with_suspensions.saturating_sub(read(ClockId::Monotonic))
}
