//! The two ends of a list, and how elements enter and leave there.

use core::ops::Range;

use crate::command::CommandError;
use crate::kv::encoding::{Argv, Byte, Meter, Parse, Parser};
use crate::kv::number::parse_i64;
use crate::kv::store::{ListMut, ListRef};

/// The left end has the index 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Left = 0,
    Right = 1,
}

impl End {
    const NAMES: [(&str, Self); 2] = [("LEFT", Self::Left), ("RIGHT", Self::Right)];

    /// The end from which a signed count or rank is counted.
    pub(super) const fn of_sign(number: i64) -> Self {
        if number < 0 { Self::Right } else { Self::Left }
    }

    pub(super) const fn choose<T: Copy>(self, left: T, right: T) -> T {
        match self {
            Self::Left => left,
            Self::Right => right,
        }
    }

    /// The indexes of the `count` nearest elements in a list of `len`, or of all if it has fewer.
    pub(super) fn indexes(self, count: usize, len: usize) -> Range<usize> {
        match self {
            Self::Left => 0..count.min(len),
            Self::Right => len.saturating_sub(count)..len,
        }
    }

    /// Up to `count` elements, the nearest first.
    pub(super) fn walk(self, list: ListRef<'_>, count: usize) -> impl Iterator<Item = &[u8]> {
        list.walk(self.indexes(count, list.len()), self == Self::Right)
    }

    /// The nearest element.
    pub(super) fn peek(self, list: ListRef<'_>) -> Option<&[u8]> {
        list.get(self.indexes(1, list.len()).start)
    }

    /// Adds elements one after the other, with one event.
    pub(super) fn push<'a>(self, list: &mut ListMut<'_, '_>, elements: impl IntoIterator<Item = &'a [u8]>) {
        for element in elements {
            list.insert(self.choose(0, list.len()), element);
        }
        list.notify(self.choose("lpush", "rpush"));
    }

    /// Removes up to `count` elements, with one event if there are any.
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

/// The bytes of `count` elements of a list, if they have the average length. The size of the whole list would
/// be a true bound, but would keep a dozen pops from a long queue out of one transaction.
pub(super) fn bytes_of(meter: &Meter<'_>, key: &[u8], count: usize) -> usize {
    let size = meter.size(key);
    // Without data, `len` is that of the longest value.
    let each = size.checked_div(meter.elements(key)).unwrap_or(0).max(meter.len(key));
    count.saturating_mul(each).min(size)
}

/// Takes an integer of at least `least`. Redis gives the same `error` for a smaller one and for other text.
pub(super) fn at_least(args: &mut Parser<'_>, least: u64, error: &'static str) -> Result<u64, CommandError> {
    let number = parse_i64(args.word()?).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| *number >= least).ok_or(CommandError::Text(error))
}

/// A client's count as a number of elements. No list is longer than `usize::MAX`.
pub(super) fn saturated(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
