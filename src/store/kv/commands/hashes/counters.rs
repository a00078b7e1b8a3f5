//! HINCRBY and HINCRBYFLOAT: add a number to a hash field. The field keeps its TTL.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::get::returning;
use crate::command::{CommandError, CommandInfo, GROW_FAST, Group, KeyPositions, command};
use crate::kv::encoding::meter::{copying, touching};
use crate::kv::encoding::*;
use crate::kv::number::{Decimal, parse_i64};
use crate::kv::reply;
use crate::kv::store::DbMut;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("hincrby", 4, GROW_FAST, KeyPositions::ONE, positional::<HIncrBy>)
        .with_arguments("key field increment:int")
        .docs(Group::Hash, "2.0.0", "Add an integer to a field of a hash").from_level(1),
    command("hincrbyfloat", 4, GROW_FAST, KeyPositions::ONE, hincrbyfloat)
        .with_arguments("key field increment:float")
        .docs(Group::Hash, "2.6.0", "Add a floating-point number to a field of a hash").from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<HIncrBy>(), OperationSpec::growing::<HIncrByFloat>()],
    #[cfg(test)]
    examples: &["hincrby k a -5", "hincrbyfloat k a 1.50"],
};

/// The maximum lengths, in bytes, of the values that HINCRBY and HINCRBYFLOAT can store.
const MAX_INTEGER: usize = 20;
const MAX_FLOAT: usize = 5 * 1024;

struct HIncrBy;

impl Operation for HIncrBy {
    const OPCODE: u8 = 0x22;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HINCRBY";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Blob<'a>, i64);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), Blob(name), _): Self::Arguments<'a>) -> u64 {
        meter.adds(key, 1, name.len() + MAX_INTEGER);
        touching(1) + copying(name.len())
    }
}

impl Write for HIncrBy {
    fn run(
        db: &mut DbMut<'_>,
        (Key(key), Blob(name), by): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        db.edit_hash(key, |hash| {
            let (number, deadline) =
                hash.view().get(name).map_or((Some(0), 0), |old| (parse_i64(old.value), old.deadline));
            let number = number.ok_or(CommandError::Text("ERR hash value is not an integer"))?;
            let sum = number
                .checked_add(by)
                .ok_or(CommandError::Text("ERR increment or decrement would overflow"))?;
            hash.insert(name, Decimal::signed(sum).as_bytes(), deadline);
            hash.notify("hincrby");
            reply::integer(out, sum);
            Ok(())
        })?
    }
}

struct HIncrByFloat;

impl Operation for HIncrByFloat {
    const OPCODE: u8 = 0x23;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HINCRBYFLOAT";
    type Arguments<'a> = (Key<'a>, Blob<'a>, Extended);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), Blob(name), _): Self::Arguments<'a>) -> u64 {
        let parsing = returning(meter, key, 1).min(20_000);
        meter.adds(key, 1, name.len() + MAX_FLOAT);
        touching(1) + copying(name.len()) + parsing
    }
}

impl Write for HIncrByFloat {
    fn run(
        db: &mut DbMut<'_>,
        (Key(key), Blob(name), by): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        db.edit_hash(key, |hash| {
            let (number, deadline) = match hash.view().get(name) {
                Some(old) => (Extended::parse(old.value), old.deadline),
                None => (Some(Extended::ZERO), 0),
            };
            let number = number.ok_or(CommandError::Text("ERR hash value is not a float"))?;
            let sum =
                number.plus(by).ok_or(CommandError::Text("ERR increment would produce NaN or Infinity"))?;
            let text = sum.to_text();
            hash.insert(name, &text, deadline);
            hash.notify("hincrbyfloat");
            reply::bulk(out, &text);
            Ok(())
        })?
    }
}

/// Parses HINCRBYFLOAT. Unlike INCRBYFLOAT, this command rejects an infinite increment before it reads the key.
fn hincrbyfloat(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, name, by) = Parser::new(args).take()?;
    Extended::ZERO.plus(by).ok_or(CommandError::Text("ERR value is NaN or Infinity"))?;
    HIncrByFloat::encode((key, name, by), space)
}

#[cfg(test)]
mod tests {
    use crate::kv::commands::hashes::tests::client;

    #[test]
    fn hincrby_starts_missing_field_at_zero_and_keeps_an_existing_ttl() {
        let mut client = client();
        client.check(&[
            ("hincrby h b -5", ":-3|"),
            ("hincrbyfloat h b 0.5e1", "$1|2|"),
            ("hincrbyfloat h c 10.50", "$4|10.5|"),
            ("hincrby h d 7", ":7|"),
            ("httl h fields 3 b c d", "*3|:100|:-1|:-1|"),
        ]);
        assert_eq!(client.events_of("hincrby n a 0"), ["new n", "hincrby n"]);
        assert_eq!(client.events_of("hincrbyfloat n a 1"), ["hincrbyfloat n"]);
        client.tick(100_000, 0);
        client.check(&[("hincrby h b 1", ":1|"), ("httl h fields 1 b", "*1|:-1|")]);
    }

    #[test]
    fn hincrby_and_hincrbyfloat_return_the_same_errors_as_redis() {
        client().check(&[
            ("hset h text x huge inf", ":2|"),
            ("hincrby string a x", "-ERR value is not an integer or out of range|"),
            ("hincrby h text 1", "-ERR hash value is not an integer|"),
            ("hincrby h a 9223372036854775807", "-ERR increment or decrement would overflow|"),
            ("hincrbyfloat string a nan", "-ERR value is not a valid float|"),
            ("hincrbyfloat string a -inf", "-ERR value is NaN or Infinity|"),
            ("hincrbyfloat h text 1", "-ERR hash value is not a float|"),
            ("hincrbyfloat h huge 1", "-ERR increment would produce NaN or Infinity|"),
            ("hmget h a b text huge", "*4|$1|1|$1|2|$1|x|$3|inf|"),
        ]);
    }
}
