//! Unix time as a function of the log, from cluster version 3 on: log time plus an offset that
//! entries set.
//!
//! A machine that counts in log time gets the offset itself. All others get Unix time that never
//! goes back: after the clocks were set back, it runs at half speed until they catch up, as it did
//! before version 3.

use crate::time::Millis;

/// How Unix time follows from log time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[doc(hidden)]
pub struct UnixTime {
    /// By how many milliseconds it is ahead of log time.
    pub(super) offset: i64,
    /// The log time at which the offset was set.
    pub(super) since: Millis,
    /// The Unix time at `since`, by the previous offset.
    pub(super) from: Millis,
}

impl UnixTime {
    /// Unix time at a log time that is not before `since`.
    #[doc(hidden)]
    pub fn at(&self, log_ms: Millis) -> Millis {
        let slow = self.from.saturating_add(log_ms.saturating_sub(self.since) / 2);
        log_ms.saturating_add_signed(self.offset).max(slow)
    }

    /// Sets the offset from the log time `log_ms` on.
    #[doc(hidden)]
    pub fn correct(&mut self, log_ms: Millis, offset: i64) {
        *self = Self { offset, since: log_ms, from: self.at(log_ms) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_correction_it_is_log_time() {
        assert_eq!(UnixTime::default().at(1_700_000_000_000), 1_700_000_000_000);
    }

    #[test]
    fn it_follows_clocks_that_are_ahead_and_never_goes_back() {
        let mut unix = UnixTime::default();
        unix.correct(1_000_000, 500);
        assert_eq!(unix.at(1_000_000), 1_000_500);
        unix.correct(1_000_100, 0);
        let times: Vec<_> = [0, 10, 998, 1_002, 2_000].map(|ms| unix.at(1_000_100 + ms)).into();
        assert_eq!(times, [1_000_600, 1_000_605, 1_001_099, 1_001_102, 1_002_100]);
    }

    #[test]
    fn no_offset_and_no_time_overflow() {
        for offset in [i64::MIN, i64::MAX] {
            let mut unix = UnixTime::default();
            unix.correct(u64::MAX, offset);
            unix.correct(u64::MAX, -1);
            assert!(unix.at(u64::MAX) >= u64::MAX - 1);
        }
    }
}
