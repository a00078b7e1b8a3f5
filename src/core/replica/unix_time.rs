//! Derives Unix time from the log, so that all nodes agree on it. From cluster version 3 on, Unix time is log
//! time plus an offset, which the leader sets with log entries.
//!
//! A state machine that uses log time is given the offset itself. Any other state machine is given a Unix time
//! that does not decrease: after the wall clocks have been turned back, that time runs 5 % slower until they
//! catch up. Before cluster version 12, it runs at half speed.
//!
//! Catching up takes twenty times the error, so clocks that were a year ahead would leave the time wrong for good. Health
//! therefore names an error of [`LEAST_ERROR`] or more, and an operator's order or a restore *aligns* the time with the clocks.
//! Only then does it go back.

use crate::raft::Version;
use crate::time::Millis;

/// The least number of milliseconds by which the time must be ahead of the clocks to need an alignment.
const LEAST_ERROR: Millis = 5_000;

/// The time without a correction after which the clocks count as settled, and the error that health names even before that.
const SETTLING: Millis = 5_000;
const GROSS_ERROR: Millis = 86_400_000;

/// The amendment of the catalog that aligns the time. It names the record `time`, expects it to be absent, and leaves it so.
pub(crate) const ALIGNMENT: &[u8] = b"\x04\0\0\0time\0\0\0\0\0\0\0\0";

/// The mapping from log time to a Unix time that decreases only if it is aligned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct UnixTime {
    /// The number of milliseconds by which Unix time is ahead of log time.
    pub(super) offset: i64,
    /// The log time at which the offset was set.
    pub(super) since: Millis,
    /// The Unix time at the log time `since`, computed with the previous offset. Later results never fall below
    /// this value.
    pub(super) from: Millis,
    /// Whether the time waits for the clocks at 95 % of their speed, instead of half. The cluster version decides that.
    pub(super) is_gentle: bool,
}

impl UnixTime {
    /// Returns the Unix time at the log time `log_ms`, which must not be before `since`.
    ///
    /// If the last correction lowered the offset, the result does not jump back. It advances more slowly
    /// instead, until log time plus the new offset catches up. For example, after the offset drops by 500 ms,
    /// catching up takes 10 s.
    #[inline]
    pub fn at(&self, log_ms: Millis) -> Millis {
        planted!("time-follows-clocks-backwards" => return log_ms.saturating_add_signed(self.offset));
        let passed = log_ms.saturating_sub(self.since);
        let slow = if self.is_gentle { passed - passed / 20 } else { passed / 2 };
        log_ms.saturating_add_signed(self.offset).max(self.from.saturating_add(slow))
    }

    /// Sets a new offset, which applies from the log time `log_ms` on.
    pub fn correct(&mut self, log_ms: Millis, offset: i64) {
        *self = Self { offset, since: log_ms, from: self.at(log_ms), ..*self };
    }

    /// Follows an upgrade to `version` at the log time `log_ms`.
    pub fn raise(&mut self, log_ms: Millis, version: Version) {
        let before = self.at(log_ms);
        self.is_gentle = version.can_align_time();
        if self.at(log_ms) != before {
            (self.since, self.from) = (log_ms, before);
        }
    }

    /// Returns the milliseconds by which the time is ahead of the clocks at the log time `log_ms`.
    fn error(&self, log_ms: Millis) -> Millis {
        self.at(log_ms).saturating_sub(log_ms.saturating_add_signed(self.offset))
    }

    /// Returns the error if an operator should end it. An alignment is in vain while the clocks keep falling behind, as they do in
    /// a test whose runtime skips its sleeps.
    pub(super) fn lasting_error(&self, log_ms: Millis) -> Option<Millis> {
        let least = if log_ms.saturating_sub(self.since) >= SETTLING { LEAST_ERROR } else { GROSS_ERROR };
        Some(self.error(log_ms)).filter(|it| *it >= least)
    }

    /// Sets the time back to that of the clocks, from the log time `log_ms` on.
    pub(super) const fn align(&mut self, log_ms: Millis) {
        (self.since, self.from) = (log_ms, log_ms.saturating_add_signed(self.offset));
    }

    /// Aligns the time of a snapshot at the log time `log_ms` for a new cluster, whose clock shows `now`. The snapshot may be
    /// from a time in which the clocks were still wrong.
    pub(super) fn refound(&mut self, log_ms: Millis, now: Millis) {
        if log_ms.saturating_add_signed(self.offset).saturating_sub(now) >= LEAST_ERROR {
            self.offset = now.checked_signed_diff(log_ms).unwrap_or(self.offset);
        }
        if self.error(log_ms) >= LEAST_ERROR {
            self.align(log_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unix_time_equals_log_time_until_the_first_correction() {
        assert_eq!(UnixTime::default().at(1_700_000_000_000), 1_700_000_000_000);
    }

    #[test]
    fn unix_time_jumps_forward_but_slows_down_instead_of_going_back() {
        let mut unix = UnixTime::default();
        unix.correct(1_000_000, 500);
        assert_eq!(unix.at(1_000_000), 1_000_500);
        unix.correct(1_000_100, 0);
        let times: Vec<_> = [0, 10, 998, 1_002, 2_000].map(|ms| unix.at(1_000_100 + ms)).into();
        assert_eq!(times, [1_000_600, 1_000_605, 1_001_099, 1_001_102, 1_002_100]);
    }

    #[test]
    fn upgrade_changes_the_speed_without_a_jump() {
        let mut unix = UnixTime::default();
        unix.correct(1_000_000, -10_000);
        unix.raise(1_002_000, Version::new(11, 1));
        assert_eq!(unix.at(1_004_000), 1_002_000);
        unix.raise(1_004_000, Version::new(12, 1));
        let errors = [0, 20_000, 160_000].map(|ms| unix.error(1_004_000 + ms));
        assert_eq!((unix.at(1_004_000), errors), (1_002_000, [8_000, 7_000, 0]));
    }

    #[test]
    fn error_is_named_once_the_clocks_have_settled_or_if_it_is_gross() {
        let mut unix = UnixTime::default();
        unix.correct(100_000_000, -60_000);
        assert_eq!([4_999, 5_000].map(|ms| unix.lasting_error(100_000_000 + ms)), [None, Some(57_500)]);
        unix.correct(100_000_000, -90_000_000);
        assert_eq!(unix.lasting_error(100_000_000), Some(90_000_000));
    }

    #[test]
    fn new_cluster_drops_only_a_large_error() {
        // The offset of the clocks for a moment, their offset at the snapshot, and the new cluster's time there.
        for (earlier, offset, time) in [(4_000, 0, 14_000), (60_000, 0, 10_000), (60_000, 60_000, 11_000)] {
            let mut unix = UnixTime::default();
            unix.correct(10_000, earlier);
            unix.correct(10_000, offset);
            unix.refound(10_000, 11_000);
            assert_eq!(unix.at(10_000), time);
        }
    }

    #[test]
    fn unix_time_does_not_overflow_with_extreme_offsets() {
        for offset in [i64::MIN, i64::MAX] {
            let mut unix = UnixTime::default();
            unix.correct(u64::MAX, offset);
            unix.correct(u64::MAX, -1);
            assert!(unix.at(u64::MAX) >= u64::MAX - 1);
        }
    }
}
