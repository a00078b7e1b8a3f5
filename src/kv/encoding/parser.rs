//! Checks the arguments of a client's command in the same order as Redis, and packs them.

use bytes::{Bytes, BytesMut};

use crate::command::CommandError;
use crate::kv::encoding::packing::Packer;
use crate::kv::limits::{MAX_KEY, MAX_KEYS, MAX_VALUE};
use crate::kv::number::parse_i64;

pub(in crate::kv) use crate::command::Call;

pub(in crate::kv) type Parsed = Result<Call, CommandError>;

/// A read whose only argument is a key.
pub(in crate::kv) fn read_key(op: u8, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let key = key(args, 1)?;
    Ok(Call::Read(Packer::new(space, op, Packer::room(key)).bytes(key).finish()))
}

/// A write whose only argument is a key.
pub(in crate::kv) fn write_key(op: u8, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let key = key(args, 1)?;
    Ok(Call::Write(Packer::new(space, op, Packer::room(key)).bytes(key).finish()))
}

/// A write of a key and a value.
pub(in crate::kv) fn write_pair(op: u8, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, value) = (key(args, 1)?, value(args, 2)?);
    let to = Packer::new(space, op, Packer::room(key) + Packer::room(value));
    Ok(Call::Write(to.bytes(key).bytes(value).finish()))
}

/// A write of keys and values in turn.
pub(in crate::kv) fn write_pairs(op: u8, name: &'static str, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    if args.len().is_multiple_of(2) {
        return Err(CommandError::Arity(name));
    }
    let pairs = args.get(1..).unwrap_or_default();
    Ok(Call::Write(Packer::new(space, op, room_of_pairs(pairs)?).all(pairs).finish()))
}

/// Room for keys and values in turn, which are found to be within their limits.
pub(in crate::kv) fn room_of_pairs(pairs: &[Bytes]) -> Result<usize, CommandError> {
    if pairs.len() / 2 > MAX_KEYS {
        return Err(CommandError::TooManyKeys);
    }
    let mut room = 0;
    for at in (0..pairs.len()).step_by(2) {
        room += Packer::room(key(pairs, at)?) + Packer::room(value(pairs, at + 1)?);
    }
    Ok(room)
}

pub(in crate::kv) fn pack_keys(op: u8, keys: &[Bytes], space: &mut BytesMut) -> Result<Bytes, CommandError> {
    if keys.len() > MAX_KEYS {
        return Err(CommandError::TooManyKeys);
    }
    let mut room = 0;
    for at in 0..keys.len() {
        room += Packer::room(key(keys, at)?);
    }
    Ok(Packer::new(space, op, room).all(keys).finish())
}

pub(in crate::kv) fn key(args: &[Bytes], at: usize) -> Result<&[u8], CommandError> {
    let key: &[u8] = args.get(at).ok_or(CommandError::Syntax)?;
    if key.len() > MAX_KEY { Err(CommandError::KeyTooLong) } else { Ok(key) }
}

pub(in crate::kv) fn value(args: &[Bytes], at: usize) -> Result<&[u8], CommandError> {
    bounded_value(args.get(at).ok_or(CommandError::Syntax)?)
}

pub(in crate::kv) fn bounded_value(value: &[u8]) -> Result<&[u8], CommandError> {
    if value.len() > MAX_VALUE { Err(CommandError::ValueTooLong) } else { Ok(value) }
}

pub(in crate::kv) fn integer(args: &[Bytes], at: usize) -> Result<i64, CommandError> {
    args.get(at).and_then(|arg| parse_i64(arg)).ok_or(CommandError::NotInteger)
}
