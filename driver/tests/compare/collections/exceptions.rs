//! The differences of collections that are meant. The page lists them behind the others.

use super::replies::inner;
use crate::exceptions::{Covers, Exception};
use crate::generate::{Command, Kind};
use crate::wire::{elements, integer, text};

const fn named(name: &'static str, covers: Covers) -> Exception {
    Exception { name, kind: Kind::Collections, covers }
}

/// All of them, in the page's order.
pub(crate) const EXCEPTIONS: &[Exception] = &[
    named("A score has the fewest digits", score_digits),
    named("A set or a large hash has another", order_of_elements),
    named("`GETEX`, `INCRBYFLOAT` and `LCS`", arguments_before_type),
    named("`OBJECT ENCODING` gives the", object_encoding),
    named("`MEMORY USAGE` gives the", own_measures),
];

/// Redis sometimes writes a digit more, or an exponent. Ours are the fewest that give the same number, and a zero may have the other sign.
fn score_digits(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    fn same(redis: &[u8], ours: &[u8]) -> bool {
        let (theirs, mine) = (elements(redis), elements(ours));
        let value = |reply| str::from_utf8(text(reply)).ok()?.parse::<f64>().ok();
        let is_long = text(redis).len() >= 16
            || [text(redis), text(ours)].iter().any(|score| score.contains(&b'e'))
            || [text(redis), text(ours)].contains(&&b"-0"[..]);
        let alike = match theirs.len() {
            0 => redis == ours || is_long && value(redis).is_some() && value(redis) == value(ours),
            length => length == mine.len() && theirs.iter().zip(mine).all(|(a, b)| same(a, b)),
        };
        alike && redis[0] == ours[0]
    }
    inner(command).argv[0].first().is_some_and(|letter| b"zZ".contains(letter)) && same(redis, ours)
}

/// The same elements came in another order, or in other pages, from a key that Redis has packed in `encoding`.
/// Redis 8 orders a packed hash by the deadlines of its fields.
fn order_of_elements(command: &Command, encoding: &[u8], _: &[u8]) -> bool {
    let is_unsorted_set =
        command.argv.get(1).is_some_and(|name| name.starts_with(b"sort")) && text(encoding) == b"intset";
    command.is("(order)")
        && (command.meets_large || is_unsorted_set || matches!(text(encoding), b"listpackex" | b"set"))
}

fn arguments_before_type(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let is_named = ["getex", "incrbyfloat", "lcs"].iter().any(|name| command.is(name));
    let is_of_type = redis.starts_with(b"-WRONGTYPE") || redis.ends_with(b"must contain string values\r\n");
    is_named && is_of_type && ours.starts_with(b"-ERR ")
}

fn object_encoding(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    const TYPES: [&[&str]; 4] = [
        &["int", "embstr", "raw"],
        &["listpack", "quicklist"],
        &["intset", "listpack", "hashtable"],
        &["listpack", "skiplist"],
    ];
    let is_among = |names: &[&str], reply| names.iter().any(|name| name.as_bytes() == text(reply));
    let is_one_type = TYPES.iter().any(|names| is_among(names, redis) && is_among(names, ours));
    inner(command).is_sub("object", "encoding") && redis[0] == ours[0] && is_one_type
}

fn own_measures(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let (is, redis, ours) = (|name, sub| inner(command).is_sub(name, sub), integer(redis), integer(ours));
    // Redis shares the objects of small integers, and their idle times.
    (is("memory", "usage") && redis > Some(0) && ours > Some(0))
        || (is("object", "refcount") && redis > Some(1) && ours == Some(1))
        || (is("object", "idletime") && redis >= Some(0) && ours >= Some(0))
}
