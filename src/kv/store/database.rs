//! One database, and the handle through which commands read it.

use core::sync::atomic::Ordering;

use super::KvStore;
use super::deadlines::{Deadlines, Time};
use super::hasher::Placed;
use super::record::Record;
use super::tree::Tree;
use super::value::Entry;
use crate::rng::Rng;
use crate::time::Millis;

/// The number of databases.
pub(super) const DATABASES: usize = 1;

/// The number of an existing database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DbIndex(u8);

impl DbIndex {
    /// The database of every command that names none.
    pub(crate) const DEFAULT: Self = Self(0);

    /// The remainder changes nothing, and saves a bounds check.
    #[allow(clippy::modulo_one)]
    pub(super) const fn get(self) -> usize {
        self.0 as usize % DATABASES
    }
}

/// The keys of one database. A clone shares all memory.
#[derive(Clone, Default)]
pub(super) struct Database {
    pub(super) tree: Tree,
    pub(super) deadlines: Deadlines,
}

impl Database {
    /// Updates the index of deadlines after the key at `place` has changed. 0 is no deadline.
    pub(super) fn move_deadline(&mut self, place: u64, from: Millis, to: Millis) {
        if from == to {
            return;
        }
        // Another key at the same place may have the same deadline.
        if from != 0 && self.expiring_at(from, place).is_none() {
            self.deadlines.remove(from, place);
        }
        self.deadlines.insert(to, place);
    }

    /// A record at `place` with this deadline.
    pub(super) fn expiring_at(&self, deadline: Millis, place: u64) -> Option<&Record> {
        let mut there = self.tree.range(place).take_while(|(hash, _)| *hash == place);
        there.find(|(_, record)| record.meta().deadline == deadline).map(|(_, record)| record)
    }
}

impl KvStore {
    /// A handle to read a database.
    #[inline]
    pub(in crate::kv) fn db(&self, index: DbIndex) -> Db<'_> {
        Db { store: self, index, now_ms: self.time.log_ms }
    }
}

/// Read access to one database.
#[derive(Clone, Copy)]
pub(crate) struct Db<'a> {
    store: &'a KvStore,
    index: DbIndex,
    now_ms: Millis,
}

impl<'a> Db<'a> {
    /// Sets the time from which remaining lifetimes are counted. It does not change which keys have
    /// expired.
    pub(crate) const fn at(self, now_ms: Millis) -> Self {
        Self { now_ms, ..self }
    }

    fn database(self) -> &'a Database {
        &self.store.databases[self.index.get()]
    }

    /// The number of keys, which may include expired ones that were not removed yet.
    pub(crate) fn len(self) -> usize {
        self.database().tree.len()
    }

    /// The number of keys that have a deadline.
    pub(crate) fn expiring(self) -> usize {
        self.database().deadlines.len()
    }

    pub(crate) fn time(self) -> Time {
        self.store.time
    }

    /// The milliseconds that remain until `deadline`.
    pub(crate) fn remaining(self, deadline: Millis) -> Millis {
        self.store.time.end(deadline).saturating_sub(self.now_ms)
    }

    /// Finds a key that has not expired, and counts a hit or a miss.
    #[inline]
    pub(crate) fn get(self, key: &[u8]) -> Option<Entry<'a>> {
        let entry = self.peek(key);
        let count = if entry.is_some() { &self.store.hits } else { &self.store.misses };
        count.store(count.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
        entry
    }

    /// Like [`get`](Self::get), but counts nothing.
    #[inline]
    pub(crate) fn peek(self, key: &[u8]) -> Option<Entry<'a>> {
        self.store.find(self.index, key)
    }

    /// The version of `key`, or 0 if it does not exist.
    pub(crate) fn version(self, key: &[u8]) -> u64 {
        self.peek(key).map_or(0, Entry::version)
    }

    /// Whether `entry` has not expired.
    pub(crate) fn is_live(self, entry: Entry<'_>) -> bool {
        self.store.is_live(entry)
    }

    /// The keys from `place` on, in order and with their places. Includes expired keys.
    pub(crate) fn entries_from(self, place: u64) -> impl Iterator<Item = (u64, Entry<'a>)> {
        self.database().tree.range(place).map(|(place, record)| (place, Entry(record)))
    }

    /// A random key, which may have expired.
    pub(crate) fn draw(self, rng: &mut Rng) -> Option<Entry<'a>> {
        let tree = &self.database().tree;
        // Earlier cluster versions draw by the shape of the tree, which differs on a restored node.
        if self.store.has_scripts { tree.nth(rng.below(tree.len() as u64) as usize) } else { tree.draw(rng) }
            .map(Entry)
    }

    /// Loads these keys into the processor's cache.
    pub(crate) fn prefetch<'k>(self, mut keys: impl Iterator<Item = &'k [u8]>) {
        // A single key has no other search to overlap with, so it is not worth its hash.
        if let (Some(first), Some(second)) = (keys.next(), keys.next()) {
            let places = [first, second].into_iter().chain(keys).map(|key| self.store.hasher.place(key));
            self.database().tree.prefetch(places);
        }
    }

    /// Prefetches one key for each of `places`, and saves its place there.
    pub(crate) fn prefetch_into<'k>(
        self,
        places: &mut [Placed],
        keys: impl Iterator<Item = Option<&'k [u8]>>,
    ) {
        self.database().tree.prefetch(places.iter_mut().zip(keys).filter_map(|(placed, key)| {
            *placed = Placed::new(key?, self.store.hasher.place(key?));
            Some(placed.place)
        }));
    }
}

impl KvStore {
    /// The one lookup behind both handles.
    pub(super) fn find(&self, index: DbIndex, key: &[u8]) -> Option<Entry<'_>> {
        let record = self.databases[index.get()].tree.get(self.hasher.place(key), key)?;
        Some(Entry(record)).filter(|entry| self.is_live(*entry))
    }

    /// Only log time decides this, so that all nodes and all reads agree.
    pub(super) fn is_live(&self, entry: Entry<'_>) -> bool {
        let deadline = entry.deadline();
        deadline == 0 || !self.time.is_over(deadline) || planted!("dead-keys-are-read")
    }
}
