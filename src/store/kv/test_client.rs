//! A client for tests of the store's commands, which needs no node and no connection.
//!
//! The unit tests use it, and so does `tests/bulk`, which links the optimized library with the feature
//! `test-client`. It is not part of the public interface.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use quorate_core::internal::Hooks;

use bytes::Bytes;

use super::{Call, KvStore, parse, transaction, versions};
use crate::replica::{Context, Restorer, StateMachine, View};

pub(super) const SEED: u128 = 0x0123_4567_89ab_cdef_0011_2233_4455_6677;

/// A test wrapper around a store, which parses and runs commands as a client would send them.
pub struct Client {
    pub store: KvStore,
    pub(super) index: u64,
    /// The log time of the next command, in milliseconds.
    pub ms: u64,
}

impl Client {
    pub(super) fn new() -> Self {
        Self { store: KvStore::empty(SEED), index: 0, ms: 1_000_000 }
    }

    /// Creates a client whose store has been upgraded to the feature level `level`.
    pub fn at_level(level: u64) -> Self {
        let mut client = Self::new();
        client.store.raised(level);
        client
    }

    /// Takes a snapshot of the store, restores it, and returns a client of the restored store. Asserts that
    /// both stores have the same digest and size.
    pub fn restored(&self) -> Self {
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
    pub fn run(&mut self, args: &[Bytes]) -> Vec<u8> {
        let mut out = b"before".to_vec();
        match (if self.store.command_limits.is_old { parse_old(args) } else { parse(args) })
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
    pub fn tick(&mut self, ms: u64, most: usize) {
        self.index += 1;
        self.ms += ms;
        self.store.expire(self.context(), most);
    }

    /// Runs the space-separated command in `line`, where `''` stands for an empty argument. Returns the reply
    /// with each CRLF replaced by `|`.
    pub fn say(&mut self, line: &str) -> String {
        let reply = self.run(&words(line));
        String::from_utf8_lossy(&reply).replace("\r\n", "|")
    }

    /// Runs each command of `script`, and asserts its reply. The expected replies are written as
    /// [`say`](Self::say) returns them.
    #[track_caller]
    pub fn check(&mut self, script: &[(&str, &str)]) {
        for (line, reply) in script {
            assert_eq!(self.say(line), *reply, "{line}");
        }
    }

    /// Runs a command, and returns the keyspace events that it publishes, each formatted as `event key`.
    pub fn events_of(&mut self, line: &str) -> Vec<String> {
        self.store.keep_published(Some(b"AnE"));
        self.say(line);
        self.store.keep_published(None);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace("__keyevent@0__:", "");
        let messages = self.store.take_published();
        messages.iter().map(|it| format!("{} {}", text(&it.channel.name), text(&it.payload))).collect()
    }

    pub fn context(&self) -> Context {
        Context::at(self.index, self.ms)
    }
}

/// Parses a command for a store below feature level 2, whose log has no command beyond the fixed limits of those levels.
pub fn parse_old(args: &[Bytes]) -> Result<Call, super::CommandError> {
    let call = parse(args)?;
    let (Call::Write(packed) | Call::Read(packed)) = &call;
    if let Some((operation, arguments)) = super::table::split(packed) {
        (operation.fits)(arguments, super::CommandLimits::OLD)?;
    }
    Ok(call)
}

/// Returns the encoded form of the valid command in `line`.
pub fn packed(line: &str) -> Bytes {
    let (Call::Write(packed) | Call::Read(packed)) = parse(&words(line)).expect(line);
    packed
}

pub fn words(line: &str) -> Vec<Bytes> {
    line.split_whitespace()
        .map(|arg| Bytes::from(if arg == "''" { "" } else { arg }.as_bytes().to_vec()))
        .collect()
}

/// Reads all bytes of a view, in chunks of about `target` bytes.
pub fn read_all(mut view: impl View, target: usize) -> Vec<u8> {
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
pub(super) fn assert_one_value(reply: &[u8]) {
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

/// Queries the current versions of the keys in `line`, as WATCH does, and returns each key with its version.
pub fn watch(client: &Client, line: &str) -> Vec<(Bytes, u64)> {
    let keys = words(line);
    let newest = |query| if client.store.has_tombstones() { crate::kv::watch(&query) } else { query };
    let Ok(Call::Read(packed)) = versions(&keys).map(newest) else { panic!("it is a read") };
    let mut out = Vec::new();
    client.store.query(client.context(), &packed, &mut out);
    let reply = String::from_utf8(out).unwrap();
    let told = reply.split("\r\n:").skip(1).map(|number| number.trim_end().parse().unwrap());
    keys.into_iter().zip(told).collect()
}

/// Runs `lines` as a transaction that depends on the `watched` versions, and returns the reply as `say` does.
pub fn exec(client: &mut Client, watched: &[(Bytes, u64)], lines: &[&str]) -> String {
    let calls: Vec<Call> = lines.iter().map(|line| parse(&words(line)).unwrap()).collect();
    let mut out = Vec::new();
    match transaction(watched, &calls) {
        Call::Write(packed) => {
            client.index += 1;
            client.store.apply(client.context(), &packed, &mut out);
        }
        Call::Read(packed) => client.store.query(client.context(), &packed, &mut out),
    }
    assert_one_value(&out);
    String::from_utf8(out).unwrap().replace("\r\n", "|")
}

/// Extracts the bulk strings from a reply.
pub fn strings(reply: &str) -> Vec<String> {
    let lines: Vec<_> = reply.split('|').collect();
    lines.windows(2).filter(|pair| pair[0].starts_with('$')).map(|pair| pair[1].into()).collect()
}
