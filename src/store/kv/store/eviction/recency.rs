//! When keys were last read, and how often. Each node has its own idea of that.
//!
//! Records are shared with views and covered by the digest, so the facts are in a table beside them. It forgets those
//! that matter least. Time is the index of the log, so that reads compare with the versions of writes.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::mem;
use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::Relaxed;

use crate::raft::LogIndex;
use crate::replica::Rank;

/// The most reads of one step that are noted.
const READS: usize = 8 << 10;

/// A bucket fills a cache line. There are at least as many as the lowest byte of a hash can name.
type Bucket = [u64; 8];
const MIN_BUCKETS: usize = 256;
/// Reads are counted exactly up to this. Each further step takes 32 more than the last, so 255 is about 700,000.
const EXACT: u8 = 48;

/// The last read of a key: the high 24 bits of its hash, a count of 8 bits, and the low 32 bits of an index.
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

    /// How little a key is worth that was written `age` entries ago. With LFU, a key that was read n times may be idle
    /// n times as long. So counts need no decay.
    fn staleness(self, index: LogIndex, age: u64, rank: Rank) -> u64 {
        let idle = if self.0 == 0 { age } else { age.min((index as u32).wrapping_sub(self.0 as u32).into()) };
        idle.saturating_mul(256) / if rank == Rank::Lfu { 1 + u64::from(self.count()) } else { 1 }
    }
}

#[derive(Default)]
pub(in crate::kv::store) struct Recency {
    /// The number of this step's reads, and their hashes. Queries and forks add to it without owning the store.
    reads: Option<Arc<[AtomicU32]>>,
    /// The table, and the one that it has outgrown. Moving that one's entries would take too long.
    tables: [Vec<Bucket>; 2],
    /// How many reads were counted. It seeds the choice of those that raise a count.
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

    /// One whose reads count for this one.
    pub(in crate::kv::store) fn fork(&self) -> Self {
        Self { reads: self.reads.clone(), ..Self::default() }
    }

    /// A long script may race with the node here, which loses a read at worst.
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

    /// Gives the table space for about so many keys.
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

    /// Marks a key as used at `index`, and counts so many `reads`.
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

    /// The key with the highest goes first.
    pub(super) fn staleness(&self, hash: u32, version: LogIndex, index: LogIndex, rank: Rank) -> u64 {
        self.find(hash).staleness(index, index.saturating_sub(version), rank)
    }
}
