//! Tests of the state machine as a whole: each test sends commands, and checks the exact replies.
//!
//! This file has the test `Client` and shared helpers. The tests are in `tests/`, with one file for each
//! subject: `additions`, `command_limits`, `commands` (with its cases in `commands.txt`), `databases`, `dates`,
//! `events`, `expiry`, `keyspace`, `listings`, `memory`, `pipelines`, `scripts`, `snapshots`, `state`,
//! `transactions` and `work`.

mod additions;
mod command_limits;
mod commands;
mod databases;
mod dates;
mod events;
mod expiry;
mod keyspace;
mod listings;
mod memory;
mod pipelines;
mod scripts;
mod snapshots;
mod state;
mod transactions;
mod work;

use bytes::{Bytes, BytesMut};

use super::store::{Db, DbIndex, Value};
use super::{Call, KvStore, parse};
use crate::replica::{Context, Restorer, StateMachine, View};

const SEED: u128 = 0x0123_4567_89ab_cdef_0011_2233_4455_6677;

/// A test wrapper around a store, which parses and runs commands as a client would send them.
pub(super) struct Client {
    pub(super) store: KvStore,
    index: u64,
    /// The log time of the next command, in milliseconds.
    pub(super) ms: u64,
}

impl Client {
    fn new() -> Self {
        Self { store: KvStore::empty(SEED), index: 0, ms: 1_000_000 }
    }

    /// Creates a client whose store has been upgraded to the feature level `level`.
    pub(super) fn at_level(level: u64) -> Self {
        let mut client = Self::new();
        client.store.raised(level);
        client
    }

    /// Takes a snapshot of the store, restores it, and returns a client of the restored store. Asserts that
    /// both stores have the same digest and size.
    pub(super) fn restored(&self) -> Self {
        let mut restorer = KvStore::restorer();
        read_all(self.store.view(), 700).chunks(1_000).for_each(|chunk| restorer.push(chunk).unwrap());
        let mut store = restorer.finish().unwrap();
        (store.time, store.has_dates) = (self.store.time, self.store.has_dates);
        assert_eq!((store.digest(), store.usage().bytes), (self.store.digest(), self.store.usage().bytes));
        assert_eq!(self.store.digest_of_keys(), self.store.digest_from_scratch());
        Self { store, ..*self }
    }

    /// Runs one command and returns its reply. A command that needs randomness, such as SPOP, is seeded with
    /// the index of the last write.
    pub(super) fn run(&mut self, args: &[Bytes]) -> Vec<u8> {
        let mut out = b"before".to_vec();
        match (if self.store.command_limits.is_old { parse(args) } else { parse_long(args) })
            .map(|call| call.drawing(|| self.index))
        {
            Ok(Call::Write(packed)) => {
                self.index += 1;
                self.store.apply(self.context(), &packed, &mut out);
            }
            Ok(Call::Read(packed)) => self.store.query(self.context(), &packed, &mut out),
            Err(error) => error.reply(&mut out),
        }
        assert!(out.starts_with(b"before"));
        out.split_off(6)
    }

    /// Advances log time by `ms` with an entry that has no command, and removes at most `most` expired keys.
    pub(super) fn tick(&mut self, ms: u64, most: usize) {
        self.index += 1;
        self.ms += ms;
        self.store.expire(self.context(), most);
    }

    /// Runs the space-separated command in `line`, where `''` stands for an empty argument. Returns the reply
    /// with each CRLF replaced by `|`.
    pub(super) fn say(&mut self, line: &str) -> String {
        let reply = self.run(&words(line));
        String::from_utf8_lossy(&reply).replace("\r\n", "|")
    }

    /// Runs each command of `script`, and asserts its reply. The expected replies are written as
    /// [`say`](Self::say) returns them.
    #[track_caller]
    pub(super) fn check(&mut self, script: &[(&str, &str)]) {
        for (line, reply) in script {
            assert_eq!(self.say(line), *reply, "{line}");
        }
    }

    /// Runs a command, and returns the keyspace events that it publishes, each formatted as `event key`.
    pub(super) fn events_of(&mut self, line: &str) -> Vec<String> {
        self.store.keep_published(Some(b"AnE"));
        self.say(line);
        self.store.keep_published(None);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace("__keyevent@0__:", "");
        let messages = self.store.take_published();
        messages.iter().map(|it| format!("{} {}", text(&it.channel.name), text(&it.payload))).collect()
    }

    fn db(&self) -> Db<'_> {
        self.store.db(DbIndex::DEFAULT)
    }

    /// Writes a string directly into database 0, without running a command.
    fn put(&mut self, key: &[u8], value: &[u8], deadline: u64) {
        self.store.db_mut(DbIndex::DEFAULT, 0).put(key, Value::String(value), deadline);
    }

    fn context(&self) -> Context {
        Context::at(self.index, self.ms)
    }
}

/// Parses a command without enforcing the size limits of feature levels 0 and 1.
fn parse_long(args: &[Bytes]) -> Result<Call, super::CommandError> {
    parse(args).or_else(|error| super::CommandInfo::find(&args[0]).ok_or(error)?.encode_oldest(args))
}

/// Returns the encoded form of the valid command in `line`.
pub(super) fn packed(line: &str) -> Bytes {
    let (Call::Write(packed) | Call::Read(packed)) = parse(&words(line)).expect(line);
    packed
}

fn words(line: &str) -> Vec<Bytes> {
    line.split_whitespace()
        .map(|arg| Bytes::from(if arg == "''" { "" } else { arg }.as_bytes().to_vec()))
        .collect()
}

/// Reads all bytes of a view, in chunks of about `target` bytes.
fn read_all(mut view: impl View, target: usize) -> Vec<u8> {
    let (mut all, mut piece) = (Vec::new(), Vec::new());
    while view.read(target, &mut piece) {
        assert!(!piece.is_empty());
        assert!(piece.len() <= target + 48, "{} of {target}", piece.len());
        all.append(&mut piece);
    }
    assert!(piece.is_empty() && !view.read(target, &mut piece) && piece.is_empty());
    all
}

/// Asserts that `reply` is exactly one complete RESP3 value. Only the types that the store writes are
/// supported.
fn assert_one_value(reply: &[u8]) {
    fn value(bytes: &[u8]) -> &[u8] {
        let end = bytes.windows(2).position(|w| w == b"\r\n").expect("no end of line");
        let (line, rest) = (&bytes[1..end], &bytes[end + 2..]);
        let number = || core::str::from_utf8(line).unwrap().parse::<usize>().unwrap();
        match bytes[0] {
            b'+' | b'-' | b',' => rest,
            b':' => {
                core::str::from_utf8(line).unwrap().parse::<i64>().unwrap();
                rest
            }
            b'_' => {
                assert!(line.is_empty());
                rest
            }
            b'$' => {
                let (_, rest) = rest.split_at(number());
                rest.strip_prefix(b"\r\n").unwrap()
            }
            b'*' | b'~' => (0..number()).fold(rest, |rest, _| value(rest)),
            b'%' => (0..2 * number()).fold(rest, |rest, _| value(rest)),
            other => panic!("{other}"),
        }
    }
    assert!(value(reply).is_empty(), "{:?}", String::from_utf8_lossy(reply));
}
