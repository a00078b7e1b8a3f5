//! The handle through which commands change a database, and the changes that apply to every type.

use core::mem;
use core::ops::Range;

use alloc::vec::Vec;

use super::KvStore;
use super::database::DbIndex;
use super::deadlines::{Time, date};
use super::events::Classes;
use super::record::{Meta, Record};
use super::value::{Entry, Value};
use crate::time::Millis;

impl KvStore {
    /// A handle to change a database. Every key that it writes gets this `version`.
    #[inline]
    pub(in crate::kv) fn db_mut(&mut self, index: DbIndex, version: u64) -> DbMut<'_> {
        DbMut { store: self, index, version }
    }
}

/// Write access to one database, for one log entry.
pub(crate) struct DbMut<'a> {
    store: &'a mut KvStore,
    index: DbIndex,
    version: u64,
}

impl DbMut<'_> {
    /// Finds a key that has not expired. Writes count no hits or misses.
    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Option<Entry<'_>> {
        self.store.find(self.index, key)
    }

    pub(crate) fn time(&self) -> Time {
        self.store.time
    }

    /// The deadline of a key that expires at a Unix time.
    pub(crate) fn deadline_at(&self, unix_ms: Millis) -> Millis {
        if self.store.has_dates { date(unix_ms) } else { unix_ms }
    }

    /// Publishes a keyspace event, if its class is switched on.
    #[inline]
    pub(crate) fn notify(&mut self, class: Classes, event: &str, key: &[u8]) {
        self.store.events.notify(self.index, class, event, key);
    }

    /// Creates `key`, or replaces its value of any type. A `deadline` of 0 is never.
    pub(crate) fn put(&mut self, key: &[u8], value: Value<'_>, deadline: Millis) {
        if self.store.events.are_on() {
            self.notify_if_new(key);
        }
        let meta = Meta { version: self.version, deadline };
        let KvStore { hasher, placed, databases, digest, bytes, scratch, garbage, .. } = &mut *self.store;
        let place = if placed.is_for(key) { placed.place } else { hasher.place(key) };
        let (database, seed) = (&mut databases[self.index.get()], hasher.digest_seed);
        *bytes += value.counted(key);
        let mut old_deadline = 0;
        database.tree.upsert(place, key, |found| {
            let Some(record) = found else {
                let mut record = value.to_record(meta, key, scratch);
                *digest = digest.wrapping_add(new_digest(&mut record, seed, place));
                return Some(record);
            };
            old_deadline = record.meta().deadline;
            *bytes -= record.value().counted(key);
            let before = old_digest(record, seed, place);
            garbage.defer_drop(record);
            value.copy_into(record, meta, scratch);
            *digest = digest.wrapping_sub(before).wrapping_add(new_digest(record, seed, place));
            None
        });
        database.move_deadline(place, old_deadline, deadline);
    }

    #[cold]
    fn notify_if_new(&mut self, key: &[u8]) {
        match self.store.databases[self.index.get()].tree.get(self.store.hasher.place(key), key) {
            Some(record) if self.store.is_live(Entry(record)) => return,
            Some(_) => self.notify(Classes::EXPIRED, "expired", key),
            None => {}
        }
        self.notify(Classes::NEW, "new", key);
    }

    /// Removes `key`, with the event `del`. Returns whether it existed.
    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        self.take(key).inspect(|_| self.notify(Classes::GENERIC, "del", key)).is_some()
    }

    /// Removes `key`. Returns its record if it had not expired.
    pub(super) fn take(&mut self, key: &[u8]) -> Option<Record> {
        let KvStore { hasher, databases, digest, bytes, garbage, .. } = &mut *self.store;
        let (database, place) = (&mut databases[self.index.get()], hasher.place(key));
        let record = database.tree.remove(place, key)?;
        *bytes -= record.value().counted(key);
        *digest = digest.wrapping_sub(old_digest(&record, hasher.digest_seed, place));
        database.move_deadline(place, record.meta().deadline, 0);
        garbage.defer_drop(&record);
        if self.store.is_live(Entry(&record)) {
            return Some(record);
        }
        self.notify(Classes::EXPIRED, "expired", key);
        None
    }

    /// Moves a value with its deadline to another key, if `from` exists.
    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8]) {
        if let Some(source) = self.take(from) {
            self.put_copy(&source, to);
        }
    }

    /// Copies a value with its deadline to another key. Returns whether `from` exists.
    pub(crate) fn copy(&mut self, from: &[u8], to: &[u8]) -> bool {
        let source = self.get(from).map(|entry| entry.0.clone());
        source.inspect(|source| self.put_copy(source, to)).is_some()
    }

    fn put_copy(&mut self, source: &Record, key: &[u8]) {
        // As in Redis, subscribers see a new key even if it replaces one.
        if self.store.events.are_on() && self.get(key).is_some() {
            self.notify(Classes::NEW, "new", key);
        }
        self.put(key, source.value(), source.meta().deadline);
    }

    /// Changes the deadline of an existing key, with its event. As in Redis, a deadline that has
    /// passed deletes the key.
    pub(crate) fn set_deadline(&mut self, key: &[u8], deadline: Millis) {
        if deadline != 0 && self.store.time.is_over(deadline) {
            self.delete(key);
            return;
        }
        self.edit(key, |_| 0..0, |record, meta, _| record.set_meta(Meta { deadline, ..meta }));
        self.notify(Classes::GENERIC, if deadline == 0 { "persist" } else { "expire" }, key);
    }

    /// Changes the record of an existing key in place. `change` must write the `Meta` that it gets,
    /// which has the new version. Besides the header it may change only the bytes that `changed`
    /// names, because only their blocks are hashed again.
    pub(super) fn edit(
        &mut self,
        key: &[u8],
        changed: impl FnOnce(&Record) -> Range<usize>,
        change: impl FnOnce(&mut Record, Meta, &mut Vec<u8>),
    ) {
        let KvStore { hasher, databases, digest, bytes, scratch, .. } = &mut *self.store;
        let (database, place) = (&mut databases[self.index.get()], hasher.place(key));
        let Some(record) = database.tree.get_mut(place, key) else { return };
        let (changed, old) = (changed(record), record.meta());
        *digest = digest.wrapping_sub(record.block_digest(hasher.digest_seed, place, changed.clone()));
        *bytes -= record.value().counted(key);
        change(record, Meta { version: self.version, ..old }, scratch);
        *bytes += record.value().counted(key);
        let is_append = changed.end == usize::MAX;
        let start =
            if is_append && planted!("append-digests-from-its-end") { record.len() } else { changed.start };
        *digest = digest.wrapping_add(record.block_digest(hasher.digest_seed, place, start..changed.end));
        let deadline = record.meta().deadline;
        database.move_deadline(place, old.deadline, deadline);
    }

    /// Removes the keys of all databases, in constant time.
    pub(crate) fn flush_all(&mut self) {
        let KvStore { databases, digest, bytes, garbage, .. } = &mut *self.store;
        (*digest, *bytes) = (0, 0);
        mem::take(databases).into_iter().for_each(|database| garbage.add_database(database));
    }
}

/// The digest of a record that is about to be replaced or removed.
fn old_digest(record: &Record, seed: u64, place: u64) -> u128 {
    record.cached_digest().unwrap_or_else(|| record.digest(seed, place))
}

/// The digest of a record that was just written. A long record caches it.
fn new_digest(record: &mut Record, seed: u64, place: u64) -> u128 {
    let digest = record.digest(seed, place);
    record.cache_digest(digest);
    digest
}
