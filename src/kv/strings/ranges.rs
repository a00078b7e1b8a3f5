//! Commands for one value: GET, GETDEL, STRLEN, GETRANGE, APPEND, SETRANGE.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::CommandError;
use crate::command::KeyUse;
use crate::command::{
    CommandInfo, GROW, GROW_FAST, Group, KeyPositions, READ, READ_FAST, WRITE_FAST, command,
};
use crate::kv::encoding::meter::{FIND, Meter, STORE, bytes};
use crate::kv::encoding::operation::{Operation, Read, Row, Write};
use crate::kv::encoding::packing::{Packer, Unpacker};
use crate::kv::encoding::parser::{Call, Parsed, integer, key, read_key, value, write_key, write_pair};
use crate::kv::encoding::words::Words;
use crate::kv::limits::MAX_VALUE;
use crate::kv::reply;
use crate::kv::store::KvStore;
use crate::kv::store::events::Classes;
use crate::kv::store::record::{Meta, Record};
use crate::replica::Context;

#[rustfmt::skip]
pub(in crate::kv) const COMMANDS: &[CommandInfo] = &[
    command("append", 3, GROW_FAST, KeyPositions::ONE, |args, space| write_pair(Append::OPCODE, args, space))
        .using(KeyUse::Blind)
        .docs(Group::String, "2.0.0", "Append a value to a key")
        .complexity("O(N) where N is the length of the appended value, amortized."),
    command("get", 2, READ_FAST, KeyPositions::ONE, |args, space| read_key(Get::OPCODE, args, space))
        .docs(Group::String, "1.0.0", "Get the value of a key"),
    command("getdel", 2, WRITE_FAST, KeyPositions::ONE, |args, space| write_key(GetDel::OPCODE, args, space))
        .docs(Group::String, "6.2.0", "Get the value of a key and delete the key"),
    command("getrange", 4, READ, KeyPositions::ONE, getrange)
        .docs(Group::String, "2.4.0", "Get a substring of the string stored at a key")
        .complexity("O(N) where N is the length of the returned string."),
    command("setrange", 4, GROW, KeyPositions::ONE, setrange)
        .using(KeyUse::Blind)
        .docs(Group::String, "2.2.0", "Overwrite part of a string at key starting at the specified offset")
        .complexity("O(M) where M is the length of the part."),
    command("strlen", 2, READ_FAST, KeyPositions::ONE, |args, space| read_key(StrLen::OPCODE, args, space))
        .using(KeyUse::Blind)
        .docs(Group::String, "2.2.0", "Get the length of the value stored in a key"),
    command("substr", 4, READ, KeyPositions::ONE, getrange)
        .docs(Group::String, "1.0.0", "Get a substring of the string stored at a key")
        .complexity("O(N) where N is the length of the returned string."),
];

pub(in crate::kv) const OPERATIONS: &[Row] = &[
    Row::read::<Get>(),
    Row::read::<StrLen>(),
    Row::read::<GetRange>(),
    Row::write::<GetDel>(),
    Row::growing::<Append>(),
    Row::growing::<SetRange>(),
];

/// The value of a record, or null.
pub(in crate::kv) fn value_or_null(record: Option<&Record>, out: &mut Vec<u8>) {
    match record {
        Some(record) => reply::bulk(out, record.value()),
        None => reply::null(out),
    }
}

pub(in crate::kv) struct Get;

impl Operation for Get {
    const OPCODE: u8 = 0x81;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = &'a [u8];

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<&'a [u8]> {
        from.key()
    }

    fn words(key: &[u8]) -> Words {
        Words::of("GET").and(key)
    }

    fn cost<'a>(meter: &mut Meter<'a>, key: &'a [u8]) -> u64 {
        FIND + bytes(meter.len(key))
    }

    fn may_join(_: &[u8]) -> bool {
        true
    }

    fn work(_: &KvStore, _: &[u8]) -> u64 {
        FIND
    }
}

impl Get {
    /// Returns the reply if the value is long, and appends it otherwise.
    pub(in crate::kv) fn run_or_share(store: &KvStore, key: &[u8], out: &mut Vec<u8>) -> Option<Bytes> {
        let record = store.look_up(key);
        let shared = record.and_then(Record::shared_reply);
        if shared.is_none() {
            value_or_null(record, out);
        }
        shared
    }
}

impl Read for Get {
    fn run(store: &KvStore, _: Context, key: &[u8], out: &mut Vec<u8>) {
        value_or_null(store.look_up(key), out);
    }
}

struct StrLen;

impl Operation for StrLen {
    const OPCODE: u8 = 0x82;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = &'a [u8];

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<&'a [u8]> {
        from.key()
    }

    fn words(key: &[u8]) -> Words {
        Words::of("STRLEN").and(key)
    }

    fn cost<'a>(_: &mut Meter<'a>, _: &'a [u8]) -> u64 {
        FIND
    }

    fn may_join(_: &[u8]) -> bool {
        true
    }
}

impl Read for StrLen {
    fn run(store: &KvStore, _: Context, key: &[u8], out: &mut Vec<u8>) {
        reply::count(out, store.look_up(key).map_or(0, |record| record.value().len()));
    }
}

struct GetRange;

impl Operation for GetRange {
    const OPCODE: u8 = 0x83;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], i64, i64);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((from.key()?, from.signed()?, from.signed()?))
    }

    fn words((key, start, end): Self::Arguments<'_>) -> Words {
        Words::of("GETRANGE").and(key).signed(start).signed(end)
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, ..): Self::Arguments<'a>) -> u64 {
        FIND + bytes(meter.len(key))
    }

    fn may_join(_: Self::Arguments<'_>) -> bool {
        true
    }

    fn work(_: &KvStore, _: &[u8]) -> u64 {
        FIND
    }
}

impl Read for GetRange {
    fn run(store: &KvStore, _: Context, (key, start, end): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let value = store.look_up(key).map_or(&[][..], Record::value);
        reply::bulk(out, range(value, start, end));
    }
}

struct GetDel;

impl Operation for GetDel {
    const OPCODE: u8 = 0x03;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = &'a [u8];

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<&'a [u8]> {
        from.key()
    }

    fn words(key: &[u8]) -> Words {
        Words::of("GETDEL").and(key)
    }

    fn cost<'a>(meter: &mut Meter<'a>, key: &'a [u8]) -> u64 {
        STORE + bytes(meter.len(key))
    }
}

impl Write for GetDel {
    fn run(store: &mut KvStore, _: Context, key: &[u8], out: &mut Vec<u8>) {
        value_or_null(store.delete(key).as_ref(), out);
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

struct Append;

impl Operation for Append {
    const OPCODE: u8 = 0x04;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], &'a [u8]);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        from.key().zip(from.value())
    }

    fn words((key, tail): Self::Arguments<'_>) -> Words {
        Words::of("APPEND").and(key).and(tail)
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, tail): Self::Arguments<'a>) -> u64 {
        let len = MAX_VALUE.min(meter.len(key) + tail.len());
        meter.made(key, len);
        STORE + bytes(len)
    }
}

impl Write for Append {
    fn run(store: &mut KvStore, at: Context, (key, tail): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let Some(old) = store.record(key).map(|record| record.value().len()) else {
            store.put(Meta { version: at.index, deadline: 0 }, key, tail);
            store.events.notify(Classes::STRING, "append", key);
            return reply::count(out, tail.len());
        };
        if old + tail.len() > MAX_VALUE {
            return CommandError::ValueTooLong.reply(out);
        }
        store.extend(at.index, key, tail);
        store.events.notify(Classes::STRING, "append", key);
        reply::count(out, old + tail.len());
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

struct SetRange;

impl Operation for SetRange {
    const OPCODE: u8 = 0x10;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], u64, &'a [u8]);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((from.key()?, from.varint()?, from.value()?))
    }

    fn words((key, offset, part): Self::Arguments<'_>) -> Words {
        Words::of("SETRANGE").and(key).unsigned(offset).and(part)
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, offset, part): Self::Arguments<'a>) -> u64 {
        meter.patched(key, offset, part.len())
    }
}

impl Write for SetRange {
    fn run(store: &mut KvStore, at: Context, (key, offset, part): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let old = store.record(key).map_or(0, |record| record.value().len());
        if part.is_empty() {
            // Nothing is written, so nothing is made longer.
            return reply::count(out, old);
        }
        let end = usize::try_from(offset).ok().and_then(|offset| offset.checked_add(part.len()));
        let Some(end) = end.filter(|&end| end <= MAX_VALUE) else {
            return CommandError::ValueTooLong.reply(out);
        };
        store.overwrite(at.index, key, end - part.len(), part);
        store.events.notify(Classes::STRING, "setrange", key);
        reply::count(out, old.max(end));
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

fn getrange(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (start, end) = (integer(args, 2)?, integer(args, 3)?);
    let key = key(args, 1)?;
    let to = Packer::new(space, GetRange::OPCODE, Packer::room(key) + 2 * Packer::VARINT);
    Ok(Call::Read(to.bytes(key).signed(start).signed(end).finish()))
}

fn setrange(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let offset = u64::try_from(integer(args, 2)?).map_err(|_| CommandError::Offset)?;
    let (key, part) = (key(args, 1)?, value(args, 3)?);
    let room = Packer::room(key) + Packer::VARINT + Packer::room(part);
    Ok(Call::Write(Packer::new(space, SetRange::OPCODE, room).bytes(key).varint(offset).bytes(part).finish()))
}

/// The bytes from `start` to `end`, both included; negative ones count from the end.
fn range(value: &[u8], start: i64, end: i64) -> &[u8] {
    if start < 0 && end < 0 && start > end {
        return &[];
    }
    let len = value.len() as i64;
    let from_end = |at: i64| if at < 0 { len.saturating_add(at).max(0) } else { at };
    let (start, end) = (from_end(start), from_end(end).min(len - 1));
    if start > end {
        return &[];
    }
    usize::try_from(start)
        .ok()
        .zip(usize::try_from(end).ok())
        .and_then(|(s, e)| value.get(s..=e))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::range;

    #[test]
    fn ranges_are_redis_own() {
        let cases: [(i64, i64, &[u8]); 14] = [
            (0, -1, b"hello"),
            (0, 0, b"h"),
            (1, 3, b"ell"),
            (-3, -1, b"llo"),
            (-1, -3, b""),
            (3, 1, b""),
            (5, 9, b""),
            (4, 9, b"o"),
            (-100, 2, b"hel"),
            (-100, -100, b"h"),
            (-100, -99, b"h"),
            (i64::MIN, i64::MAX, b"hello"),
            (i64::MAX, i64::MIN, b""),
            (2, -100, b""),
        ];
        for (start, end, expected) in cases {
            assert_eq!(range(b"hello", start, end), expected, "{start} {end}");
        }
        for (start, end) in [(0, -1), (0, 0), (-1, -1), (i64::MIN, i64::MAX), (1, 0)] {
            assert_eq!(range(b"", start, end), b"", "{start} {end}");
        }
    }
}
