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
    named("A large hash or set has another", order_of_elements),
    named("`ZRANK` and `ZREVRANK` have", zrank_withscore),
    named("`BITCOUNT`, `BITPOS`, `GETEX`", arguments_before_type),
    named("`OBJECT ENCODING` gives the", object_encoding),
    named("`OBJECT IDLETIME` fails:", object_idletime),
    named("`OBJECT REFCOUNT` is always", object_refcount),
    named("`MEMORY USAGE` gives the", memory_usage),
];

/// Redis 7.0 writes 17 digits. Ours are the fewest that give the same number, and a zero may have the other sign.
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
    inner(command).words[0].first().is_some_and(|letter| b"zZ".contains(letter)) && same(redis, ours)
}

/// The same elements came in another order, or in other pages, from a key that Redis has packed in `encoding`.
/// Redis 8 orders a packed hash by the deadlines of its fields.
fn order_of_elements(command: &Command, encoding: &[u8], _: &[u8]) -> bool {
    let is_unsorted_set =
        command.words.get(1).is_some_and(|name| name.starts_with(b"sort")) && text(encoding) == b"intset";
    command.is("(order)") && (command.meets_large || is_unsorted_set || text(encoding) == b"listpackex")
}

/// To Redis 7.0 a third argument is one too many.
fn zrank_withscore(command: &Command, redis: &[u8], _: &[u8]) -> bool {
    let command = inner(command);
    let is_refused = text(redis).to_ascii_lowercase().starts_with(b"err wrong number of arg");
    (command.is("zrank") || command.is("zrevrank")) && command.words.len() > 3 && is_refused
}

fn arguments_before_type(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let is_named = ["bitcount", "bitpos", "getex", "incrbyfloat", "lcs"].iter().any(|name| command.is(name));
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

fn object_idletime(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let is_refused = ours.starts_with(b"-ERR idle time not tracked");
    inner(command).is_sub("object", "idletime") && integer(redis).is_some() && is_refused
}

/// Redis shares the objects of small integers.
fn object_refcount(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    inner(command).is_sub("object", "refcount") && integer(redis) > Some(1) && integer(ours) == Some(1)
}

fn memory_usage(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    inner(command).is_sub("memory", "usage") && integer(redis) > Some(0) && integer(ours) > Some(0)
}
