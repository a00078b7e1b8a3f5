//! Keeps the members' warnings from flooding the operator's log. One cause, such as a full disk, can strike 600 members.

use alloc::format;
use alloc::string::String;

use crate::time::Micros;

/// The most warnings within one period, and the length of that period.
const MOST: u32 = 20;
const PERIOD: Micros = 10_000_000;

#[derive(Debug, Default)]
pub(super) struct Warnings {
    /// The beginning of the present period, and the number of warnings since then.
    since: Micros,
    count: u32,
}

impl Warnings {
    /// Counts a warning, and returns whether to log it as such.
    pub(super) const fn admit(&mut self) -> bool {
        self.count = self.count.saturating_add(1);
        self.count <= MOST
    }

    /// Begins another period if that is due, and returns a warning if the last has had too many.
    pub(super) fn renew(&mut self, now: Micros) -> Option<String> {
        if now - self.since < PERIOD {
            return None;
        }
        let left_out = core::mem::replace(self, Self { since: now, count: 0 }).count.saturating_sub(MOST);
        (left_out > 0).then(|| {
            format!("{left_out} further warnings of members were logged only at the level DEBUG; health shows those that last")
        })
    }
}

#[test]
fn excess_is_counted_once() {
    let mut warnings = Warnings::default();
    assert_eq!((0..25).filter(|_| warnings.admit()).count(), 20);
    assert_eq!(warnings.renew(PERIOD - 1), None);
    assert!(warnings.renew(PERIOD).unwrap().starts_with("5 further"));
    assert_eq!((warnings.admit(), warnings.renew(2 * PERIOD)), (true, None));
}
