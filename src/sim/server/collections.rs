//! Generates a few commands for hashes, lists, sets and sorted sets, and models their results.
//!
//! Each type has its own key, whose value grows too large to be stored in a single record. The key `any` is
//! used with all types and with strings, which provokes type errors. The commands have the same replies in
//! RESP2 and RESP3.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::ops::words;
use crate::redis::resp::Value;
use crate::rng::Rng;
use crate::sim::Tally;
use crate::time::Millis;

const KEYS: [&str; 5] = ["hash", "list", "set", "ranks", "any"];

/// A `maxmemory` value that exceeds the total size of all keys in a run.
pub(super) const AMPLE: u64 = 1 << 20;

/// The `maxmemory` values for runs with collections. The model cannot compute the size of a collection, which
/// depends on its stored form. Each limit therefore either fits all keys or fits no key.
pub(super) const LIMITS: [u64; 4] = [0, 0, AMPLE, 1];

const WRONGTYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// Returns whether the command in `line` uses one of the collection keys in `KEYS`.
pub(super) fn owns(line: &str) -> bool {
    line.split(' ').nth(1).is_some_and(|key| KEYS.contains(&key))
}

/// Picks a random collection type, as an index into [`KEYS`], and a key to use with that type.
fn draw_type(rng: &mut Rng) -> (usize, &'static str) {
    let kind = rng.below(4) as usize;
    (kind, if rng.chance(1, 5) { "any" } else { KEYS[kind] })
}

/// Returns random commands for a script or a transaction. Elements are written as `*N`, meaning N bytes, so
/// they differ only in length.
pub(super) fn draw_commands(rng: &mut Rng) -> Vec<String> {
    let ((kind, key), score, lifetime) = (draw_type(rng), rng.below(5), 1 << rng.below(10));
    let [one, other] = [rng.below(16), rng.below(16)];
    let (long, other_long, short) = (900 + one, 900 + other, 150 + one);
    let lines = match (kind, rng.chance(3, 4)) {
        _ if key == "any" && rng.chance(1, 3) => "GET any,DEL any".into(),
        _ if key == "any" && rng.chance(1, 6) => "SET any text".into(),
        (0, true) => format!("HSET {key} f{one} *{long} f{other} *{long},HLEN {key}"),
        (0, false) => format!("HPEXPIRE {key} {lifetime} FIELDS 1 f{one},HSTRLEN {key} f{other}"),
        (1, true) => format!("RPUSH {key} *{short},LTRIM {key} -12 -1"),
        (1, false) => format!("LPOP {key},LLEN {key}"),
        (2, true) => format!("SADD {key} *{long}"),
        (2, false) => format!("SREM {key} *{long},SISMEMBER {key} *{other_long}"),
        (_, true) => format!("ZADD {key} {score} *{short},ZRANK {key} *{short}"),
        (_, false) => format!("ZREM {key} *{short},ZRANGE {key} 0 0"),
    };
    lines.split(',').map(String::from).collect()
}

/// Returns a random write command that contains `mark`, by which the model finds the write in the log.
pub(super) fn draw_write(rng: &mut Rng, mark: &str) -> String {
    match (draw_type(rng), rng.below(16)) {
        ((0, key), one) => format!("HSET {key} f{one} {mark}"),
        ((1, key), _) => format!("RPUSH {key} {mark}"),
        ((2, key), one) => format!("SREM {key} {mark} *{}", 900 + one),
        ((_, key), one) => format!("ZREM {key} {mark} *{}", 150 + one),
    }
}

/// Returns a random read whose reply depends only on the log, not on the time. Hashes are left out because
/// their fields expire.
pub(super) fn draw_read(rng: &mut Rng) -> String {
    ["LRANGE list 0 -1", "SCARD set", "ZRANGE ranks 0 -1"][rng.below(3) as usize].into()
}

#[derive(Debug, Clone)]
enum Held {
    String(Bytes),
    /// Maps each field to its value and its expiry time.
    Hash(BTreeMap<Bytes, (Bytes, Option<Millis>)>),
    List(Vec<Bytes>),
    Set(BTreeSet<Bytes>),
    SortedSet(BTreeMap<Bytes, i64>),
}

impl Held {
    /// Returns an empty collection of the type that the command `name` works on, which is how the command sees
    /// a missing key.
    fn empty_for(name: &[u8]) -> Self {
        match name {
            [b'H', ..] => Self::Hash(BTreeMap::new()),
            [b'L' | b'R', ..] => Self::List(Vec::new()),
            [b'Z', ..] => Self::SortedSet(BTreeMap::new()),
            _ => Self::Set(BTreeSet::new()),
        }
    }

    /// Returns the number of elements in the value, and their total size in bytes.
    fn measure(&self) -> (usize, usize) {
        match self {
            Self::String(text) => (1, text.len()),
            Self::Hash(all) => {
                (all.len(), all.iter().map(|(name, (value, _))| name.len() + value.len()).sum())
            }
            Self::List(all) => (all.len(), all.iter().map(Bytes::len).sum()),
            Self::Set(all) => (all.len(), all.iter().map(Bytes::len).sum()),
            Self::SortedSet(all) => (all.len(), all.keys().map(Bytes::len).sum()),
        }
    }

    /// Runs the command `name` on this value and returns the reply. Returns `None` if the command is for a
    /// different type.
    fn run(&mut self, now: Millis, name: &[u8], arguments: &[Bytes]) -> Option<Value> {
        let len = self.measure().0;
        Some(match (self, name, arguments) {
            (Self::String(text), b"GET", []) => Value::Bulk(text.clone()),
            (Self::Hash(_), b"HLEN", []) | (Self::List(_), b"LLEN", []) | (Self::Set(_), b"SCARD", []) => {
                count(len)
            }
            (Self::Hash(hash), b"HSET", pairs) => {
                hash.extend(pairs.chunks(2).map(|pair| (pair[0].clone(), (pair[1].clone(), None))));
                count(hash.len() - len)
            }
            (Self::Hash(hash), b"HSTRLEN", [field]) => {
                count(hash.get(field).map_or(0, |(value, _)| value.len()))
            }
            (Self::Hash(hash), b"HPEXPIRE", [lifetime, _, _, field]) => {
                let found =
                    hash.get_mut(field).map(|(_, ends)| *ends = Some(now + number(lifetime) as Millis));
                Value::Array([Value::Integer(found.map_or(-2, |()| 1))].into())
            }
            (Self::List(list), b"RPUSH", [element]) => {
                list.push(element.clone());
                count(list.len())
            }
            (Self::List(list), b"LPOP", []) => {
                list.drain(..len.min(1)).next().map_or(Value::Null, Value::Bulk)
            }
            (Self::List(list), b"LTRIM", [start, stop]) => {
                *list = range(list, start, stop).to_vec();
                Value::Simple("OK".into())
            }
            (Self::List(list), b"LRANGE", [start, stop]) => array(range(list, start, stop)),
            (Self::Set(set), b"SADD", [member]) => count(set.insert(member.clone()).into()),
            (Self::Set(set), b"SREM", all) => count(all.iter().filter(|it| set.remove(*it)).count()),
            (Self::Set(set), b"SISMEMBER", [member]) => count(set.contains(member).into()),
            (Self::SortedSet(scores), b"ZADD", [score, member]) => {
                count(scores.insert(member.clone(), number(score)).is_none().into())
            }
            (Self::SortedSet(scores), b"ZREM", all) => {
                count(all.iter().filter_map(|it| scores.remove(it)).count())
            }
            (Self::SortedSet(scores), b"ZRANK", [member]) => {
                ranked(scores).iter().position(|it| it == member).map_or(Value::Null, count)
            }
            (Self::SortedSet(scores), b"ZRANGE", [start, stop]) => array(range(&ranked(scores), start, stop)),
            _ => return None,
        })
    }
}

fn count(number: usize) -> Value {
    Value::Integer(number as i64)
}

fn array(elements: &[Bytes]) -> Value {
    Value::Array(elements.iter().cloned().map(Value::Bulk).collect())
}

fn number(word: &[u8]) -> i64 {
    String::from_utf8_lossy(word).parse().unwrap_or_default()
}

/// Returns the elements from `start` to `stop` inclusive. Negative indexes count from the end.
fn range<'a>(all: &'a [Bytes], start: &[u8], stop: &[u8]) -> &'a [Bytes] {
    let place = |at: i64| if at < 0 { all.len().saturating_add_signed(at as isize) } else { at as usize };
    all.get(place(number(start))..all.len().min(place(number(stop)) + 1)).unwrap_or_default()
}

fn ranked(scores: &BTreeMap<Bytes, i64>) -> Vec<Bytes> {
    let mut members: Vec<Bytes> = scores.keys().cloned().collect();
    members.sort_by_key(|member| scores[member]);
    members
}

/// The model's values for the collection keys in [`KEYS`].
#[derive(Debug, Clone, Default)]
pub(super) struct Collections(BTreeMap<Bytes, Held>);

impl Collections {
    /// Runs a command on the model at the log time `now`, and returns the expected reply. [`owns`] must be true
    /// for the command.
    pub(super) fn say(&mut self, now: Millis, line: &str) -> Value {
        self.expire(now);
        let argv = words(line);
        let (name, key, arguments) = (&argv[0][..], &argv[1], &argv[2..]);
        match name {
            b"DEL" => count(self.0.remove(key).is_some().into()),
            b"GET" if !self.0.contains_key(key) => Value::Null,
            b"SET" => {
                self.0.insert(key.clone(), Held::String(arguments[0].clone()));
                Value::Simple("OK".into())
            }
            _ => {
                let held = self.0.entry(key.clone()).or_insert_with(|| Held::empty_for(name));
                held.run(now, name, arguments).unwrap_or(Value::Error(WRONGTYPE.into()))
            }
        }
    }

    /// Returns the number of collection keys that exist at the log time `now`.
    pub(super) fn keys(&mut self, now: Millis) -> u64 {
        self.expire(now);
        self.0.len() as u64
    }

    /// Records coverage in `tally` after a write with the given `reply`: type errors, and collections that are
    /// too large for a single record.
    pub(super) fn count(&self, reply: &[u8], tally: &mut Tally) {
        if reply.windows(WRONGTYPE.len()).any(|part| part == WRONGTYPE.as_bytes()) {
            tally.add("writes to another type");
        }
        for held in self.0.values() {
            let (what, in_record) = match held {
                Held::String(_) => continue,
                Held::Hash(_) => ("writes beside a large hash", 8 << 10),
                Held::List(_) => ("writes beside a large list", 1 << 10),
                Held::Set(_) => ("writes beside a large set", 8 << 10),
                Held::SortedSet(_) => ("writes beside a large sorted set", 1 << 10),
            };
            if held.measure().1 > in_record {
                tally.add(what);
            }
        }
    }

    /// Removes expired fields, and empty collections.
    fn expire(&mut self, now: Millis) {
        self.0.retain(|_, held| {
            if let Held::Hash(hash) = held {
                hash.retain(|_, (_, ends)| ends.is_none_or(|ends| ends > now));
            }
            held.measure().0 > 0
        });
    }
}
