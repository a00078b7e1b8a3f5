//! SINTER, SUNION, SDIFF, their STORE forms, and SINTERCARD: commands that combine several sets.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64;

use crate::command::{
    CommandError, CommandInfo, GROW, Group, KeyAccess, KeyPositions, KeySpec, READ, command,
};
use crate::kv::encoding::meter::{FIND, combining, copying};
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::number::parse_i64;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, Element, Kind, SetRef};

const SOURCES: KeySpec = KeySpec::new(KeyPositions { first: 2, ..KeyPositions::ALL }, KeyAccess::RO_ACCESS);
const COUNTED: KeyPositions = KeyPositions { first: 2, are_counted: true, ..KeyPositions::ALL };

const BY_ALL: &str = "O(N log N) where N is the number of members in all given sets.";
const BY_FIRST: &str =
    "O(N*K) lookups at most, where N is the size of the first set and K the number of sets.";
const BY_SMALLEST: &str = "O(N*K) lookups, where N is the size of the smallest set and K the number of sets.";

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("sdiff", -2, READ, KeyPositions::ALL, |args, space| combine(Operator::Difference, args, space))
        .with_arguments("key...")
        .docs(Group::Set, "1.0.0", "Return the members of the first set that no other set has")
        .complexity(BY_FIRST)
        .from_level(1),
    command("sdiffstore", -3, GROW, KeyPositions::ALL, |args, space| store(Operator::Difference, args, space))
        .with_arguments("destination:key key...")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::OW_UPDATE), SOURCES])
        .docs(Group::Set, "1.0.0", "Store the members of the first set that no other set has")
        .complexity(BY_FIRST)
        .from_level(1),
    command("sinter", -2, READ, KeyPositions::ALL, |args, space| combine(Operator::Intersection, args, space))
        .with_arguments("key...")
        .docs(Group::Set, "1.0.0", "Return the members that all given sets have")
        .complexity(BY_SMALLEST)
        .from_level(1),
    command("sintercard", -3, &["readonly", "movablekeys"], KeyPositions::NONE, sintercard)
        .with_key_specs(const { &[KeySpec::new(COUNTED, KeyAccess::RO_ACCESS)] })
        .with_arguments("numkeys:int key... [LIMIT limit:int]")
        .docs(Group::Set, "7.0.0", "Count the members that all given sets have")
        .complexity(BY_SMALLEST)
        .from_level(1),
    command("sinterstore", -3, GROW, KeyPositions::ALL, |args, space| store(Operator::Intersection, args, space))
        .with_arguments("destination:key key...")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::OW_UPDATE), SOURCES])
        .docs(Group::Set, "1.0.0", "Store the members that all given sets have")
        .complexity(BY_SMALLEST)
        .from_level(1),
    command("sunion", -2, READ, KeyPositions::ALL, |args, space| combine(Operator::Union, args, space))
        .with_arguments("key...")
        .docs(Group::Set, "1.0.0", "Return the members that any given set has")
        .complexity(BY_ALL)
        .from_level(1),
    command("sunionstore", -3, GROW, KeyPositions::ALL, |args, space| store(Operator::Union, args, space))
        .with_arguments("destination:key key...")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::OW_UPDATE), SOURCES])
        .docs(Group::Set, "1.0.0", "Store the members that any given set has")
        .complexity(BY_ALL)
        .from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<Combine>(),
        OperationSpec::growing::<Store>(),
        OperationSpec::read::<SInterCard>(),
    ],
    #[cfg(test)]
    examples: &[
        "sdiff a b",
        "sdiffstore d a b",
        "sinter a",
        "sintercard 1 a",
        "sintercard 2 a b limit 5",
        "sinterstore d a",
        "sunion a b c",
        "sunionstore d a b c",
    ],
};

const NO_KEYS: &str = "ERR numkeys should be greater than 0";
const TOO_FEW_KEYS: &str = "ERR Number of keys can't be greater than number of args";
const NEGATIVE_LIMIT: &str = "ERR LIMIT can't be negative";

/// The maximum size of a result that is returned in ascending order when all of its members are integers, as in
/// Redis.
const MAX_SORTED: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Intersection = 0,
    Union = 1,
    Difference = 2,
}

impl Byte for Operator {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Intersection, Self::Union, Self::Difference].get(usize::from(byte)).copied()
    }

    /// Adds no argument, because SINTER, SUNION and SDIFF have the operator in their names.
    fn show(self, argv: Argv) -> Argv {
        argv
    }
}

impl Operator {
    /// Returns the name of the command that replies with the result, the name of its STORE form, and the
    /// keyspace event of the STORE form.
    const fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Intersection => ("SINTER", "SINTERSTORE", "sinterstore"),
            Self::Union => ("SUNION", "SUNIONSTORE", "sunionstore"),
            Self::Difference => ("SDIFF", "SDIFFSTORE", "sdiffstore"),
        }
    }

    /// Returns an upper bound on the size of the result, given the `sizes` of the input sets. The sizes may be
    /// member counts or bytes.
    fn result(self, mut sizes: impl Iterator<Item = usize>) -> usize {
        match self {
            Self::Intersection => sizes.min(),
            Self::Union => sizes.reduce(usize::saturating_add),
            Self::Difference => sizes.next(),
        }
        .unwrap_or(0)
    }

    /// Returns an upper bound on how much data the operator collects or looks up, given the `sizes` of the
    /// input sets. The sizes may be member counts or bytes.
    fn work(self, sizes: impl Iterator<Item = usize> + Clone) -> usize {
        let result = self.result(sizes.clone());
        match self {
            Self::Union => result,
            Self::Intersection => result.saturating_mul(sizes.skip(1).count().max(1)),
            Self::Difference => {
                sizes.skip(1).map(|size| size.min(result)).fold(0, usize::saturating_add).max(result)
            }
        }
    }

    fn cost(self, meter: &Meter<'_>, keys: Keys<'_>) -> u64 {
        let members = combining(self.work(keys.map(|Key(key)| meter.elements(key))));
        let bytes = copying(self.work(keys.map(|Key(key)| meter.size(key))));
        members.saturating_add(bytes).saturating_add(keys.len() as u64 * FIND)
    }

    /// Estimates the number of members in the result, and their size in bytes. For large sets, that is done with a sample.
    fn estimate(self, meter: &Meter<'_>, keys: Keys<'_>) -> (usize, usize) {
        let most = self.result(keys.map(|Key(key)| meter.elements(key)));
        let each = self.result(keys.map(|Key(key)| meter.size(key))).div_ceil(most.max(1));
        let members = match self {
            Self::Union => most.saturating_sub(repeated_members(meter, keys)),
            _ => self.sampled(meter, keys).map_or(most, |members| members.min(most)),
        };
        (members, each.saturating_mul(members))
    }

    /// Estimates the size of an intersection or a difference from the first members of the set that it is a part of. Sets
    /// are ordered by hash, so those are a fair sample. Returns `None` if the set is too small for that to pay.
    fn sampled(self, meter: &Meter<'_>, keys: Keys<'_>) -> Option<usize> {
        const SAMPLE: usize = 256;
        /// Added to the members that are found, for the error of the sample.
        const DOUBT: usize = 8;
        let db = meter.unchanged_db().filter(|_| keys.len() <= 16)?;
        let mut sets: Vec<_> = keys.map(|Key(key)| db.peek_set(key)).collect::<Option<_>>()?;
        if self == Self::Intersection {
            sets.sort_by_key(|set| set.len());
        }
        let (first, others) = sets.split_first().filter(|(first, _)| first.len() > 16 * SAMPLE)?;
        let is_kept =
            |member: &&[u8]| others.iter().all(|set| set.contains(member) == (self == Self::Intersection));
        Some((first.iter().take(SAMPLE).filter(is_kept).count() + DOUBT) * first.len().div_ceil(SAMPLE))
    }

    /// Returns the bytes of the sorted list into which the operator merges sets.
    fn bytes_for_merging(self, meter: &Meter<'_>, keys: Keys<'_>) -> usize {
        let mut lens = keys.map(|Key(key)| meter.elements(key));
        let merged = match self {
            Self::Intersection => 0,
            Self::Union => lens.fold(0, usize::saturating_add),
            Self::Difference => {
                let first = lens.next().unwrap_or(0);
                lens.filter(|len| *len < first).fold(0, usize::saturating_add)
            }
        };
        merged.saturating_mul(size_of::<(u64, &[u8])>())
    }

    /// Applies the operator to `sets`, and returns the members of the result without duplicates.
    fn apply(self, command_limits: CommandLimits, sets: Vec<SetRef<'_>>) -> Result<Vec<&[u8]>, CommandError> {
        match self {
            Self::Intersection => {
                let mut members = Vec::new();
                intersection(command_limits, sets, usize::MAX, |member| members.push(member))?;
                Ok(members)
            }
            Self::Union => {
                check_passes(command_limits, sets.iter().copied())?;
                Ok(union(&sets).into_iter().map(|(_, member)| member).collect())
            }
            Self::Difference => difference(command_limits, &sets),
        }
    }
}

/// Fails if one pass over each of `sets` would exceed the command limits on work or memory.
fn check_passes<'d>(
    command_limits: CommandLimits,
    sets: impl Iterator<Item = SetRef<'d>>,
) -> Result<(), CommandError> {
    let (members, bytes) = sets.fold((0, 0), |(members, bytes), set| {
        (set.len().saturating_add(members), set.collection().size().saturating_add(bytes))
    });
    command_limits.check_held(members, bytes)
}

/// Computes the intersection by looking up each member of the smallest set in the other sets. Passes at most `limit`
/// members to `visit`, and returns their number.
fn intersection<'d>(
    command_limits: CommandLimits,
    mut sets: Vec<SetRef<'d>>,
    limit: usize,
    mut visit: impl FnMut(&'d [u8]),
) -> Result<usize, CommandError> {
    sets.sort_by_key(|set| set.len());
    let Some((&smallest, others)) = sets.split_first() else { return Ok(0) };
    let passes = others.len().max(1);
    if limit >= smallest.len() {
        check_passes(command_limits, core::iter::repeat_n(smallest, passes))?;
    }
    let (mut found, mut lookups, mut bytes) = (0, 0, 0);
    for member in smallest.iter() {
        // LIMIT may end the search early, so check the work done so far instead of the worst case.
        (lookups, bytes) = (lookups + passes, member.len().saturating_mul(passes).saturating_add(bytes));
        command_limits.check_work(lookups, bytes)?;
        if others.iter().all(|set| set.contains(member)) {
            visit(member);
            found += 1;
            if found == limit {
                break;
            }
        }
    }
    Ok(found)
}

/// Returns the members of the first set that are in none of the others. Sets smaller than the first are merged
/// into one sorted list, and larger sets are probed member by member. Each further set thus costs its own size
/// or the size of the first set, whichever is less.
fn difference<'d>(command_limits: CommandLimits, sets: &[SetRef<'d>]) -> Result<Vec<&'d [u8]>, CommandError> {
    let Some((&first, others)) = sets.split_first() else { return Ok(Vec::new()) };
    let (smaller, larger): (Vec<_>, Vec<_>) = others.iter().copied().partition(|set| set.len() < first.len());
    check_passes(
        command_limits,
        core::iter::repeat_n(first, larger.len().max(1)).chain(smaller.iter().copied()),
    )?;
    let removed = union(&smaller);
    let is_kept = |member: &&[u8]| {
        removed.binary_search(&hashed(member)).is_err() && !larger.iter().any(|set| set.contains(member))
    };
    Ok(first.iter().filter(is_kept).collect())
}

/// Returns the members of all `sets` without duplicates, sorted by the key that [`hashed`] returns.
fn union<'d>(sets: &[SetRef<'d>]) -> Vec<(u64, &'d [u8])> {
    let mut all = Vec::with_capacity(sets.iter().map(|set| set.len()).sum());
    sets.iter().for_each(|set| all.extend(set.iter().map(hashed)));
    all.sort_unstable();
    all.dedup();
    all
}

/// Estimates how many members of the sets at `keys` repeat a member of the largest set. Sets are ordered by
/// hash, so the first members of each are a fair sample.
fn repeated_members(meter: &Meter<'_>, keys: Keys<'_>) -> usize {
    const SAMPLE: usize = 32;
    let sets = keys.take(1024).filter_map(|Key(key)| meter.db()?.peek_set(key));
    let Some(largest) = sets.clone().max_by_key(|set| set.len()).filter(|set| set.len() > 1024) else {
        return 0;
    };
    let repeats =
        |set: SetRef<'_>| set.iter().take(SAMPLE).filter(|it| largest.contains(it)).count() * set.len();
    (sets.map(repeats).sum::<usize>() / SAMPLE).saturating_sub(largest.len())
}

/// Returns a sort key that consists of the member's hash, followed by the member. Most comparisons then need
/// only the hashes, which avoids a cache miss on the member's bytes. A hash collision costs time but does not
/// affect the result.
fn hashed(member: &[u8]) -> (u64, &[u8]) {
    (xxh3_64(member), member)
}

struct Combine;

impl Operation for Combine {
    const OPCODE: u8 = 0xba;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SUNION";
    type Arguments<'a> = (Operator, Keys<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (operator, keys): Self::Arguments<'a>) -> u64 {
        operator.cost(meter, keys)
    }

    fn words(arguments: Self::Arguments<'_>) -> Argv {
        arguments.words(Argv::of(arguments.0.names().0))
    }
}

impl Read for Combine {
    fn run(db: Db<'_>, (operator, keys): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let mut members = operator
            .apply(db.command_limits(), keys.map(|Key(key)| db.set(key)).collect::<Result<_, _>>()?)?;
        if members.len() <= MAX_SORTED && members.iter().all(|member| parse_i64(member).is_some()) {
            members.sort_by_cached_key(|member| parse_i64(member));
        }
        reply::set(out, members.len());
        members.iter().for_each(|member| reply::bulk(out, member));
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (operator, keys): Self::Arguments<'_>) -> Footprint {
        let (members, bytes) = operator.estimate(meter, keys);
        // A union keeps its members in the merged list.
        let collected = if operator == Operator::Union { 0 } else { members };
        Footprint::default()
            .working(operator.bytes_for_merging(meter, keys))
            .collecting::<&[u8]>(collected)
            .replying(members, bytes)
    }
}

struct Store;

impl Operation for Store {
    const OPCODE: u8 = 0x38;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SUNIONSTORE";
    /// The set operator, the destination key, and the source keys.
    type Arguments<'a> = (Operator, Key<'a>, Keys<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (operator, Key(to), keys): Self::Arguments<'a>) -> u64 {
        let cost = operator.cost(meter, keys);
        let members = operator.result(keys.map(|Key(key)| meter.elements(key)));
        let bytes = operator.result(keys.map(|Key(key)| meter.size(key)));
        meter.adds(to, members, bytes);
        cost
    }

    fn words(arguments: Self::Arguments<'_>) -> Argv {
        arguments.words(Argv::of(arguments.0.names().1))
    }
}

impl Write for Store {
    fn run(db: &mut DbMut<'_>, (operator, Key(to), keys): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let members = operator
            .apply(db.command_limits(), keys.map(|Key(key)| db.set(key)).collect::<Result<_, _>>()?)?;
        reply::count(out, members.len());
        let elements = members.into_iter().map(Element::named);
        let built = db.build(Kind::Set, elements.collect());
        db.store(to, built, operator.names().2);
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (operator, _, keys): Self::Arguments<'_>, _: Footprint) -> Footprint {
        let (members, bytes) = operator.estimate(meter, keys);
        let result = Footprint::building(Kind::Set, members, bytes);
        // The merged list is freed before the result is built.
        Footprint { working: result.working.max(operator.bytes_for_merging(meter, keys) as u64), ..result }
    }
}

struct SInterCard;

impl Operation for SInterCard {
    const OPCODE: u8 = 0xbb;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SINTERCARD";
    /// The value of LIMIT (0 for no limit), and the keys of the sets.
    type Arguments<'a> = (u64, Keys<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, keys): Self::Arguments<'a>) -> u64 {
        Operator::Intersection.cost(meter, keys)
    }

    fn words((limit, keys): Self::Arguments<'_>) -> Argv {
        keys.words(Argv::of(Self::NAME).unsigned(keys.len() as u64)).and(b"LIMIT").unsigned(limit)
    }
}

impl Read for SInterCard {
    fn run(db: Db<'_>, (limit, keys): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let sets = keys.map(|Key(key)| db.set(key)).collect::<Result<_, _>>()?;
        let limit = usize::try_from(limit).ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX);
        reply::count(out, intersection(db.command_limits(), sets, limit, |_| {})?);
        Ok(())
    }
}

fn combine(operator: Operator, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    Combine::encode((operator, Parser::new(args).take()?), space)
}

fn store(operator: Operator, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (to, keys) = Parser::new(args).take()?;
    Store::encode((operator, to, keys), space)
}

/// Parses `SINTERCARD numkeys key [key …] [LIMIT limit]`.
fn sintercard(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let natural = |arg| parse_i64(arg).and_then(|number| u64::try_from(number).ok());
    let mut args = Parser::new(args);
    let count = natural(args.word()?).filter(|&count| count > 0).ok_or(CommandError::Text(NO_KEYS))?;
    let keys = usize::try_from(count).ok().and_then(|count| args.split_off(count));
    let (keys, mut limit) = (keys.ok_or(CommandError::Text(TOO_FEW_KEYS))?.take()?, 0);
    while args.flag("LIMIT") {
        limit = natural(args.word()?).ok_or(CommandError::Text(NEGATIVE_LIMIT))?;
    }
    args.end()?;
    SInterCard::encode((limit, keys), space)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::kv::commands::sets::tests::{WRONGTYPE, add_all};
    use crate::kv::tests::{Client, packed};
    use crate::replica::StateMachine;

    fn client() -> Client {
        let mut client = Client::at_level(1);
        client.check(&[("sadd a 10 9 -1 x", ":4|"), ("sadd b x 2 10", ":3|"), ("sadd c 10 2 -1", ":3|")]);
        client.check(&[("set text x", "+OK|")]);
        client
    }

    #[test]
    fn set_operations_sort_integer_results_and_treat_missing_keys_as_empty() {
        client().check(&[
            ("sinter a c", "~2|$2|-1|$2|10|"),
            ("sinter a b c a", "~1|$2|10|"),
            ("sinter a none", "~0|"),
            ("sdiff a none b", "~2|$2|-1|$1|9|"),
            ("sdiff a a", "~0|"),
            ("sdiff none a", "~0|"),
            ("srem a x", ":1|"),
            ("sunion a none c a", "~4|$2|-1|$1|2|$1|9|$2|10|"),
        ]);
    }

    #[test]
    fn destination_key_is_replaced_or_deleted_with_the_same_events_as_redis() {
        let mut client = client();
        client.say("expire text 100");
        assert_eq!(client.events_of("sunionstore text a b"), ["sunionstore text"]);
        client.check(&[("scard text", ":5|"), ("ttl text", ":-1|")]);
        assert_eq!(client.events_of("sinterstore d a c"), ["new d", "sinterstore d"]);
        assert_eq!(client.events_of("sdiffstore a a b"), ["sdiffstore a"]);
        client.check(&[("smembers a", "~2|$2|-1|$1|9|"), ("sinterstore a a c", ":1|")]);
        assert_eq!(client.events_of("sinterstore d d none"), ["del d"]);
        assert!(client.events_of("sdiffstore d a a").is_empty());
    }

    #[test]
    fn set_operations_return_wrongtype_even_after_a_missing_key() {
        let mut client = client();
        let digest = client.store.digest();
        for name in
            ["sinter", "sunion", "sdiff", "sinterstore a", "sunionstore a", "sdiffstore a", "sintercard 2"]
        {
            client.check(&[(&format!("{name} none text"), WRONGTYPE)]);
        }
        assert_eq!(client.store.digest(), digest);
    }

    #[test]
    fn sintercard_uses_the_last_limit_option_and_validates_its_arguments() {
        client().check(&[
            ("sintercard 2 a b", ":2|"),
            ("sintercard 2 a b limit 1", ":1|"),
            ("sintercard 1 a limit 1 LIMIT 0", ":4|"),
            ("sintercard 2 a limit", ":0|"),
            ("sintercard 0 a", &format!("-{NO_KEYS}|")),
            ("sintercard x a", &format!("-{NO_KEYS}|")),
            ("sintercard 2 a", &format!("-{TOO_FEW_KEYS}|")),
            ("sintercard 1 a b", "-ERR syntax error|"),
            ("sintercard 1 a limit", "-ERR syntax error|"),
            ("sintercard 1 a limit x y", &format!("-{NEGATIVE_LIMIT}|")),
            ("sintercard 1 text limit -1", &format!("-{NEGATIVE_LIMIT}|")),
        ]);
    }

    #[test]
    fn set_operations_are_refused_if_they_must_examine_too_many_members() {
        let mut client = client();
        add_all(&mut client, "large", 0..2_000);
        let (digest, many) = (client.store.digest(), " large".repeat(502));
        let refusal = format!("-{}|", crate::kv::CommandLimits::OLD.check_work(usize::MAX, 0).unwrap_err());
        for name in
            ["sinter", "sunion", "sdiff", "sinterstore a", "sunionstore a", "sdiffstore a", "sintercard 502"]
        {
            client.check(&[(&format!("{name}{many}"), &refusal)]);
        }
        assert_eq!(client.store.digest(), digest);
        client.check(&[
            (&format!("sinter{many} c"), "~2|$1|2|$2|10|"),
            (&format!("sdiff c{many}"), "~1|$2|-1|"),
            (&format!("sintercard 502{many} limit 3"), ":3|"),
        ]);
    }

    #[test]
    fn commands_encode_to_the_expected_bytes() {
        assert_eq!(&packed("sdiffstore d a b")[..], b"\x38\x02\x01d\x01a\x01b");
        assert_eq!(&packed("sunion a")[..], b"\xba\x01\x01a");
    }
}
