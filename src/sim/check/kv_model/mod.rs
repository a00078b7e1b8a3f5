//! The key-value store as Redis documents it: a specification of all commands of [`kv`](crate::kv),
//! written independently of them.
//!
//! An operation is a command's words, as a client sends them, or a transaction of several
//! ([`KvOp`]). A reply is the value that the client reads, in either version of the protocol. A
//! command with wrong arguments counts as a read that touches no key: its reply is an error,
//! whatever the state.
//!
//! Time is log time ([`Context::unix_ms`]). A key is expired from its deadline on, and a command
//! depends on nothing but the entries before it and the time by which it is judged. Where this leaves a reply open, the model accepts
//! a range:
//!
//! | reply | accepted |
//! | --- | --- |
//! | TTL, PTTL of a read | the rest by log time, or less: the clock of the node that answers is ahead of it |
//! | SCAN | any of the keys, each once; all of them from a call that begins and ends an iteration |
//! | KEYS | all of the keys, in any order |
//! | RANDOMKEY | any of the keys |
//! | DBSIZE | the number of live keys, plus at most the expired ones that are not removed yet |
//! | LCS with IDX | a map or, in the older version of the protocol, a flat array |
//!
//! INCRBYFLOAT is supported for a part of its numbers: see `float.rs`.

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
use crate::codec::input::Input;
use crate::codec::resp::{ReplyParser, Value};
use crate::kv::scripted::is_read;
use crate::kv::{Versions, pipelined};
use crate::raft::LogIndex;
use crate::replica::{Context, Request};
use crate::time::Millis;
use command::Command;
use keys::{Entries, Keys};
use replies::{bulk, count, encoded_len, is_same, ok};
pub use scans::check_scans;
use strings::Set;
pub use transaction::{KvOp, UNSEEN};

/// Strings by their keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct KvModel {
    /// See [`Model::correct_unix_time`]. `None` before cluster version 3: dates are log times then.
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

    /// What is dead stays so.
    fn correct_unix_time(&mut self, at: Context, offset: i64) {
        let keys = self.at(at);
        let dead = keys.entries.iter().filter(|(_, entry)| !keys.lives(entry));
        let dead: Vec<Bytes> = dead.map(|(key, _)| key.clone()).collect();
        self.entries.retain(|key, _| !dead.contains(key));
        self.offset = Some(offset);
    }

    /// Each deadline is a turn.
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

    /// Parses a reply of the store. Invalid bytes become an error, which is never the reply to an
    /// operation.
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

/// Whether a command may be answered so. A query is answered by a node whose clock may be ahead of the log's.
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
