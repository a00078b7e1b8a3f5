//! Commands that read a range of a sorted set: ZRANGE and its older forms (such as ZRANGEBYSCORE), ZRANGESTORE,
//! ZCOUNT and ZLEXCOUNT.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Bytes, BytesMut};

use super::check_run;
use super::interval::{By, Interval, size};
use crate::command::{
    CommandError, CommandInfo, GROW, Group, KeyAccess, KeyPositions, KeySpec, Pack, READ, READ_FAST, command,
};
use crate::kv::commands::collections::{Form, Listing, Lists};
use crate::kv::encoding::meter::{combining, touching, walking};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, Kind, SortedSetRef};

const SEARCH: &str = "O(log(N)) where N is the size of the sorted set.";
pub(super) const SEARCH_AND_WALK: &str =
    "O(log(N)+M) where N is the size of the sorted set, and M the number of members in the range.";

/// Builds the command spec of a command that returns a range of members, such as ZRANGE.
const fn listing(name: &'static str, pack: Pack) -> CommandInfo {
    command(name, -4, READ, KeyPositions::ONE, pack).complexity(SEARCH_AND_WALK).by_protocol().from_level(1)
}

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("zcount", 4, READ_FAST, KeyPositions::ONE, |args, space| zcount(By::Score, args, space))
        .with_arguments("key min:float max:float")
        .docs(Group::SortedSet, "2.0.0", "Count the members in a range of scores")
        .complexity(SEARCH).from_level(1),
    command("zlexcount", 4, READ_FAST, KeyPositions::ONE, |args, space| zcount(By::Name, args, space))
        .with_arguments("key min max")
        .docs(Group::SortedSet, "2.8.9", "Count the members in a range of names")
        .complexity(SEARCH).from_level(1),
    listing("zrange", |args, space| zrange(None, args, space))
        .with_arguments("key start stop [BYSCORE|BYLEX] [REV] [LIMIT (offset:int count:int)] [WITHSCORES]")
        .docs(Group::SortedSet, "1.2.0", "Return the members in a range of ranks, scores or names"),
    listing("zrangebylex", |args, space| zrange(Some((By::Name, false)), args, space))
        .with_arguments("key min max [LIMIT (offset:int count:int)]")
        .docs(Group::SortedSet, "2.8.9", "Return the members in a range of names"),
    listing("zrangebyscore", |args, space| zrange(Some((By::Score, false)), args, space))
        .with_arguments("key min:float max:float [WITHSCORES] [LIMIT (offset:int count:int)]")
        .docs(Group::SortedSet, "1.0.5", "Return the members in a range of scores"),
    command("zrangestore", -5, GROW, KeyPositions::TWO, zrangestore)
        .with_arguments("dst:key src:key min max [BYSCORE|BYLEX] [REV] [LIMIT (offset:int count:int)]")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::OW_UPDATE), KeySpec::at(2, KeyAccess::RO_ACCESS)])
        .docs(Group::SortedSet, "6.2.0", "Copy a range of a sorted set to a key")
        .complexity(SEARCH_AND_WALK).from_level(1),
    listing("zrevrange", |args, space| zrange(Some((By::Rank, true)), args, space))
        .with_arguments("key start:int stop:int [WITHSCORES]")
        .docs(Group::SortedSet, "1.2.0", "Return the members in a range of ranks, highest first"),
    listing("zrevrangebylex", |args, space| zrange(Some((By::Name, true)), args, space))
        .with_arguments("key max min [LIMIT (offset:int count:int)]")
        .docs(Group::SortedSet, "2.8.9", "Return the members in a range of names, highest first"),
    listing("zrevrangebyscore", |args, space| zrange(Some((By::Score, true)), args, space))
        .with_arguments("key max:float min:float [WITHSCORES] [LIMIT (offset:int count:int)]")
        .docs(Group::SortedSet, "2.2.0", "Return the members in a range of scores, highest first"),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<ZCount>(),
        OperationSpec::listing::<ZRange>(),
        OperationSpec::growing::<ZRangeStore>(),
    ],
    #[cfg(test)]
    examples: &[
        "zcount k (1 +inf",
        "zlexcount k - [b",
        "zrange k 0 -1 withscores",
        "zrange k 5 (1 byscore rev limit 1 2",
        "zrangebylex k (a + limit 2 -1",
        "zrangebyscore k -inf 0.5 withscores",
        "zrangestore d k [b [a bylex rev",
        "zrevrange k 0 9",
        "zrevrangebylex k + -",
        "zrevrangebyscore k 2 1",
    ],
};

const LIMIT_OF_RANKS: &str =
    "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
const SCORES_OF_NAMES: &str = "ERR syntax error, WITHSCORES not supported in combination with BYLEX";

/// The LIMIT offset and count that select the whole range. Used when the command has no LIMIT option.
const NO_LIMIT: (i64, i64) = (0, -1);

/// The maximum number of members that a ZRANGE may select and still be joined into a pipeline.
const MAX_JOINED_RANGE: usize = 128;

/// The members that a ZRANGE selects: an interval, together with the REV and LIMIT options.
#[derive(Debug, Clone, Copy)]
struct Selection<'a> {
    interval: Interval<'a>,
    is_reversed: bool,
    /// The offset and count of LIMIT. A negative offset selects nothing, and a negative count selects all
    /// members after the offset.
    limit: (i64, i64),
}

impl<'a> Selection<'a> {
    /// Parses the two bounds and the options, and also returns whether WITHSCORES was given. For an older
    /// command such as ZREVRANGEBYSCORE, `implied` holds the kind of range and the direction that its name
    /// implies.
    fn parse(
        mut args: Parser<'a>,
        implied: Option<(By, bool)>,
        may_have_scores: bool,
    ) -> Result<(Self, bool), CommandError> {
        let mut ends = args.split_off(2).ok_or(CommandError::Syntax)?;
        let (mut by, mut is_reversed) = implied.unzip();
        let (mut limit, mut has_scores) = (NO_LIMIT, false);
        while !args.is_empty() {
            if may_have_scores && args.flag("WITHSCORES") {
                has_scores = true;
            } else if args.len() > 2 && args.flag("LIMIT") {
                limit = args.take()?;
            } else if is_reversed.is_none() && args.flag("REV") {
                is_reversed = Some(true);
            } else {
                let named = args.one_of(&[("BYSCORE", By::Score), ("BYLEX", By::Name)]);
                by = Some(named.filter(|_| by.is_none()).ok_or(CommandError::Syntax)?);
            }
        }
        let (by, is_reversed) = (by.unwrap_or(By::Rank), is_reversed.unwrap_or(false));
        match by {
            By::Rank if limit.1 != NO_LIMIT.1 => return Err(CommandError::Text(LIMIT_OF_RANKS)),
            // Redis detects LIMIT only by a count other than -1. A range by rank therefore accepts
            // `LIMIT offset -1`, and ignores the offset.
            By::Rank => limit = NO_LIMIT,
            By::Name if has_scores => return Err(CommandError::Text(SCORES_OF_NAMES)),
            By::Name | By::Score => {}
        }
        let interval = Interval::parse(by, &mut ends)?.swapped_if(is_reversed);
        Ok((Self { interval, is_reversed, limit }, has_scores))
    }

    fn count(self) -> usize {
        usize::try_from(self.limit.1).unwrap_or(usize::MAX)
    }

    /// Returns the ranks of the selected members after applying REV and LIMIT. The ranks always count from the
    /// lowest score.
    fn ranks(self, set: SortedSetRef<'_>) -> Range<usize> {
        let mut all = self.interval.ranks(set);
        if self.is_reversed && self.interval.by() == By::Rank {
            all = set.len() - all.end..set.len() - all.start;
        }
        let skipped = if self.limit.0 < 0 { all.len() } else { size(self.limit.0).min(all.len()) };
        let len = self.count().min(all.len() - skipped);
        let start = if self.is_reversed { all.end - skipped - len } else { all.start + skipped };
        start..start + len
    }

    fn most_in(self, meter: &Meter<'_>, key: &[u8]) -> usize {
        self.interval.most_in(meter, key).min(self.count())
    }
}

impl<'a> Argument<'a> for Selection<'a> {
    fn check(self, longest: usize) -> Result<(), CommandError> {
        self.interval.check(longest)
    }

    fn room(self) -> usize {
        (self.interval, self.is_reversed, self.limit).room()
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        (self.interval, self.is_reversed, self.limit).pack(to)
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        let (interval, is_reversed, limit) = Argument::unpack(from)?;
        Some(Self { interval, is_reversed, limit })
    }

    fn words(self, argv: Argv) -> Argv {
        let by = self.interval.by();
        let argv = self.interval.swapped_if(self.is_reversed).words(argv);
        let argv = argv.flag(by == By::Score, "BYSCORE").flag(by == By::Name, "BYLEX");
        let argv = argv.flag(self.is_reversed, "REV");
        if self.limit == NO_LIMIT { argv } else { self.limit.words(argv.and(b"LIMIT")) }
    }
}

struct ZCount;

impl Operation for ZCount {
    const OPCODE: u8 = 0xd4;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZCOUNT";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Interval<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, interval): Self::Arguments<'a>) -> u64 {
        interval.cost()
    }

    fn is_valid((_, interval): Self::Arguments<'_>) -> bool {
        interval.by() != By::Rank
    }

    fn words(arguments: Self::Arguments<'_>) -> Argv {
        arguments.words(Argv::of(if arguments.1.by() == By::Name { "ZLEXCOUNT" } else { Self::NAME }))
    }
}

impl Read for ZCount {
    fn run(db: Db<'_>, (Key(key), interval): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        reply::count(out, interval.ranks(db.sorted_set(key)?).len());
        Ok(())
    }
}

struct ZRange;

impl Operation for ZRange {
    const OPCODE: u8 = 0xd5;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZRANGE";
    /// The key, the range with its options, and whether WITHSCORES was given.
    type Arguments<'a> = (Key<'a>, Selection<'a>, bool);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), selection, _): Self::Arguments<'a>) -> u64 {
        walking(selection.most_in(meter, key)).saturating_add(selection.interval.cost())
    }

    fn work(_: Db<'_>, _: &[u8]) -> u64 {
        touching(2)
    }

    fn words((key, selection, has_scores): Self::Arguments<'_>) -> Argv {
        (key, selection).words(Argv::of(Self::NAME)).flag(has_scores, "WITHSCORES")
    }

    fn may_join((_, selection, _): Self::Arguments<'_>) -> bool {
        selection.interval.most().min(selection.count()) <= MAX_JOINED_RANGE
    }
}

impl Lists for ZRange {
    fn list<'d>(db: Db<'d>, arguments: Self::Arguments<'_>) -> Result<Listing<'d>, CommandError> {
        let (Key(key), selection, has_scores) = arguments;
        let set = db.sorted_set(key)?;
        let form = if has_scores { Form::Scored(db.protocol()) } else { Form::Names };
        Ok(Listing::new(set.collection(), form).ranks(selection.ranks(set)).reversed(selection.is_reversed))
    }

    fn footprint(meter: &Meter<'_>, (Key(key), selection, has_scores): Self::Arguments<'_>) -> Footprint {
        Footprint::default().listing(meter, key, selection.most_in(meter, key), has_scores)
    }
}

struct ZRangeStore;

impl Operation for ZRangeStore {
    const OPCODE: u8 = 0x54;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZRANGESTORE";
    /// The destination key, the source key, and the range to copy.
    type Arguments<'a> = (Key<'a>, Key<'a>, Selection<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(to), Key(from), selection): Self::Arguments<'a>) -> u64 {
        let members = selection.most_in(meter, from);
        meter.adds(to, members, meter.size(from));
        combining(members).saturating_add(selection.interval.cost())
    }
}

impl Write for ZRangeStore {
    fn run(db: &mut DbMut<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (Key(to), Key(from), selection) = arguments;
        let set = db.sorted_set(from)?;
        let ranks = selection.ranks(set);
        check_run(db.command_limits(), set, ranks.clone())?;
        let built = db.build(Kind::SortedSet, set.walk(ranks, false).collect());
        reply::count(out, built.len());
        db.store(to, built, "zrangestore");
        Ok(())
    }

    fn footprint(
        meter: &Meter<'_>,
        (_, Key(from), selection): Self::Arguments<'_>,
        _: Footprint,
    ) -> Footprint {
        let members = selection.most_in(meter, from);
        Footprint::building(Kind::SortedSet, members, meter.bytes_of_elements(from, members))
    }
}

/// Parses `ZCOUNT key min max`, or ZLEXCOUNT with the same arguments.
fn zcount(by: By, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    ZCount::encode((args.take()?, Interval::parse(by, &mut args)?), space)
}

/// Parses `ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`, and the older
/// forms of ZRANGE.
fn zrange(implied: Option<(By, bool)>, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    let (selection, has_scores) = Selection::parse(args, implied, true)?;
    ZRange::encode((key, selection, has_scores), space)
}

/// Parses `ZRANGESTORE dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]`.
fn zrangestore(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let (to, from) = args.take()?;
    ZRangeStore::encode((to, from, Selection::parse(args, None, false)?.0), space)
}

#[cfg(test)]
mod tests {

    use super::super::tests::{WRONGTYPE, client, in_resp2};
    use super::*;

    #[test]
    fn zrange_ranks_count_from_the_highest_score_when_reversed() {
        let mut client = client();
        client.check(&[
            ("zrange z 1 -1", "*2|$1|b|$1|c|"),
            ("zrevrange z 1 99", "*2|$1|b|$1|a|"),
            ("zrange z -99 0 rev withscores", "*1|*2|$1|c|,3|"),
            ("zrange z 0 0 limit 1 -1", "*1|$1|a|"),
            ("zrevrange z 2 1", "*0|"),
            ("zrevrange z 7 9", "*0|"),
            ("zrange none 0 -1", "*0|"),
        ]);
        assert_eq!(in_resp2(&mut client, "zrange z 0 1 withscores"), "*4|$1|a|,1|$1|b|,2|");
    }

    #[test]
    fn score_and_lex_ranges_support_exclusive_bounds_and_limit() {
        client().check(&[
            ("zcount z (1 3", ":2|"),
            ("zcount z 3 1", ":0|"),
            ("zrangebyscore z -inf (3", "*2|$1|a|$1|b|"),
            ("zrevrangebyscore z +inf 1 limit 1 1", "*1|$1|b|"),
            ("zrange z 3 (1 byscore rev", "*2|$1|c|$1|b|"),
            ("zrangebyscore z 1 3 limit 2 -5", "*1|$1|c|"),
            ("zrangebyscore z 1 3 limit -1 5", "*0|"),
            ("zrangebyscore z 1 3 limit 0 0", "*0|"),
            ("zrangebylex z (a [c limit 0 1", "*1|$1|b|"),
            ("zadd z 0 a 0 b 0 c 0 ''", ":1|"),
            ("zlexcount z - +", ":4|"),
            ("zlexcount z + -", ":0|"),
            ("zlexcount z ( (c", ":2|"),
            ("zrevrangebylex z [b [", "*3|$1|b|$1|a|$0||"),
            ("zlexcount none [a [b", ":0|"),
        ]);
    }

    #[test]
    fn zrange_validates_options_then_bounds_then_the_key_type() {
        client().check(&[
            ("zrange text x y rev rev", "-ERR syntax error|"),
            ("zrange text x y byscore bylex", "-ERR syntax error|"),
            ("zrangebyscore text x y rev", "-ERR syntax error|"),
            ("zrevrange text x y byscore", "-ERR syntax error|"),
            ("zrangebyscore text x y limit 1", "-ERR syntax error|"),
            ("zrangestore d text x y withscores", "-ERR syntax error|"),
            ("zrangebyscore text x y limit 1 z", "-ERR value is not an integer or out of range|"),
            ("zrevrange text x y limit 0 1", &format!("-{LIMIT_OF_RANKS}|")),
            ("zrangebylex text x y withscores", &format!("-{SCORES_OF_NAMES}|")),
            ("zrange text 0 1.5", "-ERR value is not an integer or out of range|"),
            ("zcount text 0 nan", "-ERR min or max is not a float|"),
            ("zlexcount text -a +", "-ERR min or max not valid string range item|"),
            ("zrange text 1 0", WRONGTYPE),
            ("zcount text 1 0", WRONGTYPE),
            ("zrangestore z text 0 -1", WRONGTYPE),
            ("zcard z", ":3|"),
        ]);
    }

    #[test]
    fn zrangestore_replaces_the_destination_or_deletes_it_if_range_is_empty() {
        let mut client = client();
        client.say("expire text 100");
        assert_eq!(client.events_of("zrangestore text z 0 1 rev"), ["zrangestore text"]);
        client.check(&[("zrange text 0 -1 withscores", "*2|*2|$1|b|,2|*2|$1|c|,3|"), ("ttl text", ":-1|")]);
        assert_eq!(client.events_of("zrangestore d z 0 0"), ["new d", "zrangestore d"]);
        assert_eq!(client.events_of("zrangestore d none 0 -1"), ["del d"]);
        assert!(client.events_of("zrangestore d z 5 9 byscore").is_empty());
        client.check(&[("zrangestore z z (1 3 byscore limit 0 1", ":1|"), ("zrange z 0 -1", "*1|$1|b|")]);
    }
}
