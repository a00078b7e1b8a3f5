//! The data of one database, and `Db`, the handle through which commands read it. The handle hides expired
//! keys, and counts hits and misses.

use core::sync::atomic::Ordering;

use crate::kv::limits::CommandLimits;
use crate::kv::reply::Protocol;
use crate::kv::store::KvStore;
use crate::kv::store::collection::Kind;
use crate::kv::store::expiry::deadlines::{Deadlines, Time};
use crate::kv::store::hasher::Placed;
use crate::kv::store::record::RecordRef;
use crate::kv::store::tree::Tree;
use crate::kv::store::value::{Entry, Value};
use crate::rng::Rng;
use crate::time::Millis;

/// The number of databases.
pub(crate) const DATABASES: usize = 16;

/// The maximum number of keys that one call prefetches. More keys would not stay in the CPU cache.
const PREFETCHED: usize = 1024;

/// A valid database number, from 0 to 15.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct DbIndex(u8);

impl DbIndex {
    /// Database 0, which a command uses unless its client has selected another database.
    pub(crate) const DEFAULT: Self = Self(0);

    /// The database in which a group of a sharded cluster stores the chunks of keys that are migrating in.
    /// Clients of a sharded cluster cannot select it.
    pub(in crate::kv::store) const TRANSIT: Self = Self(1);

    /// Converts a database number. Returns `None` if the number is out of range.
    pub(crate) fn new(number: impl TryInto<u8>) -> Option<Self> {
        number.try_into().ok().filter(|number| usize::from(*number) < DATABASES).map(Self)
    }

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..DATABASES as u8).map(Self)
    }

    pub(crate) const fn get(self) -> usize {
        self.0 as usize
    }

    /// Returns the factor by which this database's digest is multiplied in the store's digest. Each database
    /// has a different factor, so SWAPDB changes the store's digest without rehashing any key.
    pub(in crate::kv::store) const fn weight(self) -> u128 {
        (self.0 as u128).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c834) | 1
    }
}

/// The keys of one database, with their indexes. Cloning a database shares all its memory.
#[derive(Clone, Default)]
pub(in crate::kv::store) struct Database {
    pub(in crate::kv::store) tree: Tree,
    pub(in crate::kv::store) deadlines: Deadlines,
    /// The index of expiring hash fields. For each hash it has up to two entries: the earliest expiry that was
    /// set as a Unix time, and the earliest that was set as a TTL.
    pub(in crate::kv::store) field_deadlines: Deadlines,
    /// The wrapping sum of the digests of all keys. `bytes` is their total size, as `maxmemory` counts it.
    pub(in crate::kv::store) digest: u128,
    pub(in crate::kv::store) bytes: u64,
    /// The number of large collections, whose elements are stored in trees of their own.
    pub(in crate::kv::store) trees: u64,
    /// The log index of the last SWAPDB that involved this database. WATCH treats that entry as a write to
    /// every key.
    pub(in crate::kv::store) swapped_at: u64,
}

impl Database {
    /// Combines the digests of all databases. If only database 0 has ever been used, the result is the plain
    /// sum of its keys' digests.
    pub(in crate::kv::store) fn digest_of<'a>(all: impl Iterator<Item = &'a Self>) -> u128 {
        all.zip(DbIndex::all()).fold(0, |sum, (database, index)| {
            let digest = database.digest.wrapping_add(database.swapped_at.into());
            sum.wrapping_add(digest.wrapping_mul(index.weight()))
        })
    }

    /// Returns the version of `record`: the index of the log entry that last wrote it, or of a later SWAPDB
    /// that moved it into this database.
    pub(in crate::kv::store) fn version_of(&self, record: RecordRef<'_>) -> u64 {
        record.meta().version.max(self.swapped_at)
    }

    /// Updates the expiry index after the expiry time of the key at the tree position `place` has changed from
    /// `from` to `to`. 0 means no expiry time.
    pub(in crate::kv::store) fn move_deadline(&mut self, place: u64, from: Millis, to: Millis) {
        if from == to {
            return;
        }
        // Keep the index entry if another key with the same hash has the same expiry time, because both keys
        // share that entry.
        if !self.tree.has_collisions() || self.expiring_at(from, place).is_none() {
            self.deadlines.remove(from, place);
        }
        self.deadlines.insert(to, place);
    }

    /// Updates the index of expiring hash fields after the [earliest field expiry
    /// times](RecordRef::field_deadlines) of the key at `place` have changed from `from` to `to`.
    #[inline]
    pub(in crate::kv::store) fn move_field_deadlines(
        &mut self,
        place: u64,
        from: [Millis; 2],
        to: [Millis; 2],
    ) {
        for (from, to) in from.into_iter().zip(to).filter(|(from, to)| from != to) {
            if from != 0 && self.with_field_expiring_at(from, place).is_none() {
                self.field_deadlines.remove(from, place);
            }
            self.field_deadlines.insert(to, place);
        }
    }

    /// Finds a record at the tree position `place` whose expiry time is `deadline`.
    pub(in crate::kv::store) fn expiring_at(&self, deadline: Millis, place: u64) -> Option<RecordRef<'_>> {
        self.at(place).find(|record| record.meta().deadline == deadline)
    }

    pub(in crate::kv::store) fn with_field_expiring_at(
        &self,
        deadline: Millis,
        place: u64,
    ) -> Option<RecordRef<'_>> {
        self.at(place).find(|record| record.field_deadlines().contains(&deadline))
    }

    pub(in crate::kv::store) fn at(&self, place: u64) -> impl Iterator<Item = RecordRef<'_>> {
        self.tree.at(place)
    }
}

impl KvStore {
    /// Returns a read handle on the database `index`.
    #[inline]
    pub(in crate::kv) fn db(&self, index: DbIndex) -> Db<'_> {
        Db { store: self, index, now_ms: self.time.log_ms, protocol: Protocol::Resp3, is_brief: false }
    }
}

/// Read access to one database.
#[derive(Clone, Copy)]
pub(crate) struct Db<'a> {
    pub(in crate::kv::store) store: &'a KvStore,
    index: DbIndex,
    now_ms: Millis,
    protocol: Protocol,
    is_brief: bool,
}

impl<'a> Db<'a> {
    /// Sets the time from which remaining TTLs are computed. This does not affect which keys count as expired.
    pub(crate) const fn at(self, now_ms: Millis) -> Self {
        Self { now_ms, ..self }
    }

    /// Sets the client's RESP version, for the few replies whose shape depends on it.
    pub(crate) const fn speaking(self, protocol: Protocol) -> Self {
        Self { protocol, ..self }
    }

    /// If `is_brief` is true, lowers the reply limit to 1 MiB. Callers use this when they can stream a longer
    /// reply in chunks instead.
    pub(crate) const fn briefly(self, is_brief: bool) -> Self {
        Self { is_brief, ..self }
    }

    #[inline]
    pub(crate) const fn command_limits(self) -> CommandLimits {
        let all = self.store.command_limits;
        if self.is_brief && !all.is_old { CommandLimits { message: 1 << 20, ..all } } else { all }
    }

    pub(crate) const fn protocol(self) -> Protocol {
        self.protocol
    }

    pub(crate) const fn index(self) -> DbIndex {
        self.index
    }

    /// Returns a handle with the same settings on the database `index`.
    pub(crate) const fn select(self, index: DbIndex) -> Self {
        Self { index, ..self }
    }

    /// Returns the data of the selected database, or `None` if it has not been allocated because it was never
    /// written.
    pub(super) fn database(self) -> Option<&'a Database> {
        self.store.databases.get(self.index.get())
    }

    /// Returns the number of keys, including expired keys that have not been removed yet.
    pub(crate) fn len(self) -> usize {
        self.database().map_or(0, |it| it.tree.len())
    }

    /// Returns the number of bytes that `maxmemory` counts for the key `entry`.
    pub(crate) fn counted(self, entry: Entry<'_>) -> u64 {
        self.store.counted(entry.0)
    }

    /// Returns whether the store may contain an element that is far longer than the others of its collection.
    pub(crate) const fn has_long_elements(self) -> bool {
        self.store.has_long_elements
    }

    /// Returns the number of keys that have an expiry time.
    pub(crate) fn expiring(self) -> usize {
        self.database().map_or(0, |it| it.deadlines.len())
    }

    pub(crate) fn time(self) -> Time {
        self.store.time
    }

    /// Returns the Unix time of the current read or log entry, in milliseconds.
    pub(crate) const fn unix_ms(self) -> Millis {
        self.store.time.unix_end(self.now_ms)
    }

    /// Returns the number of milliseconds that remain until the expiry time `deadline`.
    pub(crate) fn remaining(self, deadline: Millis) -> Millis {
        self.store.time.end(deadline).saturating_sub(self.now_ms)
    }

    /// Looks up a key that has not expired. Counts a hit or a miss, and records the access for OBJECT IDLETIME
    /// and for eviction.
    #[inline]
    pub(crate) fn get(self, key: &[u8]) -> Option<Entry<'a>> {
        let place = self.store.place(key);
        self.note_access(place, key, self.store.find_at(self.index, place, key))
    }

    /// Calls `found` with the result of [`get`](Self::get) for each of `keys`, until it fails. The lookups overlap
    /// their cache misses.
    #[inline]
    pub(crate) fn get_each<'k, E>(
        self,
        mut keys: impl Iterator<Item = &'k [u8]>,
        mut found: impl FnMut(Option<Entry<'a>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(database) = self.database() else { return keys.try_for_each(|key| found(self.get(key))) };
        database.tree.get_each(keys.map(|key| (self.store.hasher.place(key), key)), |place, key, record| {
            found(self.note_access(place, key, record.filter(|it| it.is_live(self.store.time)).map(Entry)))
        })
    }

    #[inline(always)]
    fn note_access(self, place: u64, key: &[u8], found: Option<Entry<'a>>) -> Option<Entry<'a>> {
        let entry = self.count(found)?;
        self.store.idle.note_read(place, self.now_ms);
        if self.store.recency.is_on() {
            self.store.note_read(key);
        }
        Some(entry)
    }

    /// Like [`get`](Self::get), but does not record an access, so the key's idle time is not reset.
    pub(crate) fn inspect(self, key: &[u8]) -> Option<Entry<'a>> {
        self.count(self.peek(key))
    }

    #[inline]
    fn count(self, entry: Option<Entry<'a>>) -> Option<Entry<'a>> {
        let count = if entry.is_some() { &self.store.hits } else { &self.store.misses };
        count.store(count.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
        entry
    }

    /// Returns the number of seconds since `key` was last written, or last read on this node. Returns `None` if
    /// the key does not exist.
    pub(crate) fn idle_time(self, key: &[u8]) -> Option<u64> {
        Some(self.store.idle.of(
            self.inspect(key)?.0.meta().version,
            self.store.hasher.place(key),
            self.now_ms,
        ))
    }

    /// Like [`get`](Self::get), but neither counts a hit or a miss nor records an access.
    #[inline]
    pub(crate) fn peek(self, key: &[u8]) -> Option<Entry<'a>> {
        self.store.find(self.index, key)
    }

    /// Returns the version of `key` for WATCH: a number below 2^63 that changes whenever the key changes.
    /// Returns 0 if the key does not exist.
    pub(crate) fn version(self, key: &[u8]) -> u64 {
        let Some((entry, database)) = self.peek(key).zip(self.database()) else { return 0 };
        let written = database.version_of(entry.0);
        match entry.value() {
            // Hash fields expire without a write, so mix the number of live fields into the version.
            Value::Collection(hash) if hash.kind() == Kind::Hash => {
                Rng::stream(written, hash.at(self.time()).len() as u64).next_u64() >> 1 | 1
            }
            Value::Collection(_) | Value::String(_) | Value::Paged(_) => written,
        }
    }

    /// Returns whether `key`, which was missing at the log index `since`, has certainly not existed at any time
    /// since then. In rare cases the result is false although the key never existed.
    pub(crate) fn is_missing_since(self, key: &[u8], since: u64) -> bool {
        let place = self.store.hasher.place(key);
        let expired = self.database().and_then(|it| Some(it.version_of(it.tree.get(place, key)?)));
        let newest = self.store.tombstones.newest(self.index, place).max(expired.unwrap_or(0));
        let arrival =
            |_| self.store.tombstones.newest(DbIndex::TRANSIT, crate::shard_table::slot_at(place).into());
        let newest = newest.max(self.store.sharding.as_ref().map_or(0, arrival));
        self.peek(key).is_none() && (newest <= since || planted!("watch-overlooks-a-removed-key"))
    }

    /// Returns whether a command that reaches a limit must fail, instead of returning a partial result and
    /// leaving the rest for the next call.
    pub(crate) const fn is_all_or_nothing(self) -> bool {
        self.store.is_all_or_nothing
    }

    /// Returns whether `entry` is visible to commands: it has not expired, and its slot belongs to this group.
    pub(crate) fn is_live(self, entry: Entry<'_>) -> bool {
        entry.0.is_live(self.store.time)
            && self.store.sharding.as_ref().is_none_or(|it| it.holds(entry.key()))
    }

    /// Iterates over the keys in hash order from the tree position `place` on, each with its position. Includes
    /// expired keys.
    pub(crate) fn entries_from(self, place: u64) -> impl Iterator<Item = (u64, Entry<'a>)> {
        let records = self.database().map(|it| it.tree.range(place)).unwrap_or_default();
        records.map(|(place, record)| (place, Entry(record)))
    }

    /// Returns the number of keys before the tree position `place`, including expired keys.
    pub(crate) fn rank(self, place: u64) -> usize {
        self.database().map_or(0, |it| it.tree.rank(place))
    }

    /// Returns a random key, which may have expired.
    pub(crate) fn draw(self, rng: &mut Rng) -> Option<Entry<'a>> {
        self.database()?.tree.draw(rng).map(Entry)
    }

    /// Loads the records of `keys` into the CPU cache.
    pub(crate) fn prefetch<'k>(self, mut keys: impl Iterator<Item = &'k [u8]>) {
        // Prefetching only helps if several lookups overlap. For a single key it would just compute the hash
        // twice.
        if let (Some(first), Some(second), Some(database)) = (keys.next(), keys.next(), self.database()) {
            let places = [first, second]
                .into_iter()
                .chain(keys)
                .take(PREFETCHED)
                .map(|key| self.store.hasher.place(key));
            database.tree.prefetch(places);
        }
    }

    /// Prefetches one of `keys` for each element of `places`, and stores the key's hash in that element, so
    /// that the later write need not hash the key again.
    pub(crate) fn prefetch_into<'k>(
        self,
        places: &mut [Placed],
        keys: impl Iterator<Item = Option<&'k [u8]>>,
    ) {
        let Some(database) = self.database() else { return places.fill(Placed::default()) };
        database.tree.prefetch(places.iter_mut().zip(keys).filter_map(|(placed, key)| {
            *placed = Placed::new(key?, self.store.hasher.place(key?));
            Some(placed.place)
        }));
    }
}

impl KvStore {
    /// Looks up a key that has not expired. Both `Db` and `DbMut` use this function.
    pub(in crate::kv::store) fn find(&self, index: DbIndex, key: &[u8]) -> Option<Entry<'_>> {
        self.find_at(index, self.place(key), key)
    }

    #[inline(always)]
    fn find_at(&self, index: DbIndex, place: u64, key: &[u8]) -> Option<Entry<'_>> {
        let record = self.databases.get(index.get())?.tree.get(place, key)?;
        record.is_live(self.time).then_some(Entry(record))
    }

    /// Returns the tree position (the hash) of `key`. Reuses the cached hash if a pipeline of writes has
    /// already computed it.
    #[inline]
    pub(in crate::kv::store) fn place(&self, key: &[u8]) -> u64 {
        if self.placed.is_for(key) { self.placed.place } else { self.hasher.place(key) }
    }
}
