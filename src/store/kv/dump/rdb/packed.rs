//! Decodes Redis's compact encodings, which pack many short elements into one RDB string. Each encoding is a
//! sequence of items, and an item (`Word`) is a string or an integer.
//!
//! ```text
//! ziplist  = bytes u32 · offset of last item u32 · items u16 · (length of previous item · item)* · 0xff
//! listpack = bytes u32 · items u16 · (item · length of item)* · 0xff
//! zipmap   = pairs u8 · (length · field · length · unused u8 · value · unused bytes)* · 0xff
//! intset   = width u32 · items u32 · integer*
//! ```
//!
//! All decoding functions return `None` if the input is corrupt.

use alloc::string::ToString;

use alloc::borrow::Cow;
use core::str::FromStr;

use super::SizeBudget;
use crate::kv::dump::{Collection, Element, Kind};

const END: u8 = 0xff;

/// In a ziplist or a zipmap, this marker byte means that a 4-byte length follows.
const LONG: u8 = 0xfe;

#[derive(Clone, Copy)]
pub(super) enum Packing {
    Ziplist,
    Listpack,
    Zipmap,
    Intset,
}

type Word<'a> = Cow<'a, [u8]>;

/// Decodes the packed elements in `bytes`, and appends them to the collection `all`. Returns `None` if the
/// input is corrupt or exceeds the size budget.
pub(super) fn read(
    packing: Packing,
    bytes: &[u8],
    has_deadlines: bool,
    room: &mut SizeBudget,
    all: &mut Collection,
) -> Option<()> {
    let mut words = Elements::open(packing, bytes, room)?;
    while !words.rest.is_empty() {
        let name = words.next()?;
        let value = if all.kind == Kind::Hash { words.next()? } else { Word::default() };
        let score = if all.kind == Kind::SortedSet { score(&words.next()?)? } else { 0.0 };
        let deadline = if has_deadlines { parsed(&words.next()?)? } else { 0 };
        all.push(Element {
            name: &name,
            value: &value,
            score,
            expires_at: Some(deadline).filter(|at| *at != 0),
        });
    }
    words.announced.is_none_or(|count| count == words.count).then_some(())
}

pub(super) fn score(text: &[u8]) -> Option<f64> {
    parsed::<f64>(text).filter(|score| !score.is_nan())
}

pub(super) fn parsed<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

pub(super) struct Elements<'a> {
    packing: Packing,
    pub(super) room: &'a mut SizeBudget,
    /// The bytes that have not been decoded yet, excluding the `END` terminator.
    rest: &'a [u8],
    count: usize,
    /// The number of items according to the header. `None` if the number is too large for the header field.
    announced: Option<usize>,
    /// The size in bytes of each integer of an intset.
    width: usize,
}

impl<'a> Elements<'a> {
    pub(super) fn open(packing: Packing, bytes: &'a [u8], room: &'a mut SizeBudget) -> Option<Self> {
        let mut words = Self { packing, room, rest: bytes, count: 0, announced: None, width: 0 };
        words.announced = match packing {
            Packing::Ziplist | Packing::Listpack => {
                words.unsigned(4).filter(|len| *len == bytes.len())?;
                words.take(if matches!(packing, Packing::Ziplist) { 4 } else { 0 })?;
                Some(words.unsigned(2)?).filter(|count| *count < 0xffff)
            }
            Packing::Zipmap => {
                Some(words.byte()?).filter(|pairs| *pairs < LONG).map(|it| 2 * usize::from(it))
            }
            Packing::Intset => {
                words.width = words.unsigned(4).filter(|width| matches!(width, 2 | 4 | 8))?;
                Some(words.unsigned(4)?)
            }
        };
        (matches!(packing, Packing::Intset) || *words.rest.split_off_last()? == END).then_some(words)
    }

    pub(super) fn next(&mut self) -> Option<Word<'a>> {
        self.count += 1;
        self.room.spend(SizeBudget::ELEMENT)?;
        match self.packing {
            Packing::Ziplist => self.of_ziplist(),
            Packing::Listpack => self.of_listpack(),
            Packing::Zipmap => {
                let len = self.short_length()?;
                let unused = if self.count.is_multiple_of(2) { self.byte()? } else { 0 };
                self.text(len).filter(|_| self.take(unused.into()).is_some())
            }
            Packing::Intset => self.integer(self.width),
        }
    }

    fn of_ziplist(&mut self) -> Option<Word<'a>> {
        self.short_length()?;
        let len = match self.byte()? {
            first @ 0..0x40 => first.into(),
            first @ 0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80..0xc0 => u32::from_be_bytes(self.take(4)?.try_into().ok()?),
            0xfe => return self.integer(1),
            0xc0 => return self.integer(2),
            0xf0 => return self.integer(3),
            0xd0 => return self.integer(4),
            0xe0 => return self.integer(8),
            first @ 0xf1..=0xfd => return Some(decimal((first - 0xf1).into())),
            _ => return None,
        };
        self.text(len as usize)
    }

    fn of_listpack(&mut self) -> Option<Word<'a>> {
        let before = self.rest.len();
        let word = match self.byte()? {
            first @ 0..0x80 => decimal(first.into()),
            first @ 0x80..0xc0 => self.text((first & 0x3f).into())?,
            // Shifting left and then right sign-extends the 13-bit integer.
            first @ 0xc0..0xe0 => decimal((i16::from_be_bytes([first, self.byte()?]) << 3 >> 3).into()),
            first @ 0xe0..0xf0 => {
                self.byte().and_then(|low| self.text(u16::from_be_bytes([first & 0xf, low]).into()))?
            }
            0xf0 => self.unsigned(4).and_then(|len| self.text(len))?,
            first @ 0xf1..=0xf3 => self.integer((first - 0xef).into())?,
            0xf4 => self.integer(8)?,
            _ => return None,
        };
        // Each listpack item is followed by its own length, at 7 bits per byte. For some lengths, Redis writes
        // a redundant leading zero byte, which must be accepted.
        let len = (before - self.rest.len()) as u64;
        let groups = len.ilog2() as usize / 7 + 1 + usize::from(self.rest.first() == Some(&0));
        let stated = self.take(groups)?.iter().fold(0, |sum, group| sum << 7 | u64::from(group & 0x7f));
        (stated == len).then_some(word)
    }

    fn short_length(&mut self) -> Option<usize> {
        match self.byte()? {
            END => None,
            LONG => self.unsigned(4),
            len => Some(len.into()),
        }
    }

    /// Reads a signed little-endian integer of `width` bytes, and returns it as decimal text.
    fn integer(&mut self, width: usize) -> Option<Word<'a>> {
        let mut bytes = [0; 8];
        bytes[8 - width..].copy_from_slice(self.take(width)?);
        Some(decimal(i64::from_le_bytes(bytes) >> (64 - 8 * width)))
    }

    fn unsigned(&mut self, width: usize) -> Option<usize> {
        Some(self.take(width)?.iter().rfold(0, |sum, byte| sum << 8 | usize::from(*byte)))
    }

    fn text(&mut self, len: usize) -> Option<Word<'a>> {
        self.take(len).map(Cow::Borrowed)
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..len)
    }
}

fn decimal(integer: i64) -> Word<'static> {
    integer.to_string().into_bytes().into()
}
