//! HKEYS, HVALS, HGETALL and HSCAN: commands that list the fields of a hash.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::refusal::refuse;
use crate::command::{CommandError, CommandInfo, Group, KeyPositions, READ, command};
use crate::kv::collections::scan::Page;
use crate::kv::collections::{Form, Listing, Lists};
use crate::kv::encoding::meter::{copying, walking};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Db, Kind};

const BY_SIZE: &str = "O(N) for a hash of N fields.";

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("hgetall", 2, READ, KeyPositions::ONE, |args, space| all(Part::Both, args, space))
        .with_arguments("key")
        .docs(Group::Hash, "2.0.0", "List the fields of a hash with their values")
        .complexity(BY_SIZE).from_level(1),
    command("hkeys", 2, READ, KeyPositions::ONE, |args, space| all(Part::Names, args, space))
        .with_arguments("key")
        .docs(Group::Hash, "2.0.0", "List the fields of a hash")
        .complexity(BY_SIZE).from_level(1),
    command("hscan", -3, READ, KeyPositions::ONE, hscan)
        .with_arguments("key cursor:int [MATCH pattern:pattern] [COUNT count:int] [NOVALUES]")
        .docs(Group::Hash, "2.8.0", "List the fields of a hash page by page")
        .complexity("O(COUNT) for every call. O(N) for a complete iteration.").from_level(1),
    command("hvals", 2, READ, KeyPositions::ONE, |args, space| all(Part::Values, args, space))
        .with_arguments("key")
        .docs(Group::Hash, "2.0.0", "List the values of a hash")
        .complexity(BY_SIZE).from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[Row::listing::<All>(), Row::read::<HScan>()],
    #[cfg(test)]
    examples: &["hgetall k", "hkeys k", "hvals k", "hscan k 0", "hscan k 7 match a* count 3 novalues"],
};

/// What a reply has of each field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Both = 0,
    Names = 1,
    Values = 2,
}

impl Byte for Part {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Both, Self::Names, Self::Values].get(usize::from(byte)).copied()
    }

    fn show(self, words: Words) -> Words {
        words
    }
}

/// HGETALL, HKEYS and HVALS.
struct All;

impl Operation for All {
    const OPCODE: u8 = 0xa6;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HGETALL";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Part);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _): Self::Arguments<'a>) -> u64 {
        walking(meter.elements(key)) + copying(meter.size(key))
    }

    fn words((key, part): Self::Arguments<'_>) -> Words {
        key.words(Words::of(match part {
            Part::Both => Self::NAME,
            Part::Names => "HKEYS",
            Part::Values => "HVALS",
        }))
    }
}

impl Lists for All {
    fn list<'d>(db: Db<'d>, (Key(key), part): Self::Arguments<'_>) -> Result<Listing<'d>, CommandError> {
        let form = match part {
            Part::Both => Form::Map,
            Part::Names => Form::Names,
            Part::Values => Form::Values,
        };
        Ok(Listing::new(db.collection(key, Kind::Hash)?, form))
    }
}

fn all(part: Part, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    All::encode((Parser::new(args).take()?, part), space)
}

struct HScan;

impl Operation for HScan {
    const OPCODE: u8 = 0xa7;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HSCAN";
    /// The flag is NOVALUES.
    type Arguments<'a> = (Key<'a>, Page<'a>, bool);

    fn cost<'a>(_: &mut Meter<'a>, (_, page, _): Self::Arguments<'a>) -> u64 {
        page.cost()
    }

    fn words((key, page, omits_values): Self::Arguments<'_>) -> Words {
        (key, page).words(Words::of(Self::NAME)).flag(omits_values, "NOVALUES")
    }
}

impl Read for HScan {
    fn run(db: Db<'_>, (Key(key), page, omits_values): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let hash = db.hash(key)?;
        let width = if omits_values { 1 } else { 2 };
        page.reply(
            out,
            width,
            |cursor, count, visit| hash.scan(cursor, count, visit),
            |out, field| [field.name, field.value][..width].iter().for_each(|part| reply::bulk(out, part)),
        )
    }
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`
fn hscan(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    match Page::parse(&mut args, Some("NOVALUES")) {
        Ok((page, omits_values)) => HScan::encode((key, page, omits_values), space),
        Err(error @ (CommandError::Syntax | CommandError::NotInteger)) => refuse(key, &error, true, space),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use crate::kv::hashes::tests::{client, plain};

    #[test]
    fn a_small_hash_lists_its_fields_in_order_of_arrival() {
        plain().check(&[
            ("hset h 0 z a y", ":1|"),
            ("hgetall h", "%3|$1|a|$1|y|$1|b|$1|2|$1|0|$1|z|"),
            ("hkeys h", "*3|$1|a|$1|b|$1|0|"),
            ("hvals h", "*3|$1|y|$1|2|$1|z|"),
            ("hgetall none", "%0|"),
            ("hkeys none", "*0|"),
        ]);
    }

    #[test]
    fn expired_fields_are_not_listed() {
        let mut client = client();
        client.tick(100_000, 0);
        client.check(&[
            ("hgetall h", "%1|$1|a|$1|1|"),
            ("hkeys h", "*1|$1|a|"),
            ("hvals h", "*1|$1|1|"),
            ("hscan h 0 novalues", "*2|$1|0|*1|$1|a|"),
        ]);
    }

    #[test]
    fn a_small_hash_is_one_page() {
        plain().check(&[
            ("hscan h 7 count 1", "*2|$1|0|*4|$1|a|$1|1|$1|b|$1|2|"),
            ("hscan h 0 match b*", "*2|$1|0|*2|$1|b|$1|2|"),
            ("hscan h 0 NOVALUES match a", "*2|$1|0|*1|$1|a|"),
            ("hscan h 0 match 1", "*2|$1|0|*0|"),
            ("hscan none 5", "*2|$1|0|*0|"),
            ("hscan string x", "-ERR invalid cursor|"),
            ("hscan h 0 count 0", "-ERR syntax error|"),
            ("hscan h 0 type hash", "-ERR syntax error|"),
        ]);
    }
}
