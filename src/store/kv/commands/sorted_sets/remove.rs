//! ZREM, ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX: commands that remove members from a sorted set.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Bytes, BytesMut};

use super::interval::{By, Interval};
use super::ranges::SEARCH_AND_WALK;
use super::{MAX_JOINED, check_run};
use crate::command::{
    CommandError, CommandInfo, Group, KeyAccess, KeyPositions, Pack, WRITE, WRITE_FAST, command,
};
use crate::kv::encoding::meter::{reading, touching};
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::reply;
use crate::kv::store::{DbMut, Kind, SortedSetRef};

/// Builds the command spec of one of the ZREMRANGEBY commands.
const fn removing(name: &'static str, pack: Pack) -> CommandInfo {
    let row = command(name, 4, WRITE, KeyPositions::ONE, pack);
    row.using(KeyAccess::RW_DELETE).complexity(SEARCH_AND_WALK).from_level(1)
}

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("zrem", -3, WRITE_FAST, KeyPositions::ONE, positional::<ZRem>)
        .with_arguments("key member...").using(KeyAccess::RW_DELETE)
        .docs(Group::SortedSet, "1.2.0", "Remove members from a sorted set")
        .complexity("O(log(N)) for each member, where N is the size of the sorted set.")
        .from_level(1),
    removing("zremrangebylex", |args, space| zremrange(By::Name, args, space))
        .with_arguments("key min max")
        .docs(Group::SortedSet, "2.8.9", "Remove the members in a range of names"),
    removing("zremrangebyrank", |args, space| zremrange(By::Rank, args, space))
        .with_arguments("key start:int stop:int")
        .docs(Group::SortedSet, "2.0.0", "Remove the members in a range of ranks"),
    removing("zremrangebyscore", |args, space| zremrange(By::Score, args, space))
        .with_arguments("key min:float max:float")
        .docs(Group::SortedSet, "1.2.0", "Remove the members in a range of scores"),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::write::<ZRem>(), OperationSpec::write::<ZRemRange>()],
    #[cfg(test)]
    examples: &[
        "zrem k a b",
        "zremrangebylex k [a +",
        "zremrangebyrank k 0 -2",
        "zremrangebyscore k -inf (5",
    ],
};

struct ZRem;

impl Operation for ZRem {
    const OPCODE: u8 = 0x51;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZREM";
    const IS_BOUNDED: bool = true;
    type Arguments<'a> = (Key<'a>, List<'a, Blob<'a>>);

    fn cost<'a>(_: &mut Meter<'a>, (_, members): Self::Arguments<'a>) -> u64 {
        touching(members.len()) + reading(members.room())
    }

    fn may_join((_, members): Self::Arguments<'_>) -> bool {
        members.len() <= MAX_JOINED
    }
}

impl Write for ZRem {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), members): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        db.edit_sorted_set(key, |set| {
            let removed = members.filter_map(|Blob(member)| set.remove(member)).count();
            if removed > 0 {
                set.notify("zrem");
            }
            reply::count(out, removed);
        })
    }
}

struct ZRemRange;

impl Operation for ZRemRange {
    const OPCODE: u8 = 0x52;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZREMRANGEBYRANK";
    type Arguments<'a> = (Key<'a>, Interval<'a>);

    /// Charges for at most half of the set. If the range covers more than half, the store rebuilds the set's
    /// index from the remaining members instead of removing each member from it.
    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), interval): Self::Arguments<'a>) -> u64 {
        touching(interval.most_in(meter, key).min(meter.elements(key) / 2)).saturating_add(interval.cost())
    }

    fn words(arguments: Self::Arguments<'_>) -> Argv {
        arguments.words(Argv::of(match arguments.1.by() {
            By::Rank => Self::NAME,
            By::Score => "ZREMRANGEBYSCORE",
            By::Name => "ZREMRANGEBYLEX",
        }))
    }
}

impl Write for ZRemRange {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), interval): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        db.edit_sorted_set(key, |set| {
            let ranks = interval.ranks(set.view());
            reply::count(out, ranks.len());
            if !ranks.is_empty() {
                check_removal(command_limits, set.view(), ranks.clone())?;
                set.remove_ranks(ranks);
                set.notify(match interval.by() {
                    By::Rank => "zremrangebyrank",
                    By::Score => "zremrangebyscore",
                    By::Name => "zremrangebylex",
                });
            }
            Ok(())
        })?
    }

    fn footprint(
        meter: &Meter<'_>,
        (Key(key), interval): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        footprint_of_removal(meter, key, interval.most_in(meter, key), usual)
    }
}

/// Fails if removing the members at `ranks` would exceed the work limit. The store processes either the removed
/// members or the remaining members, whichever are fewer, so only those are counted.
fn check_removal(
    command_limits: CommandLimits,
    set: SortedSetRef<'_>,
    ranks: Range<usize>,
) -> Result<(), CommandError> {
    if ranks.len() <= set.len() / 2 {
        return check_run(command_limits, set, ranks);
    }
    command_limits.check_work(set.len() - ranks.len(), 0)?;
    check_run(command_limits, set, 0..ranks.start)?;
    check_run(command_limits, set, ranks.end..set.len())
}

/// Returns the footprint of removing `count` consecutive members. If they are more than half of the set, the
/// index is built again from the others.
pub(super) fn footprint_of_removal(
    meter: &Meter<'_>,
    key: &[u8],
    count: usize,
    usual: Footprint,
) -> Footprint {
    let left = meter.elements(key).saturating_sub(count);
    if count <= left {
        usual
    } else {
        Footprint { working: Footprint::building(Kind::SortedSet, left, 0).peak(), ..usual }
    }
}

/// Parses `ZREMRANGEBYRANK key start stop`, ZREMRANGEBYSCORE or ZREMRANGEBYLEX, depending on `by`.
fn zremrange(by: By, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    ZRemRange::encode((args.take()?, Interval::parse(by, &mut args)?), space)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{WRONGTYPE, client};

    #[test]
    fn zrem_and_zremrange_return_the_number_of_members_removed() {
        client().check(&[
            ("zadd z 4 d 5 e 6 f 7 g", ":4|"),
            ("zrem z a a x", ":1|"),
            ("zremrangebyrank z -1 99", ":1|"),
            ("zremrangebyscore z (2 4", ":2|"),
            ("zremrangebylex z (e +", ":1|"),
            ("zrange z 0 -1", "*2|$1|b|$1|e|"),
            ("zrem none a", ":0|"),
            ("zremrangebyrank none 0 -1", ":0|"),
            ("zremrangebyrank text 0 x", "-ERR value is not an integer or out of range|"),
            ("zremrangebyscore text 0 x", "-ERR min or max is not a float|"),
            ("zremrangebylex text - x", "-ERR min or max not valid string range item|"),
            ("zremrangebyrank text 1 0", WRONGTYPE),
            ("zrem text a", WRONGTYPE),
        ]);
    }

    #[test]
    fn removing_the_last_sorted_set_member_deletes_the_key() {
        let mut client = client();
        client.say("zadd z 4 d");
        assert!(client.events_of("zrem z x").is_empty());
        assert!(client.events_of("zremrangebyscore z 8 9").is_empty());
        assert_eq!(client.events_of("zrem z a"), ["zrem z"]);
        assert_eq!(client.events_of("zremrangebyrank z 0 0"), ["zremrangebyrank z"]);
        assert_eq!(client.events_of("zremrangebyscore z 3 3"), ["zremrangebyscore z"]);
        assert_eq!(client.events_of("zremrangebylex z - +"), ["zremrangebylex z", "del z"]);
        client.check(&[("exists z", ":0|")]);
    }
}
