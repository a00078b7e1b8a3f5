//! ZPOPMIN, ZPOPMAX and ZMPOP, and their blocking forms. All are encoded as one operation, and differ in the
//! shape of the reply.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::check_run;
use super::remove::footprint_of_removal;
use crate::command::TimeoutAt::{First, Last};
use crate::command::{
    CommandError, CommandInfo, Group, KeyAccess, KeyPositions, KeySpec, WRITE_FAST, command,
};
use crate::kv::commands::collections::{Form, check_popped};
use crate::kv::encoding::meter::{FIND, touching};
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::reply::{self, Protocol};
use crate::kv::store::{Db, DbMut, Kind, SortedSetMut};
use crate::kv::{Returns, blocking};

const COMPLEXITY: &str = "O(log(N)) for each member, where N is the size of the sorted set.";

const BLOCKING: &[&str] = &["write", "blocking", "fast"];

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("bzmpop", -5, &["write", "blocking", "movablekeys"], KeyPositions::NONE, bzmpop)
        .with_arguments("timeout:float numkeys:int key... (MIN|MAX) [COUNT count:int]")
        .with_key_specs(&[KeySpec::new(super::counted(3), KeyAccess::RW_ACCESS_DELETE)])
        .docs(Group::SortedSet, "7.0.0", "ZMPOP, which waits until one of the sorted sets has a member")
        .complexity(COMPLEXITY).by_protocol().blocking(First).from_level(1),
    blocking::pop("bzpopmax", BLOCKING, |args, space| bzpop(End::Max, args, space))
        .docs(Group::SortedSet, "5.0.0", "Wait until one of the sorted sets has a member, and pop the highest"),
    blocking::pop("bzpopmin", BLOCKING, |args, space| bzpop(End::Min, args, space))
        .docs(Group::SortedSet, "5.0.0", "Wait until one of the sorted sets has a member, and pop the lowest"),
    command("zmpop", -4, &["write", "movablekeys"], KeyPositions::NONE, zmpop)
        .with_arguments("numkeys:int key... (MIN|MAX) [COUNT count:int]")
        .with_key_specs(&[KeySpec::new(super::counted(2), KeyAccess::RW_ACCESS_DELETE)])
        .docs(Group::SortedSet, "7.0.0", "Remove and return members of the first sorted set that exists")
        .complexity(COMPLEXITY).by_protocol().from_level(1),
    command("zpopmax", -2, WRITE_FAST, KeyPositions::ONE, |args, space| zpop(End::Max, args, space))
        .with_arguments("key [count:int]").using(KeyAccess::RW_ACCESS_DELETE)
        .docs(Group::SortedSet, "5.0.0", "Remove and return the members with the highest scores")
        .complexity(COMPLEXITY).by_protocol().from_level(1),
    command("zpopmin", -2, WRITE_FAST, KeyPositions::ONE, |args, space| zpop(End::Min, args, space))
        .with_arguments("key [count:int]").using(KeyAccess::RW_ACCESS_DELETE)
        .docs(Group::SortedSet, "5.0.0", "Remove and return the members with the lowest scores")
        .complexity(COMPLEXITY).by_protocol().from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::write::<ZPop>().blocking::<ZPop>()],
    #[cfg(test)]
    examples: &[
        "zmpop 2 a b min",
        "zmpop 1 a max count 3",
        "zpopmax k",
        "zpopmin k 1",
        "zpopmin k 0",
        "bzmpop 0 1 a min",
        "bzpopmax a b 1",
        "bzpopmin a 0",
    ],
};

/// Whether to pop the members with the lowest or the highest scores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Min = 0,
    Max = 1,
}

impl End {
    const NAMES: [(&str, Self); 2] = [("MIN", Self::Min), ("MAX", Self::Max)];
}

impl Byte for End {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::NAMES.get(usize::from(byte)).map(|&(_, end)| end)
    }

    fn show(self, argv: Argv) -> Argv {
        argv.and(Self::NAMES[self as usize].0.as_bytes())
    }
}

/// The shape of the reply, which depends on the pop command that the client sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// A single member and its score, for ZPOPMIN and ZPOPMAX without a count.
    Single = 0,
    /// An array of members with their scores, for ZPOPMIN and ZPOPMAX with a count.
    Pairs = 1,
    /// The key, followed by an array of member-score pairs, for ZMPOP and BZMPOP.
    Keyed = 2,
    /// The key, one member and its score, for BZPOPMIN and BZPOPMAX.
    Triple = 3,
}

impl Byte for Shape {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Single, Self::Pairs, Self::Keyed, Self::Triple].get(usize::from(byte)).copied()
    }

    fn show(self, argv: Argv) -> Argv {
        argv
    }
}

/// The operation behind all sorted-set pop commands. It pops members from the first of its keys that exists.
struct ZPop;

impl Operation for ZPop {
    const OPCODE: u8 = 0x53;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZMPOP";
    /// The shape of the reply, the end to pop from, the maximum number of members to pop, and the keys.
    type Arguments<'a> = (Shape, End, u64, Keys<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (.., count, keys): Self::Arguments<'a>) -> u64 {
        let largest = keys.map(|Key(key)| meter.elements(key)).max().unwrap_or(0);
        touching(at_most(count, largest)).saturating_add(keys.len() as u64 * FIND)
    }

    fn is_valid((shape, _, count, keys): Self::Arguments<'_>) -> bool {
        match shape {
            Shape::Single => keys.len() == 1 && count == 1,
            Shape::Pairs => keys.len() == 1,
            Shape::Keyed => count > 0,
            Shape::Triple => count == 1,
        }
    }

    fn words((shape, end, count, keys): Self::Arguments<'_>) -> Argv {
        let single = || keys.words(Argv::of(if end == End::Max { "ZPOPMAX" } else { "ZPOPMIN" }));
        match shape {
            Shape::Single => single(),
            Shape::Pairs => single().unsigned(count),
            Shape::Triple => {
                keys.words(Argv::of(if end == End::Max { "BZPOPMAX" } else { "BZPOPMIN" })).unsigned(0)
            }
            Shape::Keyed => {
                (keys.len() as u64, keys, end).words(Argv::of(Self::NAME)).and(b"COUNT").unsigned(count)
            }
        }
    }

    fn returns(packed: &[u8]) -> Returns {
        whole::<Self>(packed).map_or(Returns::Status, |(.., count, _)| Returns::of_count(count))
    }
}

impl Write for ZPop {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (shape, end, count, keys): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let protocol = db.protocol();
        // Member-score pairs are flat in the RESP2 layout and nested in the RESP3 layout. Only ZPOPMIN and
        // ZPOPMAX with a count follow the client's protocol. The other commands always use the same layout.
        let layout = match shape {
            Shape::Single | Shape::Triple => Protocol::Resp2,
            Shape::Pairs => protocol,
            Shape::Keyed => Protocol::Resp3,
        };
        for Key(key) in keys {
            if matches!(shape, Shape::Keyed | Shape::Triple) {
                if db.sorted_set(key)?.is_empty() {
                    continue;
                }
                reply::array(out, if shape == Shape::Triple { 3 } else { 2 });
                reply::bulk(out, key);
            }
            return db.edit_sorted_set(key, |set| {
                if shape != Shape::Triple {
                    Form::Scored(layout).write_head(at_most(count, set.len()), out);
                }
                pop(command_limits, set, end, count, layout, out)
            })?;
        }
        reply::null_array(out, protocol);
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (.., count, keys): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        let key = meter.first_filled(keys);
        let count = at_most(count, meter.elements(key));
        footprint_of_removal(meter, key, count, usual).returning(meter, key, count).replying(count, 0)
    }
}

impl Blocks for ZPop {
    fn is_ready(db: Db<'_>, (.., keys): Self::Arguments<'_>, is_new: bool) -> bool {
        blocking::has_any(db, keys, Kind::SortedSet, is_new)
    }

    fn awaits((.., keys): Self::Arguments<'_>, visit: Awaited<'_>) {
        keys.for_each(|Key(key)| visit(key, Kind::SortedSet as u64));
    }
}

fn at_most(count: u64, len: usize) -> usize {
    usize::try_from(count).map_or(len, |count| count.min(len))
}

/// Removes at most `count` members, and appends them with their scores to `out`, as flat (RESP2) or nested
/// (RESP3) pairs according to `layout`.
fn pop(
    command_limits: CommandLimits,
    set: &mut SortedSetMut<'_, '_>,
    end: End,
    count: u64,
    layout: Protocol,
    out: &mut Vec<u8>,
) -> Replied {
    let (view, count) = (set.view(), at_most(count, set.len()));
    let (ranks, event) = match end {
        End::Min => (0..count, "zpopmin"),
        End::Max => (view.len() - count..view.len(), "zpopmax"),
    };
    check_run(command_limits, view, ranks.clone())?;
    let (form, start) = (Form::Scored(layout), out.len());
    for member in view.walk(ranks.clone(), end == End::Max) {
        form.write(member, out);
        check_popped(command_limits, out, start)?;
    }
    if count > 0 {
        set.remove_ranks(ranks);
        set.notify(event);
    }
    Ok(())
}

/// Parses the next argument as an integer of at least `least`. Anything else fails with the message `error`.
fn at_least(least: u64, args: &mut Parser<'_>, error: &'static str) -> Result<u64, CommandError> {
    let number = args.take::<i64>().ok().and_then(|number| u64::try_from(number).ok());
    number.filter(|&number| number >= least).ok_or(CommandError::Text(error))
}

/// Parses `ZPOPMIN key [count]`, or ZPOPMAX with the same arguments.
fn zpop(end: End, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.split_off(1).ok_or(CommandError::Syntax)?.take()?;
    let (shape, count) = match args.len() {
        0 => (Shape::Single, 1),
        1 => (Shape::Pairs, at_least(0, &mut args, "ERR value is out of range, must be positive")?),
        _ => return Err(CommandError::Syntax),
    };
    ZPop::encode((shape, end, count, key), space)
}

/// Parses `BZPOPMIN key [key …] timeout`, or BZPOPMAX with the same arguments.
fn bzpop(end: End, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    blocking::pack(Last, args, |args| ZPop::encode((Shape::Triple, end, 1, Parser::new(args).take()?), space))
}

fn bzmpop(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    blocking::pack(First, args, |args| zmpop(args, space))
}

/// Parses `ZMPOP numkeys key [key …] MIN | MAX [COUNT count]`.
fn zmpop(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let keys = at_least(1, &mut args, "ERR numkeys should be greater than 0")?;
    let keys = args.split_off(at_most(keys, usize::MAX)).ok_or(CommandError::Syntax)?.take()?;
    let end = args.one_of(&End::NAMES).ok_or(CommandError::Syntax)?;
    let has_count = args.len() > 1 && args.flag("COUNT");
    let count = if has_count { at_least(1, &mut args, "ERR count should be greater than 0")? } else { 1 };
    args.end()?;
    ZPop::encode((Shape::Keyed, end, count, keys), space)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{WRONGTYPE, client, in_resp2};

    #[test]
    fn zpopmin_and_zpopmax_with_a_count_return_nested_pairs_in_resp3() {
        client().check(&[
            ("zpopmin z 0", "*0|"),
            ("zpopmin z", "*2|$1|a|,1|"),
            ("zpopmax z 9", "*2|*2|$1|c|,3|*2|$1|b|,2|"),
            ("zpopmax z", "*0|"),
            ("zpopmin z 2", "*0|"),
        ]);
        let mut client = client();
        assert_eq!(in_resp2(&mut client, "zpopmin z 2"), "*4|$1|a|,1|$1|b|,2|");
        assert_eq!(in_resp2(&mut client, "zmpop 1 z min"), "*2|$1|z|*1|*2|$1|c|,3|");
        assert_eq!(in_resp2(&mut client, "zmpop 1 z min"), "*-1|");
    }

    #[test]
    fn zmpop_pops_from_the_first_key_that_exists() {
        client().check(&[
            ("zmpop 3 none text z min", WRONGTYPE),
            ("zmpop 3 none z text max count 2", "*2|$1|z|*2|*2|$1|c|,3|*2|$1|b|,2|"),
            ("zmpop 2 none other min", "_|"),
        ]);
    }

    #[test]
    fn argument_errors_are_reported_in_the_same_order_as_in_redis() {
        client().check(&[
            ("zpopmin text x y", "-ERR syntax error|"),
            ("zpopmin text x", "-ERR value is out of range, must be positive|"),
            ("zpopmax text -1", "-ERR value is out of range, must be positive|"),
            ("zpopmax text 0", WRONGTYPE),
            ("zmpop 0 text min", "-ERR numkeys should be greater than 0|"),
            ("zmpop 2 text min", "-ERR syntax error|"),
            ("zmpop 1 text min count", "-ERR syntax error|"),
            ("zmpop 1 text min count 0 x", "-ERR count should be greater than 0|"),
            ("zmpop 1 text min count 1 count 1", "-ERR syntax error|"),
        ]);
    }

    #[test]
    fn sorted_set_pop_publishes_one_event_for_all_popped_members() {
        let mut client = client();
        assert!(client.events_of("zpopmin z 0").is_empty());
        assert_eq!(client.events_of("zpopmin z 2"), ["zpopmin z"]);
        assert_eq!(client.events_of("zmpop 2 none z max"), ["zpopmax z", "del z"]);
    }
}
