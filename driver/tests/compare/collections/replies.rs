//! Compares replies that depend on a server's internal order of elements or on its random choices.

use std::collections::BTreeSet;
use std::io;

use super::forms::BY_NAME;
use crate::commands::{Compare, SKEW};
use crate::generate::{Command, Kind};
use crate::run::{Pair, Tally, is_covered};
use crate::wire::{Wire, elements, integer, is_error, is_null, leaves, text};

/// Lua scripts that execute their arguments as a Redis command.
pub(super) const SCRIPTS: &[&str] = &[
    "return redis.call(unpack(ARGV))",
    "return redis.pcall(unpack(ARGV))",
    "redis.setresp(3) return redis.call(unpack(ARGV))",
    "redis.call('select', 1) return redis.pcall(unpack(ARGV))",
];

/// Returns the command that `command` wraps if it is an `EVAL` of one of [`SCRIPTS`]. Otherwise returns a copy
/// of `command`.
pub(crate) fn inner(command: &Command) -> Command {
    let is_wrapped = command.is("eval") && command.argv.len() > 3;
    let is_wrapped = is_wrapped && SCRIPTS.iter().any(|script| script.as_bytes() == command.argv[1]);
    Command { argv: command.argv[if is_wrapped { 3 } else { 0 }..].to_vec(), ..command.clone() }
}

/// The aspect of a reply that is unspecified, and in which the two servers may therefore differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freedom {
    /// The order of a collection's elements, if Redis stores them in a hash table.
    Order,
    /// The order and paging of the elements over a whole `HSCAN`, `SSCAN` or `ZSCAN` iteration.
    Scan,
    /// The order of a computed result, such as that of `SUNION`, which Redis builds as a set.
    Result,
    /// Which elements are chosen at random, as by `SRANDMEMBER`.
    Sample,
    /// Which elements are chosen at random and removed, as by `SPOP`.
    Pop,
}

fn is_any(command: &Command, names: &str) -> bool {
    names.split(' ').any(|name| command.is(name))
}

fn has(command: &Command, option: &str) -> bool {
    command.argv.iter().skip(2).any(|word| word.eq_ignore_ascii_case(option.as_bytes()))
}

/// Returns the argument that follows each occurrence of `option` in `command`.
fn behind<'c>(command: &'c Command, option: &str) -> Vec<&'c [u8]> {
    let pairs = command.argv.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case(option.as_bytes()));
    pairs.map(|pair| &pair[1][..]).collect()
}

fn is_unsorted(command: &Command) -> bool {
    is_any(command, "sort sort_ro") && behind(command, "by").iter().any(|by| !by.contains(&b'*'))
}

pub(super) fn way_to_compare(command: &Command) -> Compare {
    let name = String::from_utf8_lossy(&command.argv[0]).to_lowercase();
    match &name[..] {
        "hgetall" | "hkeys" | "hvals" | "smembers" => Compare::Free(Freedom::Order),
        _ if is_unsorted(command) => Compare::Free(Freedom::Order),
        "hscan" | "sscan" | "zscan" => Compare::Free(Freedom::Scan),
        "sdiff" | "sinter" | "sunion" | "keys" => Compare::Free(Freedom::Result),
        "hrandfield" | "srandmember" | "zrandmember" => Compare::Free(Freedom::Sample),
        "spop" => Compare::Free(Freedom::Pop),
        "scan" => Compare::Scan,
        "httl" | "hexpiretime" => Compare::Near(SKEW),
        _ if command.is_sub("object", "idletime") => Compare::Near(SKEW),
        "hpttl" | "hpexpiretime" | "pexpiretime" => Compare::Near(1000 * SKEW),
        _ => Compare::Exact,
    }
}

/// Returns whether the command's reply can be checked without sending further commands. Only such commands may
/// be used inside a transaction or script.
pub(super) fn is_for_one_step(command: &Command) -> bool {
    !matches!(command.compare, Compare::Scan | Compare::Free(Freedom::Scan | Freedom::Pop))
}

/// Returns whether the command's result is deterministic in Redis. Other commands are not sent, because even
/// two Redis servers could answer them differently.
pub(super) fn is_decided(command: &Command) -> bool {
    // Exclude a TTL that may run out during the episode, or that may be generated twice and then compared with
    // itself by `GT` or `LT`.
    let is_close = |word: &[u8], unit: i64| {
        let number = str::from_utf8(word).ok().and_then(|text| text.parse::<i64>().ok());
        number.is_some_and(|it| {
            it > 0 && (it % (1000 * unit) != 0 || it > 1_000_010_000 * unit) && it < 1 << 48
        })
    };
    let third = |names| command.argv.get(2).filter(|_| is_any(command, names)).map(|word| &word[..]);
    let has_close_ttl =
        [("ex", "expire hexpire", 1), ("px", "hpexpire", 1000)].into_iter().any(|(option, names, unit)| {
            behind(command, option).into_iter().chain(third(names)).any(|it| is_close(it, unit))
        });
    // With `SORT BY … ALPHA`, the order of elements with equal weights is unspecified. That is harmless only if
    // the reply consists of the weights themselves.
    let by = behind(command, "by");
    let has_ties = !by.is_empty() && has(command, "alpha") && (by.len() > 1 || behind(command, "get") != by);
    // Lexicographic ranges are defined only if all scores are equal, so they may use only the key whose scores
    // are all 0.
    let goes_by_name =
        is_any(command, "zlexcount zrangebylex zremrangebylex zrevrangebylex") || has(command, "bylex");
    let at = 1 + usize::from(command.is("zrangestore"));
    let is_at = |at: usize| command.argv.get(at).is_some_and(|key| key == BY_NAME.as_bytes());
    let has_other_scores = match command.is("zadd") && is_at(1) {
        true => {
            command.argv.len().is_multiple_of(2)
                && command.argv[2..].iter().step_by(2).any(|score| score != b"0")
        }
        false => goes_by_name && !is_at(at) || command.is("zrangestore") && is_at(1),
    };
    !(has_close_ttl || has_ties || has_other_scores)
}

/// Returns whether, by design, only one of the two servers executes the command. Such a command cannot be
/// listed as an exception, because the servers' data would differ afterwards. `scenes.txt` and the store's unit
/// tests cover these commands instead.
pub(super) fn is_run_by_one(command: &Command) -> bool {
    let index = command.argv.get(2).and_then(|word| str::from_utf8(word).ok()?.parse::<i64>().ok());
    let wraps_in_redis = command.is("lset") && index.is_some_and(|index| i32::try_from(index).is_err());
    let is_of_valkey = command.is("hsetex") && (has(command, "nx") || has(command, "xx"));
    let is_of_redis_8 = behind(command, "aggregate").iter().any(|word| word.eq_ignore_ascii_case(b"count"));
    wraps_in_redis || is_of_valkey || is_of_redis_8
}

/// Splits a reply into rows: each element together with its value or score, if any. Scores are normalized so
/// that they compare as numbers.
fn rows(command: &Command, reply: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let with = |name, option| command.is(name) && has(command, option);
    let has_scores = is_any(command, "zscan zrange") || with("zrandmember", "withscores");
    let has_values =
        is_any(command, "hgetall hscan") && !with("hscan", "novalues") || with("hrandfield", "withvalues");
    let gets = if is_unsorted(command) { behind(command, "get").len() } else { 0 };
    let width = if has_scores || has_values { 2 } else { gets.max(1) };
    let part = |(at, leaf): (usize, &&[u8])| match str::from_utf8(text(leaf)).map(str::parse::<f64>) {
        Ok(Ok(score)) if has_scores && at == 1 => (score + 0.0).to_string().into_bytes(),
        _ => leaf.to_vec(),
    };
    leaves(reply).chunks(width).map(|row| row.iter().enumerate().map(part).collect()).collect()
}

fn sorted<T: Ord>(mut all: Vec<T>) -> Vec<T> {
    all.sort_unstable();
    all
}

/// Returns whether both replies have the same RESP type and number of elements, at every level of nesting.
fn have_one_shape(redis: &[u8], ours: &[u8]) -> bool {
    let (theirs, mine) = (elements(redis), elements(ours));
    let alike = |(a, b): (&&[u8], &&[u8])| is_null(a) || is_null(b) || have_one_shape(a, b);
    let is_plain = |reply: &[u8]| is_error(reply) || is_null(reply) || integer(reply).is_some();
    if is_plain(redis) || is_plain(ours) {
        return redis == ours;
    }
    redis[0] == ours[0] && theirs.len() == mine.len() && theirs.iter().zip(&mine).all(alike)
}

/// Returns whether the replies match, as far as that can be checked without querying the servers.
pub(crate) fn equal(freedom: Freedom, command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let command = &inner(command);
    // For an unsorted `SORT` of a set, `LIMIT` selects elements by the set's internal order, so the selection
    // may differ.
    let is_drawn =
        matches!(freedom, Freedom::Sample | Freedom::Pop) || is_unsorted(command) && has(command, "limit");
    have_one_shape(redis, ours) && (is_drawn || sorted(rows(command, redis)) == sorted(rows(command, ours)))
}

/// Returns whether the replies match, and sends further commands to the servers where the check needs them. No
/// other command may be in flight on `pair`.
pub(crate) fn judge(
    pair: &mut Pair,
    freedom: Freedom,
    command: &Command,
    [redis, ours]: [&[u8]; 2],
    tally: &mut Tally,
) -> io::Result<bool> {
    if is_error(redis) || is_error(ours) || command.is("eval") {
        return Ok(equal(freedom, command, redis, ours));
    }
    match freedom {
        Freedom::Scan => {
            let theirs = iterate(&mut pair.redis, command, redis)?;
            let is_whole = theirs == iterate(&mut pair.ours, command, ours)?;
            let page = |reply| elements(reply).split_first().map(|(at, rest)| (*at, rows(command, rest[0])));
            Ok(is_whole && (page(redis) == page(ours) || has_no_order(pair, command, tally)?))
        }
        _ if !equal(freedom, command, redis, ours) => Ok(false),
        _ if redis == ours => Ok(true),
        Freedom::Result => Ok(true),
        Freedom::Order => has_no_order(pair, command, tally),
        Freedom::Sample => is_a_sample(pair, command, ours),
        Freedom::Pop => pop_the_same(pair, &command.argv[1], redis, ours),
    }
}

/// Returns whether the elements of the command's key may come in a different order: either Redis stores the key
/// in a hash table, or a documented exception applies.
fn has_no_order(pair: &mut Pair, command: &Command, tally: &mut Tally) -> io::Result<bool> {
    let redis = pair.redis.ask(&[&b"OBJECT"[..], b"ENCODING", &command.argv[1]])?;
    // The order of a set in listpack encoding depends on the commands that built it.
    let is_packed_set =
        text(&redis) == b"listpack" && pair.redis.ask(&[&b"TYPE"[..], &command.argv[1]])? == b"+set\r\n";
    let is_hashed = text(&redis) == b"hashtable" || text(&redis) == b"skiplist" && command.is("zscan");
    let order =
        Command { argv: vec![b"(order)".to_vec(), command.argv[0].to_ascii_lowercase()], ..command.clone() };
    let encoding = if is_packed_set { &b"+set\r\n"[..] } else { &redis };
    Ok(is_hashed || is_covered(Kind::Collections, &order, encoding, encoding, tally))
}

/// Continues the scan whose first reply is `first` to its end, and returns all elements that it found.
fn iterate(wire: &mut Wire, command: &Command, first: &[u8]) -> io::Result<BTreeSet<Vec<Vec<u8>>>> {
    let (mut argv, mut reply, mut found) = (command.argv.clone(), first.to_vec(), BTreeSet::new());
    loop {
        let [cursor, page] = elements(&reply)[..] else { return Err(io::Error::other("a scan has no page")) };
        found.extend(rows(command, page));
        if text(cursor) == b"0" {
            return Ok(found);
        }
        argv[2] = text(cursor).to_vec();
        reply = wire.ask(&argv)?;
    }
}

/// Returns whether Quorate's reply `ours` is a valid random sample: each element exists in Redis's copy of the
/// key, and none repeats unless the count is negative.
fn is_a_sample(pair: &mut Pair, command: &Command, ours: &[u8]) -> io::Result<bool> {
    let mut read = Command::plain(match () {
        () if command.is("hrandfield") => &["hgetall"],
        () if command.is("srandmember") => &["smembers"],
        () => &["zrange", "0", "-1", "withscores"],
    });
    read.argv.insert(1, command.argv[1].clone());
    let all = sorted(rows(&read, &pair.redis.ask(&read.argv)?));
    let is_there = |row: &Vec<Vec<u8>>| {
        all.get(all.partition_point(|it| it < row)).is_some_and(|it| it.starts_with(row))
    };
    let drawn = rows(command, ours);
    let may_repeat = command.argv.get(2).is_some_and(|count| count.starts_with(b"-"));
    Ok(drawn.iter().all(is_there)
        && (may_repeat || drawn.iter().collect::<BTreeSet<_>>().len() == drawn.len()))
}

/// Checks the replies to `SPOP`, and makes both servers' sets equal again. Adds back on both servers what
/// either has popped, then removes from both what Quorate popped. Returns `true` only if each server had
/// removed distinct members, and exactly those named in its reply.
fn pop_the_same(pair: &mut Pair, key: &[u8], redis: &[u8], ours: &[u8]) -> io::Result<bool> {
    let [theirs, mine] = [redis, ours].map(|reply| leaves(reply).into_iter().map(text).collect::<Vec<_>>());
    if sorted(theirs.clone()) == sorted(mine.clone()) {
        return Ok(true);
    }
    let added = pair.both(&[&[b"SADD", key], &theirs[..], &mine].concat())?;
    let removed = pair.both(&[&[b"SREM", key], &mine[..]].concat())?;
    let count = format!(":{}\r\n", mine.len()).into_bytes();
    Ok([added.0, added.1, removed.0, removed.1].iter().all(|reply| *reply == count))
}
