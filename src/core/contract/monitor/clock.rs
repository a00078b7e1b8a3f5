//! Finds a monotonic clock that counts in another unit than microseconds, by comparing it with the wall clock.
//!
//! A wall clock may jump or stand still. So only a series of steps that all fit one wrong unit counts, and only if the
//! wall clock shows a Unix time in milliseconds.

use core::ops::Range;

use super::{Violation, require};
use crate::time::{Millis, Now};

/// The years 2001 to 2286.
const UNIX_TIMES: Range<Millis> = 1_000_000_000_000..10_000_000_000_000;

/// The wrong units, each with its count in a millisecond.
const UNITS: [(&str, u64); 2] = [("milliseconds", 1), ("nanoseconds", 1_000_000)];

/// The number of intervals in a row that must fit a unit, and the least length of each, which hides rounding.
const SERIES: u32 = 8;
const INTERVAL: Millis = 20;

#[derive(Debug, Clone, Default)]
pub(super) struct Clocks {
    since: Now,
    /// For each unit, the number of the latest intervals that have fitted it.
    fits: [u32; 2],
}

impl Clocks {
    pub(super) fn check(&mut self, now: Now) -> Result<(), Violation> {
        let (wall, mono) = (now.wall.abs_diff(self.since.wall), now.mono.saturating_sub(self.since.mono));
        if wall < INTERVAL || !UNIX_TIMES.contains(&now.wall) {
            return Ok(());
        }
        self.since = now;
        for ((unit, rate), fits) in UNITS.into_iter().zip(&mut self.fits) {
            *fits = if (mono / rate).abs_diff(wall) <= wall / 8 { *fits + 1 } else { 0 };
            require!(
                *fits < SERIES,
                ClockUnit,
                "`Now::mono` seems to count {unit}: it grew by {mono} in {wall} ms"
            );
        }
        Ok(())
    }
}
