//! The clock from which a leader takes the two timestamps of each entry (`Stamp`). `log_time.rs` explains how
//! log time carries over from one leader to the next.

use smallvec::SmallVec;

use super::Stamp;
use crate::time::{Micros, Millis, Now};

/// A reading of a node's wall clock, with the time at which the reading arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Report {
    /// The reported wall clock, in milliseconds of Unix time.
    pub(super) wall: Millis,
    /// When the report arrived, on this node's monotonic clock.
    pub(super) at: Micros,
}

impl Report {
    /// Estimates what the reported wall clock shows at `now`, assuming that it runs at the same rate as the
    /// local monotonic clock.
    fn now(self, now: Now) -> Millis {
        self.wall.saturating_add(now.mono.saturating_sub(self.at) / 1000)
    }
}

/// Returns the median of the reported wall clocks at `now`. For an even number of clocks, returns the lower of
/// the two middle values, because log time can catch up if it is behind, but cannot go back if it is ahead.
pub(super) fn median(reports: impl IntoIterator<Item = Report>, now: Now) -> Option<Millis> {
    let mut clocks: SmallVec<[Millis; 8]> = reports.into_iter().map(|r| r.now(now)).collect();
    clocks.sort_unstable();
    clocks.get(clocks.len().checked_sub(1)? / 2).copied()
}

/// A log time with sub-millisecond precision, so that many short steps add up instead of each being rounded
/// down to zero.
#[derive(Debug, Clone, Copy)]
struct Fine {
    ms: Millis,
    /// The remainder beyond `ms`, in half microseconds. This unit keeps the count exact when the clock runs at
    /// half speed.
    halves: u64,
    at: Micros,
}

impl Fine {
    const FULL_SPEED: u64 = 2;
    const HALF_SPEED: u64 = 1;

    const fn new(ms: Millis, at: Micros) -> Self {
        Self { ms, halves: 0, at }
    }

    /// Returns this time advanced to the monotonic time `now`. `speed` is `FULL_SPEED` or `HALF_SPEED`.
    fn after(self, now: Micros, speed: u64) -> Self {
        let halves = now.saturating_sub(self.at).saturating_mul(speed).saturating_add(self.halves);
        Self { ms: self.ms.saturating_add(halves / 2_000), halves: halves % 2_000, at: now.max(self.at) }
    }
}

/// The clock from which a leader takes the timestamps of new entries. Log time never goes backwards.
///
/// Up to cluster version 2, log time follows the median of the voters' wall clocks. If those clocks are moved
/// backwards, log time is ahead of them, and runs at half speed until they catch up. A TTL of two seconds then
/// lasts four seconds. If log time stood still instead, the TTL would be extended by the whole jump.
///
/// From version 3 on the clock is *steady*: it counts elapsed time, and ignores wall clocks.
#[derive(Debug, Clone)]
pub(super) struct Clock {
    /// The `cluster_ms` at the time when this leader was elected.
    base: Millis,
    /// The monotonic time at which this leader was elected.
    since: Micros,
    log: Fine,
    is_steady: bool,
    /// The most recent timestamps that this clock has issued.
    last: Stamp,
}

impl Clock {
    /// Creates the clock for a new leader. `base` is the timestamp of the last entry in its log.
    pub(super) fn new(base: Stamp, now: Now) -> Self {
        let log = Fine::new(base.unix_ms, now.mono);
        Self { base: base.cluster_ms, since: now.mono, log, is_steady: false, last: base }
    }

    /// Makes log time count elapsed time from now on, instead of following the wall clocks.
    pub(super) fn keep_steady(&mut self) {
        self.is_steady = true;
    }

    pub(super) const fn is_steady(&self) -> bool {
        self.is_steady
    }

    /// Moves log time forwards to `time`, if it is behind that value.
    pub(super) fn advance_to(&mut self, time: Millis, now: Now) {
        if time > self.log.ms {
            self.log = Fine::new(time, now.mono);
        }
    }

    /// Counts `time` before this leader's election as time in which the cluster has served.
    pub(super) const fn add_served(&mut self, time: Millis) {
        self.base = self.base.saturating_add(time);
    }

    /// Advances the clock to `now`, and returns the timestamps for a new entry.
    pub(super) fn stamp(&mut self, now: Now, median: Option<Millis>) -> Stamp {
        self.log = self.log_at(now, median);
        self.last = self.stamp_of(self.log, now);
        self.last
    }

    /// Returns the log time at `now`. Valid only once the clock counts elapsed time (`is_steady`).
    #[inline]
    pub(super) fn time(&self, now: Now) -> Millis {
        self.log.after(now.mono, Fine::FULL_SPEED).ms
    }

    /// Returns the timestamps that an entry would get at `now`, without advancing the clock.
    ///
    /// `median` is the median of the voters' wall clocks. If it is unknown, log time continues from its last
    /// value by elapsed time, because this node's own wall clock may be wrong.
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
    fn log_clock_follows_the_median_wall_clock_of_the_cluster() {
        for own in [0, 2_000_000, u64::MAX] {
            let mut clock = Clock::new(BASE, at(0, 0));
            let stamp = Stamp { unix_ms: 2_003_000, cluster_ms: 520 };
            assert_eq!(clock.stamp(at(20, own), Some(2_003_000)), stamp);
        }
    }

    /// The wall clocks were an hour ahead, and are then set to the correct time.
    #[test]
    fn log_clock_runs_at_half_speed_while_ahead_of_the_wall_clocks() {
        let (ahead, right) = (5_600_000, 2_000_000);
        for step in [100, 1_000, 7_000] {
            let mut clock = Clock::new(BASE, at(0, 0));
            assert_eq!(clock.stamp(at(0, 0), Some(ahead)).unix_ms, ahead);
            // 700 ms of real time must add 350 ms of log time, even with steps shorter than a millisecond.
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

    /// Regression test. While log time was ahead of the wall clocks, their median was briefly unknown. Log time
    /// then jumped forwards, as if it had been running at full speed all along.
    #[test]
    fn log_clock_does_not_jump_when_peer_clocks_become_unknown() {
        let mut clock = Clock::new(BASE, at(0, 0));
        for ms in 0..=1_000 {
            clock.stamp(at(ms, 0), Some(500_000 + ms));
        }
        assert_eq!(clock.stamp(at(1_000, 0), None).unix_ms, BASE.unix_ms + 500);
        assert_eq!(clock.stamp(at(1_010, 0), None).unix_ms, BASE.unix_ms + 510);
    }

    #[test]
    fn steady_clock_ignores_wall_clock_changes() {
        let mut clock = Clock::new(BASE, at(0, 0));
        clock.keep_steady();
        clock.advance_to(1_500_000, at(0, 0));
        for (ms, median) in [(10, Some(9_000_000)), (20, Some(3)), (30, None)] {
            assert_eq!(clock.stamp(at(ms, 0), median).unix_ms, 1_500_000 + ms);
        }
        clock.advance_to(1_400_000, at(30, 0));
        assert_eq!(clock.stamp(at(31, 0), None).unix_ms, 1_500_031);
        clock.advance_to(1_500_031, at(40, 0));
        assert_eq!(clock.time(at(40, 0)), 1_500_040, "an old time does not stop the clock");
    }

    #[test]
    fn tests_detect_a_planted_bug_that_stops_the_log_clock() {
        crate::planted::assert_fails(
            "log-time-waits-for-clocks",
            log_clock_runs_at_half_speed_while_ahead_of_the_wall_clocks,
        );
    }

    #[test]
    fn entry_timestamps_never_go_backwards() {
        let mut clock = Clock::new(BASE, at(10, 0));
        let first = clock.stamp(at(30, 2_000_000), Some(2_000_000));
        assert_eq!(clock.stamp(at(20, 1), Some(1)), first);
        assert_eq!(clock.stamp(at(30, 1), None), first, "the same time does not count twice");
        assert_eq!(Clock::new(BASE, at(0, 0)).stamp(at(0, 5), Some(5)), BASE);
    }

    #[test]
    fn log_clock_continues_from_the_last_entry_if_peer_clocks_are_unknown() {
        let mut clock = Clock::new(BASE, at(0, 0));
        assert_eq!(clock.stamp(at(7, u64::MAX), None), Stamp { unix_ms: 1_000_007, cluster_ms: 507 });
    }

    #[test]
    fn median_wall_clock_accounts_for_the_age_of_each_reading() {
        let report = |wall, at| Report { wall, at };
        let now = at(10, 0);
        assert_eq!(median([], now), None);
        assert_eq!(median([report(100, 10_000), report(50, 10_000)], now), Some(50));
        assert_eq!(median([report(100, 0), report(50, 10_000), report(999, 10_000)], now), Some(110));
        assert_eq!(median([report(u64::MAX, 0)], now), Some(u64::MAX));
    }
}
