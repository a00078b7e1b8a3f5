//! Tracks when and how often keys were read, for LRU and LFU eviction. The data is local to each node, and is
//! not replicated.
//!
//! It cannot be stored in the records, because they are shared with snapshot views and covered by the digest.
//! It is kept in a separate hash table instead, which overwrites the stalest entry when a bucket is full. Time
//! is measured in log indexes, so that the time of a read can be compared with the version of a write.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::mem;
use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::Relaxed;

use crate::internal::Rank;
use crate::raft::LogIndex;

/// The maximum number of reads that are recorded during one step of the node. Further reads are ignored.
const READS: usize = 8 << 10;

/// A bucket of the recency table, which fills one cache line. The table has at least 256 buckets, because an
/// entry does not store the lowest byte of its hash: the bucket's index implies it.
type Bucket = [u64; 8];
const MIN_BUCKETS: usize = 256;
/// The value up to which the access counter counts reads exactly. Above it the counter is probabilistic: each
/// increment needs 32 more reads than the previous increment, so 255 stands for about 700,000 reads.
const EXACT: u8 = 48;

/// An entry of the recency table, packed into 64 bits: the high 24 bits of the key's hash, an 8-bit access
/// counter, and the low 32 bits of the log index of the last read.
#[derive(Clone, Copy)]
struct Use(u64);

impl Use {
    fn new(hash: u32, count: u8, index: LogIndex) -> Self {
        Self(u64::from(hash & !0xff | u32::from(count)) << 32 | u64::from(index as u32))
    }

    fn is_of(self, hash: u32) -> bool {
        self.0 != 0 && self.0 >> 40 == u64::from(hash >> 8)
    }

    fn count(self) -> u8 {
        (self.0 >> 32) as u8
    }

    /// Returns the eviction score of a key that was written `age` log entries ago. Keys with higher scores are
    /// evicted first.
    ///
    /// The score is proportional to the idle time. With LFU it is divided by the access counter, so a key that
    /// was read n times may stay idle about n times as long. The counters therefore need no decay.
    fn staleness(self, index: LogIndex, age: u64, rank: Rank) -> u64 {
        let idle = if self.0 == 0 { age } else { age.min((index as u32).wrapping_sub(self.0 as u32).into()) };
        idle.saturating_mul(256) / if rank == Rank::Lfu { 1 + u64::from(self.count()) } else { 1 }
    }
}

#[derive(Default)]
pub(in crate::kv::store) struct Recency {
    /// The reads of the current step: element 0 is their count, and the following elements are the key hashes.
    /// The elements are atomic, because queries and forks record reads without mutable access to the store.
    reads: Option<Arc<[AtomicU32]>>,
    /// The current hash table, and the smaller table that it replaced. Lookups check both, because rehashing
    /// the old entries would take too long.
    tables: [Vec<Bucket>; 2],
    /// The number of accesses recorded so far. It seeds the random decision whether an access increments a
    /// probabilistic counter.
    touches: u64,
}

impl Recency {
    pub(super) fn keep(&mut self, is_on: bool) {
        if is_on != self.is_on() {
            *self = Self { reads: is_on.then(|| (0..=READS).map(|_| 0.into()).collect()), ..Self::default() };
        }
    }

    #[inline]
    pub(in crate::kv::store) fn is_on(&self) -> bool {
        self.reads.is_some()
    }

    /// Returns a tracker for a fork of the store. The fork's reads are recorded in this tracker's buffer.
    pub(in crate::kv::store) fn fork(&self) -> Self {
        Self { reads: self.reads.clone(), ..Self::default() }
    }

    /// Records a read of the key with this hash. A long script on another thread may race with the node here,
    /// which at worst loses one read.
    pub(super) fn read(&self, hash: u32) {
        if let Some([len, hashes @ ..]) = self.reads.as_deref()
            && let at = len.load(Relaxed)
            && let Some(slot) = hashes.get(at as usize)
        {
            slot.store(hash, Relaxed);
            len.store(at + 1, Relaxed);
        }
    }

    pub(super) fn take_reads(&self, out: &mut Vec<u32>) {
        if let Some([len, hashes @ ..]) = self.reads.as_deref() {
            out.extend(hashes.iter().take(len.load(Relaxed) as usize).map(|hash| hash.load(Relaxed)));
            len.store(0, Relaxed);
        }
    }

    /// Resizes the table, if necessary, to hold about `keys` entries.
    pub(super) fn fit(&mut self, keys: usize) {
        let (wanted, len) = ((keys / 8).next_power_of_two().max(MIN_BUCKETS), self.tables[0].len());
        if wanted > len || wanted < len / 8 {
            let old = mem::replace(&mut self.tables[0], vec![Bucket::default(); wanted]);
            self.tables[1] = if wanted > len { old } else { Vec::new() };
        }
    }

    fn find(&self, hash: u32) -> Use {
        let buckets = self.tables.iter().filter_map(|it| it.get(hash as usize & it.len().wrapping_sub(1)));
        buckets.flatten().copied().map(Use).find(|it| it.is_of(hash)).unwrap_or(Use(0))
    }

    pub(super) fn count(&self, hash: u32) -> u8 {
        self.find(hash).count()
    }

    /// Records that the key with this hash was used at the log index `index`, and adds `reads` to its access
    /// counter. Above `EXACT`, the addition happens only with some probability.
    pub(super) fn touch(&mut self, hash: u32, reads: u8, index: LogIndex, rank: Rank) {
        let old = self.count(hash);
        self.touches += 1;
        let counts =
            old <= EXACT || crate::rng::Rng::stream(self.touches, 0).below(32 * u64::from(old - EXACT)) == 0;
        self.set(hash, old.saturating_add(if counts { reads } else { 0 }), index, rank);
    }

    pub(super) fn set(&mut self, hash: u32, count: u8, index: LogIndex, rank: Rank) {
        let new = Use::new(hash, count, index);
        let at = hash as usize & self.tables[0].len().wrapping_sub(1);
        let slots = self.tables[0].get_mut(at).into_iter().flatten();
        if let Some(slot) =
            slots.max_by_key(|it| (Use(**it).is_of(hash), Use(**it).staleness(index, u64::MAX, rank)))
        {
            *slot = new.0;
        }
    }

    /// Returns the eviction score of a key at the log index `index`. The key with the highest score is evicted
    /// first.
    pub(super) fn staleness(&self, hash: u32, version: LogIndex, index: LogIndex, rank: Rank) -> u64 {
        self.find(hash).staleness(index, index.saturating_sub(version), rank)
    }
}
