//! The key-value state machine with many keys, asked as a replica asks it.

use std::hint::black_box;
use std::iter;

use bytes::{Bytes, BytesMut};
use quorate::kv::{self, Call, KvStore};
use quorate::replica::{Context, StateMachine};
use quorate::rng::Rng;

const KEYS: u64 = 100_000;

/// The keys of a store of collections, and the elements of each.
const COLLECTIONS: u64 = 100;
const ELEMENTS: u64 = 1000;

/// Dead keys that a replica buries before each command, at most.
const EXPIRED_BY_ENTRY: usize = 8;

/// The store, and who chooses the next key.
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

    /// Each key has this value.
    pub fn new(value: &'static [u8]) -> Self {
        let mut store = Self::empty();
        for number in 0..KEYS {
            let command = packed(b"SET", number, &[value]);
            store.apply(&command);
        }
        store
    }

    /// Runs the line `fill` for each element of each collection.
    pub fn of_collections(fill: &str) -> Self {
        let mut store = Self::empty();
        for number in 0..COLLECTIONS * ELEMENTS {
            let command = store.expanded(fill, number / ELEMENTS, number % ELEMENTS);
            store.apply(&command);
        }
        store
    }

    /// The command of a line, in which `key` is any collection, `element` any of its elements, `value` 16 new
    /// bytes, and `score` a random number.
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

    /// A command on any of the keys.
    pub fn command(&mut self, name: &'static [u8], more: &[&'static [u8]]) -> Bytes {
        packed(name, self.rng.below(KEYS), more)
    }

    /// So many SETs, as one command.
    pub fn pipeline(&mut self, count: u64, value: &'static [u8]) -> Bytes {
        let commands: Vec<_> = (0..count).map(|_| self.command(b"SET", &[value])).collect();
        kv::pipeline(&commands, &mut BytesMut::new())
    }

    fn context(&mut self) -> Context {
        self.index += 1;
        self.out.clear();
        Context::at(self.index, 1_700_000_000_000)
    }

    /// What an entry with this command costs.
    pub fn apply(&mut self, command: &[u8]) {
        let context = self.context();
        self.state.prefetch(iter::once(command));
        black_box(self.state.work(command));
        self.state.expire(context, EXPIRED_BY_ENTRY);
        self.state.apply(context, command, &mut self.out);
        black_box(&self.out);
    }

    /// What a read costs.
    pub fn query(&mut self, query: &[u8]) {
        let context = self.context();
        black_box(self.state.work(query));
        self.state.query(context, query, &mut self.out);
        black_box(&self.out);
    }

    /// The last reply.
    pub fn reply(&self) -> &[u8] {
        &self.out
    }
}

/// A command as a log or a read has it.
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
