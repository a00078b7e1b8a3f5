//! A specification of the key-value store, written from Redis's documentation and independently of the
//! implementation in [`kv`](crate::kv). It covers the commands on strings and keys that `command.rs` lists.
//!
//! An operation ([`KvOp`]) is a command's name and arguments as a client sends them, or a transaction of
//! several commands. A reply is the value that the client reads, in RESP2 or RESP3. A command with invalid
//! arguments counts as a read that touches no key, because its reply is an error whatever the state is.
//!
//! Time is log time ([`Context::unix_ms`]). A key is expired from its expiry time on. The result of a command
//! depends only on the earlier log entries and on the time at which it is evaluated. Where that allows more
//! than one reply, the model accepts them all:
//!
//! | reply | accepted |
//! | --- | --- |
//! | TTL, PTTL in a read | the remaining time by log time, or less, because the answering node's clock may be ahead |
//! | SCAN | any subset of the keys, without duplicates; all keys if one call is the whole iteration |
//! | KEYS | all matching keys, in any order |
//! | RANDOMKEY | any of the keys |
//! | DBSIZE | the number of live keys, plus at most the expired keys that are not removed yet |
//! | LCS with IDX | a map or, in RESP2, a flat array |
//!
//! INCRBYFLOAT is supported only for a limited range of numbers: see `float.rs`.
//!
//! | file | contents |
//! | --- | --- |
//! | `keys.rs` | the model's state: values, expiry times and versions |
//! | `command.rs`, `arguments.rs` | parsing of commands and arguments |
//! | `strings.rs`, `bits.rs`, `float.rs`, `lcs.rs` | string commands, bit commands, INCRBYFLOAT and LCS |
//! | `keyspace.rs`, `glob.rs` | generic key commands such as DEL and SCAN, and their patterns |
//! | `expiry.rs` | commands and options that set or read TTLs |
//! | `transaction.rs` | the operation type, WATCH and EXEC |
//! | `replies.rs` | helpers that build, compare and measure replies |
//! | `parts.rs` | splits operations by key for the linearizability search |
//! | `scans.rs` | checks full SCAN iterations |
//! | `tests/` | compares the model with Redis and with the store |

mod arguments;
mod bits;
mod command;
mod expiry;
mod float;
mod glob;
mod keys;
mod keyspace;
mod lcs;
mod parts;
mod replies;
mod scans;
mod strings;
#[cfg(test)]
mod tests;
mod transaction;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::model::{Model, Part};
use crate::input::Input;
use crate::kv::scripted::is_read;
use crate::kv::{Versions, pipelined};
use crate::raft::LogIndex;
use crate::redis::resp::{ReplyParser, Value};
use crate::replica::{Context, Request};
use crate::time::Millis;
use command::Command;
use keys::{Entries, Keys};
use replies::{bulk, count, encoded_len, is_same, ok};
pub use scans::check_scans;
use strings::Set;
pub use transaction::{KvOp, UNSEEN};

/// The reference model of the key-value store: a map from keys to string values.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct KvModel {
    /// Unix time minus log time, in milliseconds (see [`Model::correct_unix_time`]). `None` before cluster
    /// version 3, when absolute expiry times are interpreted as log times.
    offset: Option<i64>,
    entries: Entries,
    written: BTreeMap<Bytes, LogIndex>,
}

impl Model for KvModel {
    type Op = KvOp;
    type Reply = Value;

    fn step(&mut self, at: Context, op: &KvOp) -> Value {
        let mut keys = self.at(at);
        match op {
            KvOp::Command(argv) => keys.say(argv),
            KvOp::Versions(of) => keys.versions(of, 0),
            KvOp::Watch(of) => keys.versions(of, Versions::missing_at(at.index)),
            KvOp::Transaction { watched, commands } => keys.exec(watched, commands),
        }
    }

    const LOG_TIME: bool = true;

    /// Removes the expired keys before changing the offset, so that the new offset cannot revive them.
    fn correct_unix_time(&mut self, at: Context, offset: i64) {
        let keys = self.at(at);
        let dead = keys.entries.iter().filter(|(_, entry)| !keys.lives(entry));
        let dead: Vec<Bytes> = dead.map(|(key, _)| key.clone()).collect();
        self.entries.retain(|key, _| !dead.contains(key));
        self.offset = Some(offset);
    }

    /// Returns the expiry times of keys after `at` and up to `until`, since the state changes whenever a key
    /// expires.
    fn turns(&mut self, at: Context, until: Millis) -> Vec<Millis> {
        let keys = self.at(at);
        let ends = keys.entries.values().filter_map(|entry| Some(keys.ends_at(entry.deadline?) as Millis));
        let mut ends: Vec<Millis> = ends.filter(|end| (at.unix_ms + 1..=until).contains(end)).collect();
        ends.sort_unstable();
        ends.dedup();
        ends
    }

    fn request(op: &KvOp) -> Option<Request> {
        transaction::request(op)
    }

    fn commands(command: &Bytes) -> Vec<Bytes> {
        pipelined(command).unwrap_or_else(|| vec![command.clone()])
    }

    fn is_logged_read(command: &[u8]) -> bool {
        is_read(command)
    }

    fn is_read(op: &KvOp) -> bool {
        op.is_read()
    }

    fn admits(op: &KvOp, expected: &Value, seen: &Value) -> bool {
        match (op, expected, seen) {
            (KvOp::Command(argv), ..) => admits(argv, true, expected, seen),
            (KvOp::Watch(_), ..) => [expected, &transaction::before_level_2(expected), &ok()].contains(&seen),
            (KvOp::Transaction { commands, .. }, Value::Array(expected), Value::Array(seen)) => {
                let is_query = op.is_read();
                let each = commands.iter().zip(expected).zip(seen);
                seen.len() == commands.len()
                    && each.into_iter().all(|((argv, expected), seen)| admits(argv, is_query, expected, seen))
            }
            _ => expected == seen,
        }
    }

    fn parts(op: &KvOp, reply: Option<&Value>) -> Vec<Part<KvOp, Value>> {
        parts::of(op, reply)
    }

    fn overwrites(op: &KvOp) -> bool {
        let KvOp::Command(argv) = op else { return false };
        let is_plain = |set: &Set<'_>| set.condition.is_none() && !set.get;
        match Command::of(argv) {
            Ok(Command::Set(ref set)) => is_plain(set),
            Ok(Command::FlushAll) => true,
            _ => false,
        }
    }

    fn kept_bytes(reply: &Value) -> u64 {
        encoded_len(reply) as u64
    }
}

impl KvModel {
    fn at(&mut self, at: Context) -> Keys<'_> {
        Keys { entries: &mut self.entries, written: &mut self.written, at, offset: self.offset }
    }

    /// Parses a RESP reply of the store. Invalid or incomplete bytes become the error "no reply", which the
    /// model never expects, so they fail the check.
    pub fn reply(bytes: &[u8]) -> Value {
        let mut input = Input::new(bytes.len());
        input.space(bytes.len(), bytes.len())[..bytes.len()].copy_from_slice(bytes);
        input.advance(bytes.len());
        match ReplyParser::new(64 << 20).next_reply(&mut input) {
            Ok(Some(reply)) => reply,
            Ok(None) | Err(_) => replies::error("no reply"),
        }
    }
}

/// Returns whether `seen` is an acceptable reply to the command `argv`, for which the model computed
/// `expected`.
///
/// If `is_query` is set, the command ran as a read outside the log. The answering node's clock may then be
/// ahead of log time, so TTL and PTTL may report less than expected.
fn admits(argv: &[Bytes], is_query: bool, expected: &Value, seen: &Value) -> bool {
    let Ok(command) = Command::of(argv) else { return expected == seen };
    match (command, expected, seen) {
        (Command::Scan(scan), Value::Array(_), _) => keyspace::admits_scan(&scan, expected, seen),
        (Command::Keys { .. }, ..) => keyspace::admits_keys(expected, seen),
        (Command::Lcs(_), Value::Array(by_level), _) => by_level.iter().any(|it| is_same(it, seen)),
        (Command::RandomKey, ..) => keyspace::admits_random(expected, seen),
        (Command::DbSize, ..) => keyspace::admits_dbsize(expected, seen),
        (Command::Ttl { ttl, .. }, Value::Integer(most @ 0..), Value::Integer(seen)) => {
            seen == most || (is_query && !ttl.is_absolute && (0..*most).contains(seen))
        }
        _ => is_same(expected, seen),
    }
}

impl Keys<'_> {
    fn run(&mut self, command: &Command<'_>) -> Value {
        match *command {
            Command::Append { key, tail } => self.append(key, tail),
            Command::BitCount { key, range } => self.bitcount(key, range),
            Command::BitPos { key, bit, range } => self.bitpos(key, bit, range),
            Command::Copy { from, to, replace } => self.copy(from, to, replace),
            Command::DbSize => self.dbsize(),
            Command::Del { keys } => self.del(keys),
            Command::DelEx { key, condition } => self.delex(key, condition),
            Command::Exists { keys } => self.exists(keys),
            Command::Expire(ref expire) => self.expire(expire),
            Command::FlushAll => self.flush(),
            Command::Get { key } => bulk(self.get(key)),
            Command::GetBit { key, offset } => self.getbit(key, offset),
            Command::GetDel { key } => bulk(self.take(key).map(|entry| entry.value).as_ref()),
            Command::GetEx(ref getex) => self.getex(getex),
            Command::GetRange { key, start, end } => self.getrange(key, start, end),
            Command::IncrBy { key, by } => self.incrby(key, by),
            Command::IncrByFloat { key, by } => self.incrbyfloat(key, by),
            Command::Keys { pattern } => self.keys(pattern),
            Command::Lcs(ref lcs) => self.lcs(lcs),
            Command::MGet { keys } => self.mget(keys),
            Command::MSet { pairs } => {
                pairs.chunks(2).for_each(|pair| self.put(&pair[0], pair[1].clone(), None));
                ok()
            }
            Command::MSetEx(ref msetex) => self.msetex(msetex),
            Command::Persist { key } => self.persist(key),
            Command::RandomKey => self.random(),
            Command::Rename { from, to, only_if_new } => self.rename(from, to, only_if_new),
            Command::Scan(ref scan) => self.scan(scan),
            Command::Set(ref set) => self.set(set),
            Command::SetBit { key, offset, bit } => self.setbit(key, offset, bit),
            Command::SetRange { key, offset, value } => self.setrange(key, offset, value),
            Command::StrLen { key } => count(self.get(key).map_or(0, Bytes::len)),
            Command::Ttl { key, ttl } => self.ttl(key, ttl),
            Command::Type { key } => self.kind(key),
        }
    }
}
