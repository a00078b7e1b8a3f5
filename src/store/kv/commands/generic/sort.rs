//! SORT and SORT_RO: their command specs, parser and costs. `sorting.rs` computes the result.
//!
//! Without the STORE option, SORT is encoded as a read and needs no log entry.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::pattern::Pattern;
use super::sorting::{BY_ELEMENT, Query, SortOptions, bytes_for_element, bytes_for_sorting, limited, values};
use crate::command::{
    Categories, CommandError, CommandInfo, Group, KeyAccess, KeyPositions, KeySpec, Pack, Search, command,
};
use crate::kv::encoding::meter::{FIND, STORE, combining, copying, walking};
use crate::kv::encoding::*;
use crate::kv::limits::{MAX_ELEMENTS, old};
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, Element, Kind};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("sort", &["write", "denyoom", "movablekeys"], |args, space| sort(true, args, space))
        .with_arguments("key [BY pattern:pattern] [LIMIT (offset:int count:int)] [GET pattern:pattern]... \
            [ASC|DESC] [ALPHA] [STORE destination:key]")
        .with_key_specs(&[SOURCE, PATTERNS, KeySpec::searched(Search::Key(destination), KeyAccess::OW_UPDATE)])
        .docs(Group::List, "1.0.0", "Sort the elements of a list, set or sorted set, and return or store them"),
    row("sort_ro", &["readonly", "movablekeys"], |args, space| sort(false, args, space))
        .with_arguments("key [BY pattern:pattern] [LIMIT (offset:int count:int)] [GET pattern:pattern]... \
            [ASC|DESC] [ALPHA]")
        .with_key_specs(&[SOURCE, PATTERNS])
        .docs(Group::List, "7.0.0", "Sort the elements of a list, set or sorted set, and return them"),
];

const SOURCE: KeySpec = KeySpec::at(1, KeyAccess::RO_ACCESS);
const PATTERNS: KeySpec = KeySpec::searched(Search::Pattern(first_pattern), KeyAccess::RO_ACCESS);

/// Builds the command spec of SORT or SORT_RO. Callers put both commands in the list group, because the generic
/// group would add them to the ACL category `@keyspace`.
const fn row(name: &'static str, flags: &'static [&'static str], pack: Pack) -> CommandInfo {
    command(name, -2, flags, KeyPositions::ONE, pack)
        .also_in(Categories::of("set").and(Categories::of("sortedset")).and(Categories::DANGEROUS))
        .complexity("O(N + M log M) for N elements, of which M are sorted up to the end of LIMIT.")
        .from_level(1)
}

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::read::<Sort>(), OperationSpec::growing::<SortStore>()],
    #[cfg(test)]
    examples: &[
        "sort k store d",
        "sort k get # by w*->f limit 1 2 get v* desc alpha store d",
        "sort_ro k",
        "sort_ro k by # get v*",
    ],
};

struct Sort;

impl Sort {
    /// Returns an upper bound on the number of values in the result: the elements within LIMIT, times the
    /// number of GET patterns.
    fn len(meter: &Meter<'_>, (Key(key), _, limit, _, gets): Query<'_>) -> usize {
        limited(limit, meter.elements(key)).len().saturating_mul(gets.len().max(1))
    }

    /// Estimates the bytes of the values in the result.
    fn bytes(meter: &Meter<'_>, query @ (Key(key), _, limit, _, gets): Query<'_>) -> usize {
        let selected = limited(limit, meter.elements(key)).len();
        match gets.len() {
            0 => meter.bytes_of_elements(key, selected),
            _ => meter.db().map_or(0, |db| bytes_for_element(db, query)).saturating_mul(selected),
        }
    }
}

impl Operation for Sort {
    const OPCODE: u8 = 0x9c;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SORT";
    type Arguments<'a> = Query<'a>;

    fn keys(
        (Key(key), _, _, by, mut gets): Self::Arguments<'_>,
        visit: &mut dyn FnMut(&[u8]),
    ) -> Result<(), &'static str> {
        visit(key);
        let leaves_slot = |Blob(pattern): Blob<'_>| {
            pattern
                .iter()
                .position(|it| *it == b'*')
                .is_some_and(|star| crate::slot::of_tag(&pattern[..star]) != Some(crate::slot::of_key(key)))
        };
        match (leaves_slot(by), gets.any(leaves_slot)) {
            (true, _) => Err(
                "ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
            ),
            (_, true) => Err(
                "ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
            ),
            _ => Ok(()),
        }
    }

    fn cost<'a>(meter: &mut Meter<'a>, query @ (Key(key), _, _, Blob(by), gets): Query<'a>) -> u64 {
        let (elements, len) = (meter.elements(key), Self::len(meter, query).min(MAX_ELEMENTS));
        let weights = if matches!(Pattern::new(by), Pattern::Key { .. }) { elements } else { 0 };
        let lookups = weights.min(MAX_ELEMENTS) + if gets.len() > 0 { len } else { 0 };
        // The lengths of the values that the patterns will find are unknown here. Charge a flat 1 % of
        // `old::WORK`, the work limit below feature level 2, so that a transaction can contain only a limited
        // number of such commands.
        let found = if lookups > 0 { old::WORK / 100 } else { 0 };
        found + lookups as u64 * FIND + combining(elements) + walking(len) + copying(meter.size(key))
    }

    fn words((key, order, (offset, count), Blob(by), gets): Query<'_>) -> Argv {
        let argv = (key, order).words(Argv::of(Self::NAME)).option("BY", (by != BY_ELEMENT).then_some(by));
        let argv = if (offset, count) == ALL { argv } else { (offset, count).words(argv.and(b"LIMIT")) };
        gets.fold(argv, |argv, Blob(get)| argv.option("GET", Some(get)))
    }
}

impl Read for Sort {
    fn run(db: Db<'_>, query: Query<'_>, out: &mut Vec<u8>) -> Replied {
        let values = values(db, query)?;
        reply::array(out, values.len());
        values.into_iter().for_each(|value| reply::bulk_or_null(out, value));
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, query: Self::Arguments<'_>) -> Footprint {
        let count = Self::len(meter, query);
        let values = Footprint::default().working(bytes_for_sorting(meter, query)).collecting::<&[u8]>(count);
        values.replying(count, Self::bytes(meter, query))
    }
}

struct SortStore;

impl Operation for SortStore {
    const OPCODE: u8 = 0x1e;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SORT";
    /// The destination key of STORE, followed by the arguments of a plain SORT.
    type Arguments<'a> = (Key<'a>, Query<'a>);

    fn keys((Key(to), query): Self::Arguments<'_>, visit: &mut dyn FnMut(&[u8])) -> Result<(), &'static str> {
        visit(to);
        Sort::keys(query, visit)
    }

    fn cost<'a>(meter: &mut Meter<'a>, (Key(to), query @ (Key(key), ..)): Self::Arguments<'a>) -> u64 {
        let cost = STORE + Sort::cost(meter, query);
        meter.adds(to, Sort::len(meter, query).min(MAX_ELEMENTS), meter.size(key));
        cost
    }

    fn words((Key(to), query): Self::Arguments<'_>) -> Argv {
        Sort::words(query).option("STORE", Some(to))
    }
}

impl Write for SortStore {
    /// Stores the sorted values as a list. If a GET pattern finds no value, an empty string is stored in its
    /// place.
    fn run(db: &mut DbMut<'_>, (Key(to), query): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let element = |value: Option<_>| Element { name: value.unwrap_or_default(), value: &[], score: 0.0 };
        let list = db.build(Kind::List, values(db.as_read(), query)?.into_iter().map(element).collect());
        reply::count(out, list.len());
        db.store(to, list, "sortstore");
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (_, query): Self::Arguments<'_>, _: Footprint) -> Footprint {
        Footprint::building(Kind::List, Sort::len(meter, query), Sort::bytes(meter, query))
            .working(bytes_for_sorting(meter, query))
    }
}

/// The LIMIT offset and count that select all elements.
const ALL: (i64, i64) = (0, -1);

/// A single option of SORT, together with its arguments.
enum Clause<'a> {
    Descending(bool),
    Alpha,
    Limit(i64, i64),
    By(&'a Bytes),
    Get(&'a Bytes),
    Store(&'a Bytes),
}

/// Iterates over the options of a SORT command, stopping after the first error. Both the parser and the ACL
/// check use this function, so they cannot disagree about which keys the command accesses.
fn clauses(args: &[Bytes]) -> impl Iterator<Item = Result<Clause<'_>, CommandError>> {
    let mut rest = args.get(2..).unwrap_or_default();
    core::iter::from_fn(move || {
        let (name, values) = core::mem::take(&mut rest).split_first()?;
        let is = |option: &str| name.eq_ignore_ascii_case(option.as_bytes());
        let (clause, after) = match values {
            _ if is("ASC") || is("DESC") => (Clause::Descending(is("DESC")), values),
            _ if is("ALPHA") => (Clause::Alpha, values),
            [_, _, after @ ..] if is("LIMIT") => match Parser::over(values).take() {
                Ok((offset, count)) => (Clause::Limit(offset, count), after),
                Err(error) => return Some(Err(error)),
            },
            [pattern, after @ ..] if is("BY") => (Clause::By(pattern), after),
            [pattern, after @ ..] if is("GET") => (Clause::Get(pattern), after),
            [key, after @ ..] if is("STORE") => (Clause::Store(key), after),
            _ => return Some(Err(CommandError::Syntax)),
        };
        rest = after;
        Some(Ok(clause))
    })
}

/// Returns the destination key of the last STORE option, if any.
fn destination(args: &[Bytes]) -> Option<&Bytes> {
    clauses(args)
        .filter_map(|clause| if let Ok(Clause::Store(key)) = clause { Some(key) } else { None })
        .last()
}

/// Returns the first BY or GET pattern that requires permission to read all keys, and the error for a user who
/// lacks it. As in Redis, every GET requires that permission, even `GET #`.
fn first_pattern(args: &[Bytes]) -> Option<(&Bytes, &'static str)> {
    clauses(args).find_map(|clause| match clause {
        Ok(Clause::By(pattern)) if pattern.contains(&b'*') => {
            Some((pattern, "ERR BY option of SORT denied due to insufficient ACL permissions."))
        }
        Ok(Clause::Get(pattern)) => {
            Some((pattern, "ERR GET option of SORT denied due to insufficient ACL permissions."))
        }
        _ => None,
    })
}

/// Parses `SORT key [BY pattern] [LIMIT offset count] [GET pattern]… [ASC | DESC] [ALPHA] [STORE destination]`.
/// For SORT_RO, `may_store` is false.
fn sort(may_store: bool, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    const NO_SORT: &[u8] = b"nosort";
    let (mut order, mut limit, mut by, mut gets, mut to) =
        (SortOptions::default(), ALL, BY_ELEMENT, Vec::new(), None);
    for clause in clauses(args) {
        match clause? {
            Clause::Descending(is_descending) => order.is_descending = is_descending,
            Clause::Alpha => order.is_alpha = true,
            Clause::Limit(offset, count) => limit = (offset, count),
            // A BY pattern without `*` turns sorting off, even if another BY option comes before or after it.
            Clause::By(pattern) => {
                by = if by != NO_SORT && pattern.contains(&b'*') { pattern } else { NO_SORT }
            }
            Clause::Get(pattern) => gets.push(pattern.clone()),
            Clause::Store(key) if may_store => to = Some(Key(key)),
            Clause::Store(_) => return Err(CommandError::Syntax),
        }
    }
    let query = (Parser::new(args).take()?, order, limit, Blob(by), Parser::over(&gets).take()?);
    match to {
        Some(to) => SortStore::encode((to, query), space),
        None => Sort::encode(query, space),
    }
}

#[cfg(test)]
mod tests {

    use crate::command::Call;
    use crate::kv::tests::{Client, packed};
    use crate::replica::StateMachine;

    /// Runs each command and asserts that it returns the given space-separated values, where `_` stands for
    /// null.
    #[track_caller]
    fn check(client: &mut Client, script: &[(&str, &str)]) {
        for (line, values) in script {
            let value =
                |text: &str| if text == "_" { "_|".into() } else { format!("${}|{text}|", text.len()) };
            let all: String = values.split_whitespace().map(value).collect();
            assert_eq!(client.say(line), format!("*{}|{all}", values.split_whitespace().count()), "{line}");
        }
    }

    fn client() -> Client {
        let mut client = Client::at_level(1);
        client.check(&[("rpush k 10 2 1e1 -inf 3", ":5|"), ("mset w2 5 w3 -1 w10 5", "+OK|")]);
        client
    }

    #[test]
    fn sort_orders_numerically_by_default_and_by_bytes_with_alpha() {
        check(
            &mut client(),
            &[
                ("sort k", "-inf 2 3 10 1e1"),
                ("sort_ro k asc desc", "1e1 10 3 2 -inf"),
                ("sort k alpha", "-inf 10 1e1 2 3"),
                ("sort k limit 1 2", "2 3"),
                ("sort k desc limit -5 1", "1e1"),
                ("sort k limit 3 -7", "10 1e1"),
                ("sort k limit 4 9223372036854775807", "1e1"),
                ("sort k limit 9223372036854775807 1", ""),
                ("sort k limit 0 0", ""),
                ("sort none", ""),
            ],
        );
    }

    #[test]
    fn sort_patterns_can_look_up_strings_and_hash_fields() {
        let mut client = client();
        client.check(&[("hset h2 f b", ":1|"), ("hset h3 f a", ":1|")]);
        check(
            &mut client,
            &[
                ("sort k by w*", "3 -inf 1e1 10 2"),
                ("sort k by w* alpha", "1e1 -inf 3 10 2"),
                ("sort k by w* alpha desc", "10 2 3 1e1 -inf"),
                ("sort k by h*->f alpha desc limit 0 2", "2 3"),
                ("sort k limit 0 2 get # get w* get h*->f", "-inf _ _ 2 5 b"),
                ("sort k limit 1 1 get h* get w*->f get h*->g get w2", "_ _ _ _"),
            ],
        );
    }

    #[test]
    fn sort_by_nosort_keeps_stored_order_except_for_sets() {
        let mut client = client();
        client.check(&[("zadd z 1 c 2 a 3 b", ":3|"), ("sadd s c a b", ":3|")]);
        check(
            &mut client,
            &[
                ("sort k by # by w*", "10 2 1e1 -inf 3"),
                ("sort k by nosort desc limit 1 2", "-inf 1e1"),
                ("sort z by nosort limit 1 5", "a b"),
                ("sort z by nosort desc", "b a c"),
                ("sort z alpha", "a b c"),
                ("sort s by nosort", "a b c"),
            ],
        );
    }

    #[test]
    fn sort_store_replaces_the_destination_or_deletes_it_if_result_is_empty() {
        let mut client = client();
        assert_eq!(client.events_of("sort k store other store d"), ["new d", "sortstore d"]);
        client.check(&[
            ("expire w2 9", ":1|"),
            ("sort k limit 0 2 get w* store w2", ":2|"),
            ("ttl w2", ":-1|"),
        ]);
        client.check(&[("lrange w2 0 -1", "*2|$0||$1|5|"), ("sort w2 desc store w2", ":2|")]);
        client.check(&[("lrange w2 0 -1", "*2|$1|5|$0||"), ("exists other", ":0|")]);
        assert_eq!(client.events_of("sort none store d"), ["del d"]);
        assert!(client.events_of("sort none store d").is_empty());
    }

    #[test]
    fn failed_commands_leave_the_store_unchanged() {
        let mut client = client();
        client.check(&[
            ("rpush words 1 a", ":2|"),
            ("hset h f v", ":1|"),
            ("setrange long1 8388607 x", ":8388608|"),
        ]);
        client.say(&format!("rpush ones{}", " 1".repeat(1_000)));
        let digest = client.store.digest();
        client.check(&[
            ("sort w2 limit 1", "-ERR syntax error|"),
            ("sort w2 by", "-ERR syntax error|"),
            ("sort_ro w2 store d", "-ERR syntax error|"),
            ("sort w2 limit 1 x other", "-ERR value is not an integer or out of range|"),
            ("sort words limit 0 0 store k", "-ERR One or more scores can't be converted into double|"),
        ]);
        assert!(["sort w2", "sort h store k"].iter().all(|line| client.say(line).starts_with("-WRONGTYPE ")));
        for options in ["get long*", "by long* alpha", &"get # ".repeat(1_000)] {
            let reply = client.say(&format!("sort ones {options} store k"));
            assert!(reply.starts_with("-ERR ") && reply.contains("nothing was done"), "{reply}");
        }
        assert_eq!(client.store.digest(), digest);
    }

    #[test]
    fn sort_command_encodes_to_the_expected_bytes() {
        assert!(matches!(crate::kv::parse(&["sort".into(), "k".into()]), Ok(Call::Read(_))));
        assert_eq!(&packed("sort k desc get a get b")[..], b"\x9c\x01k\x01\x00\x01\x01#\x01a\x01b");
        assert_eq!(&packed("sort k alpha by * limit 1 2 store d")[..], b"\x1e\x01d\x01k\x02\x02\x04\x01*");
    }
}
