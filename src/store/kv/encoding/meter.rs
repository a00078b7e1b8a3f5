//! What commands cost, to find the heavy ones, and to hold a transaction to its ceiling of work.
//!
//! Costs are in nanoseconds, measured with a million keys for release 0.1.0. Every node must come
//! to the same result, because a transaction that one node refuses must not run on another. So
//! these numbers are frozen with cluster version 1, like the opcodes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Pairs;
use super::argument::{Argument, Blob, Key};
use crate::kv::limits::{CommandLimits, MAX_LISTED_KEYS, MAX_VALUE};
use crate::kv::store::{Collection, Db, DbIndex, Entry, ListRef, PAGED_FROM, SortedSetRef, StreamRef};

/// So many elements of a list are searched for an estimate.
const PROBED: usize = 1024;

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
    /// How far a search in a list may be tried.
    depth: usize,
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
        Self { db: None, written: None, origins: None, depth: 0 }
    }

    /// For the next command.
    pub(crate) const fn of(db: Db<'a>) -> Self {
        Self { db: Some(db), written: None, origins: None, depth: PROBED }
    }

    /// The same, although the estimate may take as long as the command.
    pub(crate) const fn exactly(db: Db<'a>) -> Self {
        Self { db: Some(db), written: None, origins: None, depth: usize::MAX }
    }

    /// For the commands of a transaction, one after the other.
    pub(crate) const fn of_transaction(db: Db<'a>) -> Self {
        Self { db: Some(db), written: Some(BTreeMap::new()), origins: None, depth: 0 }
    }

    pub(crate) fn command_limits(&self) -> CommandLimits {
        self.db.map_or(CommandLimits::OLD, Db::command_limits)
    }

    /// The list at `key`, and how many of its elements an estimate may read.
    pub(crate) fn list_to_probe(&self, key: &[u8]) -> Option<(ListRef<'a>, usize)> {
        Some((self.db?.peek_list(key)?, self.depth))
    }

    /// How many bytes of `key` count for a command that needs `part` of its length. Before level 2 all do.
    pub(crate) fn part(&self, key: &[u8], part: impl Fn(usize) -> usize) -> usize {
        let len = self.len(key);
        // Earlier commands of a transaction may have shortened it.
        if self.command_limits().is_old || self.written.is_some() { len } else { part(len) }
    }

    /// The cost of giving `key` another deadline.
    pub(crate) fn retiming(&self, key: &[u8]) -> u64 {
        STORE + copying(self.part(key, |len| len.min(PAGED_FROM)))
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

    /// The cost of overwriting `part` bytes of a value. Before level 2 it counts a copy of the whole.
    pub(crate) fn patching(&mut self, key: &'a [u8], at: u64, part: usize) -> u64 {
        let (CommandLimits { value: longest, is_old, .. }, old) = (self.command_limits(), self.len(key));
        let len = usize::try_from(at).unwrap_or(longest).saturating_add(part).min(longest).max(old);
        self.writes(key, len);
        // Earlier commands of a transaction may have removed it.
        STORE + copying(if is_old || self.written.is_some() { len } else { (len - old).max(part) })
    }
}
