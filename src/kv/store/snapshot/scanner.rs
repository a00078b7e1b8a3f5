//! Reads the keys of a snapshot or a store one by one, for backups and exports.

use super::KvRestorer;
use crate::kv::store::KvStore;
use crate::kv::store::database::DbIndex;
use crate::kv::store::deadlines::Time;
use crate::kv::store::record::Record;
use crate::kv::store::value::Value;
use crate::replica::{ReplicaRestorer, RestoreError, Restorer, Summary};
use crate::time::Millis;

/// A key with its value.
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

    /// `None` if the record has expired.
    fn of(record: &'a Record, time: Time) -> Option<Self> {
        let deadline = Some(record.meta().deadline).filter(|deadline| *deadline != 0);
        let expires_at = deadline.map(|deadline| time.unix_end(deadline));
        let value = record.value().as_string()?;
        let item = Self { key: record.key(), value, expires_at };
        deadline.is_none_or(|deadline| !time.is_over(deadline)).then_some(item)
    }
}

impl KvStore {
    /// All keys that have not expired, in no particular order.
    pub fn items(&self) -> impl Iterator<Item = Item<'_>> {
        self.databases[0].tree.range(0).filter_map(|(_, record)| Item::of(record, self.time))
    }
}

/// Verifies the state of a replica of a [`KvStore`] without building it, and shows each key that had not
/// expired to a function. It needs memory for the sessions and for one chunk.
#[derive(Debug)]
pub struct Scanner<F> {
    restorer: ReplicaRestorer<KvStore>,
    visit: F,
    keys: u64,
}

impl<F: FnMut(Item<'_>)> Scanner<F> {
    /// `visit` sees keys before the digest of all is verified.
    pub fn new(visit: F) -> Self {
        let mut restorer = ReplicaRestorer::new();
        *restorer.state_mut() = KvRestorer::passing();
        Self { restorer, visit, keys: 0 }
    }

    /// Adds the next bytes, as [`Restorer::push`] does.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.restorer.push(chunk)?;
        let (log_ms, offset) = self.restorer.time();
        for (index, record) in self.restorer.state_mut().take_passed() {
            self.keys += 1;
            Item::of(&record, Time { log_ms, offset })
                .filter(|_| index == DbIndex::DEFAULT)
                .map(&mut self.visit);
        }
        Ok(())
    }

    /// What was read, or an error if bytes are missing.
    pub fn finish(self) -> Result<Summary, RestoreError> {
        Ok(Summary { keys: self.keys, ..self.restorer.finish()?.summary() })
    }
}
