//! A leaf of the key tree, which holds its short records in its own allocation.
//!
//! ```text
//! ┌──────┬─────────────────────────┬────────────┬──────────────────────────────┐
//! │ head │ slots, in key order  →  │ free space │  ←  packed records, no order │
//! └──────┴─────────────────────────┴────────────┴──────────────────────────────┘
//! slot = hash u64 · location u32
//! ```
//!
//! A packed record needs no allocation, pointer or reference count, so copying a leaf for a fork is one `memcpy`.
//! An insert moves only slots. A removal closes its gap at once, so a leaf never contains garbage. Records that
//! are too long to be packed are stored *apart*, in allocations of their own.
//!
//! A leaf has up to about 4 KiB, and packs records of up to about 600 bytes. A short key costs 20 bytes of
//! overhead, or 28 with an expiry time. This layout is local to a node. Snapshots, digests, the order of keys
//! and the size that `maxmemory` counts do not depend on it.
//!
//! A leaf that grows takes the smallest size class of the allocator that fits. Otherwise it keeps its size, even when it
//! is copied or loses records, because a block of another size would need a new page while its old page stays in use.
//! Only the defragmenter shrinks leaves.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::hint::black_box;
use core::mem;
use core::ops::Range;

use triomphe::{Arc, HeaderSlice};

use super::Span;
use crate::internal::defrag::{Pass, Walk, size_class};
use crate::kv::store::record::{Record, RecordRef, Short, ZEROS};

/// The maximum length of a packed record, in bytes. So few longer records would fit into a leaf that packing them
/// would save no memory.
const MAX_PACKED: usize = 640;

/// The size in bytes above which a leaf is split. The first write to a leaf after a fork copies this much.
pub(super) const MAX_BYTES: usize = 4096;

/// The bytes of a leaf's allocation before its slots: the reference count and the head.
const OVERHEAD: usize = size_of::<usize>() + size_of::<Head>();

pub(super) const SLOT: usize = 12;

type Body = HeaderSlice<Head, [u8]>;

/// A leaf. Cloning it shares its memory, and the first write to a shared leaf copies it.
#[derive(Clone)]
pub(super) struct Leaf(Arc<Body>);

#[derive(Clone, Default)]
struct Head {
    slots: u32,
    /// The total length of the packed records, in bytes.
    packed: u32,
    apart: Vec<Record>,
}

/// Where the record of a slot is. With the highest bit set, the other bits are an index into `Head::apart`.
/// Otherwise the lowest 10 bits are the length of a packed record, and the rest is the distance of its first byte
/// from the end of the leaf. That distance stays the same when the leaf grows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Location(u32);

impl Location {
    const APART: u32 = 1 << 31;
    const LEN_BITS: u32 = 10;
    /// The location of a slot that has no record yet.
    const NONE: Self = Self(0);

    /// The most bytes that a leaf can pack. Only a leaf that cannot be split, because all its keys have the same
    /// hash, could get there.
    const MAX_DISTANCE: usize = (Self::APART >> Self::LEN_BITS) as usize - 1;

    fn of(slot: &[u8; SLOT]) -> Self {
        Self(u32::from_le_bytes([slot[8], slot[9], slot[10], slot[11]]))
    }

    fn write(self, slot: &mut [u8; SLOT]) {
        slot[8..].copy_from_slice(&self.0.to_le_bytes());
    }

    fn index_apart(self) -> Option<usize> {
        self.0.checked_sub(Self::APART).map(|index| index as usize)
    }

    /// Returns the bytes of a packed record in a leaf whose slots and records have `capacity` bytes.
    fn range(self, capacity: usize) -> Range<usize> {
        let start = capacity - (self.0 >> Self::LEN_BITS) as usize;
        start..start + (self.0 as usize & ((1 << Self::LEN_BITS) - 1))
    }
}

const _: () = assert!(MAX_PACKED < 1 << Location::LEN_BITS);

fn hash_of(slot: &[u8; SLOT]) -> u64 {
    slot.first_chunk().map_or(0, |hash| u64::from_le_bytes(*hash))
}

fn slots_mut(body: &mut Body) -> &mut [[u8; SLOT]] {
    body.slice[..SLOT * body.header.slots as usize].as_chunks_mut().0
}

#[inline]
fn insert_slot(body: &mut Body, at: usize, hash: u64) {
    body.header.slots += 1;
    let slots = slots_mut(body);
    if at + 1 < slots.len() {
        slots.copy_within(at..slots.len() - 1, at + 1);
    }
    slots[at][..8].copy_from_slice(&hash.to_le_bytes());
    Location::NONE.write(&mut slots[at]);
}

/// Gives `len` bytes of the free space to the slot `at`, and returns them.
#[inline]
fn allocate(body: &mut Body, at: usize, len: usize) -> &mut [u8] {
    body.header.packed += len as u32;
    let location = Location(body.header.packed << Location::LEN_BITS | len as u32);
    location.write(&mut slots_mut(body)[at]);
    let range = location.range(body.slice.len());
    &mut body.slice[range]
}

impl Leaf {
    /// Creates an empty leaf that can grow to `bytes`, including its overhead, without another allocation.
    pub(super) fn with_capacity(bytes: usize) -> Self {
        let len = size_class(bytes.max(OVERHEAD)) - OVERHEAD;
        Self(match ZEROS.get(..len) {
            Some(zeros) => Arc::from_header_and_slice(Head::default(), zeros),
            None => Arc::from_header_and_vec(Head::default(), alloc::vec![0; len]),
        })
    }

    /// Moves the records from the index `at` on into a new leaf.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let mut apart = self.take_apart();
        let mut half = |range: Range<usize>| {
            let mut half =
                Self::with_capacity(OVERHEAD + range.clone().map(|at| self.bytes_of(at)).sum::<usize>());
            half.extend(self, range, &mut apart);
            half
        };
        let (left, right) = (half(0..at), half(at..self.len()));
        *self = left;
        right
    }

    /// Appends the records of `right`, which must sort after all others.
    pub(super) fn append(&mut self, mut right: Self) {
        self.reserve(right.bytes() - OVERHEAD);
        let mut apart = right.take_apart();
        self.extend(&right, 0..right.len(), &mut apart);
    }

    /// Takes the records that are stored apart out of a leaf that is about to be replaced. Cloning them instead would
    /// cost a cache miss for each reference count.
    fn take_apart(&mut self) -> Vec<Option<Record>> {
        self.take_head().apart.into_iter().map(Some).collect()
    }

    /// Appends a range of the records of `from`. `apart` is the result of `from.take_apart()`.
    fn extend(&mut self, from: &Self, range: Range<usize>, apart: &mut [Option<Record>]) {
        for at in range {
            match from.location(at).index_apart().and_then(|index| apart[index].take()) {
                Some(record) => self.push(from.hash(at), record),
                None if self.push_packed(from.hash(at), from.record(at)) => {}
                None => self.push(from.hash(at), from.record(at).to_record()),
            }
        }
    }

    /// Appends a record, which must sort after all others.
    pub(super) fn push(&mut self, hash: u64, record: Record) {
        if !self.push_packed(hash, record.as_ref()) {
            self.insert_slot(self.len(), hash);
            self.set(self.len() - 1, record);
        }
    }

    #[inline]
    fn push_packed(&mut self, hash: u64, record: RecordRef<'_>) -> bool {
        let RecordRef::Short(Short(bytes)) = record else { return false };
        self.insert_packed(self.len(), hash, bytes.len()).map(|it| it.copy_from_slice(bytes)).is_some()
    }

    /// Returns the number of records.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.0.header.slots as usize
    }

    /// Returns the number of bytes in use, including the leaf's overhead.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        OVERHEAD + SLOT * self.len() + self.0.header.packed as usize
    }

    /// Returns the size of the allocation, in bytes.
    #[inline]
    pub(super) fn capacity(&self) -> usize {
        OVERHEAD + self.0.slice.len()
    }

    /// Returns the number of bytes that the record `at` takes in the leaf, with its slot.
    pub(super) fn bytes_of(&self, at: usize) -> usize {
        let location = self.location(at);
        SLOT + location.index_apart().map_or_else(|| location.range(self.0.slice.len()).len(), |_| 0)
    }

    /// Returns the number of bytes that `record` would take in a leaf, with its slot.
    pub(super) fn bytes_for(record: RecordRef<'_>) -> usize {
        match record {
            RecordRef::Short(Short(bytes)) if bytes.len() <= MAX_PACKED => SLOT + bytes.len(),
            RecordRef::Short(_) | RecordRef::Long(_) => SLOT,
        }
    }

    /// Returns the reference count.
    pub(super) fn owners(&self) -> usize {
        Arc::count(&self.0)
    }

    pub(super) fn address(&self) -> usize {
        self.0.heap_ptr().addr()
    }

    #[inline]
    fn slots(&self) -> &[[u8; SLOT]] {
        self.0.slice[..SLOT * self.len()].as_chunks().0
    }

    #[inline]
    fn location(&self, at: usize) -> Location {
        Location::of(&self.0.slice.as_chunks().0[at])
    }

    /// Returns the hash in the slot `at`. Does not read the head, so a prefetch can overlap the two cache misses.
    #[inline]
    pub(super) fn hash(&self, at: usize) -> u64 {
        self.0.slice.as_chunks().0.get(at).map_or(0, hash_of)
    }

    #[inline]
    pub(super) fn record(&self, at: usize) -> RecordRef<'_> {
        let location = self.location(at);
        match location.index_apart() {
            None => RecordRef::Short(Short(&self.0.slice[location.range(self.0.slice.len())])),
            Some(index) => self.0.header.apart[index].as_ref(),
        }
    }

    /// Returns the handle of the record `at`, if that record is stored apart.
    #[inline]
    pub(super) fn apart(&self, at: usize) -> Option<&Record> {
        self.0.header.apart.get(self.location(at).index_apart()?)
    }

    /// Returns the records that are stored apart, in no particular order.
    pub(super) fn all_apart(&self) -> &[Record] {
        &self.0.header.apart
    }

    /// Returns the index of the first slot whose hash is at least `hash`. `span` is the range of hashes that the
    /// leaf can contain.
    #[inline]
    pub(super) fn first_at(&self, span: Span, hash: u64) -> usize {
        span.partition_point(hash, self.slots(), |slot| hash_of(slot) < hash)
    }

    /// Searches for the record of `key`. Like `binary_search`, returns `Ok` with the record's index, or `Err` with
    /// the index at which to insert it.
    #[inline]
    pub(super) fn search(&self, span: Span, hash: u64, key: &[u8]) -> Result<usize, usize> {
        self.search_from(self.first_at(span, hash), hash, key)
    }

    /// Like [`search`](Self::search), given the index `at` that [`first_at`](Self::first_at) has returned.
    #[inline]
    pub(super) fn search_from(&self, mut at: usize, hash: u64, key: &[u8]) -> Result<usize, usize> {
        while at < self.len() && self.hash(at) == hash {
            match self.record(at).key().cmp(key) {
                Ordering::Less => at += 1,
                Ordering::Equal => return Ok(at),
                Ordering::Greater => break,
            }
        }
        Err(at)
    }

    /// Returns the bytes at which a search begins if it guesses the index `at`: the first slot, which shares its cache
    /// line with the head, and the slot `at`.
    #[inline]
    pub(super) fn front(&self, at: usize) -> &[u8] {
        self.0.slice.get(..SLOT * (at + 1)).unwrap_or_default()
    }

    /// Returns the bytes that an insert at the index `at` changes: the later slots, and the end of the free space.
    #[inline]
    pub(super) fn gap(&self, at: usize) -> [&[u8]; 2] {
        let (bytes, end) = (&self.0.slice, self.0.slice.len() - self.0.header.packed as usize);
        [&bytes[SLOT * at..SLOT * self.len()], &bytes[end.saturating_sub(128)..end]]
    }

    /// Loads the whole leaf into the CPU cache, in the order that the CPU predicts best.
    pub(super) fn prefetch_all(&self) {
        black_box(self.0.slice.iter().step_by(64).fold(0, |sum, byte| sum ^ byte));
    }

    /// Returns the leaf for modification, with at least `more` bytes of free space.
    #[inline]
    fn reserve(&mut self, more: usize) -> &mut Body {
        let bytes = self.bytes() + more;
        if bytes > self.capacity() || !self.0.is_unique() {
            self.reallocate(bytes.max(self.capacity()));
        }
        Arc::get_mut(&mut self.0).expect("the leaf has one owner")
    }

    /// Returns the head of a leaf that is about to be replaced. The records that are stored apart are moved out of an
    /// unshared leaf, and cloned otherwise.
    fn take_head(&mut self) -> Head {
        match Arc::get_mut(&mut self.0) {
            Some(body) => Head { apart: mem::take(&mut body.header.apart), ..body.header },
            None => {
                // Atomic increments would wait for their cache misses one after the other, so first read the
                // reference counts with plain loads, whose misses overlap.
                black_box(self.0.header.apart.iter().map(Record::owners).sum::<usize>());
                self.0.header.clone()
            }
        }
    }

    /// Moves the leaf into a new allocation of at least `bytes`, or copies it there if it is shared.
    #[cold]
    fn reallocate(&mut self, bytes: usize) {
        let head = self.take_head();
        if size_class(bytes) == self.capacity() {
            self.0 = Arc::from_header_and_slice(head, &self.0.slice);
            return;
        }
        let old = mem::replace(self, Self::with_capacity(bytes));
        let (old, new) = (&old.0.slice, Arc::get_mut(&mut self.0).expect("a new leaf has one owner"));
        let (slots, packed, end) = (SLOT * head.slots as usize, head.packed as usize, new.slice.len());
        new.slice[..slots].copy_from_slice(&old[..slots]);
        new.slice[end - packed..].copy_from_slice(&old[old.len() - packed..]);
        new.header = head;
    }

    /// Moves the leaf into the smallest allocation that fits.
    pub(super) fn trim(&mut self) {
        if size_class(self.bytes()) < self.capacity() {
            self.reallocate(self.bytes());
        }
    }

    /// Inserts a slot for `hash` at the index `at`. The caller must then set its record.
    pub(super) fn insert_slot(&mut self, at: usize, hash: u64) {
        insert_slot(self.reserve(SLOT), at, hash);
    }

    /// Inserts a slot for `hash` at the index `at`, with `len` packed bytes, which the caller must fill with a short
    /// record. Returns `None`, without a change, if a record of that length must be stored apart.
    #[inline]
    pub(super) fn insert_packed(&mut self, at: usize, hash: u64, len: usize) -> Option<&mut [u8]> {
        let body = self.can_pack(len).then(|| self.reserve(SLOT + len))?;
        insert_slot(body, at, hash);
        Some(allocate(body, at, len))
    }

    #[inline]
    fn can_pack(&self, len: usize) -> bool {
        len <= MAX_PACKED && self.0.header.packed as usize + len <= Location::MAX_DISTANCE
    }

    /// Removes the slot `at`, and returns its record.
    pub(super) fn remove(&mut self, at: usize) -> Record {
        let record = self.take(at);
        let body = self.reserve(0);
        slots_mut(body).copy_within(at + 1.., at);
        body.header.slots -= 1;
        record
    }

    /// Takes the record out of the slot `at`.
    fn take(&mut self, at: usize) -> Record {
        let packed = self.location(at).index_apart().is_none().then(|| self.record(at).to_record());
        self.clear(at).or(packed).expect("a record is either packed or apart")
    }

    /// Frees the space of the record in the slot `at`. Returns the record if it was stored apart.
    fn clear(&mut self, at: usize) -> Option<Record> {
        let old = self.location(at);
        if old == Location::NONE {
            return None;
        }
        let body = self.reserve(0);
        Location::NONE.write(&mut slots_mut(body)[at]);
        if let Some(index) = old.index_apart() {
            let last = Location(Location::APART + body.header.apart.len() as u32 - 1);
            slots_mut(body)
                .iter_mut()
                .filter(|slot| Location::of(slot) == last)
                .for_each(|slot| old.write(slot));
            return Some(body.header.apart.swap_remove(index));
        }
        // Close the gap with the records in front of it.
        let (gap, first) = (old.range(body.slice.len()), body.slice.len() - body.header.packed as usize);
        body.header.packed -= gap.len() as u32;
        if first < gap.start {
            body.slice.copy_within(first..gap.start, first + gap.len());
            for slot in slots_mut(body) {
                let location = Location::of(slot);
                let has_moved = (location > old) & location.index_apart().is_none();
                Location(location.0 - u32::from(has_moved) * ((gap.len() as u32) << Location::LEN_BITS))
                    .write(slot);
            }
        }
        None
    }

    /// Replaces the record in the slot `at` by `len` packed bytes, which the caller must fill with a short record.
    /// Returns `None`, without a change, if a record of that length must be stored apart.
    #[inline]
    pub(super) fn pack(&mut self, at: usize, len: usize) -> Option<&mut [u8]> {
        if !self.can_pack(len) {
            return None;
        }
        if self.bytes_of(at) == SLOT + len {
            return self.packed_mut(at);
        }
        self.clear(at);
        Some(allocate(self.reserve(len), at, len))
    }

    /// Returns the bytes of the record `at` for modification, if it is packed.
    #[inline]
    pub(super) fn packed_mut(&mut self, at: usize) -> Option<&mut [u8]> {
        let location = Some(self.location(at)).filter(|it| it.index_apart().is_none())?;
        let bytes = &mut self.reserve(0).slice;
        let range = location.range(bytes.len());
        Some(&mut bytes[range])
    }

    /// Returns the record `at` for modification, if it is stored apart.
    #[inline]
    pub(super) fn apart_mut(&mut self, at: usize) -> Option<&mut Record> {
        let index = self.location(at).index_apart()?;
        self.reserve(0).header.apart.get_mut(index)
    }

    /// Replaces the record in the slot `at`.
    pub(super) fn set(&mut self, at: usize, record: Record) {
        if self.try_pack(at, record.as_ref()) {
            return;
        }
        if let Some(old) = self.apart_mut(at) {
            *old = record;
            return;
        }
        self.clear(at);
        let body = self.reserve(0);
        Location(Location::APART + body.header.apart.len() as u32).write(&mut slots_mut(body)[at]);
        body.header.apart.push(record);
    }

    fn try_pack(&mut self, at: usize, record: RecordRef<'_>) -> bool {
        let RecordRef::Short(Short(bytes)) = record else { return false };
        self.pack(at, bytes.len()).map(|packed| packed.copy_from_slice(bytes)).is_some()
    }

    /// Shows the allocations of this leaf and of its records to `pass`, and moves those that it selects. The leaf
    /// must not be shared.
    ///
    /// The walk can pause in a large collection. `pass.within` then counts the elements of all this leaf's collections
    /// that it has passed.
    pub(super) fn defragment(&mut self, pass: &mut Pass) -> Walk {
        if pass.within == 0 {
            if let Some(bytes) = pass.visit(self.address(), self.capacity(), self.bytes()) {
                self.reallocate(bytes);
                pass.add(self.address(), self.capacity());
            }
            let apart = &mut self.reserve(0).header.apart;
            pass.offer_vec(apart, apart.len());
            apart.iter_mut().for_each(|record| record.defragment(pass));
        }
        let mut start = 0;
        for large in self.reserve(0).header.apart.iter_mut().filter_map(Record::unshared_large) {
            if large.defragment(&mut start, pass) == Walk::Paused {
                return Walk::Paused;
            }
        }
        pass.within = 0;
        Walk::Finished
    }
}
