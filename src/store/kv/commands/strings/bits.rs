//! SETBIT, GETBIT, BITCOUNT and BITPOS: commands that treat a string as a bitmap. Bit 0 is the most significant
//! bit of the first byte.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{CommandError, CommandInfo, GROW, Group, KeyPositions, READ, READ_FAST, command};
use crate::kv::encoding::meter::{FIND, reading};
use crate::kv::encoding::*;
use crate::kv::limits::{MAX_BULK_LEN, MAX_VALUE};
use crate::kv::reply;
use crate::kv::store::{Classes, Db, DbMut, Text};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("bitcount", -2, READ, KeyPositions::ONE, bitcount)
        .with_arguments("key [start:int end:int [BYTE|BIT]]")
        .docs(Group::Bitmap, "2.6.0", "Count set bits in a string")
        .complexity("O(N)"),
    command("bitpos", -3, READ, KeyPositions::ONE, bitpos)
        .with_arguments("key bit:int [start:int [end:int [BYTE|BIT]]]")
        .docs(Group::Bitmap, "2.8.7", "Find first bit set or clear in a string")
        .complexity("O(N)"),
    command("getbit", 3, READ_FAST, KeyPositions::ONE, positional::<GetBit>)
        .with_arguments("key offset:int")
        .docs(Group::Bitmap, "2.2.0", "Returns the bit value at offset in the string value stored at key"),
    command("setbit", 4, GROW, KeyPositions::ONE, setbit)
        .with_arguments("key offset:int value:int")
        .docs(Group::Bitmap, "2.2.0", "Sets or clears the bit at offset in the string value stored at key"),
];

#[rustfmt::skip]
pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<SetBit>(), OperationSpec::read::<GetBit>(), OperationSpec::read::<BitCount>(), OperationSpec::read::<BitPos>()],
    #[cfg(test)]
    examples: &[
        "bitcount k", "bitcount k 1 -2", "bitcount k 1 -2 bit", "bitpos k 1", "bitpos k 0 3",
        "bitpos k 0 3 5 bit", "getbit k 7", "setbit k 7 1",
    ],
};

/// The offset of a bit in a string. The offset always lies within the maximum string size of 512 MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BitOffset(pub(super) u64);

impl BitOffset {
    fn new(offset: impl TryInto<u64>) -> Option<Self> {
        offset.try_into().ok().filter(|&offset| offset < 8 * MAX_BULK_LEN as u64).map(Self)
    }

    /// Validates a client's bit offset, where `None` means that the argument was not an integer. As in Redis,
    /// the offset must be non-negative and below 2³².
    pub(super) fn checked(offset: Option<i64>) -> Result<Self, CommandError> {
        offset.and_then(Self::new).ok_or(CommandError::BitOffset)
    }
}

impl Parse<'_> for BitOffset {
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        Self::checked(args.take().ok())
    }
}

impl Argument<'_> for BitOffset {
    fn check(self, longest: usize) -> Result<(), CommandError> {
        match longest {
            _ if self.0 / 8 < longest as u64 => Ok(()),
            MAX_VALUE => Err(CommandError::Limit("ERR bit offset is not an integer or out of range")),
            _ => Err(CommandError::Limit(
                "ERR bit offset is not an integer or out of range (proto-max-bulk-len)",
            )),
        }
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.varint(self.0)
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        Self::new(from.varint()?)
    }

    fn words(self, argv: Argv) -> Argv {
        argv.unsigned(self.0)
    }
}

/// Whether the bounds of a [`BitRange`] count bytes or bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Byte,
    Bit,
}

/// The range argument of BITCOUNT and BITPOS. Both bounds are inclusive, and a negative bound counts from the
/// end of the string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BitRange {
    start: i64,
    /// The inclusive upper bound, or `None` if the range extends to the end of the string.
    end: Option<i64>,
    unit: Unit,
}

impl BitRange {
    const WHOLE: Self = Self { start: 0, end: None, unit: Unit::Byte };

    /// Returns the offsets of the first and last bit of the range in a string of `len` bytes, or `None` if the
    /// range is empty.
    fn bits_in(self, len: usize) -> Option<(u64, u64)> {
        let width = match self.unit {
            Unit::Byte => 8,
            Unit::Bit => 1,
        };
        let total = len as i64 * 8 / width;
        let from_end = |at: i64| if at < 0 { total.saturating_add(at).max(0) } else { at };
        let start = from_end(self.start);
        let end = self.end.map_or(total - 1, from_end).min(total - 1);
        if start > end {
            return None;
        }
        Some(((start * width) as u64, (end * width + width - 1) as u64))
    }
}

impl Argument<'_> for Option<BitRange> {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        match self {
            None => to.byte(0),
            Some(BitRange { start, end: None, .. }) => to.byte(1).signed(start),
            Some(BitRange { start, end: Some(end), unit }) => {
                to.byte(if unit == Unit::Bit { 3 } else { 2 }).signed(start).signed(end)
            }
        }
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        let (unit, has_end) = match from.byte()? {
            0 => return Some(None),
            1 => (Unit::Byte, false),
            2 => (Unit::Byte, true),
            3 => (Unit::Bit, true),
            _ => return None,
        };
        let start = from.signed()?;
        let end = if has_end { Some(from.signed()?) } else { None };
        Some(Some(BitRange { start, end, unit }))
    }

    fn words(self, argv: Argv) -> Argv {
        let Some(BitRange { start, end, unit }) = self else { return argv };
        let Some(end) = end else { return argv.signed(start) };
        argv.signed(start).signed(end).and(match unit {
            Unit::Byte => b"BYTE",
            Unit::Bit => b"BIT",
        })
    }
}

struct SetBit;

impl Operation for SetBit {
    const OPCODE: u8 = 0x11;
    const NAME: &'static str = "SETBIT";
    const IS_ALWAYS_CHECKED: bool = true;
    type Arguments<'a> = (Key<'a>, BitOffset, bool);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), BitOffset(offset), _): Self::Arguments<'a>) -> u64 {
        meter.patching(key, offset / 8, 1)
    }
}

impl Write for SetBit {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (Key(key), BitOffset(offset), bit) = arguments;
        let text = db.text(key)?.unwrap_or_default();
        let (old, len) = (byte_of(text, offset), text.len());
        db.check_extension(len, (offset / 8) as usize + 1)?;
        let mask = mask_of(offset);
        let was = old.unwrap_or_default() & mask != 0;
        // Skip the write and its keyspace event if the bit already has this value, unless the string must grow.
        if old.is_none() || was != bit {
            let byte = old.unwrap_or_default() & !mask | if bit { mask } else { 0 };
            db.overwrite(key, (offset / 8) as usize, &[byte]);
            db.notify(Classes::STRING, "setbit", key);
        }
        reply::count(out, usize::from(was));
        Ok(())
    }

    fn footprint(
        meter: &Meter<'_>,
        (Key(key), BitOffset(offset), _): Self::Arguments<'_>,
        _: Footprint,
    ) -> Footprint {
        Footprint::patching(meter, key, offset / 8 + 1, 1, 0)
    }
}

struct GetBit;

impl Operation for GetBit {
    const OPCODE: u8 = 0x90;
    const NAME: &'static str = "GETBIT";
    const IS_ALWAYS_CHECKED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, BitOffset);

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        FIND
    }
}

impl Read for GetBit {
    fn run(db: Db<'_>, (Key(key), BitOffset(offset)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let byte = db.text(key)?.and_then(|value| byte_of(value, offset));
        reply::count(out, usize::from(byte.unwrap_or_default() & mask_of(offset) != 0));
        Ok(())
    }
}

struct BitCount;

impl Operation for BitCount {
    const OPCODE: u8 = 0x91;
    const NAME: &'static str = "BITCOUNT";
    type Arguments<'a> = (Key<'a>, Option<BitRange>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), range): Self::Arguments<'a>) -> u64 {
        FIND + 2 * reading(bytes_in(meter, key, range))
    }
}

impl Read for BitCount {
    fn run(db: Db<'_>, (Key(key), range): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let value = db.text(key)?.unwrap_or_default();
        // If both bounds are negative and `start > end`, the range is empty. Redis checks this before it clamps
        // the bounds, as in GETRANGE.
        let is_reversed =
            |range: &BitRange| range.end.is_some_and(|end| range.start < 0 && end < 0 && range.start > end);
        let bits = match range {
            Some(range) if is_reversed(&range) => None,
            range => range.unwrap_or(BitRange::WHOLE).bits_in(value.len()),
        };
        let ones = bits.map_or(0, |(first, last)| ones(value, first, last));
        reply::integer(out, i64::try_from(ones).unwrap_or(i64::MAX));
        Ok(())
    }
}

struct BitPos;

impl Operation for BitPos {
    const OPCODE: u8 = 0x92;
    const NAME: &'static str = "BITPOS";
    type Arguments<'a> = (Key<'a>, bool, Option<BitRange>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _, range): Self::Arguments<'a>) -> u64 {
        FIND + 2 * reading(bytes_in(meter, key, range))
    }
}

impl Read for BitPos {
    fn run(db: Db<'_>, (Key(key), bit, range): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let range = range.unwrap_or(BitRange::WHOLE);
        let found = match db.text(key)? {
            // A missing key is treated as an infinite sequence of zero bits.
            None => (!bit).then_some(0),
            Some(value) => range.bits_in(value.len()).and_then(|(first, last)| {
                // If the client gave no end, the string counts as padded with zeros, so a search for 0 finds
                // the first bit after the string.
                position(value, bit, first, last).or((!bit && range.end.is_none()).then_some(last + 1))
            }),
        };
        reply::integer(out, found.and_then(|at| i64::try_from(at).ok()).unwrap_or(-1));
        Ok(())
    }
}

fn setbit(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let (key, offset) = args.take()?;
    let bit = args.take().ok().and_then(as_bit).ok_or(CommandError::Bit)?;
    SetBit::encode((key, offset, bit), space)
}

/// Parses `BITCOUNT key [start end [BYTE | BIT]]`.
fn bitcount(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    let range = match args.len() {
        0 => None,
        2 | 3 => Some(BitRange { start: args.take()?, end: Some(args.take()?), unit: unit(args)? }),
        _ => return Err(CommandError::Syntax),
    };
    BitCount::encode((key, range), space)
}

/// Parses `BITPOS key bit [start [end [BYTE | BIT]]]`.
fn bitpos(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let (key, bit) = args.take()?;
    let bit = as_bit(bit).ok_or(CommandError::BitSought)?;
    let range = match args.len() {
        0 => None,
        1..=3 => {
            // Parse the unit (BYTE or BIT) before `end`, because Redis reports their errors in that order.
            let (start, end) = (args.take()?, args.split_off(1));
            Some(BitRange { start, unit: unit(args)?, end: end.map(|mut end| end.take()).transpose()? })
        }
        _ => return Err(CommandError::Syntax),
    };
    BitPos::encode((key, bit, range), space)
}

fn as_bit(number: i64) -> Option<bool> {
    bool::from_byte(u8::try_from(number).ok()?)
}

/// Parses the optional BYTE or BIT argument that ends a range. The default is BYTE.
fn unit(mut args: Parser<'_>) -> Result<Unit, CommandError> {
    let unit = args.one_of(&[("BYTE", Unit::Byte), ("BIT", Unit::Bit)]).unwrap_or(Unit::Byte);
    args.end().map(|()| unit)
}

fn byte_of(value: Text<'_>, offset: u64) -> Option<u8> {
    value.get((offset / 8) as usize)
}

fn mask_of(offset: u64) -> u8 {
    0x80 >> (offset % 8)
}

/// Returns the range of bytes that contains the bits from `first` to `last`, inclusive.
fn bytes_of(first: u64, last: u64) -> core::ops::Range<usize> {
    (first / 8) as usize..(last / 8) as usize + 1
}

/// Returns the number of bytes of the string at `key` to charge in the cost of a command that reads `range`.
fn bytes_in(meter: &Meter<'_>, key: &[u8], range: Option<BitRange>) -> usize {
    meter.part(key, |len| {
        range.unwrap_or(BitRange::WHOLE).bits_in(len).map_or(0, |(first, last)| bytes_of(first, last).len())
    })
}

#[cfg_attr(feature = "simd", multiversion::multiversion(targets("x86_64+avx2+popcnt")))]
fn count_ones(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    words.iter().map(|word| u64::from(u64::from_le_bytes(*word).count_ones())).sum::<u64>()
        + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
}

/// Counts the set bits of `value` from the offset `first` to `last`, inclusive.
fn ones(value: Text<'_>, first: u64, last: u64) -> u64 {
    let (Some(head), Some(tail)) = (byte_of(value, first), byte_of(value, last)) else { return 0 };
    let outside = [head & !(0xff >> (first % 8)), tail & (0x7f >> (last % 8))];
    value.chunks(bytes_of(first, last)).map(count_ones).sum::<u64>().saturating_sub(count_ones(&outside))
}

/// Returns the number of leading bytes of `bytes` that equal `byte`.
fn leading(bytes: &[u8], byte: u8) -> usize {
    let is_equal = |block: &&[u8; 128]| block.iter().fold(0, |sum, it| sum | (it ^ byte)) == 0;
    let blocks = 128 * bytes.as_chunks().0.iter().take_while(is_equal).count();
    blocks + bytes[blocks..].iter().take_while(|it| **it == byte).count()
}

/// Returns the offset of the first bit that equals `bit`, searching from `first` to `last` inclusive.
fn position(value: Text<'_>, bit: bool, first: u64, last: u64) -> Option<u64> {
    let none = if bit { 0 } else { 0xff };
    let head = (byte_of(value, first)? ^ none) & (0xff >> (first % 8));
    let (at, byte) = if head != 0 {
        (first / 8, head)
    } else {
        let mut at = first / 8 + 1;
        value.chunks(bytes_of(first + 8, last)).find(|chunk| {
            let equal = leading(chunk, none);
            at += equal as u64;
            equal < chunk.len()
        })?;
        (at, byte_of(value, 8 * at)? ^ none)
    };
    Some(at * 8 + u64::from(byte.leading_zeros())).filter(|&found| found <= last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn bits(value: &[u8]) -> Vec<bool> {
        (0..value.len() as u64 * 8).map(|at| value[(at / 8) as usize] & mask_of(at) != 0).collect()
    }

    fn draw(rng: &mut Rng) -> Vec<u8> {
        // Generate mostly 0x00 and 0xff bytes, so that the search has long runs of equal bits to skip.
        let byte = |rng: &mut Rng| match rng.below(8) {
            0 => rng.next_u64() as u8,
            1..=4 => 0,
            _ => 0xff,
        };
        (0..rng.below(30)).map(|_| byte(rng)).collect()
    }

    #[test]
    fn bitcount_and_bitpos_match_a_naive_bit_by_bit_scan() {
        let mut rng = Rng::new(5);
        for _ in 0..20_000 {
            let value = draw(&mut rng);
            let row = bits(&value);
            let first = rng.below(row.len() as u64);
            let last = first + rng.below(row.len() as u64 - first);
            if value.is_empty() {
                continue;
            }
            let part = &row[first as usize..=last as usize];
            assert_eq!(ones(Text::Flat(&value), first, last), part.iter().filter(|&&bit| bit).count() as u64);
            for bit in [false, true] {
                let expected = part.iter().position(|&b| b == bit).map(|at| first + at as u64);
                assert_eq!(
                    position(Text::Flat(&value), bit, first, last),
                    expected,
                    "{value:?} {bit} {first} {last}"
                );
            }
        }
    }

    #[test]
    fn negative_and_out_of_bounds_offsets_are_clamped_like_redis() {
        let bytes = |start, end, len| BitRange { start, end, unit: Unit::Byte }.bits_in(len);
        let bits = |start, end, len| BitRange { start, end: Some(end), unit: Unit::Bit }.bits_in(len);
        assert_eq!(bytes(0, None, 2), Some((0, 15)));
        assert_eq!(bytes(-1, None, 2), Some((8, 15)));
        assert_eq!(bytes(2, None, 2), None);
        assert_eq!(bytes(-9, Some(-9), 2), Some((0, 7)));
        assert_eq!(bytes(i64::MIN, Some(i64::MAX), 2), Some((0, 15)));
        assert_eq!(bytes(1, Some(0), 2), None);
        assert_eq!((bytes(0, None, 0), bits(0, -1, 0)), (None, None));
        assert_eq!(bits(-3, -2, 2), Some((13, 14)));
        assert_eq!(bits(0, i64::MAX, 2), Some((0, 15)));
        assert_eq!(bits(i64::MAX, i64::MAX, 2), None);
    }
}
