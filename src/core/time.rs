//! The library's view of time: two numbers that the driver reads and passes with each step.
//!
//! The monotonic clock drives timers, and tells how much time has passed in the log. The wall clock is
//! only there for dates: see Time. Safety never depends on either.

/// Microseconds of a monotonic clock, from an origin of the driver's choice. It must also count while
/// the machine is suspended, as `CLOCK_BOOTTIME` does on Linux: lifetimes and
/// [leases](crate::raft::Config::lease) depend on it.
pub type Micros = u64;

/// Milliseconds of Unix time.
pub type Millis = u64;

/// Both clocks, read just before a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    /// Microseconds of the monotonic clock. A value below that of an earlier step counts as equal
    /// to it.
    pub mono: Micros,
    /// Milliseconds of Unix time by this machine's wall clock. It may jump in both directions.
    pub wall: Millis,
}

impl Now {
    /// Both clocks at once.
    pub const fn new(mono: Micros, wall: Millis) -> Self {
        Self { mono, wall }
    }
}
