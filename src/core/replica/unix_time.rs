//! Derives Unix time from the log, so that all nodes agree on it. From cluster version 3 on, Unix time is log
//! time plus an offset, which the leader sets with log entries.
//!
//! A state machine that uses log time is given the offset itself. Any other state machine is given a Unix time
//! that never decreases: after the wall clocks have been turned back, that time runs at half speed until they
//! catch up. This is also how time behaves before version 3.

use crate::time::Millis;

/// The mapping from log time to a Unix time that never decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct UnixTime {
    /// The number of milliseconds by which Unix time is ahead of log time.
    pub(super) offset: i64,
    /// The log time at which the offset was set.
    pub(super) since: Millis,
    /// The Unix time at the log time `since`, computed with the previous offset. Later results never fall below
    /// this value.
    pub(super) from: Millis,
}

impl UnixTime {
    /// Returns the Unix time at the log time `log_ms`, which must not be before `since`.
    ///
    /// If the last correction lowered the offset, the result does not jump back. It advances at half speed
    /// instead, until log time plus the new offset catches up. For example, after the offset drops by 500 ms,
    /// catching up takes 1,000 ms.
    pub fn at(&self, log_ms: Millis) -> Millis {
        planted!("time-follows-clocks-backwards" => return log_ms.saturating_add_signed(self.offset));
        let slow = self.from.saturating_add(log_ms.saturating_sub(self.since) / 2);
        log_ms.saturating_add_signed(self.offset).max(slow)
    }

    /// Sets a new offset, which applies from the log time `log_ms` on.
    pub fn correct(&mut self, log_ms: Millis, offset: i64) {
        *self = Self { offset, since: log_ms, from: self.at(log_ms) };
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
    fn unix_time_does_not_overflow_with_extreme_offsets() {
        for offset in [i64::MIN, i64::MAX] {
            let mut unix = UnixTime::default();
            unix.correct(u64::MAX, offset);
            unix.correct(u64::MAX, -1);
            assert!(unix.at(u64::MAX) >= u64::MAX - 1);
        }
    }
}
