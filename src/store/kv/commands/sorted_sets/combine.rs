//! ZUNION, ZINTER, ZDIFF, their STORE forms, and ZINTERCARD: their command specs, parser and encoding.
//! `algebra.rs` computes the results.

use alloc::vec::Vec;
use core::cmp::Ordering;

use bytes::{Bytes, BytesMut};

use super::algebra::{Aggregate, Source, bytes_for_combining, count_up_to, difference, intersection, union};
use super::interval::size;
use super::{counted, stored};
use crate::command::{
    CommandError, CommandInfo, GROW_COUNTED, Group, KeyAccess, KeyPositions, KeySpec, Pack, command,
};
use crate::kv::commands::collections::{Form, Score};
use crate::kv::encoding::meter::{FIND, STORE, combining, reading};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, Element, Kind};

/// Builds the command spec of a read-only command that returns its result, such as ZUNION.
const fn replying(name: &'static str, pack: Pack) -> CommandInfo {
    command(name, -3, &["readonly", "movablekeys"], KeyPositions::NONE, pack)
        .with_key_specs(const { &[KeySpec::new(counted(2), KeyAccess::RO_ACCESS)] })
        .from_level(1)
}

/// Builds the command spec of a command that stores its result in a key, such as ZUNIONSTORE.
const fn storing(name: &'static str, pack: Pack) -> CommandInfo {
    const KEYS: &[KeySpec] =
        &[KeySpec::at(1, KeyAccess::OW_UPDATE), KeySpec::new(counted(3), KeyAccess::RO_ACCESS)];
    command(name, -4, GROW_COUNTED, KeyPositions::ONE, pack).with_key_specs(KEYS).from_level(1)
}

const BY_FIRST: &str = "O(K*N*log(N)) for K inputs, where N is the size of the first.";
const BY_SMALLEST: &str = "O(K*N*log(N)) for K inputs, where N is the size of the smallest.";
const BY_ALL: &str = "O(N*log(N)) where N is the total size of the inputs.";

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    replying("zdiff", |args, space| combine(Operator::Difference, Goal::Reply, args, space))
        .with_arguments("numkeys:int key... [WITHSCORES]")
        .docs(Group::SortedSet, "6.2.0", "Return the members that only the first sorted set has")
        .complexity(BY_FIRST).by_protocol(),
    storing("zdiffstore", |args, space| combine(Operator::Difference, Goal::Store, args, space))
        .with_arguments("destination:key numkeys:int key...")
        .docs(Group::SortedSet, "6.2.0", "Store the members that only the first sorted set has")
        .complexity(BY_FIRST),
    replying("zinter", |args, space| combine(Operator::Intersection, Goal::Reply, args, space))
        .with_arguments("numkeys:int key... [WEIGHTS weight:int...] [AGGREGATE (SUM|MIN|MAX|COUNT)] [WITHSCORES]")
        .docs(Group::SortedSet, "6.2.0", "Return the intersection of sorted sets")
        .complexity(BY_SMALLEST).by_protocol(),
    replying("zintercard", |args, space| combine(Operator::Intersection, Goal::Count, args, space))
        .with_arguments("numkeys:int key... [LIMIT limit:int]")
        .docs(Group::SortedSet, "7.0.0", "Count the members in the intersection of sorted sets")
        .complexity(BY_SMALLEST),
    storing("zinterstore", |args, space| combine(Operator::Intersection, Goal::Store, args, space))
        .with_arguments("destination:key numkeys:int key... [WEIGHTS weight:int...] [AGGREGATE (SUM|MIN|MAX|COUNT)]")
        .docs(Group::SortedSet, "2.0.0", "Store the intersection of sorted sets")
        .complexity(BY_SMALLEST),
    replying("zunion", |args, space| combine(Operator::Union, Goal::Reply, args, space))
        .with_arguments("numkeys:int key... [WEIGHTS weight:int...] [AGGREGATE (SUM|MIN|MAX|COUNT)] [WITHSCORES]")
        .docs(Group::SortedSet, "6.2.0", "Return the union of sorted sets")
        .complexity(BY_ALL).by_protocol(),
    storing("zunionstore", |args, space| combine(Operator::Union, Goal::Store, args, space))
        .with_arguments("destination:key numkeys:int key... [WEIGHTS weight:int...] [AGGREGATE (SUM|MIN|MAX|COUNT)]")
        .docs(Group::SortedSet, "2.0.0", "Store the union of sorted sets")
        .complexity(BY_ALL),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<Combine>(),
        OperationSpec::read::<Combine>().extended::<Combine>(),
        OperationSpec::growing::<CombineAndStore>(),
        OperationSpec::growing::<CombineAndStore>().extended::<CombineAndStore>(),
        OperationSpec::read::<InterCard>(),
        OperationSpec::read::<Refuse>(),
    ],
    #[cfg(test)]
    examples: &[
        "zunion 1 a aggregate count",
        "zinterstore d 1 a aggregate count",
        "zdiff 2 a b withscores",
        "zdiffstore d 2 a b",
        "zinter 2 a b aggregate min",
        "zintercard 2 a b limit 5",
        "zinterstore d 1 a weights -inf",
        "zunion 2 a b weights 0.5 2 aggregate max withscores",
        "zunion 1 a weights x",
        "zunionstore d 2 a b",
    ],
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Union = 0,
    Intersection = 1,
    Difference = 2,
}

/// Whether a command returns the resulting members, stores them, or only counts them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    Reply,
    Store,
    Count,
}

const AGGREGATES: [(&str, Aggregate); 4] =
    [("SUM", Aggregate::Sum), ("MIN", Aggregate::Min), ("MAX", Aggregate::Max), ("COUNT", Aggregate::Count)];

/// The size of one packed weight, in bytes.
const WEIGHT: usize = size_of::<f64>();

/// A union, intersection or difference, with its input keys, weights and aggregate function. The packed form
/// ends with a list of keys, so a formula must be the last argument of an operation.
#[derive(Clone, Copy)]
struct Formula<'a> {
    operator: Operator,
    aggregate: Aggregate,
    /// The weights as little-endian `f64` values, one for each key. Empty if WEIGHTS was not given.
    weights: &'a [u8],
    keys: Keys<'a>,
}

impl Formula<'_> {
    fn weights(self) -> impl Iterator<Item = f64> {
        self.weights.as_chunks::<WEIGHT>().0.iter().map(|&bytes| f64::from_le_bytes(bytes))
    }

    fn evaluate(self, db: Db<'_>) -> Result<Vec<Element<'_>>, CommandError> {
        let command_limits = db.command_limits();
        let mut sources = open(db, self.keys, self.weights())?;
        sources.iter_mut().for_each(|it| it.ignores_scores = self.aggregate == Aggregate::Count);
        match self.operator {
            Operator::Union => union(command_limits, &mut sources, self.aggregate),
            Operator::Intersection => intersection(command_limits, &mut sources, self.aggregate),
            Operator::Difference => difference(command_limits, &sources),
        }
    }

    /// Returns upper bounds on the number of members in the result, on their size in bytes, and on the cost of
    /// computing them.
    fn measure(self, meter: &Meter<'_>) -> (usize, usize, u64) {
        let bound = |of: &dyn Fn(&[u8]) -> usize| {
            let mut each = self.keys.map(|Key(key)| of(key));
            let result = match self.operator {
                Operator::Union => each.fold(0, usize::saturating_add),
                Operator::Intersection => each.min().unwrap_or(0),
                Operator::Difference => each.next().unwrap_or(0),
            };
            (result, self.keys.map(|Key(key)| of(key).min(result)).fold(0, usize::saturating_add))
        };
        let (members, handled) = bound(&|key| meter.elements(key));
        let (bytes, read) = bound(&|key| meter.size(key));
        let cost = combining(handled).saturating_add(reading(read));
        (members, bytes, cost.saturating_add(self.keys.len() as u64 * FIND))
    }
}

/// Looks up each of `keys` as an input, and pairs it with its weight. The default weight is 1.
fn open<'d>(
    db: Db<'d>,
    keys: Keys<'_>,
    mut weights: impl Iterator<Item = f64>,
) -> Result<Vec<Source<'d>>, CommandError> {
    keys.map(|Key(key)| Source::open(db, key, weights.next().unwrap_or(1.0))).collect()
}

impl<'a> Argument<'a> for Formula<'a> {
    fn visit_keys(self, visit: &mut dyn FnMut(&[u8])) {
        self.keys.visit_keys(visit);
    }

    fn check(self, longest: usize) -> Result<(), CommandError> {
        (Blob(self.weights), self.keys).check(longest)
    }

    fn room(self) -> usize {
        2 + (Blob(self.weights), self.keys).room()
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        (Blob(self.weights), self.keys).pack(to.byte(self.operator as u8).byte(self.aggregate as u8))
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        let operators = [Operator::Union, Operator::Intersection, Operator::Difference];
        let operator = *operators.get(usize::from(from.byte()?))?;
        let (_, aggregate) = *AGGREGATES.get(usize::from(from.byte()?))?;
        let formula = Self { operator, aggregate, weights: from.value()?, keys: Keys::unpack(from)? };
        let has_weights = operator != Operator::Difference
            && formula.weights.len() == WEIGHT * formula.keys.len()
            && !formula.weights().any(f64::is_nan);
        (has_weights || formula.weights.is_empty()).then_some(formula)
    }

    fn words(self, argv: Argv) -> Argv {
        let argv = (self.keys.len() as u64, self.keys).words(argv).flag(!self.weights.is_empty(), "WEIGHTS");
        let aggregate = (self.aggregate != Aggregate::Sum).then_some(AGGREGATES[self.aggregate as usize].0);
        let argv = self.weights().fold(argv, |argv, weight| Score(weight).words(argv));
        argv.option("AGGREGATE", aggregate.map(str::as_bytes))
    }
}

struct Combine;

impl Operation for Combine {
    const OPCODE: u8 = 0xd8;
    const EXTENDED: Option<u8> = Some(0xdb);
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZUNION";
    /// Whether WITHSCORES was given, and the union, intersection or difference to compute.
    type Arguments<'a> = (bool, Formula<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, formula): Self::Arguments<'a>) -> u64 {
        formula.measure(meter).2
    }

    fn words((has_scores, formula): Self::Arguments<'_>) -> Argv {
        let name = [Self::NAME, "ZINTER", "ZDIFF"][formula.operator as usize];
        formula.words(Argv::of(name)).flag(has_scores, "WITHSCORES")
    }

    fn is_extended((_, formula): Self::Arguments<'_>) -> bool {
        formula.aggregate == Aggregate::Count
    }
}

impl Read for Combine {
    fn run(db: Db<'_>, (has_scores, formula): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let mut members = formula.evaluate(db)?;
        // `partial_cmp` always succeeds, because no score is NaN. It also treats -0.0 and 0.0 as equal, so such
        // members are ordered by name.
        members.sort_unstable_by(|one, other| {
            (one.score, one.name).partial_cmp(&(other.score, other.name)).unwrap_or(Ordering::Equal)
        });
        let form = if has_scores { Form::Scored(db.protocol()) } else { Form::Names };
        form.write_all(&members, out);
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (has_scores, formula): Self::Arguments<'_>) -> Footprint {
        let (members, bytes, _) = formula.measure(meter);
        let values = members.saturating_mul(if has_scores { 2 } else { 1 });
        Footprint::default()
            .working(bytes_for_combining(members, formula.keys.map(|Key(key)| meter.elements(key))))
            .replying(values, bytes)
    }
}

struct CombineAndStore;

impl Operation for CombineAndStore {
    const OPCODE: u8 = 0x55;
    const EXTENDED: Option<u8> = Some(0x56);
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZUNIONSTORE";
    type Arguments<'a> = (Key<'a>, Formula<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(to), formula): Self::Arguments<'a>) -> u64 {
        let (members, bytes, cost) = formula.measure(meter);
        meter.adds(to, members, bytes);
        cost.saturating_add(STORE)
    }

    fn words(arguments: Self::Arguments<'_>) -> Argv {
        arguments.words(Argv::of([Self::NAME, "ZINTERSTORE", "ZDIFFSTORE"][arguments.1.operator as usize]))
    }

    fn is_extended((_, formula): Self::Arguments<'_>) -> bool {
        formula.aggregate == Aggregate::Count
    }
}

impl Write for CombineAndStore {
    fn run(db: &mut DbMut<'_>, (Key(to), formula): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let mut members = formula.evaluate(db.as_read())?;
        members.iter_mut().for_each(|member| member.score = stored(member.score));
        let built = db.build(Kind::SortedSet, members);
        reply::count(out, built.len());
        db.store(to, built, ["zunionstore", "zinterstore", "zdiffstore"][formula.operator as usize]);
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (_, formula): Self::Arguments<'_>, _: Footprint) -> Footprint {
        let (members, bytes, _) = formula.measure(meter);
        Footprint::building(Kind::SortedSet, members, bytes)
    }
}

struct InterCard;

impl Operation for InterCard {
    const OPCODE: u8 = 0xd9;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZINTERCARD";
    /// The value of LIMIT (0 for no limit), and the input keys.
    type Arguments<'a> = (u64, Keys<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, keys): Self::Arguments<'a>) -> u64 {
        let operator = Operator::Intersection;
        Formula { operator, aggregate: Aggregate::Sum, weights: &[], keys }.measure(meter).2
    }

    fn words((limit, keys): Self::Arguments<'_>) -> Argv {
        (keys.len() as u64, keys).words(Argv::of(Self::NAME)).and(b"LIMIT").unsigned(limit)
    }
}

impl Read for InterCard {
    fn run(db: Db<'_>, (limit, keys): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let limit = usize::try_from(limit).ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX);
        reply::count(
            out,
            count_up_to(db.command_limits(), &mut open(db, keys, core::iter::empty())?, limit)?,
        );
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (limit, keys): Self::Arguments<'_>) -> Footprint {
        let lens = keys.map(|Key(key)| meter.elements(key));
        let members = lens.clone().min().unwrap_or(0);
        // A count that may end early collects nothing.
        let ends_early = (1..members as u64).contains(&limit);
        Footprint::default().working(if ends_early { 0 } else { bytes_for_combining(members, lens) })
    }
}

/// The kind of error in the options that follow the keys: bad syntax, an invalid weight, or an invalid LIMIT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mistake {
    Syntax = 0,
    Weight = 1,
    Limit = 2,
}

impl Byte for Mistake {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Syntax, Self::Weight, Self::Limit].get(usize::from(byte)).copied()
    }

    /// Appends the shortest options that would cause this error, as a placeholder for the slow log.
    fn show(self, argv: Argv) -> Argv {
        argv.flag(self == Self::Weight, "WEIGHTS").flag(self == Self::Limit, "LIMIT").and(b"?")
    }
}

/// A ZUNION, ZINTER or ZDIFF variant whose options are invalid. Redis reports `WRONGTYPE` for an input before
/// it reports an option error, and the parser cannot see the types. This read therefore checks the types, and
/// then fails with the option error.
struct Refuse;

impl Operation for Refuse {
    const OPCODE: u8 = 0xda;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZUNION";
    type Arguments<'a> = (Mistake, Keys<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, keys): Self::Arguments<'a>) -> u64 {
        keys.len() as u64 * FIND
    }

    fn words((mistake, keys): Self::Arguments<'_>) -> Argv {
        let name = if mistake == Mistake::Limit { InterCard::NAME } else { Self::NAME };
        (keys.len() as u64, keys, mistake).words(Argv::of(name))
    }
}

impl Read for Refuse {
    fn run(db: Db<'_>, (mistake, keys): Self::Arguments<'_>, _: &mut Vec<u8>) -> Replied {
        open(db, keys, core::iter::empty())?;
        Err(match mistake {
            Mistake::Syntax => CommandError::Syntax,
            Mistake::Weight => CommandError::Text("ERR weight value is not a float"),
            Mistake::Limit => CommandError::Text("ERR LIMIT can't be negative"),
        })
    }
}

/// The parsed options that follow the keys: AGGREGATE, WEIGHTS, WITHSCORES and LIMIT.
struct Options {
    aggregate: Aggregate,
    weights: Vec<u8>,
    has_scores: bool,
    limit: u64,
}

impl Options {
    fn parse(operator: Operator, goal: Goal, keys: usize, mut args: Parser<'_>) -> Result<Self, Mistake> {
        let mut all = Self { aggregate: Aggregate::Sum, weights: Vec::new(), has_scores: false, limit: 0 };
        let aggregates = operator != Operator::Difference && goal != Goal::Count;
        while !args.is_empty() {
            if aggregates && args.len() > keys && args.flag("WEIGHTS") {
                all.weights.clear();
                for _ in 0..keys {
                    all.weights.extend(args.take::<Score>().or(Err(Mistake::Weight))?.0.to_le_bytes());
                }
            } else if aggregates && args.flag("AGGREGATE") {
                all.aggregate = args.one_of(&AGGREGATES).ok_or(Mistake::Syntax)?;
            } else if goal == Goal::Reply && args.flag("WITHSCORES") {
                all.has_scores = true;
            } else if goal == Goal::Count && args.len() > 1 && args.flag("LIMIT") {
                let limit = args.take::<i64>().ok().and_then(|limit| u64::try_from(limit).ok());
                all.limit = limit.ok_or(Mistake::Limit)?;
            } else {
                return Err(Mistake::Syntax);
            }
        }
        Ok(all)
    }
}

/// Returns the error for a `numkeys` argument below 1. The message names the command.
const fn no_input(operator: Operator, goal: Goal) -> CommandError {
    macro_rules! text {
        ($name:literal) => {
            CommandError::Text(concat!("ERR at least 1 input key is needed for '", $name, "' command"))
        };
    }
    match (operator, goal) {
        (_, Goal::Count) => text!("zintercard"),
        (Operator::Union, Goal::Reply) => text!("zunion"),
        (Operator::Union, Goal::Store) => text!("zunionstore"),
        (Operator::Intersection, Goal::Reply) => text!("zinter"),
        (Operator::Intersection, Goal::Store) => text!("zinterstore"),
        (Operator::Difference, Goal::Reply) => text!("zdiff"),
        (Operator::Difference, Goal::Store) => text!("zdiffstore"),
    }
}

/// Parses `[destination] numkeys key [key …]` and the options that follow, for all commands in this file.
fn combine(operator: Operator, goal: Goal, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let to = if goal == Goal::Store { Some(args.take()?) } else { None };
    let count = size(args.take()?);
    if count == 0 {
        return Err(no_input(operator, goal));
    }
    let keys = args.split_off(count).ok_or(CommandError::Syntax)?.take()?;
    let options = match Options::parse(operator, goal, count, args) {
        Ok(options) => options,
        Err(mistake) => return Refuse::encode((mistake, keys), space),
    };
    let formula = Formula { operator, aggregate: options.aggregate, weights: &options.weights, keys };
    match to {
        Some(to) => CombineAndStore::encode((to, formula), space),
        None if goal == Goal::Count => InterCard::encode((options.limit, keys), space),
        None => Combine::encode((options.has_scores, formula), space),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{WRONGTYPE, client, in_resp2};
    use super::*;
    use crate::kv::store::DbIndex;
    use crate::kv::tests::packed;

    #[test]
    fn zunion_zinter_and_zdiff_treat_plain_set_members_as_having_score_1() {
        let mut client = client();
        let mut db = client.store.db_mut(DbIndex::DEFAULT, 1);
        assert_eq!(db.edit_set(b"s", |set| set.insert(b"c") && set.insert(b"d")), Ok(true));
        client.check(&[
            ("zunion 3 z s none", "*4|$1|a|$1|d|$1|b|$1|c|"),
            ("zinter 2 z s weights 2 -0.5 withscores", "*1|*2|$1|c|,5.5|"),
            ("zinter 2 z s aggregate min withscores", "*1|*2|$1|c|,1|"),
            ("zinter 2 z none", "*0|"),
            ("zdiff 2 s z withscores", "*1|*2|$1|d|,1|"),
            ("zdiff 2 z z", "*0|"),
            ("zintercard 2 z z", ":3|"),
            ("zintercard 2 z z limit 2", ":2|"),
            ("zintercard 2 z s limit 0", ":1|"),
        ]);
        assert_eq!(in_resp2(&mut client, "zdiff 2 z s withscores"), "*4|$1|a|,1|$1|b|,2|");
    }

    #[test]
    fn zunion_and_zinter_handle_infinity_nan_and_rounding_like_redis() {
        client().check(&[
            ("zadd up inf a", ":1|"),
            ("zadd down -inf a 0 b", ":2|"),
            ("zinter 2 up down withscores", "*1|*2|$1|a|,0|"),
            ("zunion 1 up weights 0 withscores", "*1|*2|$1|a|,0|"),
            // inf × 0 is NaN. When a later input of an intersection yields NaN, SUM becomes 0, and MIN ignores
            // the NaN.
            ("zadd five 5 a", ":1|"),
            ("zunion 2 five up weights 1 0 withscores", "*1|*2|$1|a|,5|"),
            ("zinter 2 five up weights 1 0 withscores", "*1|*2|$1|a|,0|"),
            ("zinter 2 five up weights 1 0 aggregate min withscores", "*1|*2|$1|a|,5|"),
            // The smaller inputs are added first, so the sum is 1e17 - 1e17 + 1 and the 1 is not lost to
            // rounding.
            ("zinter 3 z five five weights 1 2e16 -2e16 withscores", "*1|*2|$1|a|,1|"),
            ("zunion 1 down weights -1 withscores", "*2|*2|$1|b|,-0|*2|$1|a|,inf|"),
            ("zunionstore d 1 down weights -1", ":2|"),
            ("zscore d b", ",0|"),
        ]);
    }

    #[test]
    fn zunion_and_zinter_report_wrongtype_before_option_errors() {
        client().check(&[
            ("zunion x text", "-ERR value is not an integer or out of range|"),
            ("zinterstore d -1 text", "-ERR at least 1 input key is needed for 'zinterstore' command|"),
            ("zdiff 2 text", "-ERR syntax error|"),
            ("zinter 2 none text", WRONGTYPE),
            ("zunionstore d 2 z text weights 1 x", WRONGTYPE),
            ("zunionstore d 2 z z weights 1 nan", "-ERR weight value is not a float|"),
            ("zunionstore d 2 z z weights x", "-ERR syntax error|"),
            ("zunionstore d 1 z withscores", "-ERR syntax error|"),
            ("zunion 1 z aggregate avg", "-ERR syntax error|"),
            ("zdiff 1 z weights 1", "-ERR syntax error|"),
            ("zintercard 1 z aggregate sum", "-ERR syntax error|"),
            ("zintercard 1 z limit", "-ERR syntax error|"),
            ("zintercard 1 z limit x", "-ERR LIMIT can't be negative|"),
            ("exists d", ":0|"),
        ]);
    }

    #[test]
    fn zset_store_commands_replace_the_destination_or_delete_it_if_empty() {
        let mut client = client();
        assert_eq!(client.events_of("zunionstore d 1 z"), ["new d", "zunionstore d"]);
        assert_eq!(client.events_of("zinterstore d 2 d z"), ["zinterstore d"]);
        assert_eq!(client.events_of("zdiffstore text 1 d"), ["zdiffstore text"]);
        assert_eq!(client.events_of("zdiffstore d 2 d z"), ["del d"]);
        assert!(client.events_of("zinterstore d 2 z none").is_empty());
        client.check(&[("zmscore text a c", "*2|,2|,6|")]);
    }

    #[test]
    fn zinterstore_encodes_to_the_expected_bytes() {
        assert_eq!(&packed("zinterstore d 2 a b aggregate max")[..], b"\x55\x01d\x01\x02\x00\x01a\x01b");
        let with = |weight: f64| [b"\x00\x00\x00\x08", &weight.to_le_bytes()[..], b"\x01a"].concat();
        assert!(whole::<Combine>(&with(2.0)).is_ok());
        assert!(whole::<Combine>(&with(f64::NAN)).is_err());
    }
}
