//! The state as a stream of bytes.
//!
//! ```text
//! snapshot = version u32 · seed u128 · records u64 · extras · (length u32 · record)* · digest u128
//! extras   = nothing in version 1
//!          | length u32 · scripts                    in version 2, from cluster version 5 on
//!          | length u32 · level u8 · scripts?        in version 3, from level 1 on
//! scripts  = ordered by slot u8 · sources
//! ```
//!
//! Numbers are little-endian. `value` defines the form of each type.
//!
//! Records are encoded as in memory (see `record`), in the order of the tree. So equal states have
//! equal snapshots, and restoring one takes time proportional to its size.

mod scanner;

use alloc::vec::Vec;
use core::fmt;
use core::hint::black_box;

pub use self::scanner::{Item, Scanner};
use super::KvStore;
use super::database::Database;
use super::deadlines::Deadlines;
use super::hasher::KeyHasher;
use super::record::{HEADER, MAX_RECORD, Record};
use super::sources::{self, Sources};
use super::tree::{Builder, Remaining};
use crate::replica::{RestoreError, Restorer, StateMachine, View};
use crate::time::Millis;

/// The versions of the format. A store writes the lowest one that holds its state.
const PLAIN: u32 = 1;
const WITH_SCRIPTS: u32 = 2;
const WITH_LEVEL: u32 = 3;

/// Bytes of the version, the seed and the number of records.
const HEAD: usize = 4 + 16 + 8;

/// An upper estimate of the memory for each byte of a snapshot. A short record also needs a header in the
/// allocator and a slot in the tree.
const MEMORY: usize = 2;

/// A view of a [`KvStore`] for a snapshot, which is freed in small steps while it is read. Writes
/// do not copy the parts that were read, and memory that only the view uses is freed on the way.
/// Freeing all of it at the end would delay other allocations.
pub struct KvView {
    left: Remaining,
    records: usize,
    seed: u128,
    digest: u128,
    /// How many bytes of the next record were written, once its length was.
    written: Option<usize>,
    /// Whether keys are ordered by slot, and the scripts.
    scripts: Option<(bool, Sources)>,
    level: u64,
    /// What is left of the bytes before the records, once they are encoded.
    head: Option<bytes::Bytes>,
    ended: bool,
}

impl KvView {
    pub(in crate::kv) fn new(store: &KvStore) -> Self {
        let [database] = &store.databases;
        Self {
            left: database.tree.clone().into_remaining(),
            records: database.tree.len(),
            seed: store.hasher.seed,
            digest: store.digest(),
            written: None,
            scripts: store.has_scripts.then(|| (store.hasher.by_slot, store.sources.clone())),
            level: store.level,
            head: None,
            ended: false,
        }
    }

    fn encode_head(&self) -> bytes::Bytes {
        let (mut version, mut extras) = (PLAIN, Vec::new());
        if let Some((by_slot, sources)) = &self.scripts {
            (version, extras) = (WITH_SCRIPTS, [&[u8::from(*by_slot)][..], &sources.encode()].concat());
        }
        if self.level > 0 {
            version = WITH_LEVEL;
            extras.insert(0, self.level as u8);
        }
        let mut head =
            [&version.to_le_bytes()[..], &self.seed.to_le_bytes(), &(self.records as u64).to_le_bytes()]
                .concat();
        if version != PLAIN {
            head.extend((extras.len() as u32).to_le_bytes());
            head.extend(extras);
        }
        head.into()
    }
}

impl View for KvView {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        if self.ended {
            return false;
        }
        let end = out.len().saturating_add(target.max(1));
        let mut head = self.head.take().unwrap_or_else(|| self.encode_head());
        out.extend_from_slice(&head.split_to(head.len().min(target.max(HEAD))));
        if !self.head.insert(head).is_empty() {
            return true;
        }
        while let Some(record) = self.left.first() {
            if self.written.is_none() && out.len() >= end {
                return true;
            }
            let (written, prefix) = self.written.map_or((0, size_of::<u32>()), |written| (written, 0));
            let to = written.saturating_add(end.saturating_sub(out.len() + prefix));
            let (len, pieces) = record.snapshot_form(written..to);
            if self.written.is_none() {
                out.extend_from_slice(&(len as u32).to_le_bytes());
            }
            for piece in pieces.into_iter().filter(|piece| !piece.is_empty()) {
                out.extend_from_slice(piece);
            }
            if to < len {
                self.written = Some(to);
                return true;
            }
            self.written = None;
            self.left.pass();
        }
        out.extend_from_slice(&self.digest.to_le_bytes());
        self.ended = true;
        true
    }
}

impl fmt::Debug for KvView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvView").field("keys", &self.records).finish_non_exhaustive()
    }
}

/// Restores a [`KvStore`] from the bytes of a view.
pub struct KvRestorer {
    awaits: Awaits,
    /// The beginning of the awaited part, when a piece ended inside of it.
    partial: Vec<u8>,
    pub(in crate::kv) hasher: KeyHasher,
    version: u32,
    level: u64,
    sources: Option<Sources>,
    records_left: u64,
    builder: Builder,
    /// The deadlines of the records so far, with their places.
    deadlines: Vec<(Millis, u64)>,
    /// Where records go instead, if no store is built.
    passed: Option<Vec<Record>>,
    bytes: u64,
    digest: u128,
}

/// The next part of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Awaits {
    Head,
    ExtrasLength,
    Extras(usize),
    Length,
    Record(usize),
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
            hasher: KeyHasher::new(0),
            version: PLAIN,
            level: 0,
            sources: None,
            records_left: 0,
            builder: Builder::new(),
            deadlines: Vec::new(),
            passed: None,
            bytes: 0,
            digest: 0,
        }
    }

    /// Verifies records and passes them on. The store that it finishes has the digest, but no keys.
    fn passing() -> Self {
        Self { passed: Some(Vec::new()), ..Self::new() }
    }

    fn take_passed(&mut self) -> impl Iterator<Item = Record> {
        self.passed.iter_mut().flat_map(|passed| passed.drain(..))
    }

    /// How many bytes the awaited part has.
    const fn needs(&self) -> usize {
        match self.awaits {
            Awaits::Head => HEAD,
            Awaits::Length | Awaits::ExtrasLength => 4,
            Awaits::Record(len) | Awaits::Extras(len) => len,
            Awaits::Digest => 16,
            Awaits::Nothing | Awaits::Failed(_) => 0,
        }
    }

    /// Takes the awaited part, which is whole.
    fn take(&mut self, part: &[u8]) -> Result<(), RestoreError> {
        self.awaits = match self.awaits {
            Awaits::Head => self.take_head(part)?,
            Awaits::ExtrasLength => match u32::from_le_bytes(array(part)?) as usize {
                len if (1..=2 * sources::MAX_BYTES).contains(&len) => Awaits::Extras(len),
                _ => return Err(RestoreError::Malformed("the length of the scripts")),
            },
            Awaits::Extras(_) => self.take_extras(part)?,
            Awaits::Length => {
                let len = u32::from_le_bytes(array(part)?) as usize;
                if !(HEADER..=MAX_RECORD).contains(&len) {
                    return Err(RestoreError::Malformed("a record's length"));
                }
                Awaits::Record(len)
            }
            Awaits::Record(_) => self.take_record(part)?,
            Awaits::Digest => {
                if u128::from_le_bytes(array(part)?)
                    != self.digest.wrapping_add(self.sources.as_ref().map_or(0, |it| it.digest))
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
        if !(PLAIN..=WITH_LEVEL).contains(&self.version) {
            return Err(RestoreError::Version(self.version));
        }
        let (seed, records) = rest.split_first_chunk().ok_or(RestoreError::Length)?;
        // Tests set their mask before they push.
        #[cfg(test)]
        let mask = self.hasher.mask;
        self.hasher = KeyHasher::new(u128::from_le_bytes(*seed));
        #[cfg(test)]
        {
            self.hasher.mask = mask;
        }
        self.records_left = u64::from_le_bytes(array(records)?);
        Ok(if self.version == PLAIN { self.next_record() } else { Awaits::ExtrasLength })
    }

    fn take_extras(&mut self, mut part: &[u8]) -> Result<Awaits, RestoreError> {
        if self.version == WITH_LEVEL {
            self.level = part.split_off_first().map_or(0, |level| u64::from(*level));
            if !(1..=KvStore::LEVEL).contains(&self.level) {
                return Err(RestoreError::Malformed("the level of the store"));
            }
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

    fn take_record(&mut self, part: &[u8]) -> Result<Awaits, RestoreError> {
        let record = Record::from_snapshot_form(part).ok_or(RestoreError::Malformed("a record's lengths"))?;
        let place = self.hasher.place(record.key());
        self.digest = self.digest.wrapping_add(record.digest(self.hasher.digest_seed, place));
        self.records_left = self.records_left.saturating_sub(1);
        if let Some(passed) = &mut self.passed {
            passed.push(record);
            return Ok(self.next_record());
        }
        self.bytes += record.value().counted(record.key());
        let deadline = record.meta().deadline;
        if deadline != 0 {
            self.deadlines.push((deadline, place));
        }
        if !self.builder.push(place, record) {
            return Err(RestoreError::Malformed("the records are out of order"));
        }
        Ok(self.next_record())
    }

    const fn next_record(&self) -> Awaits {
        if self.records_left == 0 { Awaits::Digest } else { Awaits::Length }
    }
}

impl Restorer for KvRestorer {
    type State = KvStore;

    fn push(&mut self, mut chunk: &[u8]) -> Result<(), RestoreError> {
        // Allocating and freeing this at once makes glibc grow its arena in one step. Outside the main thread it
        // would otherwise grow page by page. Only speed depends on it.
        let mut room = Vec::<u8>::new();
        let _ = room.try_reserve_exact(MEMORY.saturating_mul(chunk.len()));
        drop(black_box(room));
        while !chunk.is_empty() {
            let missing = self.needs().saturating_sub(self.partial.len());
            let Some((part, rest)) = chunk.split_at_checked(missing) else {
                self.partial.extend_from_slice(chunk);
                return Ok(());
            };
            chunk = rest;
            let taken = if self.partial.is_empty() {
                self.take(part)
            } else {
                let mut whole = core::mem::take(&mut self.partial);
                whole.extend_from_slice(part);
                let taken = self.take(&whole);
                whole.clear();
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
        (store.hasher, store.level) = (self.hasher, self.level);
        (store.has_scripts, store.sources) = (self.sources.is_some(), self.sources.unwrap_or_default());
        let deadlines = if planted!("snapshot-without-deadlines") { Vec::new() } else { self.deadlines };
        store.databases = [Database { tree: self.builder.finish(), deadlines: Deadlines::of(deadlines) }];
        (store.digest, store.bytes) = (self.digest, self.bytes);
        Ok(store)
    }
}

impl fmt::Debug for KvRestorer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvRestorer")
            .field("keys", &self.builder.len())
            .field("awaits", &self.awaits)
            .finish_non_exhaustive()
    }
}

fn array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], RestoreError> {
    bytes.try_into().map_err(|_| RestoreError::Length)
}
