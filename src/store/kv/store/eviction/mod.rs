//! Makes room for `maxmemory`.
//!
//! | file | job | is it state? |
//! | --- | --- | --- |
//! | this one | evicts: what has expired, then the leader's victims, then what the state alone suggests | yes |
//! | `victims` | the keys that the leader has nominated | yes |
//! | `choice` | nominates them | no |
//! | `recency` | remembers which keys were read | no |
//!
//! At level 0 a command removes up to 64 keys, and is refused if that is not enough. From level 1 on, it removes as
//! many as its own bytes need, and runs while anything is left to evict. Entries of the leader do the rest.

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
use crate::kv::level;
use crate::kv::limits::{CommandLimits, MAX_VALUE};
use crate::replica::{MemoryLimit, Rank};
use crate::rng::Rng;

/// The opcode of a nomination. Its arguments are the victims.
pub(in crate::kv) const NOMINATION: u8 = 0x4f;

/// The most keys and fields that are removed before a short command, before a long one, and by a nomination.
const BY_SHORT_COMMAND: usize = 64;
const BY_LONG_COMMAND: usize = 16 << 10;
const BY_NOMINATION: usize = 1024;

/// How often an eviction without a victim draws a key, before it takes the one that expires first.
const DRAWS: usize = 4;

/// Each key counts at least so many bytes.
const SMALLEST_KEY: usize = 96;

/// What evictions depend on besides the keys. Snapshots have it from level 1 on.
#[derive(Clone, Default)]
pub(super) struct Eviction {
    /// The bytes of the limit in force. A restored store is told them again, which is no change.
    limit: u64,
    /// The least size since the limit was set. If that is above the limit, writes only have to keep it.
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
        // The digest of the store does not cover these bytes.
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
    /// The size of all keys, as `maxmemory` counts it.
    pub(crate) fn bytes(&self) -> u64 {
        self.databases.iter().map(|it| it.bytes + it.trees * self.per_tree()).sum()
    }

    /// About the size of the keys without an expiry time, from a sample of the others. The same on all nodes.
    pub(crate) fn lasting_bytes(&self) -> u64 {
        const SAMPLE: u64 = 256;
        let (database, mut rng) = (&self.databases[0], crate::rng::Rng::new(0));
        let draw =
            |_| database.deadlines.draw(&mut rng).and_then(|(at, place)| database.expiring_at(at, place));
        let sampled: u64 = (0..SAMPLE).filter_map(draw).map(|record| self.counted(record)).sum();
        let expiring = sampled.saturating_mul(database.deadlines.len() as u64) / SAMPLE;
        // An unlucky sample must not make a cache look full whose keys all expire.
        if database.deadlines.len() == database.tree.len() {
            0
        } else {
            self.bytes().saturating_sub(expiring)
        }
    }

    pub(super) fn counted(&self, record: &super::record::Record) -> u64 {
        record.counted() + record.large().map_or(0, |_| self.per_tree())
    }

    /// What a large collection takes besides its leaves. Streams and hashes with lifetimes are large from the start.
    const fn per_tree(&self) -> u64 {
        if self.has(level::COUNTED_TREES) { 352 } else { 0 }
    }

    /// Whether the data is within `maxmemory`. From level 2 on, not even an empty store is if no key would be,
    /// unless it evicts.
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

    /// Evicts for a command of `len` bytes while the data is above the limit. Returns whether the command may run.
    pub(in crate::kv) fn make_room(&mut self, len: usize) -> bool {
        if !self.has(level::NOMINATIONS) || !self.has_evictable() {
            let evicts = self.limit.evicts;
            self.shrink(self.limit.bytes, BY_SHORT_COMMAND, |store| store.remove_next(evicts));
            return self.is_within_limit();
        }
        let takes_large_writes = self.has(level::COMMAND_LIMITS);
        // One write can pass the overdraft. The next ones then only have to keep the size, as after a lowered limit.
        if takes_large_writes
            && self.eviction.upper_bound <= self.limit.bytes
            && self.bytes() > self.limit.bytes.saturating_add(OVERDRAFT)
        {
            self.eviction.upper_bound = self.bytes();
        }
        let upper_bound = self.eviction.upper_bound.max(self.limit.bytes);
        // The leader nominates only as much as the writes add.
        let target = if self.limit.evicts { self.limit.bytes } else { upper_bound };
        let most = (BY_SHORT_COMMAND + len / SMALLEST_KEY).min(BY_LONG_COMMAND);
        // A task applies such a command, and has the time to catch up.
        let (target, most) = match takes_large_writes && len > MAX_VALUE {
            true => (self.limit.bytes, len / SMALLEST_KEY),
            false => (target, most),
        };
        self.shrink(target, most, |store| store.evict_by_policy() || store.evict_unnominated());
        self.is_within_limit()
            || (self.has_evictable() && self.bytes() <= upper_bound.saturating_add(OVERDRAFT))
    }

    /// Whether the data is above its limit, and the policy allows no key to go.
    pub(in crate::kv) fn is_full(&self) -> bool {
        !self.is_within_limit() && !self.has_evictable()
    }

    /// Applies a nomination. `None` if it is malformed.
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

    /// How many keys of a database the policy allows to evict.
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

    /// The database of a random one of those keys.
    fn draw_database(&self, rng: &mut Rng) -> Option<(DbIndex, &Database)> {
        let mut rank = rng.below(self.databases.iter().map(|it| self.evictable_in(it) as u64).sum()) as usize;
        DbIndex::all().zip(&self.databases).find(|(_, database)| {
            let beyond = rank.checked_sub(self.evictable_in(database));
            rank = beyond.unwrap_or(rank);
            beyond.is_none()
        })
    }

    /// Returns whether there was anything to try. A victim that was written since its nomination stays.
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

    /// For writes that add more than the leader has foreseen. A key that was written long ago may be the one that
    /// is read most, so chance is the safer choice.
    fn evict_unnominated(&mut self) -> bool {
        let Some(choice) = self.limit.choice else { return false };
        let mut rng = Rng::new(self.digest_of_keys() as u64);
        // Only the keys have ranks that are the same on all nodes, so a draw may miss those with a deadline.
        let drawn = (0..DRAWS).find_map(|_| {
            let (index, Database { tree, .. }) = self.draw_database(&mut rng)?;
            let record = tree.nth(rng.below(tree.len() as u64) as usize)?;
            (record.meta().deadline != 0 || !choice.is_volatile).then(|| (index, record.key().to_vec()))
        });
        drawn.map(|(index, key)| self.evict(index, &key)).is_some() || self.remove_next(true)
    }
}
