//! Removes expired and evicted keys and fields, and collects removed data that is slow to free.
//!
//! These removals are not written to the log. Every node derives them from the state alone, so all builds must
//! remove keys in the same order. That order is part of cluster version 4, and cannot change.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::any::Any;
use core::mem;

use super::deadlines::Deadlines;
use crate::kv::store::KvStore;
use crate::kv::store::access::database::{Database, DbIndex};
use crate::kv::store::collection::Node;
use crate::kv::store::local::events::Classes;
use crate::kv::store::record::{Record, RecordRef};
use crate::time::Millis;

/// An entry of an expiry index: the expiry time, the hash of the key, and the key's database.
type Due = (Millis, u64, DbIndex);

impl KvStore {
    /// Returns the earliest expiry time of any key or hash field, in any database.
    #[inline]
    pub(in crate::kv) fn first_deadline(&self) -> Option<Millis> {
        let both = [self.first_of(|it| &it.deadlines), self.first_of(|it| &it.field_deadlines)];
        both.into_iter().flatten().map(|(deadline, ..)| deadline).min_by_key(|it| self.time.end(*it))
    }

    #[inline(always)]
    fn first_of(&self, index: impl Fn(&Database) -> &Deadlines) -> Option<Due> {
        let mut first: Option<Due> = None;
        for (database, number) in self.databases.iter().map(index).zip(DbIndex::all()) {
            if database.len() > 0
                && let Some((deadline, place)) = database.first(self.time)
                && first.is_none_or(|(other, ..)| self.time.end(deadline) < self.time.end(other))
            {
                first = Some((deadline, place, number));
            }
        }
        first
    }

    /// Returns whether a key or a field whose absolute (Unix) expiry time has passed is still stored.
    pub(in crate::kv) fn has_expired_date(&self) -> bool {
        let all = self.databases.iter().flat_map(|it| [&it.deadlines, &it.field_deadlines]);
        all.filter_map(Deadlines::first_date).any(|date| self.time.is_over(date))
    }

    /// Removes at most `most` expired keys and fields.
    #[inline]
    pub(in crate::kv) fn remove_expired(&mut self, most: usize) {
        if self.databases.iter().any(|it| it.deadlines.len() + it.field_deadlines.len() > 0) {
            self.remove_due(most);
        }
    }

    #[inline(never)]
    fn remove_due(&mut self, mut most: usize) {
        let is_due = |index: &Deadlines| {
            index.len() > 0 && index.first(self.time).is_some_and(|(at, _)| self.time.is_over(at))
        };
        if !self.databases.iter().any(|it| is_due(&it.deadlines) || is_due(&it.field_deadlines)) {
            return;
        }
        let whole = self.digest_of_keys().wrapping_add(self.digest_of_expired);
        while most > 0 && self.remove_soonest(false) {
            most -= 1;
        }
        while most > 0
            && let Some(due) = self.due_field()
        {
            most = most.saturating_sub(self.remove_fields(due, most).max(1));
        }
        self.digest_of_expired = whole.wrapping_sub(self.digest_of_keys());
    }

    fn due_field(&self) -> Option<Due> {
        self.first_of(|it| &it.field_deadlines).filter(|it| self.time.is_over(it.0))
    }

    /// Removes at most `most` expired fields of one hash, and returns their number. If all fields have expired,
    /// removes the whole key, which counts as 1.
    fn remove_fields(&mut self, (deadline, place, index): Due, most: usize) -> usize {
        let database = &mut self.databases[index.get()];
        let Some(record) = database.with_field_expiring_at(deadline, place) else {
            database.field_deadlines.remove(deadline, place);
            return 0;
        };
        let (key, is_live) = (record.key().to_vec(), record.is_live(self.time));
        let fields = record.value().as_collection().map_or(0, |it| it.slots());
        let mut db = self.db_mut(index, 0);
        if !is_live {
            db.take(&key);
            self.expired_fields += fields as u64;
            return 1;
        }
        let removed = db.edit_hash(&key, |hash| {
            hash.notify("hexpired");
            hash.remove_expired(most)
        });
        removed.inspect(|count| self.expired_fields += *count as u64).unwrap_or_default()
    }

    /// Removes one expired hash field. If there is none, removes a key as
    /// [`remove_soonest`](Self::remove_soonest) does. Returns whether there was anything to remove.
    pub(in crate::kv::store) fn remove_next(&mut self, evicts: bool) -> bool {
        self.due_field().map(|due| self.remove_fields(due, 1)).is_some() || self.remove_soonest(evicts)
    }

    /// Removes the key with the earliest expiry time, if it has expired or if `evicts` is set. Returns whether
    /// there was such a key.
    #[inline]
    fn remove_soonest(&mut self, evicts: bool) -> bool {
        let first =
            self.first_of(|it| &it.deadlines).filter(|(deadline, ..)| evicts || self.time.is_over(*deadline));
        first.map(|(deadline, place, index)| self.remove_at(deadline, place, index)).is_some()
    }

    fn remove_at(&mut self, deadline: Millis, place: u64, index: DbIndex) {
        let database = &mut self.databases[index.get()];
        let Some(key) = database.expiring_at(deadline, place).map(|record| record.key().to_vec()) else {
            return database.deadlines.remove(deadline, place);
        };
        self.evict(index, &key);
    }

    /// Removes an existing key, and counts it in the statistics as expired or, if it was still live, as
    /// evicted.
    pub(in crate::kv::store) fn evict(&mut self, index: DbIndex, key: &[u8]) {
        // The version 0 is never stored, because a removal writes no record.
        let mut db = self.db_mut(index, 0);
        if db.take(key).is_some() {
            db.notify(Classes::EVICTED, "evicted", key);
            self.evicted += 1;
        } else {
            self.expired += 1;
        }
    }
}

/// Removed data whose freeing would stall the event loop. The driver drops it on another thread.
#[derive(Default)]
pub(crate) struct Garbage {
    databases: Vec<Database>,
    records: Vec<Record>,
    /// Subtrees that were removed from large collections.
    pub(in crate::kv::store) nodes: Vec<Node>,
}

impl Garbage {
    pub(in crate::kv::store) fn add_database(&mut self, database: Database) {
        if database.tree.len() > 0 {
            self.databases.push(database);
        }
    }

    /// Keeps a reference to a removed record if it is slow to drop, so that it is freed later on another
    /// thread.
    #[inline]
    pub(in crate::kv::store) fn defer_drop(&mut self, record: RecordRef<'_>) {
        if record.is_slow_to_drop() {
            self.records.push(record.to_record());
        }
    }

    /// Returns the number of removed parts that wait to be freed.
    pub(crate) fn count(&self) -> usize {
        self.databases.len() + self.records.len() + self.nodes.len()
    }

    /// Takes all collected garbage, for the caller to drop. Returns `None` if there is none.
    pub(crate) fn take(&mut self) -> Option<Box<dyn Any + Send>> {
        if self.databases.is_empty() && self.records.is_empty() && self.nodes.is_empty() {
            None
        } else {
            Some(Box::new(mem::take(self)))
        }
    }

    /// Returns the number of keys in each database of `taken`, which is a result of [`take`](Self::take).
    #[cfg(test)]
    pub(crate) fn keys_in(taken: Box<dyn Any + Send>) -> Vec<usize> {
        taken.downcast::<Self>().expect("garbage").databases.iter().map(|it| it.tree.len()).collect()
    }
}
