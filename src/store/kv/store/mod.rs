//! The data of the key-value store: keys with their values and expiry times, and a digest that every change
//! updates.
//!
//! Commands do not access the store directly. They get a handle on one database, a [`Db`] to read or a
//! [`DbMut`] to write, and reach a key's [`Value`] through typed accessors. The handles hide expired keys, and
//! keep the versions, the expiry index, the digest and the size for `maxmemory` consistent. Each key is stored
//! as a *record*, a type that is private to this module.
//!
//! The data is in copy-on-write trees, so a fork for a script or a view for a snapshot costs almost nothing.
//! Keys are ordered by a 64-bit hash, which the code calls the key's `place`. Fields and parameters named
//! `deadline` hold an expiry time.
//!
//! Each database has its own tree, digest and size, so `FLUSHDB` and `SWAPDB` only move a pointer. In the
//! log, a command for a database other than 0 has a prefix of two bytes.
//!
//! # The files
//!
//! ```text
//! access/       the handles Db and DbMut, and checkpoints for rolling back a transaction
//! value         the types of values, and Entry, a borrowed key with its value
//! collection/   lists, sets, sorted sets, hashes and streams
//! record        a key with its value; record/ has the layouts for short and long values
//! tree          the B+tree of all records; tree/ has its leaves, iterators and upkeep
//! hasher        the keyed hashes that order keys and compute digests
//! expiry/       the index of expiry times, the removal of keys, and tombstones for WATCH
//! eviction/     the choice and removal of keys for maxmemory
//! scripts/      cached scripts and function libraries
//! snapshot      the snapshot format; snapshot/ writes, restores and scans it
//! key_batch     batches of keys that migrate to another group
//! local/        data that is not replicated: events, idle times and cached results
//! audit         for tests: recomputes the digest and the indexes from the records
//! ```

mod access;
#[cfg(any(test, feature = "test-client"))]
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
    Collection, ConsumerGroup, Element, Head, Kind, ListMut, ListRef, PAGE_BYTES, Pending, PendingList,
    SetMut, SetRef, Shared, SortedSetMut, SortedSetRef, StreamMut, StreamRef,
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

use crate::internal::MemoryLimit;
use crate::internal::defrag::{Pass, Walk};
use crate::kv::limits::CommandLimits;
use crate::kv::shard::{Outbox, Sharding};

/// The state machine of the `quorate` command: a replicated store of Redis's strings and collections.
pub struct KvStore {
    pub(super) hasher: KeyHasher,
    /// The databases, up to the highest number that has been written. Unused databases above that number take
    /// no memory.
    databases: Vec<Database>,
    /// The store's clock. A key has expired if its expiry time is at or before this time.
    pub(super) time: Time,
    /// Whether an expiry time can be an absolute Unix time instead of a log time. True from cluster version 3
    /// on.
    pub(super) has_dates: bool,
    /// Whether the cluster version is at least 5. That version enables scripts.
    pub(super) has_scripts: bool,
    /// The feature level to which the cluster has been upgraded. An operation of a higher level is treated as
    /// an unknown opcode.
    pub(super) level: u64,
    pub(crate) sources: Sources,
    pub(super) sharding: Option<Sharding>,
    pub(super) outbox: Outbox,
    pub(super) events: Events,
    pub(super) limit: MemoryLimit,
    pub(super) command_limits: CommandLimits,
    /// Whether the store may contain an element that is too long to copy on the event loop. Only work estimates
    /// depend on this flag.
    pub(super) has_long_elements: bool,
    /// For a fork, the memory in bytes that the next script may take, if the nodes have a limit.
    pub(super) headroom: Option<u64>,
    /// The total size in bytes of the values that COPY has shared instead of copying, since the store was
    /// loaded.
    pub(super) copied: u64,
    eviction: Eviction,
    tombstones: Tombstones,
    /// Whether the running command is part of a transaction or a script whose writes rely on its reply. If so,
    /// it must fail at a limit instead of returning a partial result.
    pub(super) is_all_or_nothing: bool,
    /// The number of key lookups by reads that found a key. This is a local statistic, not replicated state. It
    /// is atomic because queries only borrow the store, which must stay `Sync`.
    pub(super) hits: AtomicUsize,
    pub(super) misses: AtomicUsize,
    pub(super) expired: u64,
    pub(super) evicted: u64,
    flushes: Vec<(u64, &'static str)>,
    eviction_tries: u64,
    recency: Recency,
    memo: local::memo::Memo,
    pub(super) idle: local::idle::IdleTimes,
    /// The number of hash fields that were removed because they had expired.
    pub(crate) expired_fields: u64,
    /// What expiry has subtracted from the digest of the keys since this value was made or loaded.
    pub(crate) digest_of_expired: u128,
    /// The first key of the running pipeline command, with the hash that the prefetch has already computed for
    /// it.
    pub(super) placed: Placed,
    /// Reusable buffers: `scratch` for building a new leaf of a collection, and `payload` for a small collection that
    /// is being edited.
    scratch: Vec<u8>,
    payload: Vec<u8>,
    pub(super) garbage: Garbage,
}

impl KvStore {
    /// Creates an empty store whose hash functions are keyed by the cluster's `seed`.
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
            headroom: None,
            copied: 0,
            eviction: Eviction::default(),
            tombstones: Tombstones::default(),
            is_all_or_nothing: false,
            eviction_tries: 0,
            recency: Recency::default(),
            memo: local::memo::Memo::default(),
            idle: local::idle::IdleTimes::default(),
            expired_fields: 0,
            digest_of_expired: 0,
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

    /// Returns whether removed keys leave tombstones for WATCH, which is the case from feature level 2 on.
    pub(super) const fn has_tombstones(&self) -> bool {
        self.level >= Tombstones::LEVEL
    }

    /// Returns whether the store has reached the given [feature level](super::level).
    pub(super) const fn has(&self, level: u64) -> bool {
        self.level >= level
    }

    /// Returns a copy-on-write copy of the store, which shares all data with the original.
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

    /// Returns the number of keys in all databases, including expired keys that have not been removed yet.
    pub fn len(&self) -> usize {
        self.databases.iter().map(|database| database.tree.len()).sum()
    }

    /// Estimates the memory in bytes that the data takes if nothing is shared, as after loading a snapshot.
    /// `maxmemory` counts about 48 bytes more for each key than the key takes, but only two thirds of a
    /// collection of short elements.
    pub(super) fn unshared_bytes(&self) -> u64 {
        if self.copied == 0 { 0 } else { self.bytes().saturating_sub(48 * self.len() as u64) / 2 * 3 }
    }

    /// Returns whether [`len`](Self::len) is 0.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the last 64 log entries that emptied a database, including flushes inside a script or a
    /// transaction. Each item is the entry's index with `FLUSHDB` or `FLUSHALL`. The list is not replicated
    /// state, and is not saved in snapshots.
    pub fn flushes(&self) -> &[(u64, &'static str)] {
        &self.flushes
    }

    /// Continues a defragmentation pass. Each database has three parts: its keys, and the two maps of its expiry index.
    pub(super) fn defragment_keys(&mut self, pass: &mut Pass) -> Walk {
        while let Some(database) = self.databases.get_mut(pass.part / 3) {
            let walk = match pass.part % 3 {
                0 => database.tree.defragment(pass),
                map => database.deadlines.defragment(map == 2, pass),
            };
            if walk != Walk::Finished {
                return walk;
            }
            (pass.part, pass.cursor) = (pass.part + 1, 0);
        }
        Walk::Finished
    }

    pub(crate) fn digest_of_keys(&self) -> u128 {
        Database::digest_of(self.databases.iter())
    }

    /// Returns the number of keys that have an expiry time.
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
