//! The model of BITCOUNT, BITPOS, GETBIT and SETBIT. Bit 0 is the most significant bit of a string's first
//! byte.

use bytes::Bytes;

use super::arguments::{Refusal, SYNTAX, integer, is, number, range};
use super::command::{Command, Parsed};
use super::keys::Keys;
use super::replies::count;
use crate::kv::{MAX_BULK_LEN, MAX_VALUE};
use crate::redis::resp::Value;

const NO_BIT: &str = "ERR bit is not an integer or out of range";

const NO_OFFSET: &str = "ERR bit offset is not an integer or out of range";

pub(super) fn parse<'a>(name: &[u8], arguments: &'a [Bytes]) -> Parsed<'a> {
    Ok(Some(match (name, arguments) {
        (b"bitcount", [key, range @ ..]) => {
            counted(b"", range)?;
            Command::BitCount { key, range }
        }
        (b"bitpos", [key, bit, range @ ..]) => {
            let bit = match integer(bit)? {
                0 => false,
                1 => true,
                _ => return Err("ERR The bit argument must be 1 or 0.".into()),
            };
            found(b"", bit, range)?;
            Command::BitPos { key, bit, range }
        }
        (b"getbit", [key, offset]) => Command::GetBit { key, offset: offset_of(offset, MAX_VALUE)? },
        (b"setbit", [key, offset, bit]) => {
            offset_of(offset, MAX_BULK_LEN)?;
            let bit = match number(bit) {
                Some(0) => false,
                Some(1) => true,
                _ => return Err(NO_BIT.into()),
            };
            Command::SetBit { key, offset: offset_of(offset, MAX_VALUE)?, bit }
        }
        _ => return Ok(None),
    }))
}

/// Parses a bit offset, which must lie within a value of `longest` bytes.
fn offset_of(arg: &Bytes, longest: usize) -> Result<u64, Refusal> {
    let offset = number(arg).and_then(|offset| u64::try_from(offset).ok());
    offset.filter(|&offset| offset / 8 < longest as u64).ok_or_else(|| NO_OFFSET.into())
}

fn bit(value: &[u8], at: u64) -> bool {
    value.get((at / 8) as usize).is_some_and(|byte| byte >> (7 - at % 8) & 1 == 1)
}

fn is_bits(unit: &Bytes) -> Result<bool, Refusal> {
    if is(unit, "bit") {
        Ok(true)
    } else if is(unit, "byte") {
        Ok(false)
    } else {
        Err(SYNTAX.into())
    }
}

/// Returns the bit offsets of `value` that the inclusive range from `start` to `end` covers. The bounds are in
/// bits if `is_bits` is set, and otherwise in bytes.
fn bits(value: &[u8], start: i64, end: i64, is_bits: bool) -> core::ops::Range<u64> {
    let (len, unit) = if is_bits { (8 * value.len(), 1) } else { (value.len(), 8) };
    range(len, start, end).map_or(0..0, |range| unit * range.start as u64..unit * range.end as u64)
}

/// Implements BITCOUNT: counts the set bits of `value` in the range that `argv` specifies.
///
/// The parser also calls this function, with an empty value, to validate the arguments. Unlike Redis 7.0, the
/// store rejects an invalid range even if the key does not exist.
fn counted(value: &[u8], argv: &[Bytes]) -> Result<usize, Refusal> {
    let bits = match argv {
        [] => bits(value, 0, -1, false),
        [start, end, unit @ ..] if unit.len() < 2 => {
            let (start, end) = (integer(start)?, integer(end)?);
            let is_bits = unit.first().map_or(Ok(false), is_bits)?;
            let is_backwards = start < 0 && end < 0 && start > end;
            if is_backwards { 0..0 } else { bits(value, start, end, is_bits) }
        }
        _ => return Err(SYNTAX.into()),
    };
    Ok(bits.filter(|&at| bit(value, at)).count())
}

/// Implements BITPOS: returns the offset of the first bit that equals `wanted`, or -1. If `argv` gives no end
/// of the range, the value is treated as if zeros followed it.
fn found(value: &[u8], wanted: bool, argv: &[Bytes]) -> Result<i64, Refusal> {
    let (bits, is_open) = match argv {
        [] => (bits(value, 0, -1, false), true),
        [start] => (bits(value, integer(start)?, -1, false), true),
        [start, end, unit @ ..] if unit.len() < 2 => {
            let start = integer(start)?;
            let is_bits = unit.first().map_or(Ok(false), is_bits)?;
            (bits(value, start, integer(end)?, is_bits), false)
        }
        _ => return Err(SYNTAX.into()),
    };
    let behind = (!wanted && is_open && !bits.is_empty()).then_some(bits.end);
    let found = bits.into_iter().find(|&at| bit(value, at) == wanted).or(behind);
    Ok(found.map_or(-1, |at| at as i64))
}

impl Keys<'_> {
    pub(super) fn bitcount(&self, key: &Bytes, range: &[Bytes]) -> Value {
        let Some(value) = self.get(key) else { return count(0) };
        counted(value, range).map_or_else(Value::Error, count)
    }

    pub(super) fn bitpos(&self, key: &Bytes, wanted: bool, range: &[Bytes]) -> Value {
        let Some(value) = self.get(key) else { return Value::Integer(if wanted { -1 } else { 0 }) };
        found(value, wanted, range).map_or_else(Value::Error, Value::Integer)
    }

    pub(super) fn getbit(&self, key: &Bytes, offset: u64) -> Value {
        count(self.get(key).is_some_and(|value| bit(value, offset)).into())
    }

    /// Executes SETBIT. If the bit already has the requested value and the string does not grow, the key keeps
    /// its version, so a WATCH on the key is not triggered.
    pub(super) fn setbit(&mut self, key: &Bytes, offset: u64, bit_now: bool) -> Value {
        let before = self.get(key).cloned().unwrap_or_default();
        let (old, at) = (bit(&before, offset), (offset / 8) as usize);
        let mut value = before.to_vec();
        value.resize(value.len().max(at + 1), 0);
        let mask = 0x80 >> (offset % 8);
        value[at] = if bit_now { value[at] | mask } else { value[at] & !mask };
        if value != before {
            self.rewrite(key, value.into());
        }
        count(old.into())
    }
}
