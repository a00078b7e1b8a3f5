//! INCR, DECR, INCRBY, DECRBY, INCRBYFLOAT.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::CommandError;
use crate::command::{CommandInfo, GROW_FAST, Group, KeyPositions, command};
use crate::kv::encoding::float::Extended;
use crate::kv::encoding::meter::{Meter, STORE, bytes};
use crate::kv::encoding::operation::{Operation, Row, Write};
use crate::kv::encoding::packing::{Packer, Unpacker};
use crate::kv::encoding::parser::{Call, Parsed, integer, key};
use crate::kv::encoding::words::Words;
use crate::kv::number::{Decimal, parse_i64};
use crate::kv::reply;
use crate::kv::store::KvStore;
use crate::kv::store::events::Classes;
use crate::kv::store::record::{Meta, Record};
use crate::replica::Context;

#[rustfmt::skip]
pub(in crate::kv) const COMMANDS: &[CommandInfo] = &[
    command("decr", 2, GROW_FAST, KeyPositions::ONE, |args, space| pack(args, -1, space))
        .docs(Group::String, "1.0.0", "Decrement the integer value of a key by one"),
    command("decrby", 3, GROW_FAST, KeyPositions::ONE, decrby)
        .docs(Group::String, "1.0.0", "Decrement the integer value of a key by the given number"),
    command("incr", 2, GROW_FAST, KeyPositions::ONE, |args, space| pack(args, 1, space))
        .docs(Group::String, "1.0.0", "Increment the integer value of a key by one"),
    command("incrby", 3, GROW_FAST, KeyPositions::ONE, |args, space| pack(args, integer(args, 2)?, space))
        .docs(Group::String, "1.0.0", "Increment the integer value of a key by the given amount"),
    command("incrbyfloat", 3, GROW_FAST, KeyPositions::ONE, incrbyfloat)
        .docs(Group::String, "2.6.0", "Increment the float value of a key by the given amount"),
];

pub(in crate::kv) const OPERATIONS: &[Row] = &[Row::growing::<IncrBy>(), Row::growing::<IncrByFloat>()];

/// Longest texts of the numbers that INCRBY and INCRBYFLOAT make.
const MAX_INTEGER: usize = 20;
const MAX_FLOAT: usize = 5 * 1024;

struct IncrBy;

impl Operation for IncrBy {
    const OPCODE: u8 = 0x07;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], i64);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        from.key().zip(from.signed())
    }

    fn words((key, by): Self::Arguments<'_>) -> Words {
        Words::of("INCRBY").and(key).signed(by)
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, _): Self::Arguments<'a>) -> u64 {
        meter.made(key, MAX_INTEGER);
        STORE
    }

    fn may_join(_: Self::Arguments<'_>) -> bool {
        true
    }
}

impl Write for IncrBy {
    fn run(store: &mut KvStore, at: Context, (key, by): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let old = store.record(key);
        let Some(number) = old.map_or(Some(0), |record| parse_i64(record.value())) else {
            return CommandError::NotInteger.reply(out);
        };
        let Some(sum) = number.checked_add(by) else {
            return reply::error(out, b"ERR increment or decrement would overflow");
        };
        let deadline = old.map_or(0, |record: &Record| record.meta().deadline);
        store.put(Meta { version: at.index, deadline }, key, Decimal::signed(sum).as_bytes());
        store.events.notify(Classes::STRING, "incrby", key);
        reply::integer(out, sum);
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

struct IncrByFloat;

impl Operation for IncrByFloat {
    const OPCODE: u8 = 0x12;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], Extended);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((from.key()?, Extended::from_bytes(from.array()?)?))
    }

    fn words((key, by): Self::Arguments<'_>) -> Words {
        Words::of("INCRBYFLOAT").and(key).and(&by.to_text())
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, _): Self::Arguments<'a>) -> u64 {
        let cost = 2 * STORE + bytes(meter.len(key)).min(20_000);
        meter.made(key, MAX_FLOAT);
        cost
    }
}

impl Write for IncrByFloat {
    fn run(store: &mut KvStore, at: Context, (key, by): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let old = store.record(key);
        let Some(number) = old.map_or(Some(Extended::ZERO), |record| Extended::parse(record.value())) else {
            return CommandError::NotFloat.reply(out);
        };
        let Some(sum) = number.plus(by) else {
            return reply::error(out, b"ERR increment would produce NaN or Infinity");
        };
        let deadline = old.map_or(0, |record: &Record| record.meta().deadline);
        let text = sum.to_text();
        store.put(Meta { version: at.index, deadline }, key, &text);
        store.events.notify(Classes::STRING, "incrbyfloat", key);
        reply::bulk(out, &text);
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

fn pack(args: &[Bytes], by: i64, space: &mut BytesMut) -> Parsed {
    let key = key(args, 1)?;
    let to = Packer::new(space, IncrBy::OPCODE, Packer::room(key) + Packer::VARINT);
    Ok(Call::Write(to.bytes(key).signed(by).finish()))
}

fn decrby(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    pack(args, integer(args, 2)?.checked_neg().ok_or(CommandError::DecrementOverflow)?, space)
}

fn incrbyfloat(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let by = args.get(2).and_then(|arg| Extended::parse(arg)).ok_or(CommandError::NotFloat)?;
    let (key, by) = (key(args, 1)?, by.to_bytes());
    let to = Packer::new(space, IncrByFloat::OPCODE, Packer::room(key) + by.len()).bytes(key);
    Ok(Call::Write(to.raw(&by).finish()))
}
