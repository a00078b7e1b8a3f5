//! Helpers for reading, pushing and popping at either end of a list, so that each left and right pair of
//! commands shares one implementation.

use core::ops::Range;

use crate::command::CommandError;
use crate::kv::encoding::{Argv, Byte, Meter, Parse, Parser};
use crate::kv::number::parse_i64;
use crate::kv::store::{ListMut, ListRef};

/// The left or right end of a list. The left end is the head, at index 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Left = 0,
    Right = 1,
}

impl End {
    const NAMES: [(&str, Self); 2] = [("LEFT", Self::Left), ("RIGHT", Self::Right)];

    /// Returns the end from which a signed count or rank starts: the right end for a negative number, and
    /// otherwise the left end.
    pub(super) const fn of_sign(number: i64) -> Self {
        if number < 0 { Self::Right } else { Self::Left }
    }

    pub(super) const fn choose<T: Copy>(self, left: T, right: T) -> T {
        match self {
            Self::Left => left,
            Self::Right => right,
        }
    }

    /// Returns the indexes of the `count` elements closest to this end, in a list of `len` elements. Returns
    /// all indexes if the list is shorter.
    pub(super) fn indexes(self, count: usize, len: usize) -> Range<usize> {
        match self {
            Self::Left => 0..count.min(len),
            Self::Right => len.saturating_sub(count)..len,
        }
    }

    /// Iterates over at most `count` elements, starting at this end of the list.
    pub(super) fn walk(self, list: ListRef<'_>, count: usize) -> impl Iterator<Item = &[u8]> {
        list.walk(self.indexes(count, list.len()), self == Self::Right)
    }

    /// Returns the element at this end of the list, or `None` if the list is empty.
    pub(super) fn peek(self, list: ListRef<'_>) -> Option<&[u8]> {
        list.get(self.indexes(1, list.len()).start)
    }

    /// Pushes `elements` onto this end one after another, and publishes a single keyspace event.
    pub(super) fn push<'a>(self, list: &mut ListMut<'_, '_>, elements: impl IntoIterator<Item = &'a [u8]>) {
        for element in elements {
            list.insert(self.choose(0, list.len()), element);
        }
        list.notify(self.choose("lpush", "rpush"));
    }

    /// Removes at most `count` elements from this end. Publishes a single keyspace event if any element was
    /// removed.
    pub(super) fn remove(self, list: &mut ListMut<'_, '_>, count: usize) {
        let indexes = self.indexes(count, list.len());
        if !indexes.is_empty() {
            list.remove(indexes);
            list.notify(self.choose("lpop", "rpop"));
        }
    }
}

impl Byte for End {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::NAMES.get(usize::from(byte)).map(|&(_, end)| end)
    }

    fn show(self, argv: Argv) -> Argv {
        argv.and(Self::NAMES[self as usize].0.as_bytes())
    }
}

impl Parse<'_> for End {
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        args.one_of(&Self::NAMES).ok_or(CommandError::Syntax)
    }
}

/// Estimates the bytes of `count` elements of the list at `key`, assuming that they have the average length.
/// The size of the whole list would be a strict upper bound, but a dozen pops from a long queue would then
/// exceed the work limit of a transaction.
pub(super) fn bytes_of(meter: &Meter<'_>, key: &[u8], count: usize) -> usize {
    let size = meter.size(key);
    // A worst-case meter has no real average. Its `len` is the maximum length of a value, so `max` picks that
    // instead.
    let each = size.checked_div(meter.elements(key)).unwrap_or(0).max(meter.len(key));
    count.saturating_mul(each).min(size)
}

/// Parses the next argument as an integer of at least `least`. As in Redis, a smaller integer and a non-integer
/// both fail with the message `error`.
pub(super) fn at_least(args: &mut Parser<'_>, least: u64, error: &'static str) -> Result<u64, CommandError> {
    let number = parse_i64(args.word()?).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| *number >= least).ok_or(CommandError::Text(error))
}

/// Converts a client's count to `usize`, saturating on overflow. Saturation is harmless, because no list is
/// longer than `usize::MAX`.
pub(super) fn saturated(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
