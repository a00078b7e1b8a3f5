//! Evicts keys to keep the data within `maxmemory`.
//!
//! All nodes must evict the same keys. But LRU and LFU depend on reads, which are not in the log. The leader
//! therefore chooses the keys to evict, the *victims*, and names them in a log entry, a *nomination*. Every
//! node queues the victims, and evicts them when a write needs the memory.
//!
//! | file | job | replicated? |
//! | --- | --- | --- |
//! | `mod.rs` | removes expired data first, then the leader's victims, then keys chosen from the state alone | yes |
//! | `victims` | the queue of keys that the leader has nominated | yes |
//! | `choice` | chooses the victims at the leader | no |
//! | `recency` | records when and how often keys were read | no |
//!
//! At feature level 0, a command removes up to 64 keys, and is refused if that is not enough. From level 1 on,
//! a command removes as many keys as its own size requires, and is allowed to run while evictable keys remain.
//! The leader's nominations evict the rest of the excess.

mod choice;
mod recency;
mod victims;

use alloc::vec::Vec;

use bytes::{Buf, BufMut};
use xxhash_rust::xxh3::xxh3_64;

pub(super) use self::recency::Recency;
use self::victims::{Victim, Victims};
use super::KvStore;
use super::access::database::{Database, DbIndex};
use crate::budget::OVERDRAFT;
use crate::internal::MemoryLimit;
use crate::internal::Rank;
use crate::kv::level;
use crate::kv::limits::{CommandLimits, MAX_VALUE};
use crate::rng::Rng;

/// The opcode of a nomination: the log entry in which the leader names the keys to evict. Its arguments are
/// those keys, encoded as `Victim`s.
pub(in crate::kv) const NOMINATION: u8 = 0x4f;

/// The maximum number of keys and fields that are evicted before a short command. The next two constants are
/// the limits for a long command, and for an entry in which the leader nominates keys to evict.
const BY_SHORT_COMMAND: usize = 64;
const BY_LONG_COMMAND: usize = 16 << 10;
const BY_NOMINATION: usize = 1024;

/// The number of random keys that an eviction tries when the leader has nominated none. If none of them is
/// evictable, it evicts the key that expires first.
const DRAWS: usize = 4;

/// The minimum number of bytes that `maxmemory` counts for a key.
const SMALLEST_KEY: usize = 96;

/// The replicated state of eviction, apart from the keys themselves. Snapshots include it from feature level 1
/// on.
#[derive(Clone, Default)]
pub(super) struct Eviction {
    /// The current `maxmemory` in bytes. It is stored so that setting the same limit again, as happens after a
    /// restore from a snapshot, does not reset the eviction state.
    limit: u64,
    /// The smallest size that the data has had since the limit was set, in bytes. If it is above the limit, as
    /// after `maxmemory` was lowered, a write only has to evict down to this size.
    upper_bound: u64,
    victims: Victims,
}

impl Eviction {
    pub(super) const MAX_ENCODED: usize = 28 + victims::MAX * Victim::LEN;

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_u64_le(self.limit);
        out.put_u64_le(self.upper_bound);
        out.put_u32_le(self.victims.len() as u32);
        self.victims.iter().for_each(|victim| victim.encode(out));
        // Append a checksum, because the store's digest does not cover these bytes.
        out.put_u64_le(xxh3_64(&out[start..]));
    }

    pub(super) fn decode(from: &mut &[u8]) -> Option<Self> {
        let all = *from;
        let (limit, upper_bound) = (from.try_get_u64_le().ok()?, from.try_get_u64_le().ok()?);
        let (len, mut victims) = (from.try_get_u32_le().ok()? as usize, Victims::default());
        victims.extend(from.split_off(..len.checked_mul(Victim::LEN)?)?)?;
        let checksum = xxh3_64(&all[..all.len() - from.len()]);
        (from.try_get_u64_le().ok()? == checksum).then_some(Self { limit, upper_bound, victims })
    }
}

impl KvStore {
    /// Returns the total size of all keys in bytes, as `maxmemory` counts it.
    pub(crate) fn bytes(&self) -> u64 {
        self.databases.iter().map(|it| it.bytes + it.trees * self.per_tree()).sum()
    }

    /// Estimates the total size of the keys that have no expiry time, by sampling the keys that have one and
    /// subtracting. The result is the same on all nodes.
    pub(crate) fn lasting_bytes(&self) -> u64 {
        const SAMPLE: u64 = 256;
        let (database, mut rng) = (&self.databases[0], crate::rng::Rng::new(0));
        let draw =
            |_| database.deadlines.draw(&mut rng).and_then(|(at, place)| database.expiring_at(at, place));
        let sampled: u64 = (0..SAMPLE).filter_map(draw).map(|record| self.counted(record)).sum();
        let expiring = sampled.saturating_mul(database.deadlines.len() as u64) / SAMPLE;
        // If all keys have an expiry time, return exactly 0. A sampling error must not make such a cache look
        // full.
        if database.deadlines.len() == database.tree.len() {
            0
        } else {
            self.bytes().saturating_sub(expiring)
        }
    }

    pub(super) fn counted(&self, record: super::record::RecordRef<'_>) -> u64 {
        record.counted() + record.large().map_or(0, |_| self.per_tree())
    }

    /// Returns the fixed overhead in bytes that `maxmemory` counts for a large collection, in addition to its
    /// leaves. The overhead matters because streams, and hashes with expiring fields, use the large
    /// representation even when they are tiny.
    const fn per_tree(&self) -> u64 {
        if self.has(level::COUNTED_TREES) { 352 } else { 0 }
    }

    /// Returns whether the data is within `maxmemory`. From feature level 2 on, if the policy does not evict
    /// and the limit is too small for a single key, even an empty store counts as above the limit.
    #[inline]
    pub(in crate::kv) fn is_within_limit(&self) -> bool {
        let least =
            || if self.has(level::REDIS_7_4) && !self.limit.is_cache() { SMALLEST_KEY as u64 } else { 0 };
        self.limit.bytes == 0 || self.bytes().max(least()) <= self.limit.bytes
    }

    pub(in crate::kv) fn set_limit(&mut self, limit: MemoryLimit) {
        self.limit = limit;
        self.command_limits = CommandLimits::at(self.level, &limit);
        if self.has(level::NOMINATIONS) && self.eviction.limit != limit.bytes {
            self.eviction =
                Eviction { limit: limit.bytes, upper_bound: self.bytes(), victims: Victims::default() };
        }
        self.recency.keep(limit.choice.is_some_and(|choice| choice.rank != Rank::Random));
    }

    /// Evicts keys to free memory for a command of `len` bytes, while the data is above `maxmemory`. Returns
    /// whether the command may run.
    ///
    /// The number of evictions is limited, so that one command stays fast. From feature level 1 on, the command
    /// may therefore run although the data is still above the limit, as long as evictable keys remain and the
    /// excess is at most `OVERDRAFT`.
    pub(in crate::kv) fn make_room(&mut self, len: usize) -> bool {
        if !self.has(level::NOMINATIONS) || !self.has_evictable() {
            let evicts = self.limit.evicts;
            self.shrink(self.limit.bytes, BY_SHORT_COMMAND, |store| store.remove_next(evicts));
            return self.is_within_limit();
        }
        let takes_large_writes = self.has(level::COMMAND_LIMITS);
        // A single large write can exceed the limit by more than `OVERDRAFT`. Treat that like a lowered limit:
        // later writes only have to keep the size from growing, and are not refused.
        if takes_large_writes
            && self.eviction.upper_bound <= self.limit.bytes
            && self.bytes() > self.limit.bytes.saturating_add(OVERDRAFT)
        {
            self.eviction.upper_bound = self.bytes();
        }
        let upper_bound = self.eviction.upper_bound.max(self.limit.bytes);
        // The leader nominates only as many bytes as the writes add, so evict only down to `upper_bound`. The
        // policy `volatile-ttl` needs no nominations, and evicts down to the limit.
        let target = if self.limit.evicts { self.limit.bytes } else { upper_bound };
        let most = (BY_SHORT_COMMAND + len / SMALLEST_KEY).min(BY_LONG_COMMAND);
        // A very large command is applied on another thread, so it has the time to evict all the way down to
        // the limit.
        let (target, most) = match takes_large_writes && len > MAX_VALUE {
            true => (self.limit.bytes, len / SMALLEST_KEY),
            false => (target, most),
        };
        self.shrink(target, most, |store| store.evict_by_policy() || store.evict_unnominated());
        self.is_within_limit()
            || (self.has_evictable() && self.bytes() <= upper_bound.saturating_add(OVERDRAFT))
    }

    /// Returns whether the data is above `maxmemory` and the policy allows no key to be evicted.
    pub(in crate::kv) fn is_full(&self) -> bool {
        !self.is_within_limit() && !self.has_evictable()
    }

    /// Applies the leader's nomination: queues the keys that it names for eviction, and evicts some at once if
    /// the data is above the limit. Returns `None` if `encoded` is malformed.
    #[inline(never)]
    pub(in crate::kv) fn accept_victims(&mut self, encoded: &[u8]) -> Option<()> {
        self.eviction.victims.extend(encoded)?;
        if !self.is_within_limit() {
            self.shrink(self.limit.bytes, BY_NOMINATION, Self::evict_by_policy);
        }
        Some(())
    }

    fn shrink(&mut self, target: u64, most: usize, remove: impl Fn(&mut Self) -> bool) {
        let tries = (0..most).take_while(|_| self.bytes() > target && remove(self)).count();
        self.eviction_tries += tries as u64;
        self.eviction.upper_bound = self.eviction.upper_bound.min(self.bytes());
    }

    /// Returns the number of keys in `database` that the eviction policy allows to be evicted.
    fn evictable_in(&self, database: &Database) -> usize {
        match self.limit.choice {
            Some(choice) if !choice.is_volatile => database.tree.len(),
            _ if self.limit.is_cache() => database.deadlines.len(),
            _ => 0,
        }
    }

    fn has_evictable(&self) -> bool {
        self.databases.iter().any(|database| self.evictable_in(database) > 0)
    }

    /// Picks a random database, weighted by its number of evictable keys.
    fn draw_database(&self, rng: &mut Rng) -> Option<(DbIndex, &Database)> {
        let mut rank = rng.below(self.databases.iter().map(|it| self.evictable_in(it) as u64).sum()) as usize;
        DbIndex::all().zip(&self.databases).find(|(_, database)| {
            let beyond = rank.checked_sub(self.evictable_in(database));
            rank = beyond.unwrap_or(rank);
            beyond.is_none()
        })
    }

    /// Removes one expired key or field, or else evicts one key: the key that expires first under
    /// `volatile-ttl`, or the next key that the leader has nominated. A nominated key is skipped if it was
    /// written after its nomination. Returns false if there was no candidate.
    fn evict_by_policy(&mut self) -> bool {
        if self.remove_next(self.limit.evicts) {
            return true;
        }
        let Some(choice) = self.limit.choice else { return false };
        let Some(victim) = self.eviction.victims.pop() else { return false };
        let mut records =
            self.databases.get(victim.database.get()).into_iter().flat_map(|it| it.at(victim.place));
        let key = records
            .find(|it| {
                it.meta().version == victim.version && (it.meta().deadline != 0 || !choice.is_volatile)
            })
            .map(|record| record.key().to_vec());
        drop(records);
        key.into_iter().for_each(|key| self.evict(victim.database, &key));
        true
    }

    /// Evicts a random key. This is the fallback for writes that add more data than the leader has nominated
    /// keys for.
    ///
    /// Reads are not replicated, so the only alternative would be to evict by the time of the last write. A
    /// random choice is safer, because a key that was written long ago may be the key that is read most.
    fn evict_unnominated(&mut self) -> bool {
        let Some(choice) = self.limit.choice else { return false };
        let mut rng = Rng::new(self.digest_of_keys() as u64);
        // Draw by rank among all keys, because only those ranks are the same on all nodes. Under a `volatile-`
        // policy the drawn key may have no expiry time, so try several times.
        let drawn = (0..DRAWS).find_map(|_| {
            let (index, Database { tree, .. }) = self.draw_database(&mut rng)?;
            let record = tree.nth(rng.below(tree.len() as u64) as usize)?;
            (record.meta().deadline != 0 || !choice.is_volatile).then(|| (index, record.key().to_vec()))
        });
        drawn.map(|(index, key)| self.evict(index, &key)).is_some() || self.remove_next(true)
    }
}
