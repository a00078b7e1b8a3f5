//! SETBIT, GETBIT, BITCOUNT, BITPOS. Bit 0 is the highest bit of the first byte.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::CommandError;
use crate::command::{CommandInfo, GROW, Group, KeyPositions, READ, READ_FAST, command};
use crate::kv::encoding::meter::{FIND, Meter, seen};
use crate::kv::encoding::operation::{Operation, Read, Row, Write};
use crate::kv::encoding::packing::{Packer, Unpacker};
use crate::kv::encoding::parser::{Call, Parsed, integer, key};
use crate::kv::encoding::words::Words;
use crate::kv::limits::MAX_VALUE;
use crate::kv::number::parse_i64;
use crate::kv::reply;
use crate::kv::store::KvStore;
use crate::kv::store::events::Classes;
use crate::kv::store::record::Record;
use crate::replica::Context;

#[rustfmt::skip]
pub(in crate::kv) const COMMANDS: &[CommandInfo] = &[
    command("bitcount", -2, READ, KeyPositions::ONE, bitcount)
        .docs(Group::Bitmap, "2.6.0", "Count set bits in a string")
        .complexity("O(N)"),
    command("bitpos", -3, READ, KeyPositions::ONE, bitpos)
        .docs(Group::Bitmap, "2.8.7", "Find first bit set or clear in a string")
        .complexity("O(N)"),
    command("getbit", 3, READ_FAST, KeyPositions::ONE, getbit)
        .docs(Group::Bitmap, "2.2.0", "Returns the bit value at offset in the string value stored at key"),
    command("setbit", 4, GROW, KeyPositions::ONE, setbit)
        .docs(Group::Bitmap, "2.2.0", "Sets or clears the bit at offset in the string value stored at key"),
];

pub(in crate::kv) const OPERATIONS: &[Row] =
    &[Row::growing::<SetBit>(), Row::read::<GetBit>(), Row::read::<BitCount>(), Row::read::<BitPos>()];

/// Bits of the longest value.
const MAX_BITS: u64 = 8 * MAX_VALUE as u64;

/// What a range of bits is counted in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Byte,
    Bit,
}

/// A part of a value as a client gives it: both ends included, and negative ones count from the end of the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BitRange {
    start: i64,
    /// The last one when it is not given.
    end: Option<i64>,
    unit: Unit,
}

impl BitRange {
    /// All of a value.
    const WHOLE: Self = Self { start: 0, end: None, unit: Unit::Byte };

    /// The first and the last bit of it in a value of `len` bytes; `None` when there are none.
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

    fn pack(range: Option<Self>, to: Packer<'_>) -> Packer<'_> {
        match range {
            None => to.byte(0),
            Some(Self { start, end: None, .. }) => to.byte(1).signed(start),
            Some(Self { start, end: Some(end), unit }) => {
                to.byte(if unit == Unit::Bit { 3 } else { 2 }).signed(start).signed(end)
            }
        }
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Option<Self>> {
        let (unit, has_end) = match from.byte()? {
            0 => return Some(None),
            1 => (Unit::Byte, false),
            2 => (Unit::Byte, true),
            3 => (Unit::Bit, true),
            _ => return None,
        };
        let start = from.signed()?;
        let end = if has_end { Some(from.signed()?) } else { None };
        Some(Some(Self { start, end, unit }))
    }

    fn words(range: Option<Self>, words: Words) -> Words {
        let Some(Self { start, end, unit }) = range else { return words };
        let Some(end) = end else { return words.signed(start) };
        words.signed(start).signed(end).and(match unit {
            Unit::Byte => b"BYTE",
            Unit::Bit => b"BIT",
        })
    }
}

fn bit_offset(from: &mut Unpacker<'_>) -> Option<u64> {
    from.varint().filter(|&offset| offset < MAX_BITS)
}

struct SetBit;

impl Operation for SetBit {
    const OPCODE: u8 = 0x11;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], u64, bool);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((from.key()?, bit_offset(from)?, from.flag()?))
    }

    fn words((key, offset, bit): Self::Arguments<'_>) -> Words {
        Words::of("SETBIT").and(key).unsigned(offset).signed(bit.into())
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, offset, _): Self::Arguments<'a>) -> u64 {
        meter.patched(key, offset / 8, 1)
    }
}

impl Write for SetBit {
    fn run(store: &mut KvStore, at: Context, (key, offset, bit): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let old = store.record(key).and_then(|record| byte_of(record.value(), offset));
        let mask = mask_of(offset);
        let was = old.unwrap_or_default() & mask != 0;
        // A bit that is as it was changes nothing, but a value that becomes longer is a change.
        if old.is_none() || was != bit {
            let byte = old.unwrap_or_default() & !mask | if bit { mask } else { 0 };
            store.overwrite(at.index, key, (offset / 8) as usize, &[byte]);
            store.events.notify(Classes::STRING, "setbit", key);
        }
        reply::count(out, usize::from(was));
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

struct GetBit;

impl Operation for GetBit {
    const OPCODE: u8 = 0x90;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], u64);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((from.key()?, bit_offset(from)?))
    }

    fn words((key, offset): Self::Arguments<'_>) -> Words {
        Words::of("GETBIT").and(key).unsigned(offset)
    }

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        FIND
    }

    fn may_join(_: Self::Arguments<'_>) -> bool {
        true
    }
}

impl Read for GetBit {
    fn run(store: &KvStore, _: Context, (key, offset): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let byte = store.look_up(key).and_then(|record| byte_of(record.value(), offset));
        reply::count(out, usize::from(byte.unwrap_or_default() & mask_of(offset) != 0));
    }
}

struct BitCount;

impl Operation for BitCount {
    const OPCODE: u8 = 0x91;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], Option<BitRange>);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((from.key()?, BitRange::unpack(from)?))
    }

    fn words((key, range): Self::Arguments<'_>) -> Words {
        BitRange::words(range, Words::of("BITCOUNT").and(key))
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, _): Self::Arguments<'a>) -> u64 {
        FIND + 2 * seen(meter.len(key))
    }
}

impl Read for BitCount {
    fn run(store: &KvStore, _: Context, (key, range): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let value = store.look_up(key).map_or(&[][..], Record::value);
        // Redis looks at these two before it knows the length; so it is with GETRANGE.
        let is_reversed =
            |range: &BitRange| range.end.is_some_and(|end| range.start < 0 && end < 0 && range.start > end);
        let bits = match range {
            Some(range) if is_reversed(&range) => None,
            range => range.unwrap_or(BitRange::WHOLE).bits_in(value.len()),
        };
        let ones = bits.map_or(0, |(first, last)| ones(value, first, last));
        reply::integer(out, i64::try_from(ones).unwrap_or(i64::MAX));
    }
}

struct BitPos;

impl Operation for BitPos {
    const OPCODE: u8 = 0x92;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], bool, Option<BitRange>);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((from.key()?, from.flag()?, BitRange::unpack(from)?))
    }

    fn words((key, bit, range): Self::Arguments<'_>) -> Words {
        BitRange::words(range, Words::of("BITPOS").and(key).signed(bit.into()))
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, ..): Self::Arguments<'a>) -> u64 {
        FIND + 2 * seen(meter.len(key))
    }
}

impl Read for BitPos {
    fn run(store: &KvStore, _: Context, (key, bit, range): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let Some(record) = store.look_up(key) else {
            // An absent key is zeros without end.
            return reply::integer(out, if bit { -1 } else { 0 });
        };
        let value = record.value();
        let range = range.unwrap_or(BitRange::WHOLE);
        let Some((first, last)) = range.bits_in(value.len()) else { return reply::integer(out, -1) };
        let found = position(value, bit, first, last);
        // Behind a value that ends by itself, and not where the client said, zeros go on.
        let found = found.or_else(|| (!bit && range.end.is_none()).then_some(last + 1));
        reply::integer(out, found.and_then(|at| i64::try_from(at).ok()).unwrap_or(-1));
    }
}

fn setbit(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let offset = offset(args)?;
    let bit = args.get(3).and_then(|arg| parse_i64(arg));
    let bit = bit.and_then(|bit| u8::try_from(bit).ok()).filter(|&bit| bit <= 1).ok_or(CommandError::Bit)?;
    let key = key(args, 1)?;
    let to = Packer::new(space, SetBit::OPCODE, Packer::room(key) + Packer::VARINT + 1);
    Ok(Call::Write(to.bytes(key).varint(offset).byte(bit).finish()))
}

fn getbit(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let offset = offset(args)?;
    let key = key(args, 1)?;
    let to = Packer::new(space, GetBit::OPCODE, Packer::room(key) + Packer::VARINT);
    Ok(Call::Read(to.bytes(key).varint(offset).finish()))
}

/// `BITCOUNT key [start end [BYTE | BIT]]`
fn bitcount(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let range = match args.len() {
        2 => None,
        4 | 5 => {
            let (start, end) = (integer(args, 2)?, integer(args, 3)?);
            Some(BitRange { start, end: Some(end), unit: unit(args.get(4))? })
        }
        _ => return Err(CommandError::Syntax),
    };
    let key = key(args, 1)?;
    let to = Packer::new(space, BitCount::OPCODE, Packer::room(key) + 1 + 2 * Packer::VARINT);
    Ok(Call::Read(BitRange::pack(range, to.bytes(key)).finish()))
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`
fn bitpos(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let bit = u8::try_from(integer(args, 2)?).ok().filter(|&bit| bit <= 1).ok_or(CommandError::BitSought)?;
    let range = match args.len() {
        3 => None,
        4..=6 => {
            let start = integer(args, 3)?;
            let unit = unit(args.get(5))?;
            let end = if args.len() > 4 { Some(integer(args, 4)?) } else { None };
            Some(BitRange { start, end, unit })
        }
        _ => return Err(CommandError::Syntax),
    };
    let key = key(args, 1)?;
    let to = Packer::new(space, BitPos::OPCODE, Packer::room(key) + 2 + 2 * Packer::VARINT);
    Ok(Call::Read(BitRange::pack(range, to.bytes(key).byte(bit)).finish()))
}

fn offset(args: &[Bytes]) -> Result<u64, CommandError> {
    let offset = args.get(2).and_then(|arg| u64::try_from(parse_i64(arg)?).ok());
    offset.filter(|&offset| offset < MAX_BITS).ok_or(CommandError::BitOffset)
}

fn unit(arg: Option<&Bytes>) -> Result<Unit, CommandError> {
    match arg {
        None => Ok(Unit::Byte),
        Some(arg) if arg.eq_ignore_ascii_case(b"byte") => Ok(Unit::Byte),
        Some(arg) if arg.eq_ignore_ascii_case(b"bit") => Ok(Unit::Bit),
        Some(_) => Err(CommandError::Syntax),
    }
}

fn byte_of(value: &[u8], offset: u64) -> Option<u8> {
    value.get((offset / 8) as usize).copied()
}

fn mask_of(offset: u64) -> u8 {
    0x80 >> (offset % 8)
}

/// The bytes that have the bits from `first` to `last`, which are in the value.
fn bytes_of(value: &[u8], first: u64, last: u64) -> &[u8] {
    value.get((first / 8) as usize..=(last / 8) as usize).unwrap_or_default()
}

/// How many bits from `first` to `last` are set.
fn ones(value: &[u8], first: u64, last: u64) -> u64 {
    let bytes = bytes_of(value, first, last);
    let (words, rest) = bytes.as_chunks();
    let whole = words.iter().map(|word| u64::from(u64::from_le_bytes(*word).count_ones())).sum::<u64>()
        + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>();
    let (Some(head), Some(tail)) = (bytes.first(), bytes.last()) else { return 0 };
    let before = head & !(0xff >> (first % 8));
    let after = tail & (0x7f >> (last % 8));
    whole.saturating_sub(u64::from(before.count_ones() + after.count_ones()))
}

/// The first bit from `first` to `last` that is `bit`.
fn position(value: &[u8], bit: bool, first: u64, last: u64) -> Option<u64> {
    let none = if bit { 0 } else { 0xff };
    let (&head, rest) = bytes_of(value, first, last).split_first()?;
    let head = (head ^ none) & (0xff >> (first % 8));
    let (at, byte) = if head != 0 {
        (first / 8, head)
    } else {
        let at = rest.iter().position(|&byte| byte != none)?;
        (first / 8 + 1 + at as u64, rest.get(at)? ^ none)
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
        // Mostly bytes without a difference: there the search is long.
        let byte = |rng: &mut Rng| match rng.below(8) {
            0 => rng.next_u64() as u8,
            1..=4 => 0,
            _ => 0xff,
        };
        (0..rng.below(30)).map(|_| byte(rng)).collect()
    }

    #[test]
    fn counts_and_positions_are_those_of_the_row_of_bits() {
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
            assert_eq!(ones(&value, first, last), part.iter().filter(|&&bit| bit).count() as u64);
            for bit in [false, true] {
                let expected = part.iter().position(|&b| b == bit).map(|at| first + at as u64);
                assert_eq!(position(&value, bit, first, last), expected, "{value:?} {bit} {first} {last}");
            }
        }
    }

    #[test]
    fn ranges_are_redis_own() {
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
