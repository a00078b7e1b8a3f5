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

/// The number of intervals in a row that must fit a unit, and the least length of each.
const SERIES: u32 = 8;
const INTERVAL: Millis = 20;

/// How far two real clocks may move apart within a series, by rounding. A simulated clock that runs about a thousand times
/// too fast does not stay so close.
const ROUNDING: Millis = 2;

#[derive(Debug, Clone, Default)]
pub(super) struct Clocks {
    /// The wall clock at the end of the last interval.
    last: Millis,
    /// For each unit, the start and the number of the latest intervals that have fitted it.
    series: [(Now, u32); 2],
}

impl Clocks {
    pub(super) fn check(&mut self, now: Now) -> Result<(), Violation> {
        if now.wall.abs_diff(self.last) < INTERVAL || !UNIX_TIMES.contains(&now.wall) {
            return Ok(());
        }
        self.last = now.wall;
        for ((unit, rate), series) in UNITS.into_iter().zip(&mut self.series) {
            let (start, length) = *series;
            let (wall, mono) = (now.wall.abs_diff(start.wall), now.mono.saturating_sub(start.mono));
            *series = if (mono / rate).abs_diff(wall) <= ROUNDING { (start, length + 1) } else { (now, 0) };
            require!(
                series.1 < SERIES,
                ClockUnit,
                "`Now::mono` seems to count {unit}: it grew by {mono} in {wall} ms"
            );
        }
        Ok(())
    }
}
