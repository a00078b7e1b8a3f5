//! Reads the keys of a snapshot or a store one by one, for backups and exports.

use core::fmt;

use super::{KvRestorer, StoredStream};
use crate::kv::store::KvStore;
use crate::kv::store::access::database::{Db, DbIndex};
use crate::kv::store::collection::{Collection, Kind, StreamRef};
use crate::kv::store::expiry::deadlines::Time;
use crate::kv::store::record::Record;
use crate::kv::store::value::{Entry, Value};
use crate::replica::{ReplicaRestorer, RestoreError, Restorer, Summary};
use crate::time::Millis;

/// A string of database 0 with its key. [`StoredKey`] shows all types and databases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Item<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// When it expires, in milliseconds of Unix time.
    pub expires_at: Option<Millis>,
}

impl<'a> Item<'a> {
    /// The bytes that it counts for `maxmemory`.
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

/// A key of any type and database, which has not expired.
#[derive(Clone, Copy)]
pub struct StoredKey<'a> {
    database: DbIndex,
    record: &'a Record,
    time: Time,
}

impl<'a> StoredKey<'a> {
    fn of(database: DbIndex, record: &'a Record, time: Time) -> Option<Self> {
        record.is_live(time).then_some(Self { database, record, time })
    }

    /// The number of its database.
    pub fn database(self) -> u8 {
        self.database.get() as u8
    }

    /// Its name.
    pub fn name(self) -> &'a [u8] {
        self.record.key()
    }

    /// When it expires, in milliseconds of Unix time.
    pub fn expires_at(self) -> Option<Millis> {
        unix_end(self.record.meta().deadline, self.time)
    }

    /// Its type.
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

    /// Its value, if it is a string.
    pub fn string(self) -> Option<&'a [u8]> {
        self.record.value().as_string()
    }

    /// The same, without leaving a copy of a long one in the store.
    pub(crate) fn text(&self) -> Option<crate::kv::store::Text<'a>> {
        self.record.value().as_text()
    }

    /// Its value, if it is a stream.
    pub fn stream(self) -> Option<StoredStream<'a>> {
        let all = self.record.value().as_collection().filter(|it| it.kind() == Kind::Stream)?;
        Some(StoredStream(StreamRef(all)))
    }

    /// The elements of a collection, without expired fields. Those of a list or a sorted set come in their
    /// order. A string or a stream has none.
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
    /// The element, the member, or the name of the field.
    pub const fn name(self) -> &'a [u8] {
        self.name
    }

    /// The value of a field. It is empty in other types.
    pub const fn value(self) -> &'a [u8] {
        self.value
    }

    /// The score in a sorted set. It is 0 in other types.
    pub const fn score(self) -> f64 {
        self.score
    }

    /// When a field expires by a deadline of its own, in milliseconds of Unix time.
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
    /// The texts of its libraries of functions.
    pub fn libraries(&self) -> impl Iterator<Item = &[u8]> {
        self.sources.libraries.iter().map(|library| &library.text[..])
    }

    /// The strings of database 0 that have not expired, in no particular order.
    /// [`stored_keys`](Self::stored_keys) has all types and databases.
    pub fn items(&self) -> impl Iterator<Item = Item<'_>> {
        self.keys_of(DbIndex::DEFAULT).filter_map(Item::of)
    }

    /// All keys that have not expired, database by database.
    pub fn stored_keys(&self) -> impl Iterator<Item = StoredKey<'_>> {
        DbIndex::all().flat_map(|index| self.keys_of(index))
    }

    /// The keys that a group of a sharded cluster [keeps](crate::shard::Table::kept) from a repair, and that have
    /// not expired. [`stored_keys`](Self::stored_keys) leaves them out.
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

/// Verifies the state of a replica of a [`KvStore`] without building it, and shows each key that had not
/// expired to a function. It needs memory for the sessions, for one chunk and for the largest key.
#[derive(Debug)]
pub struct KeyScanner<F> {
    pass: Pass,
    visit: F,
}

impl<F: FnMut(StoredKey<'_>)> KeyScanner<F> {
    /// `visit` sees keys before the digest of all is verified.
    pub fn new(visit: F) -> Self {
        Self { pass: Pass::new(), visit }
    }

    /// Whether the state is that of a group which keeps keys from a repair. This is known before the first key.
    pub fn has_kept_keys(&mut self) -> bool {
        self.pass.restorer.state_mut().sharding.as_ref().is_some_and(crate::kv::shard::Sharding::keeps_any)
    }

    /// Shows only the keys that a group of a sharded cluster [keeps](crate::shard::Table::kept) from a repair,
    /// instead of those that it serves. Call it before the first bytes.
    #[must_use]
    pub fn of_kept_keys(mut self) -> Self {
        self.pass.restorer.state_mut().passes_kept = true;
        self
    }

    /// Adds the next bytes, as [`Restorer::push`] does.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.pass.push(chunk, &mut self.visit)
    }

    /// The texts of the libraries of functions. They precede all keys.
    pub fn libraries(&mut self) -> alloc::vec::Vec<bytes::Bytes> {
        let sources = self.pass.restorer.state_mut().sources.iter();
        sources.flat_map(|it| it.libraries.iter()).map(|library| library.text.clone()).collect()
    }

    /// What was read, or an error if bytes are missing.
    pub fn finish(self) -> Result<Summary, RestoreError> {
        self.pass.finish()
    }
}

/// A [`KeyScanner`] that shows only the strings of database 0. It verifies and counts all keys.
#[derive(Debug)]
pub struct Scanner<F> {
    pass: Pass,
    visit: F,
}

impl<F: FnMut(Item<'_>)> Scanner<F> {
    /// `visit` sees keys before the digest of all is verified.
    pub fn new(visit: F) -> Self {
        Self { pass: Pass::new(), visit }
    }

    /// Adds the next bytes, as [`Restorer::push`] does.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.pass.push(chunk, &mut |key| Item::of(key).into_iter().for_each(&mut self.visit))
    }

    /// What was read, or an error if bytes are missing.
    pub fn finish(self) -> Result<Summary, RestoreError> {
        self.pass.finish()
    }
}

/// One pass over a snapshot.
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
            StoredKey::of(index, &record, Time { log_ms, offset }).map(&mut *visit);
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
    fn items_are_the_strings_of_database_0_and_stored_keys_are_all() {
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
