//! LLEN, LINDEX, LSET, LRANGE and LTRIM: commands that find elements by their indexes.

use alloc::vec::Vec;

use super::end::{bytes_of, saturated};
use crate::command::{
    CommandError, CommandInfo, GROW, Group, KeyAccess, KeyPositions, READ, READ_FAST, WRITE, command,
};
use crate::kv::commands::collections::{Form, Listing, Lists, ranks};
use crate::kv::encoding::meter::{FIND, copying, touching, walking};
use crate::kv::encoding::*;
use crate::kv::number::parse_i64;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("lindex", 3, READ, KeyPositions::ONE, positional::<Get>)
        .with_arguments("key index:int")
        .docs(Group::List, "1.0.0", "Return the element at an index of a list")
        .complexity("O(log N)")
        .from_level(1),
    command("llen", 2, READ_FAST, KeyPositions::ONE, positional::<Len>)
        .with_arguments("key").using(KeyAccess::RO)
        .docs(Group::List, "1.0.0", "Return the number of elements in a list")
        .from_level(1),
    command("lrange", 4, READ, KeyPositions::ONE, positional::<Range>)
        .with_arguments("key start:int stop:int")
        .docs(Group::List, "1.0.0", "Return the elements between two indexes of a list")
        .complexity("O(log N + M) for M returned elements.")
        .from_level(1),
    command("lset", 4, GROW, KeyPositions::ONE, positional::<Set>)
        .with_arguments("key index:int element").using(KeyAccess::RW_UPDATE)
        .docs(Group::List, "1.0.0", "Replace the element at an index of a list")
        .complexity("O(log N)")
        .from_level(1),
    command("ltrim", 4, WRITE, KeyPositions::ONE, positional::<Trim>)
        .with_arguments("key start:int stop:int").using(KeyAccess::RW_DELETE)
        .docs(Group::List, "1.0.0", "Keep only the elements between two indexes of a list")
        .complexity("O(log N)")
        .from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<Len>(),
        OperationSpec::read::<Get>(),
        OperationSpec::listing::<Range>(),
        OperationSpec::growing::<Set>(),
        OperationSpec::write::<Trim>(),
    ],
    #[cfg(test)]
    examples: &["lindex k -1", "lindex k x", "llen k", "lrange k 0 -1", "lset k 2 v", "ltrim k 1 -2"],
};

/// The index argument of LINDEX and LSET, or `None` if the argument is not an integer. The error is deferred,
/// because Redis reports it only if the list exists.
#[derive(Clone, Copy)]
struct Index(Option<i64>);

impl Index {
    /// Converts the index to a position from the left end of a list of `len` elements. Returns `Ok(None)` if it
    /// is out of range, and an error if the argument was not an integer.
    fn within(self, len: usize) -> Result<Option<usize>, CommandError> {
        let index = self.0.ok_or(CommandError::NotInteger)?;
        let distance = saturated(index.unsigned_abs());
        Ok(if index < 0 { len.checked_sub(distance) } else { (distance < len).then_some(distance) })
    }
}

impl Parse<'_> for Index {
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        Ok(Self(parse_i64(args.word()?)))
    }
}

impl Argument<'_> for Index {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        self.0.into_iter().fold(self.0.is_some().pack(to), Packer::signed)
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        Some(Self(if bool::unpack(from)? { Some(from.signed()?) } else { None }))
    }

    fn words(self, argv: Argv) -> Argv {
        match self.0 {
            Some(index) => argv.signed(index),
            None => argv.and(b"?"),
        }
    }
}

struct Len;

impl Operation for Len {
    const OPCODE: u8 = 0xac;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LLEN";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Key<'a>) -> u64 {
        FIND
    }
}

impl Read for Len {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        reply::count(out, db.list(key)?.len());
        Ok(())
    }
}

struct Get;

impl Operation for Get {
    const OPCODE: u8 = 0xad;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LINDEX";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Index);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _): Self::Arguments<'a>) -> u64 {
        touching(1) + copying(bytes_of(meter, key, 1))
    }

    fn work(_: Db<'_>, _: &[u8]) -> u64 {
        touching(1)
    }
}

impl Read for Get {
    fn run(db: Db<'_>, (Key(key), index): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let list = db.list(key)?;
        let index = if list.is_empty() { None } else { index.within(list.len())? };
        reply::bulk_or_null(out, index.and_then(|index| list.get(index)));
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (Key(key), _): Self::Arguments<'_>) -> Footprint {
        Footprint::default().returning(meter, key, 1)
    }
}

struct Set;

impl Operation for Set {
    const OPCODE: u8 = 0x2f;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LSET";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Index, Blob<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _, Blob(element)): Self::Arguments<'a>) -> u64 {
        meter.adds(key, 0, element.len());
        touching(1) + copying(element.len())
    }
}

impl Write for Set {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (Key(key), index, Blob(element)): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        db.edit_list(key, |list| {
            if list.len() == 0 {
                return Err(CommandError::Text("ERR no such key"));
            }
            list.replace(
                index.within(list.len())?.ok_or(CommandError::Text("ERR index out of range"))?,
                element,
            );
            list.notify("lset");
            reply::ok(out);
            Ok(())
        })?
    }
}

struct Range;

impl Range {
    /// Returns the most elements that a range selects in a list of at most `len` elements.
    fn most(len: usize, start: i64, stop: i64) -> usize {
        // A range from a negative start to a non-negative stop, such as -5 to 9, can select more elements in a shorter
        // list, so count everything from index 0 to `stop`.
        ranks(if start < 0 && stop >= 0 { 0 } else { start }, stop, len).len()
    }
}

impl Operation for Range {
    const OPCODE: u8 = 0xae;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LRANGE";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, i64, i64);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), start, stop): Self::Arguments<'a>) -> u64 {
        let most = Self::most(meter.elements(key), start, stop);
        walking(most) + copying(bytes_of(meter, key, most))
    }

    /// Counts only the lookup. The remaining work is proportional to the size of the reply, which is accounted
    /// for separately.
    fn work(_: Db<'_>, _: &[u8]) -> u64 {
        touching(1)
    }
}

impl Lists for Range {
    fn list<'d>(
        db: Db<'d>,
        (Key(key), start, stop): Self::Arguments<'_>,
    ) -> Result<Listing<'d>, CommandError> {
        let list = db.list(key)?;
        Ok(Listing::new(list.collection(), Form::Names).ranks(ranks(start, stop, list.len())))
    }

    fn footprint(meter: &Meter<'_>, (Key(key), start, stop): Self::Arguments<'_>) -> Footprint {
        Footprint::default().returning(meter, key, Self::most(meter.elements(key), start, stop))
    }
}

struct Trim;

impl Operation for Trim {
    const OPCODE: u8 = 0x30;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LTRIM";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, i64, i64);

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        touching(2)
    }
}

impl Write for Trim {
    const PROLONGS: bool = false;

    /// Trims the list. As in Redis, the `ltrim` keyspace event is published even if no element is removed.
    fn run(db: &mut DbMut<'_>, (Key(key), start, stop): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        db.edit_list(key, |list| {
            if list.len() > 0 {
                let kept = ranks(start, stop, list.len());
                list.remove(kept.end..list.len());
                list.remove(0..kept.start);
                list.touch();
                list.notify("ltrim");
            }
            reply::ok(out);
        })
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.copying(0)
    }
}

#[cfg(test)]
mod tests {
    use crate::kv::commands::lists::tests::{NOT_INTEGER, WRONG_TYPE, client, elements};
    use crate::kv::tests::packed;

    #[test]
    fn negative_list_index_counts_from_the_right_end() {
        client().check(&[
            ("rpush k a b c", ":3|"),
            ("lindex k 2", "$1|c|"),
            ("lindex k -3", "$1|a|"),
            ("lindex k 3", "_|"),
            ("lindex k -9223372036854775808", "_|"),
            ("lset k -1 z", "+OK|"),
            ("lset k 3 z", "-ERR index out of range|"),
            ("lset k -4 z", "-ERR index out of range|"),
            ("lset k 4294967296 z", "-ERR index out of range|"),
            ("lset k -9223372036854775808 z", "-ERR index out of range|"),
            ("lrange k -2 9223372036854775807", "*2|$1|b|$1|z|"),
            ("lrange k -9223372036854775808 0", "*1|$1|a|"),
            ("lrange k 2 1", "*0|"),
            ("lrange k 0 -4", "*0|"),
            ("lrange none 0 -1", "*0|"),
            ("llen k", ":3|"),
            ("llen none", ":0|"),
        ]);
    }

    #[test]
    fn list_index_commands_check_key_and_index_in_a_fixed_order() {
        client().check(&[
            ("rpush k a", ":1|"),
            ("lindex none x", "_|"),
            ("lindex string x", WRONG_TYPE),
            ("lindex k x", NOT_INTEGER),
            ("lset none x v", "-ERR no such key|"),
            ("lset string x v", WRONG_TYPE),
            ("lset k x v", NOT_INTEGER),
            ("lrange string 0 x", NOT_INTEGER),
            ("lrange string 0 1", WRONG_TYPE),
            ("ltrim none x 1", NOT_INTEGER),
            ("ltrim string 0 1", WRONG_TYPE),
            ("llen string", WRONG_TYPE),
        ]);
    }

    #[test]
    fn ltrim_publishes_an_event_whenever_the_list_exists() {
        let mut client = client();
        client.say("rpush k a b c d");
        assert_eq!(client.events_of("lset k 1 z"), ["lset k"]);
        assert_eq!(client.events_of("ltrim k 0 -1"), ["ltrim k"]);
        assert_eq!(client.events_of("ltrim k 1 -2"), ["ltrim k"]);
        assert_eq!(elements(&mut client, "k"), "z c");
        assert_eq!(client.events_of("ltrim k 5 9"), ["ltrim k", "del k"]);
        assert!(client.events_of("ltrim k 0 -1").is_empty());
        client.check(&[("ltrim k 0 -1", "+OK|"), ("exists k", ":0|")]);
    }

    #[test]
    fn list_commands_encode_to_the_expected_bytes() {
        assert_eq!(&packed("llen k")[..], b"\xac\x01k");
        assert_eq!(&packed("lindex k -1")[..], b"\xad\x01k\x01\x01");
        assert_eq!(&packed("lset k x v")[..], b"\x2f\x01k\x00\x01v");
        assert_eq!(&packed("lrange k 1 -1")[..], b"\xae\x01k\x02\x01");
        assert_eq!(&packed("ltrim k 1 -1")[..], b"\x30\x01k\x02\x01");
    }
}
