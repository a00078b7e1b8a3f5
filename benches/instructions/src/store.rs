//! A key-value state machine with many keys, called in the same way as a replica calls it.

use std::hint::black_box;
use std::iter;

use bytes::{Bytes, BytesMut};
use quorate::internal::Hooks;
use quorate::kv::{self, Call, KvStore};
use quorate::replica::{Context, StateMachine};
use quorate::rng::Rng;

const KEYS: u64 = 100_000;

/// The number of collections in a store built by `of_collections`. Each has `ELEMENTS` elements.
const COLLECTIONS: u64 = 100;
const ELEMENTS: u64 = 1000;

/// The maximum number of expired keys that a replica removes before it applies a command.
const EXPIRED_BY_ENTRY: usize = 8;

/// The store under test, with the random generator that picks the keys of its commands.
pub struct Store {
    state: KvStore,
    rng: Rng,
    index: u64,
    out: Vec<u8>,
}

impl Store {
    fn empty() -> Self {
        let mut state = KvStore::empty(7);
        state.cluster_raised(quorate::raft::CLUSTER_VERSION, 0);
        state.raised(KvStore::LEVEL);
        Self { state, rng: Rng::new(1), index: 0, out: Vec::new() }
    }

    /// Returns a store of `KEYS` string keys, all set to `value`.
    pub fn new(value: &'static [u8]) -> Self {
        let mut store = Self::empty();
        for number in 0..KEYS {
            let command = packed(b"SET", number, &[value]);
            store.apply(&command);
        }
        store
    }

    /// Returns a store of collections, populated by running the command template `fill` once for each element
    /// of each collection.
    pub fn of_collections(fill: &str) -> Self {
        let mut store = Self::empty();
        for number in 0..COLLECTIONS * ELEMENTS {
            let command = store.expanded(fill, number / ELEMENTS, number % ELEMENTS);
            store.apply(&command);
        }
        store
    }

    /// Returns the encoded command for the template `line`. The placeholder `key` becomes a random collection,
    /// `element` a random element of it, `value` 16 random bytes, and `score` a random number.
    pub fn drawn(&mut self, line: &str) -> Bytes {
        let (key, element) = (self.rng.below(COLLECTIONS), self.rng.below(ELEMENTS));
        self.expanded(line, key, element)
    }

    fn expanded(&mut self, line: &str, key: u64, element: u64) -> Bytes {
        let word = |word: &str| match word {
            "key" => format!("key:{key:012}"),
            "element" => format!("ele:{element:012}"),
            "value" => format!("{:016x}", self.rng.next_u64()),
            "score" => self.rng.below(1_000_000_000_000).to_string(),
            _ => word.to_owned(),
        };
        parsed(&line.split(' ').map(word).map(Bytes::from).collect::<Vec<_>>())
    }

    /// Returns the encoded command `name` on a random key, followed by the arguments `more`.
    pub fn command(&mut self, name: &'static [u8], more: &[&'static [u8]]) -> Bytes {
        packed(name, self.rng.below(KEYS), more)
    }

    /// Returns `count` `SET` commands on random keys, encoded as one pipeline command.
    pub fn pipeline(&mut self, count: u64, value: &'static [u8]) -> Bytes {
        let commands: Vec<_> = (0..count).map(|_| self.command(b"SET", &[value])).collect();
        kv::pipeline(&commands, &mut BytesMut::new())
    }

    fn context(&mut self) -> Context {
        self.index += 1;
        self.out.clear();
        Context::at(self.index, 1_700_000_000_000)
    }

    /// Applies a write command, making the same calls on the state machine as a replica does for one log entry.
    pub fn apply(&mut self, command: &[u8]) {
        let context = self.context();
        self.state.prefetch(iter::once(command));
        black_box(self.state.work(command));
        self.state.expire(context, EXPIRED_BY_ENTRY);
        self.state.apply(context, command, &mut self.out);
        black_box(&self.out);
    }

    /// Runs a read command, making the same calls on the state machine as a replica does.
    pub fn query(&mut self, query: &[u8]) {
        let context = self.context();
        black_box(self.state.work(query));
        self.state.query(context, query, &mut self.out);
        black_box(&self.out);
    }

    /// Returns the reply to the last command.
    pub fn reply(&self) -> &[u8] {
        &self.out
    }
}

/// Returns the command `name` on key number `key`, in the encoded form that log entries and read requests
/// carry.
fn packed(name: &'static [u8], key: u64, more: &[&'static [u8]]) -> Bytes {
    let mut words = vec![Bytes::from_static(name), Bytes::from(format!("key:{key:012}"))];
    words.extend(more.iter().copied().map(Bytes::from_static));
    parsed(&words)
}

fn parsed(words: &[Bytes]) -> Bytes {
    match kv::parse(words) {
        Ok(Call::Write(packed) | Call::Read(packed)) => packed,
        other => panic!("{words:?}: {other:?}"),
    }
}
