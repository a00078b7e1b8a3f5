//! LPOP, RPOP and LMPOP, and their blocking forms BLPOP, BRPOP and BLMPOP.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::end::{End, at_least, bytes_of, saturated};
use crate::command::TimeoutAt::{First, Last};
use crate::command::{
    CommandError, CommandInfo, Group, KeyAccess, KeyPositions, KeySpec, Pack, WRITE_FAST, command,
};
use crate::kv::commands::collections::check_popped;
use crate::kv::encoding::meter::{FIND, copying, touching, walking};
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::store::{Db, DbMut, Kind, ListMut};
use crate::kv::{Returns, blocking, reply};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("blmpop", -5, &["write", "blocking", "movablekeys"], KeyPositions::NONE, blmpop)
        .with_arguments("timeout:float numkeys:int key... (LEFT|RIGHT) [COUNT count:int]")
        .with_key_specs(&[KeySpec::new(
            KeyPositions { first: 3, are_counted: true, ..KeyPositions::ALL },
            KeyAccess::RW_ACCESS_DELETE,
        )])
        .docs(Group::List, "7.0.0", "LMPOP, which waits until one of the lists has an element")
        .complexity("O(K + log N + M) for K keys and M returned elements.")
        .by_protocol().blocking(First).from_level(1),
    blocking::pop("blpop", &["write", "blocking"], |args, space| bpop(End::Left, args, space))
        .docs(Group::List, "2.0.0", "Wait until one of the lists has an element, and pop it at the left end"),
    blocking::pop("brpop", &["write", "blocking"], |args, space| bpop(End::Right, args, space))
        .docs(Group::List, "2.0.0", "Wait until one of the lists has an element, and pop it at the right end"),
    command("lmpop", -4, &["write", "movablekeys"], KeyPositions::NONE, lmpop)
        .with_arguments("numkeys:int key... (LEFT|RIGHT) [COUNT count:int]")
        .with_key_specs(&[KeySpec::new(
            KeyPositions { first: 2, are_counted: true, ..KeyPositions::ALL },
            KeyAccess::RW_ACCESS_DELETE,
        )])
        .docs(Group::List, "7.0.0", "Remove and return elements of the first list that has any")
        .complexity("O(K + log N + M) for K keys and M returned elements.")
        .by_protocol()
        .from_level(1),
    row("lpop", |args, space| pop(End::Left, args, space))
        .docs(Group::List, "1.0.0", "Remove and return elements at the left end of a list"),
    row("rpop", |args, space| pop(End::Right, args, space))
        .docs(Group::List, "1.0.0", "Remove and return elements at the right end of a list"),
];

const fn row(name: &'static str, pack: Pack) -> CommandInfo {
    command(name, -2, WRITE_FAST, KeyPositions::ONE, pack)
        .with_arguments("key [count:int]")
        .using(KeyAccess::RW_ACCESS_DELETE)
        .complexity("O(log N + M) for M returned elements.")
        .by_protocol()
        .from_level(1)
}

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::write::<Pop>(),
        OperationSpec::write::<PopMany>(),
        OperationSpec::write::<PopFirst>().blocking::<PopFirst>(),
    ],
    #[cfg(test)]
    examples: &[
        "lmpop 2 a b left",
        "lmpop 1 a right count 3",
        "lpop k",
        "lpop k 0",
        "rpop k",
        "rpop k 2",
        "blmpop 0 1 a left",
        "blpop a b 1",
        "brpop a 0",
    ],
};

/// Returns whether `packed` is an LPOP or RPOP without a count. Such a pop may be part of a pipeline even
/// though its reply can be long, so the pipeline must limit the total size of these replies.
pub(in crate::kv) fn is_pop(packed: &[u8]) -> bool {
    packed.first() == Some(&Pop::OPCODE)
}

/// LPOP or RPOP without a count, which returns a single element.
struct Pop;

impl Operation for Pop {
    const OPCODE: u8 = 0x2b;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LPOP";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (End, Key<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, key): Self::Arguments<'a>) -> u64 {
        cost_of_many(meter, key, 1)
    }

    fn work(_: Db<'_>, _: &[u8]) -> u64 {
        touching(1)
    }

    fn words((end, key): Self::Arguments<'_>) -> Argv {
        key.words(Argv::of(end.choose("LPOP", "RPOP")))
    }

    fn returns(_: &[u8]) -> Returns {
        Returns::Element
    }
}

impl Write for Pop {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (end, Key(key)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        db.edit_list(key, |list| {
            reply::bulk_or_null(out, end.peek(list.view()));
            end.remove(list, 1);
        })
    }

    fn footprint(meter: &Meter<'_>, (_, Key(key)): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.returning(meter, key, 1).copying(0)
    }
}

/// Pops at most `count` elements, and appends them to `out` as an array. Removes nothing if the reply would be
/// too long.
fn pop_many(
    command_limits: CommandLimits,
    list: &mut ListMut<'_, '_>,
    end: End,
    count: u64,
    out: &mut Vec<u8>,
) -> Replied {
    let count = saturated(count).min(list.len());
    command_limits.check_work(count, 0)?;
    let start = out.len();
    reply::array(out, count);
    for element in end.walk(list.view(), count) {
        reply::bulk(out, element);
        check_popped(command_limits, out, start)?;
    }
    end.remove(list, count);
    Ok(())
}

fn cost_of_many(meter: &Meter<'_>, Key(key): Key<'_>, count: u64) -> u64 {
    let count = saturated(count).min(meter.elements(key));
    touching(1) + walking(count) + copying(bytes_of(meter, key, count))
}

/// LPOP or RPOP with a count, which returns an array.
struct PopMany;

impl Operation for PopMany {
    const OPCODE: u8 = 0x2c;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LPOP";
    type Arguments<'a> = (End, Key<'a>, u64);

    fn cost<'a>(meter: &mut Meter<'a>, (_, key, count): Self::Arguments<'a>) -> u64 {
        cost_of_many(meter, key, count)
    }

    fn words((end, key, count): Self::Arguments<'_>) -> Argv {
        Pop::words((end, key)).unsigned(count)
    }

    fn returns(packed: &[u8]) -> Returns {
        whole::<Self>(packed).map_or(Returns::Status, |(.., count)| Returns::of_count(count))
    }
}

impl Write for PopMany {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (end, Key(key), count): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let protocol = db.protocol();
        db.edit_list(key, |list| {
            if list.len() == 0 {
                reply::null_array(out, protocol);
                return Ok(());
            }
            pop_many(command_limits, list, end, count, out)
        })?
    }

    fn footprint(
        meter: &Meter<'_>,
        (_, Key(key), count): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        usual.returning(meter, key, saturated(count)).copying(0)
    }
}

/// LMPOP, BLMPOP, BLPOP and BRPOP, which pop from the first of several lists that exists. A count of 0 encodes
/// BLPOP and BRPOP, which return one element that is not wrapped in an array.
struct PopFirst;

impl Operation for PopFirst {
    const OPCODE: u8 = 0x2d;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LMPOP";
    type Arguments<'a> = (End, u64, Keys<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, count, keys): Self::Arguments<'a>) -> u64 {
        keys.len() as u64 * FIND + keys.map(|key| cost_of_many(meter, key, count.max(1))).max().unwrap_or(0)
    }

    fn words((end, count, keys): Self::Arguments<'_>) -> Argv {
        if count == 0 {
            return keys.words(Argv::of(end.choose("BLPOP", "BRPOP"))).unsigned(0);
        }
        (keys.len() as u64, keys, end).words(Argv::of(Self::NAME)).and(b"COUNT").unsigned(count)
    }

    fn returns(packed: &[u8]) -> Returns {
        whole::<Self>(packed).map_or(Returns::Status, |(_, count, _)| Returns::of_count(count))
    }
}

impl Write for PopFirst {
    /// Pops from the first key that exists. A key of another type causes `WRONGTYPE` only if no existing list
    /// comes before it.
    fn run(db: &mut DbMut<'_>, (end, count, mut keys): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let Some(Key(key)) = keys.find(|Key(key)| db.get(key).is_some()) else {
            reply::null_array(out, db.protocol());
            return Ok(());
        };
        reply::array(out, 2);
        reply::bulk(out, key);
        if count == 0 {
            return Pop::run(db, (end, Key(key)), out);
        }
        db.edit_list(key, |list| pop_many(command_limits, list, end, count, out))?
    }

    fn footprint(meter: &Meter<'_>, (_, count, keys): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.returning(meter, meter.first_filled(keys), saturated(count.max(1))).copying(0)
    }
}

impl Blocks for PopFirst {
    fn is_ready(db: Db<'_>, (.., keys): Self::Arguments<'_>, is_new: bool) -> bool {
        blocking::has_any(db, keys, Kind::List, is_new)
    }

    fn awaits((.., keys): Self::Arguments<'_>, visit: Awaited<'_>) {
        keys.for_each(|Key(key)| visit(key, Kind::List as u64));
    }
}

/// Parses `BLPOP key [key …] timeout`, or BRPOP with the same arguments.
fn bpop(end: End, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    blocking::pack(Last, args, |args| PopFirst::encode((end, 0, Parser::new(args).take()?), space))
}

fn blmpop(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    blocking::pack(First, args, |args| lmpop(args, space))
}

/// Parses `LPOP key [count]`, or RPOP with the same arguments.
fn pop(end: End, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    match args.len() {
        0 => Pop::encode((end, key), space),
        1 => {
            let count = at_least(&mut args, 0, "ERR value is out of range, must be positive")?;
            PopMany::encode((end, key, count), space)
        }
        _ => Err(CommandError::Arity(end.choose("lpop", "rpop"))),
    }
}

/// Parses `LMPOP numkeys key [key …] LEFT | RIGHT [COUNT count]`.
fn lmpop(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let len = at_least(&mut args, 1, "ERR numkeys should be greater than 0")?;
    let keys = args.split_off(saturated(len)).ok_or(CommandError::Syntax)?.take()?;
    let end = args.take()?;
    let count =
        if args.flag("COUNT") { at_least(&mut args, 1, "ERR count should be greater than 0")? } else { 1 };
    args.end()?;
    PopFirst::encode((end, count, keys), space)
}

#[cfg(test)]
mod tests {

    use crate::kv::commands::lists::tests::{SYNTAX, WRONG_TYPE, client};
    use crate::kv::tests::packed;
    use crate::replica::StateMachine;

    #[test]
    fn lpop_and_rpop_with_a_count_reply_with_an_array() {
        client().check(&[
            ("rpush k a b c d e f g", ":7|"),
            ("lpop k", "$1|a|"),
            ("rpop k", "$1|g|"),
            ("lpop k 0", "*0|"),
            ("lpop k 1", "*1|$1|b|"),
            ("rpop k 2", "*2|$1|f|$1|e|"),
            ("lpop k 9223372036854775807", "*2|$1|c|$1|d|"),
            ("exists k", ":0|"),
            ("lpop k", "_|"),
            ("lpop k 0", "_|"),
        ]);
    }

    #[test]
    fn lmpop_pops_from_the_first_key_that_exists() {
        client().check(&[
            ("rpush k a b c", ":3|"),
            ("lmpop 3 none string k left", WRONG_TYPE),
            ("lmpop 3 none k string left", "*2|$1|k|*1|$1|a|"),
            ("lmpop 1 k RIGHT count 5", "*2|$1|k|*2|$1|c|$1|b|"),
            ("lmpop 2 none k left", "_|"),
        ]);
    }

    #[test]
    fn invalid_arguments_are_reported_before_wrongtype() {
        client().check(&[
            ("rpop string x 2", "-ERR wrong number of arguments for 'rpop' command|"),
            ("lpop string x", "-ERR value is out of range, must be positive|"),
            ("lpop string -1", "-ERR value is out of range, must be positive|"),
            ("lpop string 0", WRONG_TYPE),
            ("lpop string", WRONG_TYPE),
            ("lmpop 0 string left", "-ERR numkeys should be greater than 0|"),
            ("lmpop 2 string left", SYNTAX),
            ("lmpop 9223372036854775807 string left", SYNTAX),
            ("lmpop 1 string up count 0", SYNTAX),
            ("lmpop 1 string left count 0", "-ERR count should be greater than 0|"),
            ("lmpop 1 string left count", SYNTAX),
            ("lmpop 1 string left count 1 count x", SYNTAX),
        ]);
    }

    #[test]
    fn list_pop_publishes_one_event_only_if_it_removes_elements() {
        let mut client = client();
        client.say("rpush k a b c d");
        assert!(client.events_of("lpop k 0").is_empty());
        assert_eq!(client.events_of("rpop k 2"), ["rpop k"]);
        assert_eq!(client.events_of("lmpop 1 k left"), ["lpop k"]);
        assert_eq!(client.events_of("lpop k"), ["lpop k", "del k"]);
        assert!(client.events_of("lpop k").is_empty());
    }

    #[test]
    fn list_pop_removes_nothing_if_its_reply_would_be_too_long() {
        let mut client = client();
        client.say(&format!("rpush k{}", format!(" {}", "x".repeat(1 << 20)).repeat(16)));
        let (digest, refusal) =
            (client.store.digest(), format!("-{}|", crate::kv::commands::collections::POPS_TOO_MUCH));
        client.check(&[("lpop k 16", &refusal), ("lmpop 1 k right count 99", &refusal)]);
        assert_eq!(client.store.digest(), digest);
        assert!(client.say("rpop k 15").starts_with("*15|"));
    }

    #[test]
    fn pipeline_refuses_further_pops_once_its_replies_are_too_long() {
        let (mut client, long) = (client(), "x".repeat(5 << 20));
        client.say(&format!("rpush k {long} {long} a"));
        let commands = ["lpop k", "lpop k", "rpop k", "rpush k b"].map(packed);
        let (joined, mut out) =
            (crate::kv::pipeline(&commands, &mut bytes::BytesMut::new()), long.into_bytes());
        client.store.apply(crate::replica::Context::at(9, client.ms), &joined, &mut out);
        assert!(out.len() > 15 << 20 && out.ends_with(b"not done: send it again\r\n:2\r\n"));
        client.check(&[("lrange k 0 -1", "*2|$1|a|$1|b|")]);
    }

    #[test]
    fn list_commands_encode_to_the_expected_bytes() {
        assert_eq!(&packed("rpop k")[..], b"\x2b\x01\x01k");
        assert_eq!(&packed("lpop k 3")[..], b"\x2c\x00\x01k\x03");
        assert_eq!(&packed("lmpop 2 a b right")[..], b"\x2d\x01\x01\x01a\x01b");
    }
}
