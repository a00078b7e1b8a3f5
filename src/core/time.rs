//! The clock readings that the driver passes to each step. The library never reads a clock itself.
//!
//! The monotonic clock drives timers, and measures the elapsed time that is recorded in the log. The wall clock
//! is needed only for absolute Unix times, such as that of `EXPIREAT`: see the manual's page on time. Raft's
//! safety depends on neither clock, unless read leases are enabled.

/// Microseconds of a monotonic clock, from an origin that the driver chooses. The clock must keep running while
/// the machine is suspended, as `CLOCK_BOOTTIME` does on Linux, because TTLs and
/// [leases](crate::raft::Config::lease) depend on it.
pub type Micros = u64;

/// Milliseconds of Unix time.
pub type Millis = u64;

/// The readings of the monotonic clock and the wall clock, taken just before a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    /// The monotonic clock, in microseconds. If the value is lower than in an earlier step, the earlier value
    /// is used.
    pub mono: Micros,
    /// This machine's wall clock, in milliseconds of Unix time. The value may jump forwards or backwards.
    pub wall: Millis,
}

impl Now {
    /// Creates a `Now` from a monotonic reading and a wall-clock reading.
    pub const fn new(mono: Micros, wall: Millis) -> Self {
        Self { mono, wall }
    }
}

/// Returns the earliest of `times`. Each step does this, and `flatten().min()` takes several times as long.
#[inline(always)]
pub(crate) fn earliest<const N: usize>(times: [Option<Micros>; N]) -> Option<Micros> {
    let first = times.iter().fold(Micros::MAX, |first, at| first.min(at.unwrap_or(Micros::MAX)));
    (first < Micros::MAX || times.iter().any(Option::is_some)).then_some(first)
}
