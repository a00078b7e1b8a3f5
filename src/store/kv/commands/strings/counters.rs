//! INCR, DECR, INCRBY, DECRBY and INCRBYFLOAT: commands that add a number to a string value. The key keeps its
//! TTL.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{CommandError, CommandInfo, GROW_FAST, Group, KeyPositions, command};
use crate::kv::encoding::meter::{STORE, copying};
use crate::kv::encoding::*;
use crate::kv::number::{Decimal, parse_i64};
use crate::kv::reply;
use crate::kv::store::{Classes, DbMut, Value};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("decr", 2, GROW_FAST, KeyPositions::ONE, |args, space| IncrBy::encode((Parser::new(args).take()?, -1), space))
        .with_arguments("key")
        .docs(Group::String, "1.0.0", "Decrement the integer value of a key by one"),
    command("decrby", 3, GROW_FAST, KeyPositions::ONE, decrby)
        .with_arguments("key decrement:int")
        .docs(Group::String, "1.0.0", "Decrement the integer value of a key by the given number"),
    command("incr", 2, GROW_FAST, KeyPositions::ONE, |args, space| IncrBy::encode((Parser::new(args).take()?, 1), space))
        .with_arguments("key")
        .docs(Group::String, "1.0.0", "Increment the integer value of a key by one"),
    command("incrby", 3, GROW_FAST, KeyPositions::ONE, positional::<IncrBy>)
        .with_arguments("key increment:int")
        .docs(Group::String, "1.0.0", "Increment the integer value of a key by the given amount"),
    command("incrbyfloat", 3, GROW_FAST, KeyPositions::ONE, positional::<IncrByFloat>)
        .with_arguments("key increment:float")
        .docs(Group::String, "2.6.0", "Increment the float value of a key by the given amount"),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<IncrBy>(), OperationSpec::growing::<IncrByFloat>()],
    #[cfg(test)]
    examples: &["decr k", "decrby k 5", "incr k", "incrby k -5", "incrbyfloat k -1.50"],
};

/// The maximum lengths, in bytes, of the values that INCRBY and INCRBYFLOAT can store.
const MAX_INTEGER: usize = 20;
pub(super) const MAX_FLOAT: usize = 5 * 1024;

struct IncrBy;

impl Operation for IncrBy {
    const OPCODE: u8 = 0x07;
    const NAME: &'static str = "INCRBY";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, i64);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _): Self::Arguments<'a>) -> u64 {
        meter.writes(key, MAX_INTEGER);
        STORE
    }
}

impl Write for IncrBy {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), by): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (number, deadline) = match db.get(key) {
            Some(old) => (parse_i64(old.string()?).ok_or(CommandError::NotInteger)?, old.deadline()),
            None => (0, 0),
        };
        let sum =
            number.checked_add(by).ok_or(CommandError::Text("ERR increment or decrement would overflow"))?;
        db.put(key, Value::String(Decimal::signed(sum).as_bytes()), deadline);
        db.notify(Classes::STRING, "incrby", key);
        reply::integer(out, sum);
        Ok(())
    }
}

struct IncrByFloat;

impl Operation for IncrByFloat {
    const OPCODE: u8 = 0x12;
    const NAME: &'static str = "INCRBYFLOAT";
    type Arguments<'a> = (Key<'a>, Extended);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _): Self::Arguments<'a>) -> u64 {
        let cost = 2 * STORE + copying(meter.len(key)).min(20_000);
        meter.writes(key, MAX_FLOAT);
        cost
    }
}

impl Write for IncrByFloat {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), by): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (number, deadline) = match db.get(key) {
            Some(old) => (Extended::parse(old.string()?).ok_or(CommandError::NotFloat)?, old.deadline()),
            None => (Extended::ZERO, 0),
        };
        let sum = number.plus(by).ok_or(CommandError::Text("ERR increment would produce NaN or Infinity"))?;
        let text = sum.to_text();
        db.put(key, Value::String(&text), deadline);
        db.notify(Classes::STRING, "incrbyfloat", key);
        reply::bulk(out, &text);
        Ok(())
    }
}

fn decrby(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, by): (_, i64) = Parser::new(args).take()?;
    IncrBy::encode((key, by.checked_neg().ok_or(CommandError::DecrementOverflow)?), space)
}
