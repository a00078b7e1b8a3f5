//! Restores a store from a snapshot.
//!
//! The snapshot arrives in chunks of any length, so the restorer is a state machine that waits for one part at
//! a time: the header, a record, a leaf, and so on. It validates each part, and finally compares the digest.
//!
//! A short part that spans two chunks is gathered in a buffer. A long record or leaf is instead written
//! straight to the memory in which the store keeps it, because a second copy may not fit the node's memory.

#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::hint::black_box;
use core::{fmt, mem};

use triomphe::Arc;

use super::{HEAD, PLAIN, SHARDED, WITH_LEVEL};
use crate::kv::limits::{CommandLimits, MAX_VALUE};
use crate::kv::store::access::database::{DATABASES, Database, DbIndex};
use crate::kv::store::collection::{Assembly, IncomingLeaf, MAX_LEAF};
use crate::kv::store::expiry::deadlines::DeadlinesBuilder;
use crate::kv::store::hasher::KeyHasher;
use crate::kv::store::record::{HEADER, IncomingRecord, MAX_RECORD, PAGED_FROM, Record, TREE};
use crate::kv::store::scripts::sources::{self, Sources};
use crate::kv::store::tree::Builder;
use crate::kv::store::{Eviction, KvStore, Sharding, Tombstones};
use crate::replica::{RestoreError, Restorer, StateMachine};

/// An upper estimate of the bytes of memory that each byte of a snapshot needs when restored. The factor is
/// above 1 because a short record also needs a slot in the tree, and leaves have free space.
const MEMORY: usize = 2;

const MAX_EXTRAS: usize = sources::MAX_ENCODED
    + Eviction::MAX_ENCODED
    + Tombstones::MAX_ENCODED
    + crate::shard_table::Table::MAX_ENCODED;

const BAD_RECORD: RestoreError = RestoreError::Malformed("a record's lengths");
const BAD_LEAF: RestoreError = RestoreError::Malformed("a leaf of a collection");

/// A long part of the snapshot, which is built while its bytes arrive.
enum Incoming {
    Record(IncomingRecord),
    Leaf(IncomingLeaf),
}

/// A database that is being restored.
struct Growing {
    records_left: u64,
    builder: Builder,
    /// The expiry times of the keys restored so far, each with the hash of its key.
    deadlines: DeadlinesBuilder,
    /// The remaining fields of the database. Its tree and its expiry index are filled in by `finish`.
    database: Database,
}

impl Growing {
    fn new(records_left: u64, swapped_at: u64) -> Self {
        let database = Database { swapped_at, ..Database::default() };
        Self { records_left, builder: Builder::new(), deadlines: DeadlinesBuilder::default(), database }
    }

    fn finish(self) -> Database {
        let deadlines =
            if planted!("snapshot-without-deadlines") { DeadlinesBuilder::default() } else { self.deadlines };
        Database { tree: self.builder.finish(), deadlines: deadlines.finish(), ..self.database }
    }
}

/// Restores a [`KvStore`] from the bytes of a snapshot, as its view has written them.
pub struct KvRestorer {
    awaits: Awaits,
    /// The bytes of the expected part that have arrived so far, if the last chunk ended in the middle of that
    /// part.
    partial: Vec<u8>,
    /// The part that is being built during [`Awaits::Long`].
    incoming: Option<Incoming>,
    pub(in crate::kv) hasher: KeyHasher,
    version: u32,
    level: u64,
    pub(super) sharding: Option<Sharding>,
    has_long_elements: bool,
    eviction: Eviction,
    tombstones: Tombstones,
    pub(super) sources: Option<Sources>,
    databases: Vec<Growing>,
    /// The index of the database to which the next record belongs.
    current: usize,
    /// The large collection that is being restored: its header record, and the leaves that have arrived so far.
    large: Option<(Record, Assembly)>,
    /// In scan mode, the verified records that wait to be taken by the caller. `None` if the restorer builds a
    /// store.
    passed: Option<Vec<(DbIndex, Record)>>,
    /// Whether a scan yields the keys that a repair has taken away from the group, instead of the keys that the
    /// group serves.
    pub(super) passes_kept: bool,
}

/// The part of the snapshot that the restorer expects next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Awaits {
    Head,
    ExtrasLength,
    Extras(usize),
    Length,
    Record(usize),
    Leaf(usize),
    /// The bytes that are still missing from a record or a leaf of at least [`PAGED_FROM`] bytes.
    Long(usize),
    Digest,
    Nothing,
    /// The bytes were invalid. Every later call returns this error.
    Failed(RestoreError),
}

impl KvRestorer {
    pub(in crate::kv) fn new() -> Self {
        Self {
            awaits: Awaits::Head,
            partial: Vec::new(),
            incoming: None,
            hasher: KeyHasher::new(0),
            version: PLAIN,
            level: 0,
            sharding: None,
            passes_kept: false,
            has_long_elements: false,
            eviction: Eviction::default(),
            tombstones: Tombstones::default(),
            sources: None,
            databases: Vec::new(),
            current: 0,
            large: None,
            passed: None,
        }
    }

    /// Creates a restorer in scan mode, which verifies records and hands them to the caller instead of storing
    /// them. The resulting store has the right digest, but no keys.
    pub(super) fn passing() -> Self {
        Self { passed: Some(Vec::new()), ..Self::new() }
    }

    pub(super) fn take_passed(&mut self) -> impl Iterator<Item = (DbIndex, Record)> {
        self.passed.iter_mut().flat_map(|passed| passed.drain(..))
    }

    /// Returns the length in bytes of the part that is expected next.
    const fn needs(&self) -> usize {
        match self.awaits {
            Awaits::Head => HEAD,
            Awaits::Length | Awaits::ExtrasLength => 4,
            Awaits::Record(len) | Awaits::Leaf(len) | Awaits::Long(len) | Awaits::Extras(len) => len,
            Awaits::Digest => 16,
            Awaits::Nothing | Awaits::Failed(_) => 0,
        }
    }

    /// Processes the expected part of the snapshot, and determines which part comes next. The part has arrived
    /// completely, unless it is [long](Awaits::Long).
    fn take(&mut self, part: &[u8]) -> Result<(), RestoreError> {
        self.awaits = match self.awaits {
            Awaits::Head => self.take_head(part)?,
            Awaits::ExtrasLength => match u32::from_le_bytes(array(part)?) as usize {
                len if (1..=MAX_EXTRAS).contains(&len) => Awaits::Extras(len),
                _ => return Err(RestoreError::Malformed("the length of the scripts")),
            },
            Awaits::Extras(_) => self.take_extras(part)?,
            Awaits::Length => match (u32::from_le_bytes(array(part)?) as usize, &self.large) {
                (len @ HEADER..PAGED_FROM, None) => Awaits::Record(len),
                (len @ 1..PAGED_FROM, Some(_)) => Awaits::Leaf(len),
                (len @ PAGED_FROM..=MAX_RECORD, None) | (len @ PAGED_FROM..=MAX_LEAF, Some(_)) => {
                    self.begin_long(len)
                }
                _ => return Err(RestoreError::Malformed("a record's length")),
            },
            Awaits::Record(_) => self.take_record(Record::from_snapshot(part))?,
            Awaits::Leaf(_) => {
                let (bound, bytes) = part.split_first_chunk().ok_or(BAD_LEAF)?;
                self.take_leaf(u64::from_le_bytes(*bound), bytes.into())?
            }
            Awaits::Long(missing) => self.take_long(part, missing - part.len())?,
            Awaits::Digest => {
                let scripts = self.sources.as_ref().map_or(0, Sources::digest);
                let digest = Database::digest_of(self.databases.iter().map(|it| &it.database));
                if u128::from_le_bytes(array(part)?)
                    != digest.wrapping_add(scripts) ^ self.sharding.as_ref().map_or(0, Sharding::digest)
                {
                    return Err(RestoreError::Malformed("the digest is not that of the records"));
                }
                Awaits::Nothing
            }
            Awaits::Nothing => return Err(RestoreError::Length),
            Awaits::Failed(error) => return Err(error),
        };
        Ok(())
    }

    fn take_head(&mut self, part: &[u8]) -> Result<Awaits, RestoreError> {
        let (version, rest) = part.split_first_chunk().ok_or(RestoreError::Length)?;
        self.version = u32::from_le_bytes(*version);
        if !(PLAIN..=SHARDED).contains(&self.version) {
            return Err(RestoreError::Version(self.version));
        }
        let (seed, records) = rest.split_first_chunk().ok_or(RestoreError::Length)?;
        // Tests set a hash mask before they push the snapshot, so carry it over to the new hasher.
        #[cfg(test)]
        let mask = self.hasher.mask;
        self.hasher = KeyHasher::new(u128::from_le_bytes(*seed));
        #[cfg(test)]
        {
            self.hasher.mask = mask;
        }
        self.databases = alloc::vec![Growing::new(u64::from_le_bytes(array(records)?), 0)];
        Ok(if self.version == PLAIN { self.next_record() } else { Awaits::ExtrasLength })
    }

    fn take_extras(&mut self, mut part: &[u8]) -> Result<Awaits, RestoreError> {
        if self.version >= WITH_LEVEL {
            self.level = part.split_off_first().map_or(0, |level| u64::from(*level));
            if !(1..=KvStore::LEVEL).contains(&self.level) {
                return Err(RestoreError::Malformed("the level of the store"));
            }
            part = self.take_databases(part).ok_or(RestoreError::Malformed("the list of databases"))?;
            self.eviction = Eviction::decode(&mut part).ok_or(RestoreError::Malformed("the victims"))?;
            if self.level >= Tombstones::LEVEL {
                self.tombstones =
                    Tombstones::decode(&mut part).ok_or(RestoreError::Malformed("the tombstones"))?;
            }
        }
        if self.version == SHARDED {
            self.sharding =
                Some(Sharding::decode(&mut part).ok_or(RestoreError::Malformed("the table of shards"))?);
            self.hasher.by_slot = true;
        }
        if let Some((&by_slot, sources)) = part.split_first() {
            if by_slot > 1 {
                return Err(RestoreError::Malformed("the order of keys"));
            }
            self.hasher.by_slot = by_slot == 1;
            self.sources = Some(Sources::decode(sources).ok_or(RestoreError::Malformed("the scripts"))?);
        }
        Ok(self.next_record())
    }

    /// Decodes the list of databases at the start of `part`, and returns the remaining bytes. Returns `None` if
    /// the list is malformed.
    fn take_databases<'a>(&mut self, part: &'a [u8]) -> Option<&'a [u8]> {
        let (&count, part) =
            part.split_first().filter(|(count, _)| (1..=DATABASES).contains(&(**count).into()))?;
        let (list, rest) = part.split_at_checked(16 * usize::from(count))?;
        let numbers = list.as_chunks().0.iter().copied().map(u128::from_le_bytes);
        let records = self.databases.first()?.records_left;
        self.databases = numbers.map(|both| Growing::new(both as u64, (both >> 64) as u64)).collect();
        let left = self.databases.iter().try_fold(records, |left, it| left.checked_sub(it.records_left));
        (left == Some(0)).then_some(rest)
    }

    #[cold]
    fn begin_long(&mut self, len: usize) -> Awaits {
        self.incoming = Some(match self.large {
            None => Incoming::Record(IncomingRecord::new(len)),
            Some(_) => Incoming::Leaf(IncomingLeaf::new(len)),
        });
        Awaits::Long(len)
    }

    /// Adds `bytes` to the long record or leaf, which then still lacks `missing` bytes.
    #[inline(never)]
    fn take_long(&mut self, bytes: &[u8], missing: usize) -> Result<Awaits, RestoreError> {
        match self.incoming.as_mut().ok_or(RestoreError::Length)? {
            Incoming::Record(record) => record.push(bytes).ok_or(BAD_RECORD)?,
            Incoming::Leaf(leaf) => leaf.push(bytes).ok_or(BAD_LEAF)?,
        }
        match self.incoming.take_if(|_| missing == 0) {
            None => Ok(Awaits::Long(missing)),
            Some(Incoming::Record(record)) => {
                self.take_record(record.finish().filter(|it| it.as_ref().fits_its_type()))
            }
            Some(Incoming::Leaf(leaf)) => {
                let (bound, bytes) = leaf.finish().ok_or(BAD_LEAF)?;
                self.take_leaf(bound, bytes)
            }
        }
    }

    /// Processes a decoded record. `None` stands for a malformed record.
    #[inline(always)]
    fn take_record(&mut self, record: Option<Record>) -> Result<Awaits, RestoreError> {
        let record = record.filter(|it| it.as_ref().tag() == 0 || self.level > 0).ok_or(BAD_RECORD)?;
        let tag = record.as_ref().tag();
        if tag & TREE == 0 {
            return self.add(record);
        }
        let assembly = Assembly::new(tag, record.as_ref().payload())
            .ok_or(RestoreError::Malformed("a collection's head"))?;
        self.large = Some((record, assembly));
        Ok(Awaits::Length)
    }

    fn take_leaf(&mut self, bound: u64, bytes: Arc<[u8]>) -> Result<Awaits, RestoreError> {
        self.has_long_elements |= size_of_val(&bound) + bytes.len() > MAX_VALUE;
        let is_last = self.large.as_mut().and_then(|(_, leaves)| leaves.push(bound, bytes, &self.hasher));
        let is_last = is_last.ok_or(BAD_LEAF)?;
        match self.large.take_if(|_| is_last) {
            Some((head, leaves)) => {
                let head = head.as_ref();
                self.add(Record::of_large(head.meta(), head.tag(), head.key(), leaves.finish()))
            }
            None => Ok(Awaits::Length),
        }
    }

    #[inline]
    fn add(&mut self, mut owned: Record) -> Result<Awaits, RestoreError> {
        let place = self.hasher.place(owned.as_ref().key());
        let Growing { records_left, builder, deadlines, database } = &mut self.databases[self.current];
        let digest = owned.as_ref().digest(self.hasher.digest_seed, place);
        owned.cache_digest(digest);
        let record = owned.as_ref();
        database.digest = database.digest.wrapping_add(digest);
        *records_left -= 1;
        if let Some(passed) = &mut self.passed {
            let is_wanted = match &self.sharding {
                Some(it) if self.passes_kept => self.current == 0 && it.keeps(record.key()),
                Some(it) => self.current == 0 && it.holds(record.key()),
                None => !self.passes_kept,
            };
            if is_wanted {
                passed.push((DbIndex::new(self.current).unwrap_or_default(), owned));
            }
            return Ok(self.next_record());
        }
        database.bytes += record.counted();
        let deadline = record.meta().deadline;
        if deadline != 0 {
            deadlines.push(deadline, place);
        }
        if record.large().is_some() {
            database.trees += 1;
            database.move_field_deadlines(place, [0; 2], record.field_deadlines());
        }
        if !builder.push(place, owned) {
            return Err(RestoreError::Malformed("the records are out of order"));
        }
        Ok(self.next_record())
    }

    fn next_record(&mut self) -> Awaits {
        while let Some(database) = self.databases.get(self.current) {
            if database.records_left > 0 {
                return Awaits::Length;
            }
            self.current += 1;
        }
        Awaits::Digest
    }
}

impl Restorer for KvRestorer {
    type State = KvStore;

    fn push(&mut self, mut chunk: &[u8]) -> Result<(), RestoreError> {
        // Allocating and freeing a large buffer makes glibc grow its arena in one step. Outside the main
        // thread, the arena would otherwise grow page by page. This only affects speed.
        let mut room = Vec::<u8>::new();
        let _ = room.try_reserve_exact(MEMORY.saturating_mul(chunk.len()));
        drop(black_box(room));
        while !chunk.is_empty() {
            let missing = self.needs().saturating_sub(self.partial.len());
            let (part, rest) = match chunk.split_at_checked(missing) {
                Some(both) => both,
                None if matches!(self.awaits, Awaits::Long(_)) => (chunk, &[][..]),
                None => {
                    self.partial.extend_from_slice(chunk);
                    return Ok(());
                }
            };
            chunk = rest;
            let taken = if self.partial.is_empty() {
                self.take(part)
            } else {
                let mut whole = mem::take(&mut self.partial);
                whole.extend_from_slice(part);
                let taken = self.take(&whole);
                whole.clear();
                // The scripts can be long, and their buffer must not stay while the keys load.
                whole.shrink_to(2 * PAGED_FROM);
                self.partial = whole;
                taken
            };
            if let Err(error) = taken {
                self.awaits = Awaits::Failed(error);
                return Err(error);
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<KvStore, RestoreError> {
        match self.awaits {
            Awaits::Nothing => {}
            Awaits::Failed(error) => return Err(error),
            _ => return Err(RestoreError::Length),
        }
        let mut store = KvStore::new(self.hasher.seed);
        (store.hasher, store.level, store.eviction) = (self.hasher, self.level, self.eviction);
        (store.has_scripts, store.sources) = (self.sources.is_some(), self.sources.unwrap_or_default());
        (store.command_limits, store.has_long_elements) =
            (CommandLimits::at(store.level, &store.limit), self.has_long_elements);
        (store.tombstones, store.sharding) = (self.tombstones, self.sharding);
        store.databases = self.databases.into_iter().map(Growing::finish).collect();
        Ok(store)
    }
}

impl fmt::Debug for KvRestorer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvRestorer")
            .field("keys", &self.databases.iter().map(|it| it.builder.len()).sum::<usize>())
            .field("awaits", &self.awaits)
            .finish_non_exhaustive()
    }
}

fn array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], RestoreError> {
    bytes.try_into().map_err(|_| RestoreError::Length)
}
