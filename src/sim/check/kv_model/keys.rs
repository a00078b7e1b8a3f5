//! The state of the key-value model: the keys and their values at one position of the log.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};

use bytes::Bytes;

use super::expiry::Deadline;
use crate::raft::LogIndex;
use crate::replica::Context;

/// The value of a key, with its expiry time and version.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Entry {
    pub(super) value: Bytes,
    /// The key's expiry time. From this time on the key counts as missing, even if it has not been removed yet.
    pub(super) deadline: Option<Deadline>,
    /// The index of the log entry that last modified the key.
    pub(super) version: LogIndex,
}

impl Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)?;
        self.deadline.map_or(Ok(()), |deadline| write!(f, " until {deadline:?}"))
    }
}

/// The entries of all keys. An expired entry stays in the map until it is overwritten.
pub(super) type Entries = BTreeMap<Bytes, Entry>;

/// A view of the entries at one log index and time, which hides expired keys.
pub(super) struct Keys<'a> {
    pub(super) entries: &'a mut Entries,
    /// The log index of the last write to each key, including keys that have since been deleted.
    pub(super) written: &'a mut BTreeMap<Bytes, LogIndex>,
    pub(super) at: Context,
    /// Unix time minus log time, in milliseconds. `None` before cluster version 3.
    pub(super) offset: Option<i64>,
}

impl Keys<'_> {
    /// Returns the current log time in milliseconds.
    pub(super) const fn now(&self) -> i64 {
        self.at.unix_ms as i64
    }

    /// Converts an expiry time to log time.
    pub(super) fn ends_at(&self, deadline: Deadline) -> i64 {
        match deadline {
            Deadline::LogTime(ms) => ms,
            Deadline::Date(ms) => ms.saturating_sub(self.offset.unwrap_or(0)),
        }
    }

    pub(super) fn lives(&self, entry: &Entry) -> bool {
        entry.deadline.is_none_or(|deadline| self.ends_at(deadline) > self.now())
    }

    /// Returns all keys that have not expired, in sorted order.
    pub(super) fn live(&self) -> impl Iterator<Item = (&Bytes, &Entry)> {
        self.entries.iter().filter(|(_, entry)| self.lives(entry))
    }

    pub(super) fn entry(&self, key: &Bytes) -> Option<&Entry> {
        self.entries.get(key).filter(|entry| self.lives(entry))
    }

    pub(super) fn get(&self, key: &Bytes) -> Option<&Bytes> {
        self.entry(key).map(|entry| &entry.value)
    }

    pub(super) fn has(&self, key: &Bytes) -> bool {
        self.entry(key).is_some()
    }

    pub(super) fn deadline(&self, key: &Bytes) -> Option<Deadline> {
        self.entry(key).and_then(|entry| entry.deadline)
    }

    /// Returns the version of `key`, or 0 if the key does not exist.
    pub(super) fn version(&self, key: &Bytes) -> LogIndex {
        self.entry(key).map_or(0, |entry| entry.version)
    }

    /// Sets the value and the expiry time of `key`. With `None`, the key has no TTL.
    pub(super) fn put(&mut self, key: &Bytes, value: Bytes, deadline: Option<Deadline>) {
        if self.at.index > 0 {
            self.written.insert(key.clone(), self.at.index);
        }
        self.entries.insert(key.clone(), Entry { value, deadline, version: self.at.index });
    }

    /// Replaces the value of `key`, and keeps its expiry time.
    pub(super) fn rewrite(&mut self, key: &Bytes, value: Bytes) {
        self.put(key, value, self.deadline(key));
    }

    /// Removes `key` and returns its entry, unless the key is missing or expired.
    pub(super) fn take(&mut self, key: &Bytes) -> Option<Entry> {
        if self.has(key) { self.entries.remove(key) } else { None }
    }
}
