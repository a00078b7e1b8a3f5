//! The monotonic clock and the wall clock of one simulated machine. Each machine has its own clock origin and a
//! slightly wrong rate, and its wall clock may jump.

use crate::time::{Micros, Millis, Now};

/// The Unix time at which every simulation starts, in milliseconds (2023-11-14).
const BEGINNING: Millis = 1_700_000_000_000;

/// The relation between a machine's clocks and simulated time: their origin, rate and offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Clock {
    /// The value of the monotonic clock at the start of the simulation, in microseconds.
    pub origin: Micros,
    /// The simulated time at which the current `drift_ppm` took effect.
    pub since: Micros,
    /// The time that had elapsed on this machine's clocks when the current drift took effect, in microseconds.
    pub before: Micros,
    /// How much faster than simulated time both clocks run, in parts per million. Must be greater than
    /// -1,000,000.
    pub drift_ppm: i32,
    /// The offset of the wall clock in milliseconds. A positive value makes the clock run ahead.
    pub wall_ahead_ms: i64,
}

impl Clock {
    /// Returns the readings of the monotonic clock and the wall clock at the simulated time `at`.
    pub fn read(&self, at: Micros) -> Now {
        let passed = self.passed(at);
        let wall = (BEGINNING + passed / 1000).saturating_add_signed(self.wall_ahead_ms);
        Now::new(self.origin + passed, wall)
    }

    /// Returns a copy of these clocks that runs with `drift_ppm` from the simulated time `at` on. The readings
    /// do not jump at the change.
    #[must_use]
    pub fn at_another_rate(&self, at: Micros, drift_ppm: i32) -> Self {
        Self { since: at, before: self.passed(at), drift_ppm, ..*self }
    }

    /// Returns the first simulated time at which the monotonic clock reads at least `mono`.
    pub fn when(&self, mono: Micros) -> Micros {
        let passed = mono.saturating_sub(self.origin);
        let left = u128::from(passed.saturating_sub(self.before));
        let at = (left * 1_000_000).div_ceil(self.millionths().into());
        let mut at = Micros::try_from(at).unwrap_or(Micros::MAX).saturating_add(self.since);
        // Both conversions between simulated time and clock time round, so `at` may be slightly too early.
        while self.passed(at) < passed && at < Micros::MAX {
            at += 1;
        }
        at
    }

    fn passed(&self, at: Micros) -> Micros {
        let since = at.saturating_sub(self.since);
        self.before + (u128::from(since) * u128::from(self.millionths()) / 1_000_000) as Micros
    }

    fn millionths(&self) -> u64 {
        1_000_000_u64.saturating_add_signed(self.drift_ppm.into()).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_clock_predicts_when_it_will_reach_a_given_time() {
        for drift_ppm in [-500, 0, 1, 200, 333_333] {
            let clock = Clock { origin: 77, drift_ppm, ..Clock::default() };
            for mono in [0, 77, 78, 1_000, 999_999, 123_456_789] {
                let at = clock.when(mono);
                assert!(clock.read(at).mono >= mono, "{drift_ppm} {mono}");
                assert!(at == 0 || clock.read(at - 1).mono < mono, "{drift_ppm} {mono}");
            }
        }
    }

    #[test]
    fn changing_the_drift_rate_does_not_make_the_clock_jump() {
        let clock = Clock { origin: 77, drift_ppm: 100_000, ..Clock::default() };
        let slower = clock.at_another_rate(1_000_000, -100_000);
        assert_eq!(slower.read(1_000_000), clock.read(1_000_000));
        assert_eq!(slower.read(2_000_000).mono, 77 + 1_100_000 + 900_000);
        let at = slower.when(77 + 1_500_000);
        assert!(slower.read(at).mono >= 77 + 1_500_000 && slower.read(at - 1).mono < 77 + 1_500_000);
    }

    #[test]
    fn clock_readings_include_origin_drift_and_wall_clock_offset() {
        let clock = Clock { origin: 5, drift_ppm: 1000, wall_ahead_ms: -60_000, ..Clock::default() };
        assert_eq!(clock.read(10_000_000), Now::new(5 + 10_010_000, BEGINNING + 10_010 - 60_000));
    }
}
