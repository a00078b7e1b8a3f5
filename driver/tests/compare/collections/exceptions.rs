//! The intended differences from Redis for collections. `redis_compatibility.md` lists them after the general
//! differences.

use super::replies::inner;
use crate::exceptions::{Covers, Exception};
use crate::generate::{Command, Kind};
use crate::wire::{elements, integer, text};

const fn named(name: &'static str, covers: Covers) -> Exception {
    Exception { name, kind: Kind::Collections, covers }
}

/// The exceptions for collections, in the order in which `redis_compatibility.md` lists them.
pub(crate) const EXCEPTIONS: &[Exception] = &[
    named("A score has the fewest digits", score_digits),
    named("A set or a large hash has another", order_of_elements),
    named("`GETEX`, `INCRBYFLOAT` and `LCS`", arguments_before_type),
    named("`OBJECT ENCODING` gives the", object_encoding),
    named("`MEMORY USAGE` gives the", own_measures),
];

/// Accepts scores that are equal as numbers but formatted differently. Redis sometimes prints an extra digit or
/// an exponent, while Quorate prints the shortest text that round-trips. The sign of a zero may also differ.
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

/// Accepts the same elements in a different order, or in different scan pages, for a key that Redis stores in
/// the compact `encoding`. For example, Redis 8 orders a compact hash by the expiry times of its fields.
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

/// Accepts `OBJECT ENCODING` replies that name different encodings of the same data type.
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
    // Redis shares one object for each small integer, so its reference count and idle time reflect other keys
    // too.
    (is("memory", "usage") && redis > Some(0) && ours > Some(0))
        || (is("object", "refcount") && redis > Some(1) && ours == Some(1))
        || (is("object", "idletime") && redis >= Some(0) && ours >= Some(0))
}
