//! What commands cost, to refuse transactions that would block the node for too long.
//!
//! Costs are in nanoseconds, measured with a million keys for release 0.1.0. Every node must come
//! to the same result, because a transaction that one node refuses must not run on another. So
//! these numbers are frozen with cluster version 1, like the opcodes.

use alloc::collections::BTreeMap;

use crate::kv::encoding::packing::Fields;
use crate::kv::limits::{MAX_LISTED_KEYS, MAX_VALUE};
use crate::kv::store::KvStore;

/// Most work of a transaction: while it runs, nobody is served.
pub(in crate::kv) const MOST: u64 = 50_000_000;

/// To find a key.
pub(in crate::kv) const FIND: u64 = 500;

/// To find a key and write a record.
pub(in crate::kv) const STORE: u64 = 1_000;

/// To come to the next key of many.
pub(in crate::kv) const NEXT: u64 = 150;

/// To fill, or to copy, so many bytes of new memory.
pub(in crate::kv) const fn bytes(len: usize) -> u64 {
    len as u64 / 2
}

/// To look at so many bytes.
pub(in crate::kv) const fn seen(len: usize) -> u64 {
    len as u64 / 4
}

/// To hold so many keys against a pattern. Matching has a limit of its own.
pub(in crate::kv) fn matched(keys: usize, pattern: Option<&[u8]>) -> u64 {
    let each = NEXT + 4 * pattern.map_or(0, <[u8]>::len) as u64;
    (keys as u64).saturating_mul(each).min(keys as u64 * NEXT + (1 << 24))
}

/// What is known of the data that a command meets.
pub(in crate::kv) struct Meter<'a> {
    /// `None`: nothing is known, and all is as much as it can be.
    store: Option<&'a KvStore>,
    /// How long the commands of a transaction may have made values that those after them meet.
    made: Option<BTreeMap<&'a [u8], usize>>,
}

impl<'a> Meter<'a> {
    /// For how much a command can cost at most.
    pub(in crate::kv) const fn worst() -> Self {
        Self { store: None, made: None }
    }

    /// For a command that the store meets next.
    pub(in crate::kv) const fn of(store: &'a KvStore) -> Self {
        Self { store: Some(store), made: None }
    }

    /// For the commands of a transaction, one after the other.
    pub(in crate::kv) const fn of_transaction(store: &'a KvStore) -> Self {
        Self { store: Some(store), made: Some(BTreeMap::new()) }
    }

    /// How long the value of `key` is, at most.
    pub(in crate::kv) fn len(&self, key: &[u8]) -> usize {
        let there = |store: &KvStore| store.record(key).map_or(0, |record| record.value().len());
        let made = self.made.as_ref().and_then(|made| made.get(key)).copied().unwrap_or_default();
        self.store.map_or(MAX_VALUE, there).max(made)
    }

    /// How many keys there are, at most.
    pub(in crate::kv) fn keys(&self) -> usize {
        let made = self.made.as_ref().map_or(0, BTreeMap::len);
        self.store.map_or(MAX_LISTED_KEYS, |store| store.len().saturating_add(made))
    }

    /// Whether most keys may be dead.
    pub(in crate::kv) fn may_be_dying(&self) -> bool {
        let made = self.made.as_ref().map_or(0, BTreeMap::len);
        self.store.is_none_or(|store| 2 * store.deadlines.len().saturating_add(made) > store.len())
    }

    /// A command may have made the value of `key` so long.
    pub(in crate::kv) fn made(&mut self, key: &'a [u8], len: usize) {
        if let Some(made) = &mut self.made {
            let longest = made.entry(key).or_default();
            *longest = len.max(*longest);
        }
    }

    /// A command writes keys and values in turn.
    pub(in crate::kv) fn stored(&mut self, pairs: Fields<'a>) -> u64 {
        if self.made.is_some() {
            let mut pairs = pairs;
            while let (Some(key), Some(value)) = (pairs.next(), pairs.next()) {
                self.made(key, value.len());
            }
        }
        pairs.len() as u64 / 2 * STORE + bytes(pairs.packed_len())
    }

    /// A part is put into a value: a view of the state may make that a copy of the value.
    pub(in crate::kv) fn patched(&mut self, key: &'a [u8], at: u64, part: usize) -> u64 {
        let end = usize::try_from(at).unwrap_or(MAX_VALUE).saturating_add(part).min(MAX_VALUE);
        let len = self.len(key).max(end);
        self.made(key, len);
        STORE + bytes(len)
    }
}
