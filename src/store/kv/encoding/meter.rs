//! What commands cost, to refuse transactions that would block the node for too long.
//!
//! Costs are in nanoseconds, measured with a million keys for release 0.1.0. Every node must come
//! to the same result, because a transaction that one node refuses must not run on another. So
//! these numbers are frozen with cluster version 1, like the opcodes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Pairs;
use super::argument::{Argument, Blob, Key};
use crate::kv::limits::{MAX_LISTED_KEYS, MAX_VALUE};
use crate::kv::store::{Collection, Db, DbIndex, Entry, SortedSetRef, StreamRef};

/// The most work of a transaction. No client is served while it runs.
pub(crate) const MOST: u64 = 50_000_000;

/// The cost of finding a key.
pub(crate) const FIND: u64 = 500;

/// The cost of finding a key and writing it.
pub(crate) const STORE: u64 = 1_000;

/// The cost of stepping to the next key.
pub(crate) const NEXT: u64 = 150;

/// The cost of filling `len` bytes of new memory.
pub(crate) const fn copying(len: usize) -> u64 {
    len as u64 / 2
}

/// The cost of reading `len` bytes.
pub(crate) const fn reading(len: usize) -> u64 {
    len as u64 / 4
}

/// The cost of finding a collection, and of reading or changing `count` elements anywhere in it.
pub(crate) const fn touching(count: usize) -> u64 {
    STORE.saturating_add((count as u64).saturating_mul(500))
}

/// The cost of finding a collection, and of reading `count` elements in order.
pub(crate) const fn walking(count: usize) -> u64 {
    FIND.saturating_add((count as u64).saturating_mul(20))
}

/// The cost of a union, or the like, of `count` elements.
pub(crate) const fn combining(count: usize) -> u64 {
    STORE.saturating_add((count as u64).saturating_mul(200))
}

/// The cost of matching keys against a pattern. Matching has a step limit of its own.
pub(crate) fn matching(keys: usize, pattern: Option<Blob<'_>>) -> u64 {
    let each = NEXT + 4 * pattern.map_or(0, |pattern| pattern.0.len()) as u64;
    (keys as u64).saturating_mul(each).min(keys as u64 * NEXT + (1 << 24))
}

/// Upper bounds for the data that a command will find.
pub(crate) struct Meter<'a> {
    /// With `None`, every bound is the largest possible.
    db: Option<Db<'a>>,
    /// In a transaction: what earlier commands may have written to each key, in any database.
    written: Option<BTreeMap<&'a [u8], Written>>,
    /// After a SWAPDB: for each database, the one that has its keys before the transaction.
    origins: Option<Vec<DbIndex>>,
}

#[derive(Clone, Copy, Default)]
struct Written {
    /// The longest string.
    len: usize,
    /// What was added to a collection.
    elements: usize,
    bytes: usize,
}

impl<'a> Meter<'a> {
    /// For the worst case, without reading the data.
    pub(crate) const fn worst() -> Self {
        Self { db: None, written: None, origins: None }
    }

    /// For the next command.
    pub(crate) const fn of(db: Db<'a>) -> Self {
        Self { db: Some(db), written: None, origins: None }
    }

    /// For the commands of a transaction, one after the other.
    pub(crate) const fn of_transaction(db: Db<'a>) -> Self {
        Self { db: Some(db), written: Some(BTreeMap::new()), origins: None }
    }

    /// Follows the next command to its database.
    pub(crate) fn select(&mut self, index: DbIndex) {
        let origin = self.origins.as_ref().map_or(index, |origins| origins[index.get()]);
        self.db = self.db.map(|db| db.select(origin));
    }

    /// Notes that a command exchanges two databases.
    pub(crate) fn swaps(&mut self, one: DbIndex, other: DbIndex) {
        self.origins.get_or_insert_with(|| DbIndex::all().collect()).swap(one.get(), other.get());
    }

    fn written(&self, key: &[u8]) -> Written {
        self.written.as_ref().and_then(|written| written.get(key)).copied().unwrap_or_default()
    }

    /// The bytes that a copy of `key` takes, at most. A copy of a large collection shares them all.
    pub(crate) fn len(&self, key: &[u8]) -> usize {
        let stored = |db: Db<'_>| db.peek(key).map_or(0, Entry::payload_len);
        self.db.map_or(MAX_VALUE, stored).max(self.written(key).len)
    }

    /// The number of elements of the collection at `key`, at most.
    pub(crate) fn elements(&self, key: &[u8]) -> usize {
        self.collection(key, Collection::slots).saturating_add(self.written(key).elements)
    }

    /// How many members of the sorted set at `key` are in a range, at most. `count` counts those that are stored.
    pub(crate) fn members(&self, key: &[u8], count: impl Fn(SortedSetRef<'_>) -> usize) -> usize {
        let stored = self.db.map_or(1 << 30, |db| db.peek_sorted_set(key).map_or(0, count));
        stored.saturating_add(self.written(key).elements)
    }

    /// The same for the entries or the rows of the stream at `key`.
    pub(crate) fn in_stream(&self, key: &[u8], count: impl Fn(StreamRef<'_>) -> usize) -> usize {
        let stored = self.db.map_or(1 << 30, |db| db.peek_stream(key).map_or(0, count));
        stored.saturating_add(self.written(key).elements)
    }

    /// The bytes of the collection at `key`, at most.
    pub(crate) fn size(&self, key: &[u8]) -> usize {
        self.collection(key, Collection::size).saturating_add(self.written(key).bytes)
    }

    fn collection(&self, key: &[u8], measure: impl Fn(Collection<'a>) -> usize) -> usize {
        let stored =
            |db: Db<'a>| db.peek(key).and_then(|entry| entry.value().as_collection()).map_or(0, measure);
        self.db.map_or(1 << 30, stored)
    }

    /// Notes that a command may add elements to `key`.
    pub(crate) fn adds(&mut self, key: &'a [u8], elements: usize, bytes: usize) {
        if let Some(written) = &mut self.written {
            let written = written.entry(key).or_default();
            written.elements = written.elements.saturating_add(elements);
            written.bytes = written.bytes.saturating_add(bytes);
        }
    }

    /// The number of keys, at most.
    pub(crate) fn keys(&self) -> usize {
        let written = self.written.as_ref().map_or(0, BTreeMap::len);
        self.db.map_or(MAX_LISTED_KEYS, |db| db.len().saturating_add(written))
    }

    /// Whether most keys may have expired.
    pub(crate) fn may_be_mostly_expired(&self) -> bool {
        let written = self.written.as_ref().map_or(0, BTreeMap::len);
        self.db.is_none_or(|db| 2 * db.expiring().saturating_add(written) > db.len())
    }

    /// Notes that a command may write a value of `len` bytes to `key`.
    pub(crate) fn writes(&mut self, key: &'a [u8], len: usize) {
        if let Some(written) = &mut self.written {
            let longest = &mut written.entry(key).or_default().len;
            *longest = len.max(*longest);
        }
    }

    /// The cost of writing keys with their values.
    pub(crate) fn storing(&mut self, pairs: Pairs<'a>) -> u64 {
        if self.written.is_some() {
            pairs.for_each(|(Key(key), Blob(value))| self.writes(key, value.len()));
        }
        pairs.len() as u64 * STORE + copying(pairs.room())
    }

    /// The cost of overwriting `part` bytes of a value. A value that a view shares is copied first.
    pub(crate) fn patching(&mut self, key: &'a [u8], at: u64, part: usize) -> u64 {
        let end = usize::try_from(at).unwrap_or(MAX_VALUE).saturating_add(part).min(MAX_VALUE);
        let len = self.len(key).max(end);
        self.writes(key, len);
        STORE + copying(len)
    }
}
