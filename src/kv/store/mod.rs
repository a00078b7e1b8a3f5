//! The state: a tree of records, and its digest, which is updated with each change.

pub(in crate::kv) mod deadlines;
pub(in crate::kv) mod events;
pub(in crate::kv) mod record;
pub(in crate::kv) mod snapshot;
pub(in crate::kv) mod sources;
pub(in crate::kv) mod tree;

use alloc::vec::Vec;
use core::fmt;
use core::mem;
use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering};

use siphasher::sip::SipHasher13;

use crate::kv::memory::{PER_KEY, counted};
use crate::kv::store::deadlines::{Deadlines, Time};
use crate::kv::store::events::{Classes, Events};
use crate::kv::store::record::{ALL, Meta, Record};
use crate::kv::store::sources::Sources;
use crate::kv::store::tree::Tree;
use crate::time::Millis;

/// The state machine of the `quorate` command: a replicated store of Redis strings.
pub struct KvStore {
    pub(in crate::kv) keyed: Keyed,
    pub(in crate::kv) tree: Tree,
    pub(in crate::kv) deadlines: Deadlines,
    /// What dies by then is dead.
    pub(in crate::kv) time: Time,
    /// Whether dates are told apart from lifetimes: from cluster version 3 on.
    pub(in crate::kv) has_dates: bool,
    /// Whether the cluster has version 5: scripts, and RANDOMKEY by rank.
    pub(in crate::kv) has_scripts: bool,
    /// The level to which the cluster was raised. Operations of a higher one are unknown opcodes.
    pub(in crate::kv) level: u64,
    pub(in crate::kv) sources: Sources,
    pub(in crate::kv) events: Events,
    /// Of the records.
    pub(in crate::kv) digest: u128,
    /// The [counted](counted) size of all records, and its limit.
    pub(in crate::kv) bytes: u64,
    pub(in crate::kv) max_bytes: u64,
    pub(in crate::kv) evicts: bool,
    /// Counters, which decide nothing. Queries share the store, and it must stay `Sync`.
    pub(in crate::kv) hits: AtomicUsize,
    pub(in crate::kv) misses: AtomicUsize,
    pub(in crate::kv) expired: u64,
    pub(in crate::kv) evicted: u64,
    /// While a command of a pipeline runs: its first key, and the place that was computed to look ahead.
    pub(in crate::kv) placed: Placed,
    pub(in crate::kv) scratch: Vec<u8>,
    /// Trees that FLUSHALL replaced, until somebody takes them: to drop one takes long.
    pub(in crate::kv) flushed: Vec<(Tree, Deadlines)>,
}

/// The hashes of a cluster: keyed by its seed, so that clients can neither choose keys that collide nor states whose
/// digests do.
#[derive(Clone)]
pub(in crate::kv) struct Keyed {
    pub(in crate::kv) seed: u128,
    /// Whether keys are ordered by their hash slot first, so that a range of slots is a range of the tree.
    pub(in crate::kv) by_slot: bool,
    order: SipHasher13,
    digest_seed: u64,
    /// Tests take bits away to make collisions.
    #[cfg(test)]
    pub(in crate::kv) mask: u64,
}

/// A key by its address and length, with its place. It holds only while that key is borrowed.
#[derive(Clone, Copy, Default)]
pub(in crate::kv) struct Placed {
    key: (usize, usize),
    pub(in crate::kv) place: u64,
}

impl Keyed {
    pub(in crate::kv) fn placed(&self, key: &[u8]) -> Placed {
        Placed { key: (key.as_ptr().addr(), key.len()), place: self.place(key) }
    }

    pub(in crate::kv) fn new(seed: u128) -> Self {
        let (high, low) = ((seed >> 64) as u64, seed as u64);
        let order = SipHasher13::new_with_keys(high, low);
        let digest_seed = order.hash(b"digest");
        Self {
            seed,
            by_slot: false,
            order,
            digest_seed,
            #[cfg(test)]
            mask: u64::MAX,
        }
    }

    /// The hash that places a key in the order of all keys.
    #[inline]
    pub(in crate::kv) fn place(&self, key: &[u8]) -> u64 {
        let hash = self.order.hash(key);
        let hash = if self.by_slot { u64::from(crate::slot::of_key(key)) << 50 | hash >> 14 } else { hash };
        #[cfg(test)]
        let hash = hash & self.mask;
        hash
    }

    /// What a record that stands at `place` adds to the digest, as far as a change of these bytes of it may change that.
    pub(in crate::kv) fn digest(&self, place: u64, record: &Record, changed: Range<usize>) -> u128 {
        record.digest(self.digest_seed, place, changed)
    }

    /// What a record adds to the digest.
    fn whole_digest(&self, place: u64, record: &Record) -> u128 {
        record.noted_digest().unwrap_or_else(|| self.digest(place, record, ALL))
    }

    /// The same for a record that was just written, which is noted.
    fn new_digest(&self, place: u64, record: &mut Record) -> u128 {
        let digest = self.digest(place, record, ALL);
        record.note_digest(digest);
        digest
    }
}

impl KvStore {
    /// The empty state of a cluster with this seed.
    pub(in crate::kv) fn new(seed: u128) -> Self {
        Self {
            keyed: Keyed::new(seed),
            tree: Tree::new(),
            deadlines: Deadlines::default(),
            time: Time::default(),
            has_dates: false,
            has_scripts: false,
            level: 0,
            sources: Sources::default(),
            events: Events::default(),
            digest: 0,
            bytes: 0,
            max_bytes: u64::MAX,
            evicts: false,
            hits: AtomicUsize::new(0),
            misses: AtomicUsize::new(0),
            expired: 0,
            evicted: 0,
            placed: Placed::default(),
            scratch: Vec::new(),
            flushed: Vec::new(),
        }
    }

    /// A copy that shares all memory.
    pub(in crate::kv) fn fork(&self) -> Self {
        Self {
            keyed: self.keyed.clone(),
            tree: self.tree.clone(),
            deadlines: self.deadlines.clone(),
            sources: self.sources.clone(),
            events: Events::default(),
            hits: AtomicUsize::new(0),
            misses: AtomicUsize::new(0),
            scratch: Vec::new(),
            flushed: Vec::new(),
            ..*self
        }
    }

    /// The number of keys, which may include expired ones that were not removed yet.
    pub fn len(&self) -> usize {
        self.tree.len()
    }

    /// Whether [`len`](Self::len) is 0.
    pub fn is_empty(&self) -> bool {
        self.tree.len() == 0
    }

    /// The record of `key`, if it lives.
    pub(in crate::kv) fn record(&self, key: &[u8]) -> Option<&Record> {
        self.tree.get(self.keyed.place(key), key).filter(|record| self.lives(record))
    }

    /// The same for a read, which counts as a hit or a miss.
    #[inline]
    pub(in crate::kv) fn look_up(&self, key: &[u8]) -> Option<&Record> {
        let record = self.record(key);
        let count = if record.is_some() { &self.hits } else { &self.misses };
        count.store(count.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
        record
    }

    /// The version of `key`, or 0 if it is not there.
    pub(in crate::kv) fn version(&self, key: &[u8]) -> u64 {
        self.record(key).map_or(0, |record| record.meta().version)
    }

    /// These keys are needed next.
    pub(in crate::kv) fn look_for<'a>(&self, mut keys: impl Iterator<Item = &'a [u8]>) {
        // One alone waits for its memory anyway, and is not worth its hash.
        if let (Some(first), Some(second)) = (keys.next(), keys.next()) {
            self.tree.prefetch([first, second].into_iter().chain(keys).map(|key| self.keyed.place(key)));
        }
    }

    /// Whether a record's deadline has not come. By the log's clock alone: all nodes must agree, and a read with them.
    pub(in crate::kv) fn lives(&self, record: &Record) -> bool {
        let Meta { deadline, .. } = record.meta();
        deadline == 0 || !self.time.is_over(deadline) || planted!("dead-keys-are-read")
    }

    /// Gives `key` a value, in place where that can be.
    pub(in crate::kv) fn put(&mut self, meta: Meta, key: &[u8], value: &[u8]) {
        let is_placed = self.placed.key == (key.as_ptr().addr(), key.len());
        let place = if is_placed { self.placed.place } else { self.keyed.place(key) };
        if self.events.are_on() {
            self.notify_if_new(key);
        }
        let Self { keyed, tree, digest, scratch, bytes, .. } = self;
        *bytes += (key.len() + value.len()) as u64 + PER_KEY;
        let mut deadline = 0;
        tree.upsert(place, key, |found| {
            let Some(record) = found else {
                let mut record = Record::new(meta, key, value, scratch);
                *digest = digest.wrapping_add(keyed.new_digest(place, &mut record));
                return Some(record);
            };
            deadline = record.meta().deadline;
            *bytes -= counted(record);
            let before = keyed.whole_digest(place, record);
            record.set_value(meta, value, scratch);
            *digest = digest.wrapping_sub(before).wrapping_add(keyed.new_digest(place, record));
            None
        });
        self.moved(place, deadline, meta.deadline);
    }

    #[cold]
    fn notify_if_new(&mut self, key: &[u8]) {
        match self.tree.get(self.keyed.place(key), key) {
            Some(record) if self.lives(record) => return,
            Some(_) => self.events.notify(Classes::EXPIRED, "expired", key),
            None => {}
        }
        self.events.notify(Classes::NEW, "new", key);
    }

    /// [`put`](Self::put) for SET and its relatives, with their events.
    #[inline]
    pub(in crate::kv) fn set(&mut self, meta: Meta, key: &[u8], value: &[u8], sets_deadline: bool) {
        self.put(meta, key, value);
        self.events.notify(Classes::STRING, "set", key);
        if sets_deadline {
            self.events.notify(Classes::GENERIC, "expire", key);
        }
    }

    /// [`take`](Self::take) for DEL and its relatives, with their event.
    pub(in crate::kv) fn delete(&mut self, key: &[u8]) -> Option<Record> {
        self.take(key).inspect(|_| self.events.notify(Classes::GENERIC, "del", key))
    }

    /// Gives `key`, which must be there, another version and deadline.
    pub(in crate::kv) fn touch(&mut self, meta: Meta, key: &[u8]) {
        let place = self.keyed.place(key);
        let Some(record) = self.tree.get_mut(place, key) else { return };
        let deadline = record.meta().deadline;
        let before = self.keyed.digest(place, record, 0..0);
        record.set_meta(meta);
        let after = self.keyed.digest(place, record, 0..0);
        self.digest = self.digest.wrapping_sub(before).wrapping_add(after);
        self.moved(place, deadline, meta.deadline);
    }

    /// Adds `tail` to the value of `key`, which must be there and have room for it.
    pub(in crate::kv) fn extend(&mut self, version: u64, key: &[u8], tail: &[u8]) {
        let place = self.keyed.place(key);
        let Some(record) = self.tree.get_mut(place, key) else { return };
        let end = record.len();
        let before = self.keyed.digest(place, record, end..usize::MAX);
        let meta = Meta { version, ..record.meta() };
        record.append(meta, tail, &mut self.scratch);
        self.bytes += tail.len() as u64;
        let end = if planted!("append-digests-from-its-end") { record.len() } else { end };
        let after = self.keyed.digest(place, record, end..usize::MAX);
        self.digest = self.digest.wrapping_sub(before).wrapping_add(after);
    }

    /// Puts `part` into the value of `key`, which must be there, from byte `at` on, for a cost that does not grow with the
    /// value. The length with it must be within its limit.
    fn patch(&mut self, version: u64, key: &[u8], at: usize, part: &[u8]) {
        let place = self.keyed.place(key);
        let Some(record) = self.tree.get_mut(place, key) else { return };
        let start = record.value_start() + at;
        // Zeros that come between the old end and the part are a change, too.
        let changed = start.min(record.len())..start + part.len();
        let before = self.keyed.digest(place, record, changed.clone());
        let meta = Meta { version, ..record.meta() };
        self.bytes -= counted(record);
        record.patch(meta, at, part, &mut self.scratch);
        self.bytes += counted(record);
        let after = self.keyed.digest(place, record, changed);
        self.digest = self.digest.wrapping_sub(before).wrapping_add(after);
    }

    /// Puts `part` into the value of `key` from byte `at` on; what is missing before it becomes zeros. The length with it
    /// must be within its limit.
    pub(in crate::kv) fn overwrite(&mut self, version: u64, key: &[u8], at: usize, part: &[u8]) {
        if self.record(key).is_some() {
            return self.patch(version, key, at, part);
        }
        let mut value = alloc::vec![0; at];
        value.extend_from_slice(part);
        self.put(Meta { version, deadline: 0 }, key, &value);
    }

    /// Takes all keys out, at once.
    pub(in crate::kv) fn clear(&mut self) {
        let tree = mem::replace(&mut self.tree, Tree::new());
        let deadlines = mem::take(&mut self.deadlines);
        (self.digest, self.bytes) = (0, 0);
        if tree.len() > 0 {
            self.flushed.push((tree, deadlines));
        }
    }

    /// Takes `key` out; its record, if it lived.
    pub(in crate::kv) fn take(&mut self, key: &[u8]) -> Option<Record> {
        let place = self.keyed.place(key);
        let record = self.tree.remove(place, key)?;
        self.bytes -= counted(&record);
        self.digest = self.digest.wrapping_sub(self.keyed.whole_digest(place, &record));
        self.moved(place, record.meta().deadline, 0);
        if self.lives(&record) {
            return Some(record);
        }
        self.events.notify(Classes::EXPIRED, "expired", key);
        None
    }

    /// The deadline of a key at `place` has changed, or went with the key.
    fn moved(&mut self, place: u64, from: Millis, to: Millis) {
        if from == to {
            return;
        }
        // Another key there may die at the same time.
        if from != 0 && self.dying(from, place).is_none() {
            self.deadlines.remove(from, place);
        }
        self.deadlines.insert(to, place);
    }

    /// A record at `place` that dies at `deadline`.
    fn dying(&self, deadline: Millis, place: u64) -> Option<&Record> {
        let mut there = self.tree.range(place).take_while(|(hash, _)| *hash == place);
        there.find(|(_, record)| record.meta().deadline == deadline).map(|(_, record)| record)
    }

    /// Takes at most so many dead records out.
    pub(in crate::kv) fn bury_some(&mut self, most: usize) {
        for _ in 0..most {
            if !self.remove_soonest(false) {
                return;
            }
        }
    }

    /// Takes out the record that expires first, if it has expired or `evicts` is set. Returns whether there was one.
    #[inline]
    pub(in crate::kv) fn remove_soonest(&mut self, evicts: bool) -> bool {
        let first =
            self.deadlines.first(self.time).filter(|(deadline, _)| evicts || self.time.is_over(*deadline));
        let Some((deadline, place)) = first else { return false };
        let Some(key) = self.dying(deadline, place).map(|record| record.key().to_vec()) else {
            self.deadlines.remove(deadline, place);
            return true;
        };
        match self.take(&key) {
            Some(_) => {
                self.evicted += 1;
                self.events.notify(Classes::EVICTED, "evicted", &key);
            }
            None => self.expired += 1,
        }
        true
    }
}

impl fmt::Debug for KvStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvStore")
            .field("keys", &self.tree.len())
            .field("digest", &format_args!("{:032x}", self.digest))
            .finish_non_exhaustive()
    }
}
