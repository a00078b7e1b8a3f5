//! One database, and the handle through which commands read it.

use core::sync::atomic::Ordering;

use crate::kv::limits::CommandLimits;
use crate::kv::reply::Protocol;
use crate::kv::store::KvStore;
use crate::kv::store::collection::Kind;
use crate::kv::store::expiry::deadlines::{Deadlines, Time};
use crate::kv::store::hasher::Placed;
use crate::kv::store::record::Record;
use crate::kv::store::tree::Tree;
use crate::kv::store::value::{Entry, Value};
use crate::rng::Rng;
use crate::time::Millis;

/// The number of databases.
pub(crate) const DATABASES: usize = 16;

/// The processor's cache would not keep more keys.
const PREFETCHED: usize = 1024;

/// The number of an existing database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct DbIndex(u8);

impl DbIndex {
    /// The database of every command that names none.
    pub(crate) const DEFAULT: Self = Self(0);

    /// In a group of a sharded cluster, where pieces of arriving keys wait.
    pub(in crate::kv::store) const TRANSIT: Self = Self(1);

    /// `None` if there is no such database.
    pub(crate) fn new(number: impl TryInto<u8>) -> Option<Self> {
        number.try_into().ok().filter(|number| usize::from(*number) < DATABASES).map(Self)
    }

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..DATABASES as u8).map(Self)
    }

    pub(crate) const fn get(self) -> usize {
        self.0 as usize
    }

    /// The factor of its digest in that of the store. So SWAPDB takes constant time, and still changes that.
    pub(in crate::kv::store) const fn weight(self) -> u128 {
        (self.0 as u128).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c834) | 1
    }
}

/// The keys of one database. A clone shares all memory.
#[derive(Clone, Default)]
pub(in crate::kv::store) struct Database {
    pub(in crate::kv::store) tree: Tree,
    pub(in crate::kv::store) deadlines: Deadlines,
    /// For each hash, the soonest date and the soonest lifetime of its fields.
    pub(in crate::kv::store) field_deadlines: Deadlines,
    /// The sum of the digests of its keys, and their size as `maxmemory` counts it.
    pub(in crate::kv::store) digest: u128,
    pub(in crate::kv::store) bytes: u64,
    /// The number of its large collections.
    pub(in crate::kv::store) trees: u64,
    /// The log index of the last SWAPDB. For WATCH, that has changed every key.
    pub(in crate::kv::store) swapped_at: u64,
}

impl Database {
    /// The digest of all databases. That of database 0 alone is the sum of its keys' digests.
    pub(in crate::kv::store) fn digest_of<'a>(all: impl Iterator<Item = &'a Self>) -> u128 {
        all.zip(DbIndex::all()).fold(0, |sum, (database, index)| {
            let digest = database.digest.wrapping_add(database.swapped_at.into());
            sum.wrapping_add(digest.wrapping_mul(index.weight()))
        })
    }

    /// The index of the entry that has written a record, or has brought it here.
    pub(in crate::kv::store) fn version_of(&self, record: &Record) -> u64 {
        record.meta().version.max(self.swapped_at)
    }

    /// Updates the index of deadlines after the key at `place` has changed. 0 is no deadline.
    pub(in crate::kv::store) fn move_deadline(&mut self, place: u64, from: Millis, to: Millis) {
        if from == to {
            return;
        }
        // Another key at the same place may have the same deadline.
        if from != 0 && self.expiring_at(from, place).is_none() {
            self.deadlines.remove(from, place);
        }
        self.deadlines.insert(to, place);
    }

    /// The same for the [deadlines of its fields](Record::field_deadlines).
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

    /// A record at `place` with this deadline.
    pub(in crate::kv::store) fn expiring_at(&self, deadline: Millis, place: u64) -> Option<&Record> {
        self.at(place).find(|record| record.meta().deadline == deadline)
    }

    pub(in crate::kv::store) fn with_field_expiring_at(
        &self,
        deadline: Millis,
        place: u64,
    ) -> Option<&Record> {
        self.at(place).find(|record| record.field_deadlines().contains(&deadline))
    }

    pub(in crate::kv::store) fn at(&self, place: u64) -> impl Iterator<Item = &Record> {
        self.tree.at(place)
    }
}

impl KvStore {
    /// A handle to read a database.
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
    /// Sets the time from which remaining lifetimes are counted. It does not change which keys have
    /// expired.
    pub(crate) const fn at(self, now_ms: Millis) -> Self {
        Self { now_ms, ..self }
    }

    /// Sets the protocol of the client, for the few replies whose shape depends on it.
    pub(crate) const fn speaking(self, protocol: Protocol) -> Self {
        Self { protocol, ..self }
    }

    /// With `true`, a reply of more than 1 MiB is too long, because the caller has another way for it.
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

    /// The same handle on another database.
    pub(crate) const fn select(self, index: DbIndex) -> Self {
        Self { index, ..self }
    }

    /// `None` if it was never written.
    fn database(self) -> Option<&'a Database> {
        self.store.databases.get(self.index.get())
    }

    /// The number of keys, which may include expired ones that were not removed yet.
    pub(crate) fn len(self) -> usize {
        self.database().map_or(0, |it| it.tree.len())
    }

    /// What `maxmemory` counts for a key.
    pub(crate) fn counted(self, entry: Entry<'_>) -> u64 {
        self.store.counted(entry.0)
    }

    /// The number of keys that have a deadline.
    pub(crate) fn expiring(self) -> usize {
        self.database().map_or(0, |it| it.deadlines.len())
    }

    pub(crate) fn time(self) -> Time {
        self.store.time
    }

    /// The Unix time of the read, or of the entry.
    pub(crate) const fn unix_ms(self) -> Millis {
        self.store.time.unix_end(self.now_ms)
    }

    /// The milliseconds that remain until `deadline`.
    pub(crate) fn remaining(self, deadline: Millis) -> Millis {
        self.store.time.end(deadline).saturating_sub(self.now_ms)
    }

    /// Finds a key that has not expired, and counts a hit or a miss.
    #[inline]
    pub(crate) fn get(self, key: &[u8]) -> Option<Entry<'a>> {
        let place = self.store.place(key);
        let entry = self.count(self.store.find_at(self.index, place, key))?;
        self.store.idle.note_read(place, self.now_ms);
        if self.store.recency.is_on() {
            self.store.note_read(key);
        }
        Some(entry)
    }

    /// Like [`get`](Self::get), but the key stays idle.
    pub(crate) fn inspect(self, key: &[u8]) -> Option<Entry<'a>> {
        self.count(self.peek(key))
    }

    #[inline]
    fn count(self, entry: Option<Entry<'a>>) -> Option<Entry<'a>> {
        let count = if entry.is_some() { &self.store.hits } else { &self.store.misses };
        count.store(count.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
        entry
    }

    /// The seconds since `key` was written, or read at this node.
    pub(crate) fn idle_time(self, key: &[u8]) -> Option<u64> {
        Some(self.store.idle.of(
            self.inspect(key)?.0.meta().version,
            self.store.hasher.place(key),
            self.now_ms,
        ))
    }

    /// Like [`get`](Self::get), but counts nothing.
    #[inline]
    pub(crate) fn peek(self, key: &[u8]) -> Option<Entry<'a>> {
        self.store.find(self.index, key)
    }

    /// A number below 2^63 that changes whenever `key` does, or 0 if it does not exist.
    pub(crate) fn version(self, key: &[u8]) -> u64 {
        let Some((entry, database)) = self.peek(key).zip(self.database()) else { return 0 };
        let written = database.version_of(entry.0);
        match entry.value() {
            // Fields expire without a write.
            Value::Collection(hash) if hash.kind() == Kind::Hash => {
                Rng::stream(written, hash.at(self.time()).len() as u64).next_u64() >> 1 | 1
            }
            Value::Collection(_) | Value::String(_) | Value::Paged(_) => written,
        }
    }

    /// Whether `key`, which was missing at the log index `since`, has certainly not existed after it.
    pub(crate) fn is_missing_since(self, key: &[u8], since: u64) -> bool {
        let place = self.store.hasher.place(key);
        let expired = self.database().and_then(|it| Some(it.version_of(it.tree.get(place, key)?)));
        let newest = self.store.tombstones.newest(self.index, place).max(expired.unwrap_or(0));
        let arrival =
            |_| self.store.tombstones.newest(DbIndex::TRANSIT, crate::shard_table::slot_at(place).into());
        let newest = newest.max(self.store.sharding.as_ref().map_or(0, arrival));
        self.peek(key).is_none() && (newest <= since || planted!("watch-overlooks-a-removed-key"))
    }

    /// Whether a command must fail for a limit, where it would otherwise leave a part for the next call.
    pub(crate) const fn is_all_or_nothing(self) -> bool {
        self.store.is_all_or_nothing
    }

    /// Whether `entry` has not expired, and is not of another group.
    pub(crate) fn is_live(self, entry: Entry<'_>) -> bool {
        entry.0.is_live(self.store.time)
            && self.store.sharding.as_ref().is_none_or(|it| it.holds(entry.key()))
    }

    /// The keys from `place` on, in order and with their places. Includes expired keys.
    pub(crate) fn entries_from(self, place: u64) -> impl Iterator<Item = (u64, Entry<'a>)> {
        let records = self.database().map(|it| it.tree.range(place)).unwrap_or_default();
        records.map(|(place, record)| (place, Entry(record)))
    }

    /// The number of keys before `place`, with expired ones.
    pub(crate) fn rank(self, place: u64) -> usize {
        self.database().map_or(0, |it| it.tree.rank(place))
    }

    /// A random key, which may have expired.
    pub(crate) fn draw(self, rng: &mut Rng) -> Option<Entry<'a>> {
        let tree = &self.database()?.tree;
        // Earlier cluster versions draw by the shape of the tree, which differs on a restored node.
        if self.store.has_scripts { tree.nth(rng.below(tree.len() as u64) as usize) } else { tree.draw(rng) }
            .map(Entry)
    }

    /// Loads these keys into the processor's cache.
    pub(crate) fn prefetch<'k>(self, mut keys: impl Iterator<Item = &'k [u8]>) {
        // A single key has no other search to overlap with, so it is not worth its hash.
        if let (Some(first), Some(second), Some(database)) = (keys.next(), keys.next(), self.database()) {
            let places = [first, second]
                .into_iter()
                .chain(keys)
                .take(PREFETCHED)
                .map(|key| self.store.hasher.place(key));
            database.tree.prefetch(places);
        }
    }

    /// Prefetches one key for each of `places`, and saves its place there.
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
    /// The one lookup behind both handles.
    pub(in crate::kv::store) fn find(&self, index: DbIndex, key: &[u8]) -> Option<Entry<'_>> {
        self.find_at(index, self.place(key), key)
    }

    #[inline(always)]
    fn find_at(&self, index: DbIndex, place: u64, key: &[u8]) -> Option<Entry<'_>> {
        let record = self.databases.get(index.get())?.tree.get(place, key)?;
        record.is_live(self.time).then_some(Entry(record))
    }

    /// The place of a key. A pipeline of writes has computed it already.
    #[inline]
    pub(in crate::kv::store) fn place(&self, key: &[u8]) -> u64 {
        if self.placed.is_for(key) { self.placed.place } else { self.hasher.place(key) }
    }
}
