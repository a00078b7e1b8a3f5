//! Chooses the keys to evict, at the leader. As in Redis, it takes a random sample of keys, and picks those
//! that were used least recently or least frequently. The chosen keys go into a log entry, so that all nodes
//! evict the same keys.

use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::victims::{self, Victim};
use super::{BY_NOMINATION, NOMINATION};
use crate::internal::{Choice, Rank};
use crate::internal::{Demand, Evictor};
use crate::kv::store::KvStore;
use crate::raft::LogIndex;
use crate::replica::StateMachine;
use crate::rng::Rng;

/// The number of keys that one round of eviction samples.
const SAMPLED_KEYS: usize = 96;

/// The number of sampled keys that are evicted.
const VICTIMS_PER_SAMPLE: usize = 16;

/// The maximum number of keys that one nomination entry names for eviction. Applying the entry may evict half
/// of them at once.
const MOST: usize = 2 * BY_NOMINATION;

/// The estimated time to evict one key, in nanoseconds.
const WORK_OF_EVICTION: u64 = 1_500;

impl KvStore {
    fn hash_for_recency(&self, key: &[u8]) -> u32 {
        xxh3_64_with_seed(key, self.hasher.digest_seed) as u32
    }

    #[cold]
    pub(in crate::kv::store) fn note_read(&self, key: &[u8]) {
        self.recency.read(self.hash_for_recency(key));
    }

    /// Samples random keys, and returns the best candidates for eviction among them. Each comes with the hash
    /// under which the recency table tracks it.
    ///
    /// Each key is drawn separately, although neighbouring keys would be faster to reach. Neighbours share a database
    /// and often a hash tag, so they tend to be hot or cold together, and a sample of them would evict hot keys.
    fn sample(&self, choice: Choice, index: LogIndex, rng: &mut Rng) -> Vec<(Victim, u32)> {
        let draw = |_| {
            let (number, database) = self.draw_database(rng)?;
            let record = match choice.is_volatile {
                true => database.deadlines.draw(rng).and_then(|(at, place)| database.expiring_at(at, place)),
                false => database.tree.draw(rng),
            };
            Some((number, record?))
        };
        let count = if choice.rank == Rank::Random { VICTIMS_PER_SAMPLE } else { SAMPLED_KEYS };
        let rated = (0..count).filter_map(draw).map(|(database, record)| {
            let hash = self.hash_for_recency(record.key());
            let staleness = self.recency.staleness(hash, record.meta().version, index, choice.rank);
            (Reverse(staleness), hash, database, record)
        });
        let mut drawn: Vec<_> = rated.collect();
        if choice.rank != Rank::Random {
            drawn.sort_unstable_by_key(|&(staleness, hash, database, _)| (staleness, hash, database));
            drawn.dedup_by_key(|(_, hash, database, _)| (*hash, *database));
        }
        let victims = drawn.into_iter().take(VICTIMS_PER_SAMPLE).map(|(_, hash, database, record)| {
            let (place, bytes) =
                (self.hasher.place(record.key()), self.counted(record).try_into().unwrap_or(u32::MAX));
            (Victim { database, place, version: record.meta().version, bytes }, hash)
        });
        victims.collect()
    }

    /// Returns how many more bytes of keys the leader should nominate for eviction, to cover the coming writes.
    /// The result includes a reserve, which absorbs wrong estimates and makes nominations less frequent.
    fn shortage(&self, demand: Demand) -> u64 {
        let (limit, reserve) = (self.limit.bytes, (self.limit.bytes / 128).min(256 << 10));
        // Count the data above the limit only if all earlier nominations have been applied, so that only one
        // nomination at a time works off that excess.
        let used = if demand.is_settled { self.bytes() } else { self.bytes().min(limit) };
        let needed = (used + reserve).saturating_add_signed(demand.coming);
        match needed.saturating_sub(limit).saturating_sub(self.eviction.victims.bytes) {
            0 => 0,
            bytes => bytes + reserve,
        }
    }
}

impl crate::kv::store::Db<'_> {
    /// Returns this node's access counter for `key`, as OBJECT FREQ reports it. Returns `None` unless the
    /// eviction policy is LFU.
    pub(crate) fn frequency(self, key: &[u8]) -> Option<u8> {
        let is_lfu = self.store.limit.choice?.rank == Rank::Lfu;
        is_lfu.then(|| self.store.recency.count(self.store.hash_for_recency(key)))
    }
}

impl crate::kv::store::DbMut<'_> {
    /// Records the IDLETIME and FREQ options for a key that RESTORE has just written. Both are local to this
    /// node, and are not replicated state.
    pub(crate) fn restore_use(&mut self, key: &[u8], idle_time: Option<u64>, frequency: Option<u8>) {
        let (store, version) = (&mut *self.store, self.version);
        if let Some(seconds) = idle_time {
            store.idle.restore(version, store.hasher.place(key), seconds);
        }
        if let Some(count) = frequency.filter(|_| store.recency.is_on()) {
            store.recency.fit(store.len());
            store.recency.set(store.hash_for_recency(key), count, version, Rank::Lfu);
        }
    }
}

impl Evictor for KvStore {
    fn take_reads(&mut self, reads: &mut Vec<u32>) {
        self.recency.take_reads(reads);
    }

    fn note_reads(&mut self, index: LogIndex, reads: &[u32]) {
        if let Some(choice) = self.limit.choice.filter(|_| self.recency.is_on()) {
            self.recency.fit(self.len());
            reads.iter().for_each(|hash| self.recency.touch(*hash, 1, index, choice.rank));
        }
    }

    fn take_work(&mut self) -> u64 {
        mem::take(&mut self.eviction_tries) * WORK_OF_EVICTION
    }

    /// Estimates how many bytes `command` adds: its own length, plus the overhead of the keys that it writes.
    /// Each key has about 100 bytes of overhead and takes about 1,000 ns of work, so the overhead is a tenth of
    /// the estimated work.
    fn growth(&self, command: &[u8]) -> u64 {
        command.len() as u64 + (self.work(command) / 10).max(100)
    }

    fn nominate(&mut self, demand: Demand) -> Option<(Vec<u8>, u64)> {
        let choice = self.limit.choice.filter(|_| self.limit.bytes > 0);
        let shortage = choice.map_or(0, |_| self.shortage(demand));
        let is_needed = demand.is_settled && self.limit.is_far_below(self.bytes());
        if !(is_needed || shortage > 0) || !self.has_evictable() || demand.max_len <= Victim::LEN {
            return None;
        }
        let room = victims::MAX.min(self.len()).saturating_sub(self.eviction.victims.len());
        let mut rng = Rng::stream(demand.index, demand.coming.cast_unsigned());
        let (mut command, mut bytes, mut sample) = (vec![NOMINATION], 0, Vec::new().into_iter());
        for _ in 0..room.min(MOST).min((demand.max_len - 1) / Victim::LEN) {
            let Some(choice) = choice.filter(|_| bytes < shortage) else { break };
            if sample.len() == 0 {
                sample = self.sample(choice, demand.index, &mut rng).into_iter();
            }
            let Some((victim, hash)) = sample.next() else { break };
            // Mark the key as just used, so that it is not chosen again while it waits for its eviction.
            self.recency.touch(hash, 0, demand.index, choice.rank);
            victim.encode(&mut command);
            bytes += u64::from(victim.bytes);
        }
        (is_needed || bytes > 0).then_some((command, bytes))
    }
}
