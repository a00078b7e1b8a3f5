//! Log time: the two clocks with which a leader stamps its entries.

use smallvec::SmallVec;

use super::Stamp;
use crate::time::{Micros, Millis, Now};

/// A wall clock, as its node reported it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Report {
    /// Milliseconds of Unix time on that clock.
    pub(super) wall: Millis,
    /// When the report arrived, on this node's monotonic clock.
    pub(super) at: Micros,
}

impl Report {
    /// What that clock shows now, if it runs like this one.
    fn now(self, now: Now) -> Millis {
        self.wall.saturating_add(now.mono.saturating_sub(self.at) / 1000)
    }
}

/// The lower median of the reported clocks. Of an even number it is the lower one of the two in the
/// middle: log time that is behind can catch up, and log time that is ahead cannot go back.
pub(super) fn median(reports: impl IntoIterator<Item = Report>, now: Now) -> Option<Millis> {
    let mut clocks: SmallVec<[Millis; 8]> = reports.into_iter().map(|r| r.now(now)).collect();
    clocks.sort_unstable();
    clocks.get(clocks.len().checked_sub(1)? / 2).copied()
}

/// Log time with what is left of a millisecond, so that short steps are not rounded to nothing.
#[derive(Debug, Clone, Copy)]
struct Fine {
    ms: Millis,
    /// Half microseconds beyond that.
    halves: u64,
    at: Micros,
}

impl Fine {
    const FULL_SPEED: u64 = 2;
    const HALF_SPEED: u64 = 1;

    const fn new(ms: Millis, at: Micros) -> Self {
        Self { ms, halves: 0, at }
    }

    /// The time at `now`, after it passed at this speed.
    fn after(self, now: Micros, speed: u64) -> Self {
        let halves = now.saturating_sub(self.at).saturating_mul(speed).saturating_add(self.halves);
        Self { ms: self.ms.saturating_add(halves / 2_000), halves: halves % 2_000, at: now.max(self.at) }
    }
}

/// A leader's source of stamps. Log time never goes back.
///
/// Up to cluster version 2 it follows the median of the voters' wall clocks. After the clocks were
/// set back, the log is ahead of them. It then runs at half speed until they catch up. So what
/// should last two seconds lasts four, and not as long as the clocks were ahead.
///
/// From version 3 on it is *steady*: it counts elapsed time.
#[derive(Debug, Clone)]
pub(super) struct Clock {
    /// The cluster time at the end of the log when this leader began.
    base: Millis,
    /// When this leader began.
    since: Micros,
    log: Fine,
    is_steady: bool,
    /// The last stamp.
    last: Stamp,
}

impl Clock {
    /// The clock of a new leader whose log ends with the stamp `base`.
    pub(super) fn new(base: Stamp, now: Now) -> Self {
        let log = Fine::new(base.unix_ms, now.mono);
        Self { base: base.cluster_ms, since: now.mono, log, is_steady: false, last: base }
    }

    /// Wall clocks do not move log time any more.
    pub(super) fn keep_steady(&mut self) {
        self.is_steady = true;
    }

    pub(super) const fn is_steady(&self) -> bool {
        self.is_steady
    }

    /// It is this time at least.
    pub(super) fn advance_to(&mut self, time: Millis, now: Now) {
        if time > self.log.ms {
            self.log = Fine::new(time, now.mono);
        }
    }

    /// The next stamp.
    pub(super) fn stamp(&mut self, now: Now, median: Option<Millis>) -> Stamp {
        self.log = self.log_at(now, median);
        self.last = self.stamp_of(self.log, now);
        self.last
    }

    /// Log time at `now`, of a steady clock.
    #[inline]
    pub(super) fn time(&self, now: Now) -> Millis {
        self.log.after(now.mono, Fine::FULL_SPEED).ms
    }

    /// What the next stamp would be. `median` is the median of the voters' wall clocks. Without it,
    /// log time continues from its last value, because this node's own clock may be wrong.
    pub(super) fn reading(&self, now: Now, median: Option<Millis>) -> Stamp {
        self.stamp_of(self.log_at(now, median), now)
    }

    fn log_at(&self, now: Now, median: Option<Millis>) -> Fine {
        let Some(median) = median.filter(|_| !self.is_steady) else {
            return self.log.after(now.mono, Fine::FULL_SPEED);
        };
        let slow = self.log.after(now.mono, Fine::HALF_SPEED);
        planted!("log-time-waits-for-clocks" => return Fine::new(median.max(self.log.ms), now.mono));
        if median > slow.ms { Fine::new(median, now.mono) } else { slow }
    }

    fn stamp_of(&self, log: Fine, now: Now) -> Stamp {
        let elapsed = now.mono.saturating_sub(self.since) / 1_000;
        let mut cluster_ms = self.base.saturating_add(elapsed).max(self.last.cluster_ms);
        planted!("cluster-clock-restarts" => cluster_ms = elapsed);
        Stamp { unix_ms: log.ms, cluster_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Stamp = Stamp { unix_ms: 1_000_000, cluster_ms: 500 };

    fn at(mono_ms: u64, wall: Millis) -> Now {
        Now::new(mono_ms * 1000, wall)
    }

    #[test]
    fn majority_clock_overrides_the_local_one() {
        for own in [0, 2_000_000, u64::MAX] {
            let mut clock = Clock::new(BASE, at(0, 0));
            let stamp = Stamp { unix_ms: 2_003_000, cluster_ms: 520 };
            assert_eq!(clock.stamp(at(20, own), Some(2_003_000)), stamp);
        }
    }

    /// Clocks were an hour ahead, and are corrected.
    #[test]
    fn log_time_goes_on_at_half_speed_while_it_is_ahead() {
        let (ahead, right) = (5_600_000, 2_000_000);
        for step in [100, 1_000, 7_000] {
            let mut clock = Clock::new(BASE, at(0, 0));
            assert_eq!(clock.stamp(at(0, 0), Some(ahead)).unix_ms, ahead);
            // However short the steps are.
            let mut unix_ms = 0;
            for micros in (0..=700_000).step_by(step) {
                unix_ms = clock.stamp(Now::new(micros, 0), Some(right + micros / 1_000)).unix_ms;
            }
            assert_eq!(unix_ms, ahead + 350, "steps of {step} µs");
            // The wall clocks catch up after twice the time by which they were behind.
            let caught_up = 2 * (ahead - right);
            assert_eq!(clock.reading(at(caught_up, 0), Some(right + caught_up)).unix_ms, right + caught_up);
            assert_eq!(
                clock.stamp(at(caught_up + 9, 0), Some(right + caught_up + 9)).unix_ms,
                right + caught_up + 9
            );
        }
    }

    /// While log time was ahead of the wall clocks, those of a majority were not known for a moment.
    /// It then jumped, as if it had run at full speed all the time.
    #[test]
    fn half_speed_time_is_kept_without_wall_clocks() {
        let mut clock = Clock::new(BASE, at(0, 0));
        for ms in 0..=1_000 {
            clock.stamp(at(ms, 0), Some(500_000 + ms));
        }
        assert_eq!(clock.stamp(at(1_000, 0), None).unix_ms, BASE.unix_ms + 500);
        assert_eq!(clock.stamp(at(1_010, 0), None).unix_ms, BASE.unix_ms + 510);
    }

    #[test]
    fn no_wall_clock_moves_steady_time() {
        let mut clock = Clock::new(BASE, at(0, 0));
        clock.keep_steady();
        clock.advance_to(1_500_000, at(0, 0));
        for (ms, median) in [(10, Some(9_000_000)), (20, Some(3)), (30, None)] {
            assert_eq!(clock.stamp(at(ms, 0), median).unix_ms, 1_500_000 + ms);
        }
        clock.advance_to(1_400_000, at(30, 0));
        assert_eq!(clock.stamp(at(31, 0), None).unix_ms, 1_500_031);
    }

    #[test]
    fn test_fails_if_log_time_waits_for_clocks() {
        crate::planted::assert_fails(
            "log-time-waits-for-clocks",
            log_time_goes_on_at_half_speed_while_it_is_ahead,
        );
    }

    #[test]
    fn time_never_goes_backwards() {
        let mut clock = Clock::new(BASE, at(10, 0));
        let first = clock.stamp(at(30, 2_000_000), Some(2_000_000));
        assert_eq!(clock.stamp(at(20, 1), Some(1)), first);
        assert_eq!(Clock::new(BASE, at(0, 0)).stamp(at(0, 5), Some(5)), BASE);
    }

    #[test]
    fn without_a_majority_time_goes_on_from_the_log() {
        let mut clock = Clock::new(BASE, at(0, 0));
        assert_eq!(clock.stamp(at(7, u64::MAX), None), Stamp { unix_ms: 1_000_007, cluster_ms: 507 });
    }

    #[test]
    fn the_median_is_the_lower_one_and_reports_age() {
        let report = |wall, at| Report { wall, at };
        let now = at(10, 0);
        assert_eq!(median([], now), None);
        assert_eq!(median([report(100, 10_000), report(50, 10_000)], now), Some(50));
        assert_eq!(median([report(100, 0), report(50, 10_000), report(999, 10_000)], now), Some(110));
        assert_eq!(median([report(u64::MAX, 0)], now), Some(u64::MAX));
    }
}
