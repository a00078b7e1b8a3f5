//! `DbMut`, the handle through which commands change a database, and the changes that apply to keys of any
//! type.
//!
//! Each change here also updates the digest, the size for `maxmemory` and the expiry index.

use core::mem;
use core::ops::Range;

use super::database::{Database, Db, DbIndex};
use crate::kv::limits::CommandLimits;
use crate::kv::reply::Protocol;
use crate::kv::store::KvStore;
use crate::kv::store::expiry::deadlines::{Time, date};
use crate::kv::store::local::events::Classes;
use crate::kv::store::record::{Meta, Record, RecordRef};
use crate::kv::store::tree::Slot;
use crate::kv::store::value::{Entry, Value};
use crate::time::Millis;

impl KvStore {
    /// Returns a write handle on the database `index`. Every key that the handle writes gets `version` as its
    /// version.
    #[inline]
    pub(in crate::kv) fn db_mut(&mut self, index: DbIndex, version: u64) -> DbMut<'_> {
        if self.databases.len() <= index.get() {
            self.open_database(index);
        }
        DbMut { store: self, index, version, protocol: Protocol::Resp3 }
    }

    #[cold]
    fn open_database(&mut self, index: DbIndex) {
        self.databases.resize_with(index.get() + 1, Database::default);
    }
}

/// Write access to one database, for one log entry.
pub(crate) struct DbMut<'a> {
    pub(in crate::kv::store) store: &'a mut KvStore,
    pub(in crate::kv::store) index: DbIndex,
    pub(in crate::kv::store) version: u64,
    protocol: Protocol,
}

impl DbMut<'_> {
    /// Sets the client's RESP version, for the few replies whose shape depends on it.
    pub(crate) fn speaking(self, protocol: Protocol) -> Self {
        Self { protocol, ..self }
    }

    #[inline]
    pub(crate) const fn command_limits(&self) -> CommandLimits {
        self.store.command_limits
    }

    /// Returns whether the store has reached the feature level `level`.
    pub(crate) const fn has(&self, level: u64) -> bool {
        self.store.has(level)
    }

    /// Fails if extending a string of `len` bytes to `end` bytes exceeds `command-max-growth`.
    pub(crate) fn check_extension(&self, len: usize, end: usize) -> Result<(), crate::command::CommandError> {
        let is_limited = self.has(crate::kv::level::LIMITED_GAPS);
        self.command_limits().check_growth(if is_limited { end.saturating_sub(len) as u64 } else { 0 })
    }

    pub(crate) const fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub(crate) const fn index(&self) -> DbIndex {
        self.index
    }

    /// Returns a handle with the same version and RESP version on the database `index`.
    pub(crate) fn select(&mut self, index: DbIndex) -> DbMut<'_> {
        self.store.db_mut(index, self.version).speaking(self.protocol)
    }

    /// Returns a read handle on the same database.
    pub(crate) fn as_read(&self) -> Db<'_> {
        self.store.db(self.index).speaking(self.protocol)
    }

    /// Looks up a key that has not expired. Lookups by writes do not count as hits or misses.
    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Option<Entry<'_>> {
        self.store.find(self.index, key)
    }

    pub(crate) fn time(&self) -> Time {
        self.store.time
    }

    /// Encodes the Unix time `unix_ms` as a stored expiry time. Before cluster version 3, log time is Unix
    /// time, and the value is stored as it is.
    pub(crate) fn deadline_at(&self, unix_ms: Millis) -> Millis {
        if self.store.has_dates { date(unix_ms) } else { unix_ms }
    }

    /// Publishes a keyspace event, if events of its class are enabled.
    #[inline]
    pub(crate) fn notify(&mut self, class: Classes, event: &str, key: &[u8]) {
        self.store.events.notify(self.index, class, event, key);
    }

    /// Runs `change` with keyspace events suppressed. A command that makes many changes uses this to publish a
    /// single event for all of them.
    pub(crate) fn without_events(&mut self, change: impl FnOnce(&mut Self)) {
        let events = mem::take(&mut self.store.events);
        change(self);
        self.store.events = events;
    }

    /// Creates `key`, or replaces its value regardless of the old type. `deadline` is the expiry time, or 0 for
    /// none.
    pub(crate) fn put(&mut self, key: &[u8], value: Value<'_>, deadline: Millis) {
        if self.store.events.are_on() {
            self.notify_if_new(key);
        }
        let (meta, place) = (Meta { version: self.version, deadline }, self.store.place(key));
        let KvStore { hasher, databases, .. } = &mut *self.store;
        let (database, seed) = (&mut databases[self.index.get()], hasher.digest_seed);
        let Database { tree, digest, bytes, .. } = database;
        *bytes += value.counted(key);
        let (mut old_deadline, mut old_large) = (0, None);
        tree.edit(place, key, |slot| {
            if let Some(old) = slot.get() {
                old_deadline = old.meta().deadline;
                old_large = old.large().map(|_| old.to_record());
                *bytes -= old.counted();
                *digest = digest.wrapping_sub(old_digest(old, seed, place));
            }
            value.write(slot, meta, key);
            *digest = digest.wrapping_add(new_digest(slot, seed, place));
        });
        database.move_deadline(place, old_deadline, deadline);
        if let Value::Collection(collection) = value {
            database.trees += u64::from(!collection.is_small());
            database.move_field_deadlines(place, [0; 2], collection.field_deadlines());
        }
        if let Some(old) = old_large {
            self.release(place, old.as_ref());
        }
    }

    /// Finishes the removal of a large collection: updates the collection count and the index of expiring
    /// fields, and defers freeing the memory if that is slow.
    #[cold]
    fn release(&mut self, place: u64, record: RecordRef<'_>) {
        let database = &mut self.store.databases[self.index.get()];
        database.trees -= 1;
        database.move_field_deadlines(place, record.field_deadlines(), [0; 2]);
        self.store.garbage.defer_drop(record);
    }

    #[cold]
    fn notify_if_new(&mut self, key: &[u8]) {
        match self.store.databases[self.index.get()].tree.get(self.store.hasher.place(key), key) {
            Some(record) if record.is_live(self.store.time) => return,
            Some(record) => self.notify_expired(key, record.meta().deadline),
            None => {}
        }
        self.notify(Classes::NEW, "new", key);
    }

    /// Publishes the keyspace events for a key that has expired. If the key's own expiry time `deadline` has
    /// not passed, the key is a hash whose last field has expired, which has different events.
    fn notify_expired(&mut self, key: &[u8], deadline: Millis) {
        if deadline != 0 && self.store.time.is_over(deadline) {
            return self.notify(Classes::EXPIRED, "expired", key);
        }
        self.notify(Classes::HASH, "hexpired", key);
        self.notify(Classes::GENERIC, "del", key);
    }

    /// Removes `key`, and publishes the keyspace event `del`. Returns whether the key existed.
    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        self.take(key).inspect(|_| self.notify(Classes::GENERIC, "del", key)).is_some()
    }

    /// Removes `key` and returns its record. If the key had already expired, publishes the expiry event and
    /// returns `None`.
    pub(in crate::kv::store) fn take(&mut self, key: &[u8]) -> Option<Record> {
        let record = self.remove(key)?;
        if record.as_ref().is_live(self.store.time) {
            return Some(record);
        }
        self.notify_expired(key, record.as_ref().meta().deadline);
        None
    }

    /// Removes `key` and returns its record, even if the key has expired. Publishes no keyspace event.
    #[inline]
    pub(in crate::kv::store) fn remove(&mut self, key: &[u8]) -> Option<Record> {
        let has_tombstones = self.store.has_tombstones();
        let place = self.store.place(key);
        let KvStore { hasher, databases, tombstones, .. } = &mut *self.store;
        let database = &mut databases[self.index.get()];
        let removed = database.tree.edit(place, key, |slot| slot.remove())?;
        let record = removed.as_ref();
        if has_tombstones {
            tombstones.add(self.index, place, database.version_of(record));
        }
        database.bytes -= record.counted();
        database.digest = database.digest.wrapping_sub(old_digest(record, hasher.digest_seed, place));
        database.move_deadline(place, record.meta().deadline, 0);
        if record.large().is_some() {
            self.release(place, record);
        }
        Some(removed)
    }

    /// Moves the value and the expiry time of the key `from` to the key `to`. Does nothing if `from` does not
    /// exist.
    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8]) {
        if let Some(source) = self.take(from) {
            self.put_copy(&source, to);
        }
    }

    /// Moves `key` to the database `index`, unless the key already exists there. Returns whether the key was
    /// moved.
    pub(crate) fn move_to(&mut self, key: &[u8], index: DbIndex) -> bool {
        let source = self.select(index).get(key).is_none().then(|| self.take(key)).flatten();
        source.inspect(|source| self.select(index).put_copy(source, key)).is_some()
    }

    /// Copies the value and the expiry time of the key `from` to the key `to` in the database `index`. Returns
    /// whether `from` exists.
    pub(crate) fn copy(&mut self, from: &[u8], index: DbIndex, to: &[u8]) -> bool {
        let source = self.get(from).map(|entry| entry.0.to_record());
        let Some(source) = source else { return false };
        if source.as_ref().large().is_some() || source.as_ref().pages().is_some() {
            self.store.copied = self.store.copied.saturating_add(source.as_ref().counted());
        }
        self.select(index).put_copy(&source, to);
        true
    }

    fn put_copy(&mut self, source: &Record, key: &[u8]) {
        // As in Redis, publish the event `new` even if the copy replaces an existing key. `put` publishes it
        // only for a missing key.
        if self.store.events.are_on() && self.get(key).is_some() {
            self.notify(Classes::NEW, "new", key);
        }
        self.put(key, source.as_ref().value(), source.as_ref().meta().deadline);
    }

    /// Changes the expiry time of an existing key, and publishes the event `expire` or `persist`. As in Redis,
    /// an expiry time in the past deletes the key.
    pub(crate) fn set_deadline(&mut self, key: &[u8], deadline: Millis) {
        if deadline != 0 && self.store.time.is_over(deadline) {
            self.delete(key);
            return;
        }
        self.edit(key, |_| 0..0, |slot, meta| slot.set_meta(Meta { deadline, ..meta }));
        self.notify(Classes::GENERIC, if deadline == 0 { "persist" } else { "expire" }, key);
    }

    /// Changes the record of an existing key in place, and updates the digest incrementally.
    ///
    /// `changed` returns the byte range of the record that will change. `change` must write the `Meta` that it
    /// receives, which has the new version. Apart from the header, it may modify only the bytes in that range,
    /// because only their blocks are hashed again.
    pub(in crate::kv::store) fn edit(
        &mut self,
        key: &[u8],
        changed: impl FnOnce(RecordRef<'_>) -> Range<usize>,
        change: impl FnOnce(&mut Slot<'_>, Meta),
    ) {
        let (place, seed, version) = (self.store.place(key), self.store.hasher.digest_seed, self.version);
        let database = &mut self.store.databases[self.index.get()];
        let Database { tree, digest, bytes, .. } = database;
        let deadlines = tree.edit(place, key, |slot| {
            let record = slot.get()?;
            let (changed, old) = (changed(record), record.meta());
            let own = record.cached_digest().filter(|_| record.large().is_none());
            let others = own.map(|own| digest.wrapping_sub(own));
            *digest = digest.wrapping_sub(record.block_digest(seed, place, changed.clone()));
            *bytes -= record.counted();
            change(slot, Meta { version, ..old });
            let record = slot.get()?;
            *bytes += record.counted();
            let is_append = changed.end == usize::MAX;
            let start = if is_append && planted!("append-digests-from-its-end") {
                record.len()
            } else {
                changed.start
            };
            *digest = digest.wrapping_add(record.block_digest(seed, place, start..changed.end));
            let deadline = record.meta().deadline;
            if let Some(others) = others {
                slot.cache_digest(digest.wrapping_sub(others));
            } else if record.pages().is_some() {
                new_digest(slot, seed, place);
            }
            Some((old.deadline, deadline))
        });
        if let Some((from, to)) = deadlines {
            database.move_deadline(place, from, to);
        }
    }

    /// Removes all keys of this database, in constant time.
    pub(crate) fn flush(&mut self) {
        self.flush_for("FLUSHDB");
    }

    fn flush_for(&mut self, command: &'static str) {
        let flushes = &mut self.store.flushes;
        if flushes.last() != Some(&(self.version, command)) {
            flushes.push((self.version, command));
            flushes.drain(..flushes.len().saturating_sub(64));
        }
        self.store.events.change_all();
        self.store.add_tombstones(self.index, self.version);
        self.store.garbage.add_database(mem::take(&mut self.store.databases[self.index.get()]));
    }

    /// Removes the keys of all databases, in constant time.
    pub(crate) fn flush_all(&mut self) {
        DbIndex::all()
            .take(self.store.databases.len())
            .for_each(|index| self.select(index).flush_for("FLUSHALL"));
    }

    /// Exchanges the keys of two databases, in constant time.
    pub(crate) fn swap(&mut self, one: DbIndex, other: DbIndex) {
        if one != other {
            self.select(one.max(other));
            self.store.events.change_all();
            [one, other].iter().for_each(|it| self.store.add_tombstones(*it, self.version));
            self.store.databases.swap(one.get(), other.get());
            [one, other].iter().for_each(|it| self.store.databases[it.get()].swapped_at = self.version);
        }
    }
}

/// Returns the digest of a record that is about to be replaced or removed, using the cached value if there is
/// one.
fn old_digest(record: RecordRef<'_>, seed: u64, place: u64) -> u128 {
    record.cached_digest().unwrap_or_else(|| record.digest(seed, place))
}

/// Computes the digest of a record that was just written, and caches it in the record if the record is long.
#[inline]
fn new_digest(slot: &mut Slot<'_>, seed: u64, place: u64) -> u128 {
    let digest = slot.get().map_or(0, |record| record.digest(seed, place));
    slot.cache_digest(digest);
    digest
}
