//! The state: keys with their values and deadlines, and a digest that every change updates.
//!
//! Commands do not see the store. They get a handle on one database, a [`Db`] to read or a
//! [`DbMut`] to write, and reach a key's [`Value`] through typed accessors. The handles hide expired
//! keys, and keep versions, deadlines, the digest and the counted size in step. Records, the form in
//! which keys are kept, do not leave this module.

mod access;
#[cfg(test)]
mod audit;
mod collection;
mod eviction;
mod expiry;
mod hasher;
mod key_batch;
mod local;
mod record;
mod scripts;
mod snapshot;
mod tree;
mod value;

use alloc::vec::Vec;
use core::fmt;
use core::sync::atomic::AtomicUsize;

use access::database::Database;
pub(super) use access::database::Db;
pub(crate) use access::database::{DATABASES, DbIndex};
pub(super) use access::string::{SharedString, Text};
pub(super) use access::writing::DbMut;
pub(super) use collection::{
    Collection, ConsumerGroup, Element, Head, Kind, ListMut, ListRef, Pending, PendingList, SetMut, SetRef,
    Shared, SortedSetMut, SortedSetRef, StreamMut, StreamRef,
};
pub use collection::{StreamEntry, StreamId};
pub(super) use eviction::NOMINATION;
use eviction::{Eviction, Recency};
use expiry::deadlines::Time;
pub(super) use expiry::removal::Garbage;
use expiry::tombstones::Tombstones;
pub(super) use hasher::{KeyHasher, Placed};
pub(super) use key_batch::Assembled;
pub(crate) use key_batch::KeyBatch;
pub(crate) use local::events::Classes;
use local::events::Events;
pub(super) use record::PAGED_FROM;
pub(crate) use scripts::libraries::{Libraries, Library};
pub(crate) use scripts::sources::{Sha, Shelf, Sources, sha_of};
pub use snapshot::{
    Item, KeyScanner, KeyType, KvRestorer, KvView, Scanner, StoredConsumer, StoredElement, StoredGroup,
    StoredKey, StoredStream,
};
pub(super) use value::{Entry, Value};

use crate::kv::limits::CommandLimits;
use crate::kv::shard::{Outbox, Sharding};
use crate::replica::MemoryLimit;

/// The state machine of the `quorate` command: a replicated store of Redis's strings and collections.
pub struct KvStore {
    pub(super) hasher: KeyHasher,
    /// Up to the highest one that was written. So unused databases cost nothing.
    databases: Vec<Database>,
    /// Keys whose deadline is not after this time have expired.
    pub(super) time: Time,
    /// Whether deadlines can be dates: from cluster version 3 on.
    pub(super) has_dates: bool,
    /// Whether the cluster has version 5: scripts, and RANDOMKEY by rank.
    pub(super) has_scripts: bool,
    /// The level to which the cluster was raised. Operations of a higher one are unknown opcodes.
    pub(super) level: u64,
    pub(crate) sources: Sources,
    pub(super) sharding: Option<Sharding>,
    pub(super) outbox: Outbox,
    pub(super) events: Events,
    pub(super) limit: MemoryLimit,
    pub(super) command_limits: CommandLimits,
    /// Whether an element may be so long that a step cannot copy it. Only estimates of work depend on it.
    pub(super) has_long_elements: bool,
    eviction: Eviction,
    tombstones: Tombstones,
    /// Whether the running command stands beside writes that rely on its reply, so that it may not answer in part.
    pub(super) is_all_or_nothing: bool,
    /// Statistics, not state. Queries share the store, and it must stay `Sync`.
    pub(super) hits: AtomicUsize,
    pub(super) misses: AtomicUsize,
    pub(super) expired: u64,
    pub(super) evicted: u64,
    flushes: Vec<(u64, &'static str)>,
    eviction_tries: u64,
    recency: Recency,
    memo: local::memo::Memo,
    pub(super) idle: local::idle::IdleTimes,
    /// The fields that were removed after their deadline.
    pub(crate) expired_fields: u64,
    /// While a command of a pipeline runs: its first key, with the place computed for the prefetch.
    pub(super) placed: Placed,
    /// Buffers for a new record or leaf, and for a small collection that is being changed.
    scratch: Vec<u8>,
    payload: Vec<u8>,
    pub(super) garbage: Garbage,
}

impl KvStore {
    /// The empty state of a cluster with this seed.
    pub(super) fn new(seed: u128) -> Self {
        Self {
            hasher: KeyHasher::new(seed),
            databases: alloc::vec![Database::default()],
            time: Time::default(),
            has_dates: false,
            has_scripts: false,
            level: 0,
            sources: Sources::default(),
            sharding: None,
            outbox: Outbox::default(),
            events: Events::default(),
            limit: MemoryLimit::default(),
            command_limits: CommandLimits::OLD,
            has_long_elements: false,
            eviction: Eviction::default(),
            tombstones: Tombstones::default(),
            is_all_or_nothing: false,
            eviction_tries: 0,
            recency: Recency::default(),
            memo: local::memo::Memo::default(),
            idle: local::idle::IdleTimes::default(),
            expired_fields: 0,
            hits: AtomicUsize::new(0),
            misses: AtomicUsize::new(0),
            expired: 0,
            evicted: 0,
            flushes: Vec::new(),
            placed: Placed::default(),
            scratch: Vec::new(),
            payload: Vec::new(),
            garbage: Garbage::default(),
        }
    }

    /// Level 2: removed keys leave tombstones.
    pub(super) const fn has_tombstones(&self) -> bool {
        self.level >= Tombstones::LEVEL
    }

    /// Whether it has reached this [level](super::level).
    pub(super) const fn has(&self, level: u64) -> bool {
        self.level >= level
    }

    /// A copy that shares all memory.
    pub(super) fn fork(&self) -> Self {
        Self {
            hasher: self.hasher.clone(),
            databases: self.databases.clone(),
            sources: self.sources.clone(),
            sharding: self.sharding.clone(),
            outbox: Outbox::default(),
            eviction: self.eviction.clone(),
            tombstones: self.tombstones.clone(),
            eviction_tries: 0,
            recency: self.recency.fork(),
            memo: self.memo.clone(),
            placed: Placed::default(),
            idle: self.idle.fork(),
            flushes: Vec::new(),
            events: Events::default(),
            hits: AtomicUsize::new(0),
            misses: AtomicUsize::new(0),
            scratch: Vec::new(),
            payload: Vec::new(),
            garbage: Garbage::default(),
            ..*self
        }
    }

    /// The number of keys, which may include expired ones that were not removed yet.
    pub fn len(&self) -> usize {
        self.databases.iter().map(|database| database.tree.len()).sum()
    }

    /// Whether [`len`](Self::len) is 0.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The last 64 entries that have emptied a database, also from a script or a transaction: the index of each, and
    /// `FLUSHDB` or `FLUSHALL`. They are no part of the state, and a snapshot has none.
    pub fn flushes(&self) -> &[(u64, &'static str)] {
        &self.flushes
    }

    pub(super) fn digest_of_keys(&self) -> u128 {
        Database::digest_of(self.databases.iter())
    }

    /// The number of keys that have a deadline.
    pub(super) fn expiring(&self) -> usize {
        self.databases.iter().map(|database| database.deadlines.len()).sum()
    }
}

impl fmt::Debug for KvStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvStore")
            .field("keys", &self.len())
            .field("digest", &format_args!("{:032x}", self.digest_of_keys()))
            .finish_non_exhaustive()
    }
}
