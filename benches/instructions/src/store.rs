//! The key-value state machine with many keys, asked as a replica asks it.

use std::hint::black_box;
use std::iter;

use bytes::{Bytes, BytesMut};
use quorate::kv::{self, Call, KvStore};
use quorate::replica::{Context, StateMachine};
use quorate::rng::Rng;

const KEYS: u64 = 100_000;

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
    /// Each key has this value.
    pub fn new(value: &'static [u8]) -> Self {
        let mut store = Self { state: KvStore::empty(7), rng: Rng::new(1), index: 0, out: Vec::new() };
        store.state.cluster_raised(quorate::raft::CLUSTER_VERSION, 0);
        for number in 0..KEYS {
            let command = packed(b"SET", number, &[value]);
            store.apply(&command);
        }
        store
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
    match kv::parse(&words) {
        Ok(Call::Write(packed) | Call::Read(packed)) => packed,
        other => panic!("{words:?}: {other:?}"),
    }
}
