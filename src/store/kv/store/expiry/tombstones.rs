//! Remembers the versions of removed keys, so that WATCH detects a key that was created and deleted again. The
//! table is replicated state from feature level 2 on.
//!
//! A hash table of fixed size keeps the newest versions, each with a fingerprint of its key. The table never
//! misses a removed key, but it can give a false positive, which aborts a transaction unnecessarily. That
//! happens if enough other keys to fill the bucket were both written and removed since the WATCH. After 10,000
//! such keys the chance is about 1 in 100,000, and after 50,000 it is 1 in 100. Keys that were last written
//! before the WATCH do not count.
//!
//! ```text
//! snapshot = floor u64 · count u32 · (bucket u16 · tombstone u64)* · XXH3 of these u64
//! ```

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::{Buf, BufMut};
use xxhash_rust::xxh3::xxh3_64;

use crate::kv::store::KvStore;
use crate::kv::store::access::database::DbIndex;
use crate::raft::LogIndex;
use crate::rng::Rng;

/// The record of a removed key: its last version in the high 48 bits, and a fingerprint of the key in the low
/// 16 bits. An empty slot is 0.
type Tombstone = u64;
const MAX_VERSION: LogIndex = u64::MAX >> 16;

/// A lazily allocated, copy-on-write part of the tombstone table. The table is a tree of three levels, so a
/// write copies little while a fork shares it, and unused parts take no memory.
type Shared<T, const N: usize> = Option<Arc<[T; N]>>;
type Bucket = [Tombstone; 8];
const PAGE: usize = 16;
const BRANCH: usize = 32;
const BUCKETS: usize = BRANCH * BRANCH * PAGE;

/// The maximum number of keys for which a flush or a SWAPDB adds individual tombstones. For a larger database
/// it raises `floor` instead, which invalidates every WATCH of a missing key.
const MOST_AT_ONCE: usize = 256;

#[derive(Clone, Default)]
pub(in crate::kv::store) struct Tombstones {
    root: Shared<Shared<Shared<Bucket, PAGE>, BRANCH>, BRANCH>,
    /// A version that applies to all keys: any key must be assumed to have existed with a version up to this
    /// log index.
    floor: LogIndex,
}

fn own<T: Clone + Default, const N: usize>(part: &mut Shared<T, N>) -> &mut [T; N] {
    Arc::make_mut(part.get_or_insert_with(|| Arc::new(core::array::from_fn(|_| T::default()))))
}

/// Returns the bucket index and the fingerprint for the key with the hash `place` in the database `db`.
fn locate(db: DbIndex, place: u64) -> (usize, u16) {
    let hash = Rng::stream(place, db.get() as u64).next_u64();
    (usize::from((hash >> 16) as u16) % BUCKETS, hash as u16)
}

impl Tombstones {
    pub(in crate::kv::store) const LEVEL: u64 = 2;
    pub(in crate::kv::store) const MAX_ENCODED: usize = 20 + BUCKETS * 8 * 10;

    fn bucket(&self, at: usize) -> Option<&Bucket> {
        let branch = self.root.as_ref()?[at / PAGE / BRANCH].as_ref()?;
        Some(&branch[at / PAGE % BRANCH].as_ref()?[at % PAGE])
    }

    /// Stores `new` in the bucket `at`. It replaces the tombstone with the same fingerprint, or else takes an
    /// empty slot, or else replaces the oldest tombstone. A newer tombstone is never overwritten.
    fn insert(&mut self, at: usize, new: Tombstone) {
        let branch = own(&mut own(&mut self.root)[at / PAGE / BRANCH]);
        let bucket = &mut own(&mut branch[at / PAGE % BRANCH])[at % PAGE];
        let mut slot = 0;
        for (other, &old) in bucket.iter().enumerate() {
            // A bucket fills from its start, so no matching fingerprint can follow an empty slot.
            if old == 0 || old as u16 == new as u16 {
                slot = other;
                break;
            }
            slot = if old < bucket[slot] { other } else { slot };
        }
        bucket[slot] = bucket[slot].max(new);
    }

    /// Records that the key with the hash `place` was removed, and that its last version was `version`.
    pub(in crate::kv::store) fn add(&mut self, db: DbIndex, place: u64, version: LogIndex) {
        match locate(db, place) {
            _ if version > MAX_VERSION => self.floor = self.floor.max(version),
            (at, fingerprint) => self.insert(at, version << 16 | u64::from(fingerprint)),
        }
    }

    /// Returns an upper bound for the version of any removed key with the hash `place`.
    pub(in crate::kv::store) fn newest(&self, db: DbIndex, place: u64) -> LogIndex {
        let (at, fingerprint) = locate(db, place);
        let slots = || self.bucket(at).into_iter().flatten().copied();
        let bound = slots().find(|it| *it as u16 == fingerprint).or_else(|| slots().min());
        self.floor.max(bound.unwrap_or(0) >> 16)
    }

    pub(in crate::kv::store) fn encode(&self, out: &mut Vec<u8>) {
        let (start, mut slots) = (out.len(), Vec::new());
        for (at, bucket) in (0..BUCKETS).filter_map(|at| Some((at as u16, self.bucket(at)?))) {
            slots.extend(bucket.iter().filter(|it| **it != 0).map(|it| (at, *it)));
        }
        out.put_u64_le(self.floor);
        out.put_u32_le(slots.len() as u32);
        for (at, tombstone) in slots {
            out.put_u16_le(at);
            out.put_u64_le(tombstone);
        }
        // Append a checksum, because the store's digest does not cover these bytes.
        out.put_u64_le(xxh3_64(&out[start..]));
    }

    pub(in crate::kv::store) fn decode(from: &mut &[u8]) -> Option<Self> {
        let all = *from;
        let mut this = Self { root: None, floor: from.try_get_u64_le().ok()? };
        for _ in 0..from.try_get_u32_le().ok()? {
            let at = from.try_get_u16_le().ok().map(usize::from).filter(|at| *at < BUCKETS)?;
            this.insert(at, from.try_get_u64_le().ok()?);
        }
        let checksum = xxh3_64(&all[..all.len() - from.len()]);
        (from.try_get_u64_le().ok()? == checksum).then_some(this)
    }
}

impl KvStore {
    /// Adds tombstones for all keys of the database `index`, which the log entry `now` is about to flush or
    /// swap.
    pub(in crate::kv::store) fn add_tombstones(&mut self, index: DbIndex, now: LogIndex) {
        if !self.has_tombstones() {
            return;
        }
        let database = &self.databases[index.get()];
        // Add individual tombstones only for the first swap in a log entry. One transaction may swap thousands
        // of times, and visiting the keys each time would be too slow.
        if database.tree.len() > if database.swapped_at == now { 0 } else { MOST_AT_ONCE } {
            self.tombstones.floor = now;
            return;
        }
        for (place, record) in database.tree.range(0) {
            self.tombstones.add(index, place, database.version_of(record));
        }
    }
}
