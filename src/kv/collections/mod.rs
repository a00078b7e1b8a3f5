//! What the commands for lists, sets, sorted sets and hashes have in common.

mod listing;
pub(super) mod sample;
pub(super) mod scan;
mod score;

use core::ops::Range;

pub(super) use listing::{Form, Listing, Lists};
pub(super) use sample::Draw;
pub(super) use score::Score;

use super::limits::{MAX_ELEMENT_BYTES, MAX_ELEMENTS};
use crate::command::CommandError;

/// The ranks from `start` to `stop`, both included, among `len` elements. A negative one counts from the end.
pub(super) fn ranks(start: i64, stop: i64, len: usize) -> Range<usize> {
    let len = len as i64;
    let [start, stop] = [start, stop].map(|index| if index < 0 { index + len } else { index });
    let (start, end) = (start.max(0), stop.saturating_add(1).min(len));
    if start < end { start as usize..end as usize } else { 0..0 }
}

/// Refuses a command that would work on too many elements in one step. Call it before any change.
pub(super) fn check_work(elements: usize, bytes: usize) -> Result<(), CommandError> {
    const TOO_MUCH: &str = "ERR the command would work on more than 1000000 elements or 256 MiB at once, \
                            and nothing was done: divide the work";
    if elements > MAX_ELEMENTS || bytes > MAX_ELEMENT_BYTES {
        Err(CommandError::Text(TOO_MUCH))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_count_from_both_ends_and_are_cut_to_the_length() {
        assert_eq!([ranks(0, -1, 5), ranks(-2, 99, 5), ranks(-99, 1, 5)], [0..5, 3..5, 0..2]);
        assert_eq!(ranks(i64::MIN, i64::MAX, 5), 0..5);
        for (start, stop) in [(3, 2), (5, 9), (0, -6), (-99, -98)] {
            assert!(ranks(start, stop, 5).is_empty());
        }
    }
}
