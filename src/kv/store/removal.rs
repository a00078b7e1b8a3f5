//! Removes keys that no command names: by expiry and by eviction. Collects what is slow to drop.
//!
//! Every node evicts by itself, from the state alone. So the order of evictions is frozen with
//! cluster version 4. There is no LRU, because reads are not in the log.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::any::Any;
use core::mem;

use super::KvStore;
use super::database::{Database, DbIndex};
use super::events::Classes;
use super::record::Record;
use crate::time::Millis;

/// The most keys that are removed to make room for one command.
const MAX_EVICTIONS: usize = 64;

impl KvStore {
    /// The deadline that comes first, with the place and the database of its key.
    #[inline]
    pub(in crate::kv) fn first_deadline(&self) -> Option<(Millis, u64, DbIndex)> {
        let [database] = &self.databases;
        database.deadlines.first(self.time).map(|(deadline, place)| (deadline, place, DbIndex::DEFAULT))
    }

    /// Whether a key has expired at a date, and was not removed yet.
    pub(in crate::kv) fn has_expired_date(&self) -> bool {
        self.databases.iter().filter_map(|it| it.deadlines.first_date()).any(|date| self.time.is_over(date))
    }

    /// Removes at most `most` expired keys.
    pub(in crate::kv) fn remove_expired(&mut self, most: usize) {
        for _ in 0..most {
            if !self.remove_soonest(false) {
                return;
            }
        }
    }

    /// Whether the data is within `maxmemory`.
    pub(in crate::kv) fn is_within_limit(&self) -> bool {
        self.bytes <= self.max_bytes
    }

    /// Removes keys that have expired or may be evicted. Returns whether that was enough.
    pub(in crate::kv) fn make_room(&mut self) -> bool {
        for _ in 0..MAX_EVICTIONS {
            if !self.remove_soonest(self.evicts) {
                break;
            }
            if self.is_within_limit() {
                return true;
            }
        }
        false
    }

    /// Removes the key that expires first, if it has expired or `evicts` is set. Returns whether there
    /// was one.
    #[inline]
    fn remove_soonest(&mut self, evicts: bool) -> bool {
        let first = self.first_deadline().filter(|(deadline, ..)| evicts || self.time.is_over(*deadline));
        first.map(|(deadline, place, index)| self.remove_at(deadline, place, index)).is_some()
    }

    fn remove_at(&mut self, deadline: Millis, place: u64, index: DbIndex) {
        let database = &mut self.databases[index.get()];
        let Some(key) = database.expiring_at(deadline, place).map(|record| record.key().to_vec()) else {
            return database.deadlines.remove(deadline, place);
        };
        // A removal writes no version.
        let mut db = self.db_mut(index, 0);
        if db.take(&key).is_some() {
            db.notify(Classes::EVICTED, "evicted", &key);
            self.evicted += 1;
        } else {
            self.expired += 1;
        }
    }
}

/// Removed data that takes too long to drop within a step. The driver drops it on another thread.
#[derive(Default)]
pub(crate) struct Garbage {
    databases: Vec<Database>,
    records: Vec<Record>,
}

impl Garbage {
    pub(super) fn add_database(&mut self, database: Database) {
        if database.tree.len() > 0 {
            self.databases.push(database);
        }
    }

    /// Keeps a reference to a record that leaves the store, if it is slow to drop.
    #[inline]
    pub(super) fn defer_drop(&mut self, record: &Record) {
        if record.is_slow_to_drop() {
            self.records.push(record.clone());
        }
    }

    /// Hands over everything that was collected.
    pub(crate) fn take(&mut self) -> Option<Box<dyn Any + Send>> {
        if self.databases.is_empty() && self.records.is_empty() {
            None
        } else {
            Some(Box::new(mem::take(self)))
        }
    }

    /// The number of keys of each database in what [`take`](Self::take) returned.
    #[cfg(test)]
    pub(crate) fn keys_in(taken: Box<dyn Any + Send>) -> Vec<usize> {
        taken.downcast::<Self>().expect("garbage").databases.iter().map(|it| it.tree.len()).collect()
    }
}
