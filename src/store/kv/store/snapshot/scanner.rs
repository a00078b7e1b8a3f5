//! Reads the keys of a snapshot or of a store one by one, for backups and exports. A snapshot can be scanned
//! without building the whole store in memory.

use core::fmt;

use super::{KvRestorer, StoredStream};
use crate::internal::methods::*;
use crate::kv::store::KvStore;
use crate::kv::store::access::database::{Db, DbIndex};
use crate::kv::store::collection::{Collection, Kind, StreamRef};
use crate::kv::store::expiry::deadlines::Time;
use crate::kv::store::record::RecordRef;
use crate::kv::store::value::{Entry, Value};
use crate::replica::{ReplicaRestorer, RestoreError, Restorer, Summary};
use crate::time::Millis;

/// A string key of database 0 with its value. Use [`StoredKey`] for keys of all types and databases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Item<'a> {
    /// The name of the key.
    pub key: &'a [u8],
    /// The string value of the key.
    pub value: &'a [u8],
    /// The key's expiry time in milliseconds of Unix time, or `None` if it does not expire.
    pub expires_at: Option<Millis>,
}

impl<'a> Item<'a> {
    /// Returns the number of bytes that this key counts toward `maxmemory`.
    pub fn counted(&self) -> u64 {
        Value::String(self.value).counted(self.key)
    }

    fn of(key: StoredKey<'a>) -> Option<Self> {
        let value = key.string().filter(|_| key.database == DbIndex::DEFAULT)?;
        Some(Self { key: key.name(), value, expires_at: key.expires_at() })
    }
}

/// The type of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyType {
    /// A string.
    String,
    /// A list.
    List,
    /// A set.
    Set,
    /// A sorted set.
    SortedSet,
    /// A hash.
    Hash,
    /// A stream.
    Stream,
}

/// A read-only view of a key that has not expired. The key may have any type, and be in any database.
#[derive(Clone, Copy)]
pub struct StoredKey<'a> {
    database: DbIndex,
    record: RecordRef<'a>,
    time: Time,
}

impl<'a> StoredKey<'a> {
    fn of(database: DbIndex, record: RecordRef<'a>, time: Time) -> Option<Self> {
        record.is_live(time).then_some(Self { database, record, time })
    }

    /// Returns the number of the key's database.
    pub fn database(self) -> u8 {
        self.database.get() as u8
    }

    /// Returns the name of the key.
    pub fn name(self) -> &'a [u8] {
        self.record.key()
    }

    /// Returns the key's expiry time in milliseconds of Unix time, or `None` if it does not expire.
    pub fn expires_at(self) -> Option<Millis> {
        unix_end(self.record.meta().deadline, self.time)
    }

    /// Returns the type of the key's value.
    pub fn key_type(self) -> KeyType {
        match self.record.value() {
            Value::String(_) | Value::Paged(_) => KeyType::String,
            Value::Collection(collection) => match collection.kind() {
                Kind::List => KeyType::List,
                Kind::Set => KeyType::Set,
                Kind::SortedSet => KeyType::SortedSet,
                Kind::Hash => KeyType::Hash,
                Kind::Stream => KeyType::Stream,
            },
        }
    }

    /// Returns the value if the key is a string, and `None` otherwise.
    pub fn string(self) -> Option<&'a [u8]> {
        self.record.value().as_string()
    }

    /// Returns the value if the key is a string. Unlike `string`, this does not leave a contiguous copy of a
    /// very long string cached in the store.
    pub(crate) fn text(&self) -> Option<crate::kv::store::Text<'a>> {
        self.record.value().as_text()
    }

    /// Returns the value if the key is a stream, and `None` otherwise.
    pub fn stream(self) -> Option<StoredStream<'a>> {
        let all = self.record.value().as_collection().filter(|it| it.kind() == Kind::Stream)?;
        Some(StoredStream(StreamRef(all)))
    }

    /// Iterates over the elements of a collection, and skips expired hash fields. Lists and sorted sets yield
    /// their elements in order. Strings and streams yield nothing.
    pub fn elements(self) -> impl Iterator<Item = StoredElement<'a>> {
        let time = self.time;
        let of = move |all: Collection<'a>| {
            all.at(time).iter().map(move |element| {
                let (score, deadline) = if all.kind() == Kind::Hash {
                    (0.0, all.field(element).deadline)
                } else {
                    (element.score, 0)
                };
                StoredElement {
                    name: element.name,
                    value: element.value,
                    score,
                    expires_at: unix_end(deadline, time),
                }
            })
        };
        self.record.value().as_collection().filter(|it| it.kind() != Kind::Stream).into_iter().flat_map(of)
    }
}

impl fmt::Debug for StoredKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredKey")
            .field("database", &self.database())
            .field("name", &self.name())
            .field("key_type", &self.key_type())
            .finish_non_exhaustive()
    }
}

fn unix_end(deadline: Millis, time: Time) -> Option<Millis> {
    (deadline != 0).then(|| time.unix_end(deadline))
}

/// An element of a list, a member of a set or a sorted set, or a field of a hash.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct StoredElement<'a> {
    name: &'a [u8],
    value: &'a [u8],
    score: f64,
    expires_at: Option<Millis>,
}

impl<'a> StoredElement<'a> {
    /// Returns the list element, the member of the set or sorted set, or the name of the hash field.
    pub const fn name(self) -> &'a [u8] {
        self.name
    }

    /// Returns the value of a hash field, or an empty slice for other types.
    pub const fn value(self) -> &'a [u8] {
        self.value
    }

    /// Returns the score of a sorted set member, or 0 for other types.
    pub const fn score(self) -> f64 {
        self.score
    }

    /// Returns the expiry time of a hash field in milliseconds of Unix time, or `None` if the field has no
    /// expiry time of its own.
    pub const fn expires_at(self) -> Option<Millis> {
        self.expires_at
    }
}

impl<'a> Db<'a> {
    pub(crate) fn stored(self, entry: Entry<'a>) -> StoredKey<'a> {
        StoredKey { database: self.index(), record: entry.0, time: self.time() }
    }
}

impl KvStore {
    /// Iterates over the source texts of the store's function libraries.
    pub fn libraries(&self) -> impl Iterator<Item = &[u8]> {
        self.sources.libraries.iter().map(|library| &library.text[..])
    }

    /// Iterates over the strings of database 0 that have not expired, in no particular order. Use
    /// [`stored_keys`](Self::stored_keys) for all types and databases.
    pub fn items(&self) -> impl Iterator<Item = Item<'_>> {
        self.keys_of(DbIndex::DEFAULT).filter_map(Item::of)
    }

    /// Iterates over all keys that have not expired, database by database.
    pub fn stored_keys(&self) -> impl Iterator<Item = StoredKey<'_>> {
        DbIndex::all().flat_map(|index| self.keys_of(index))
    }

    /// Iterates over the unexpired keys that a repair has taken away from this group of a sharded cluster, and
    /// that the group still [keeps](crate::shard::Table::kept). [`stored_keys`](Self::stored_keys) omits these
    /// keys.
    pub fn kept_keys(&self) -> impl Iterator<Item = StoredKey<'_>> {
        let ranges = self.shard_table().into_iter().flat_map(|table| table.kept());
        let records = ranges.flat_map(|slots| self.records(slots.places()));
        records.filter_map(|(_, record)| StoredKey::of(DbIndex::DEFAULT, record, self.time))
    }

    fn keys_of(&self, index: DbIndex) -> impl Iterator<Item = StoredKey<'_>> {
        let records = self.databases.get(index.get()).into_iter().flat_map(|it| it.tree.range(0));
        let is_held =
            move |key| self.sharding.as_ref().is_none_or(|it| index == DbIndex::DEFAULT && it.holds(key));
        records
            .filter(move |(_, it)| is_held(it.key()))
            .filter_map(move |(_, record)| StoredKey::of(index, record, self.time))
    }
}

/// Verifies a replica's snapshot of a [`KvStore`] without building the store, and passes each unexpired key to
/// a callback. The scanner only needs memory for the sessions, for one chunk and for the largest key.
#[derive(Debug)]
pub struct KeyScanner<F> {
    pass: Pass,
    visit: F,
}

impl<F: FnMut(StoredKey<'_>)> KeyScanner<F> {
    /// Creates a scanner that calls `visit` for each key. The calls happen before the digest at the end of the
    /// snapshot is verified.
    pub fn new(visit: F) -> Self {
        Self { pass: Pass::new(), visit }
    }

    /// Returns whether the snapshot belongs to a group that keeps keys which a shard repair has taken away from
    /// it. The answer is available before the first key is visited.
    pub fn has_kept_keys(&mut self) -> bool {
        self.pass.restorer.state_mut().sharding.as_ref().is_some_and(crate::kv::shard::Sharding::keeps_any)
    }

    /// Makes the scanner visit only the keys that a group of a sharded cluster
    /// [keeps](crate::shard::Table::kept) after a repair, instead of the keys that it serves. Call this before
    /// the first `push`.
    #[must_use]
    pub fn of_kept_keys(mut self) -> Self {
        self.pass.restorer.state_mut().passes_kept = true;
        self
    }

    /// Processes the next bytes of the snapshot, as [`Restorer::push`] does.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.pass.push(chunk, &mut self.visit)
    }

    /// Returns the source texts of the function libraries. In a snapshot they precede all keys, so they are
    /// complete once the first key is visited.
    pub fn libraries(&mut self) -> alloc::vec::Vec<bytes::Bytes> {
        let sources = self.pass.restorer.state_mut().sources.iter();
        sources.flat_map(|it| it.libraries.iter()).map(|library| library.text.clone()).collect()
    }

    /// Ends the scan, and returns a summary of the snapshot. Fails if the snapshot is incomplete.
    pub fn finish(self) -> Result<Summary, RestoreError> {
        self.pass.finish()
    }
}

/// Like [`KeyScanner`], but visits only the strings of database 0. It still verifies and counts all keys.
#[derive(Debug)]
pub struct Scanner<F> {
    pass: Pass,
    visit: F,
}

impl<F: FnMut(Item<'_>)> Scanner<F> {
    /// Creates a scanner that calls `visit` for each string of database 0. The calls happen before the digest
    /// at the end of the snapshot is verified.
    pub fn new(visit: F) -> Self {
        Self { pass: Pass::new(), visit }
    }

    /// Processes the next bytes of the snapshot, as [`Restorer::push`] does.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.pass.push(chunk, &mut |key| Item::of(key).into_iter().for_each(&mut self.visit))
    }

    /// Ends the scan, and returns a summary of the snapshot. Fails if the snapshot is incomplete.
    pub fn finish(self) -> Result<Summary, RestoreError> {
        self.pass.finish()
    }
}

/// The state of one scan over a snapshot, which both `KeyScanner` and `Scanner` use.
#[derive(Debug)]
struct Pass {
    restorer: ReplicaRestorer<KvStore>,
    keys: u64,
}

impl Pass {
    fn new() -> Self {
        let mut restorer = ReplicaRestorer::new();
        *restorer.state_mut() = KvRestorer::passing();
        Self { restorer, keys: 0 }
    }

    fn push(&mut self, chunk: &[u8], visit: &mut dyn FnMut(StoredKey<'_>)) -> Result<(), RestoreError> {
        self.restorer.push(chunk)?;
        let (log_ms, offset) = self.restorer.time();
        for (index, record) in self.restorer.state_mut().take_passed() {
            self.keys += 1;
            StoredKey::of(index, record.as_ref(), Time { log_ms, offset }).map(&mut *visit);
        }
        Ok(())
    }

    fn finish(self) -> Result<Summary, RestoreError> {
        let mut summary = self.restorer.finish()?.summary();
        summary.keys = self.keys;
        Ok(summary)
    }
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;

    use super::*;
    use crate::kv::{Call, parse_in};
    use crate::replica::{Context, StateMachine};

    #[test]
    fn store_iterators_skip_expired_and_flushed_keys() {
        let mut store = KvStore::empty(1);
        store.raised(1);
        store.correct_unix_time(1_000);
        for (log_ms, database, line) in [
            (1, 0, "SET a b PX 50"),
            (1, 0, "ZADD z 2 x 1.5 y"),
            (1, 1, "SET c d"),
            (1, 2, "HSET h f v expired v"),
            (1, 2, "HPEXPIRE h 9 FIELDS 1 expired"),
            (1, 2, "HPEXPIREAT h 7000 FIELDS 1 f"),
            (1, 3, "SET expired v PX 9"),
            (1, 4, "SET flushed v"),
            (10, 4, "FLUSHDB"),
        ] {
            let argv: Vec<_> = line.split(' ').map(Bytes::from).collect();
            let (Call::Write(packed) | Call::Read(packed)) = parse_in(database, &argv).unwrap();
            store.apply(Context::at(1, log_ms), &packed, &mut Vec::new());
        }
        assert!(store.items().eq([Item { key: b"a", value: b"b", expires_at: Some(1_051) }]));
        let mut found: Vec<String> = vec![];
        for key in store.stored_keys() {
            let head = format!("{} {} {:?}", key.database(), key.name().escape_ascii(), key.key_type());
            found.push(key.elements().fold(head, |all, it| {
                let (name, value) = (it.name().escape_ascii(), it.value().escape_ascii());
                format!("{all} {name}={value},{},{:?}", it.score(), it.expires_at())
            }));
        }
        found.sort();
        assert_eq!(
            found,
            ["0 a String", "0 z SortedSet y=,1.5,None x=,2,None", "1 c String", "2 h Hash f=v,0,Some(7000)"]
        );
        assert!(parse_in(16, &["DBSIZE".into()]).is_err());
    }
}
