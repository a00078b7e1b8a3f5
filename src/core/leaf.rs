//! A leaf of a copy-on-write B+tree, which holds its short records in its own allocation. The server's tree of keys and
//! the store [`Kv`](crate::Kv) both consist of such leaves.
//!
//! ```text
//! ┌──────┬─────────────────────────┬────────────┬──────────────────────────────┐
//! │ head │ slots, in key order  →  │ free space │  ←  packed records, no order │
//! └──────┴─────────────────────────┴────────────┴──────────────────────────────┘
//! slot = sort key u64 · location u32
//! ```
//!
//! The *sort key* lets a search pass over most records without reading them. The server's is the hash of the key, and
//! that of `Kv` is eight bytes of the key. The tree defines the bytes of a [`Record`], and searches the slots itself.
//!
//! A packed record needs no allocation, pointer or reference count, so copying a leaf for a fork is one `memcpy`.
//! An insert moves only slots. A removal closes its gap at once, so a leaf never contains garbage. Records that
//! are too long to be packed are stored *apart*, in allocations of their own.
//!
//! A leaf has up to about 4 KiB, and packs records of up to about 600 bytes. This layout is local to a node.
//! Snapshots, digests, the order of keys and the size that `maxmemory` counts do not depend on it.
//!
//! A leaf that grows takes the smallest size class of the allocator that fits. Otherwise it keeps its size, even when it
//! is copied or loses records, because a block of another size would need a new page while its old page stays in use.
//! Only the defragmenter shrinks leaves.

use alloc::vec::Vec;
use core::hint::black_box;
use core::mem;
use core::ops::Range;

use triomphe::{Arc, HeaderSlice};

use crate::defrag::{Pass, size_class};

/// A record in an allocation of its own.
pub trait Record: Clone {
    /// A borrowed record, which may be packed into a leaf.
    type Ref<'a>: Copy
    where
        Self: 'a;

    fn borrowed(&self) -> Self::Ref<'_>;

    fn owned(record: Self::Ref<'_>) -> Self;

    /// Returns the record whose packed form is `bytes`.
    fn unpack(bytes: &[u8]) -> Self::Ref<'_>;

    /// Returns the packed form of `record`, if it has that form.
    fn packed<'a>(record: Self::Ref<'a>) -> Option<&'a [u8]>
    where
        Self: 'a;

    /// Returns the reference count that a clone increments.
    fn owners(&self) -> usize;
}

/// The initial content of a new leaf or short record. Safe code can only create an `Arc<[u8]>` as a copy.
pub static ZEROS: [u8; 2 * MAX_BYTES] = [0; 2 * MAX_BYTES];

/// The number of records above which a leaf is split.
pub const MAX_RECORDS: usize = 63;

/// The maximum length of a packed record, in bytes. So few longer records would fit into a leaf that packing them
/// would save no memory.
const MAX_PACKED: usize = 640;

/// The size in bytes above which a leaf is split. The first write to a leaf after a fork copies this much.
pub const MAX_BYTES: usize = 4096;

/// The bytes of a leaf's allocation before its slots: the reference count and the head.
const OVERHEAD: usize = size_of::<usize>() + size_of::<Head<()>>();

pub const SLOT: usize = 12;

type Body<R> = HeaderSlice<Head<R>, [u8]>;

/// A leaf. Cloning it shares its memory, and the first write to a shared leaf copies it.
#[derive(Clone)]
pub struct Leaf<R>(Arc<Body<R>>);

#[derive(Clone)]
struct Head<R> {
    slots: u32,
    /// The total length of the packed records, in bytes.
    packed: u32,
    apart: Vec<R>,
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

    /// The most bytes that a leaf can pack. Only a leaf that cannot be split, because all its records have the
    /// same sort key, could get there.
    const MAX_DISTANCE: usize = (Self::APART >> Self::LEN_BITS) as usize - 1;

    #[inline]
    fn of(slot: &[u8; SLOT]) -> Self {
        Self(u32::from_le_bytes([slot[8], slot[9], slot[10], slot[11]]))
    }

    #[inline]
    fn write(self, slot: &mut [u8; SLOT]) {
        slot[8..].copy_from_slice(&self.0.to_le_bytes());
    }

    #[inline]
    fn index_apart(self) -> Option<usize> {
        self.0.checked_sub(Self::APART).map(|index| index as usize)
    }

    /// Returns the bytes of a packed record in a leaf whose slots and records have `capacity` bytes.
    #[inline]
    fn range(self, capacity: usize) -> Range<usize> {
        let start = capacity - (self.0 >> Self::LEN_BITS) as usize;
        start..start + (self.0 as usize & ((1 << Self::LEN_BITS) - 1))
    }
}

const _: () = assert!(MAX_PACKED < 1 << Location::LEN_BITS);

#[inline]
pub fn sort_key_of(slot: &[u8; SLOT]) -> u64 {
    slot.first_chunk().map_or(0, |sort_key| u64::from_le_bytes(*sort_key))
}

fn slots_mut<R>(body: &mut Body<R>) -> &mut [[u8; SLOT]] {
    body.slice[..SLOT * body.header.slots as usize].as_chunks_mut().0
}

#[inline]
fn insert_slot<R>(body: &mut Body<R>, at: usize, sort_key: u64) {
    body.header.slots += 1;
    let slots = slots_mut(body);
    if at + 1 < slots.len() {
        slots.copy_within(at..slots.len() - 1, at + 1);
    }
    slots[at][..8].copy_from_slice(&sort_key.to_le_bytes());
    Location::NONE.write(&mut slots[at]);
}

/// Gives `len` bytes of the free space to the slot `at`, and returns them.
#[inline]
fn allocate<R>(body: &mut Body<R>, at: usize, len: usize) -> &mut [u8] {
    body.header.packed += len as u32;
    let location = Location(body.header.packed << Location::LEN_BITS | len as u32);
    location.write(&mut slots_mut(body)[at]);
    let range = location.range(body.slice.len());
    &mut body.slice[range]
}

impl<R: Record> Leaf<R> {
    /// Creates an empty leaf that can grow to `bytes`, including its overhead, without another allocation.
    pub fn with_capacity(bytes: usize) -> Self {
        let len = size_class(bytes.max(OVERHEAD)) - OVERHEAD;
        let head = Head { slots: 0, packed: 0, apart: Vec::new() };
        Self(match ZEROS.get(..len) {
            Some(zeros) => Arc::from_header_and_slice(head, zeros),
            None => Arc::from_header_and_vec(head, alloc::vec![0; len]),
        })
    }

    /// Moves the records from the index `at` on into a new leaf.
    pub fn split_off(&mut self, at: usize) -> Self {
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
    pub fn append(&mut self, mut right: Self) {
        self.reserve(right.bytes() - OVERHEAD);
        let mut apart = right.take_apart();
        self.extend(&right, 0..right.len(), &mut apart);
    }

    /// Takes the records that are stored apart out of a leaf that is about to be replaced. Cloning them instead would
    /// cost a cache miss for each reference count.
    fn take_apart(&mut self) -> Vec<Option<R>> {
        self.take_head().apart.into_iter().map(Some).collect()
    }

    /// Appends a range of the records of `from`. `apart` is the result of `from.take_apart()`.
    fn extend(&mut self, from: &Self, range: Range<usize>, apart: &mut [Option<R>]) {
        for at in range {
            match from.location(at).index_apart().and_then(|index| apart[index].take()) {
                Some(record) => self.push(from.sort_key(at), record),
                None if self.push_packed(from.sort_key(at), from.record(at)) => {}
                None => self.push(from.sort_key(at), R::owned(from.record(at))),
            }
        }
    }

    /// Appends a record, which must sort after all others.
    pub fn push(&mut self, sort_key: u64, record: R) {
        if !self.push_packed(sort_key, record.borrowed()) {
            self.insert_slot(self.len(), sort_key);
            self.set(self.len() - 1, record);
        }
    }

    #[inline]
    fn push_packed(&mut self, sort_key: u64, record: R::Ref<'_>) -> bool {
        let Some(bytes) = R::packed(record) else { return false };
        self.insert_packed(self.len(), sort_key, bytes.len()).map(|it| it.copy_from_slice(bytes)).is_some()
    }

    /// Returns the number of records.
    #[inline]
    pub fn len(&self) -> usize {
        self.0.header.slots as usize
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of bytes in use, including the leaf's overhead.
    #[inline]
    pub fn bytes(&self) -> usize {
        OVERHEAD + SLOT * self.len() + self.0.header.packed as usize
    }

    /// Returns the size of the allocation, in bytes.
    #[inline]
    pub fn capacity(&self) -> usize {
        OVERHEAD + self.0.slice.len()
    }

    /// Returns the number of bytes that the record `at` takes in the leaf, with its slot.
    pub fn bytes_of(&self, at: usize) -> usize {
        let location = self.location(at);
        SLOT + location.index_apart().map_or_else(|| location.range(self.0.slice.len()).len(), |_| 0)
    }

    /// Returns the number of bytes that `record` would take in a leaf, with its slot.
    pub fn bytes_for(record: R::Ref<'_>) -> usize {
        SLOT + R::packed(record).map(<[u8]>::len).filter(|len| *len <= MAX_PACKED).unwrap_or(0)
    }

    /// Returns the reference count.
    pub fn owners(&self) -> usize {
        Arc::count(&self.0)
    }

    pub fn address(&self) -> usize {
        self.0.heap_ptr().addr()
    }

    /// Returns the slots, for a search with [`sort_key_of`].
    #[inline]
    pub fn slots(&self) -> &[[u8; SLOT]] {
        self.0.slice[..SLOT * self.len()].as_chunks().0
    }

    #[inline]
    fn location(&self, at: usize) -> Location {
        Location::of(&self.0.slice.as_chunks().0[at])
    }

    /// Returns the sort key in the slot `at`. Does not read the head, so a prefetch can overlap the two cache misses.
    #[inline]
    pub fn sort_key(&self, at: usize) -> u64 {
        self.0.slice.as_chunks().0.get(at).map_or(0, sort_key_of)
    }

    /// Changes the sort key in the slot `at`. The sort keys must be in order again before the next search.
    pub fn set_sort_key(&mut self, at: usize, sort_key: u64) {
        slots_mut(self.reserve(0))[at][..8].copy_from_slice(&sort_key.to_le_bytes());
    }

    #[inline]
    pub fn record(&self, at: usize) -> R::Ref<'_> {
        let location = self.location(at);
        match location.index_apart() {
            None => R::unpack(&self.0.slice[location.range(self.0.slice.len())]),
            Some(index) => self.0.header.apart[index].borrowed(),
        }
    }

    /// Returns the handle of the record `at`, if that record is stored apart.
    #[inline]
    pub fn apart(&self, at: usize) -> Option<&R> {
        self.0.header.apart.get(self.location(at).index_apart()?)
    }

    /// Returns the records that are stored apart, in no particular order.
    pub fn all_apart(&self) -> &[R] {
        &self.0.header.apart
    }

    /// Returns the bytes at which a search begins if it guesses the index `at`: the first slot, which shares its cache
    /// line with the head, and the slot `at`.
    #[inline]
    pub fn front(&self, at: usize) -> &[u8] {
        self.0.slice.get(..SLOT * (at + 1)).unwrap_or_default()
    }

    /// Returns the bytes that an insert at the index `at` changes: the later slots, and the end of the free space.
    #[inline]
    pub fn gap(&self, at: usize) -> [&[u8]; 2] {
        let (bytes, end) = (&self.0.slice, self.0.slice.len() - self.0.header.packed as usize);
        [&bytes[SLOT * at..SLOT * self.len()], &bytes[end.saturating_sub(128)..end]]
    }

    /// Loads the whole leaf into the CPU cache, in the order that the CPU predicts best.
    pub fn prefetch_all(&self) {
        black_box(self.0.slice.iter().step_by(64).fold(0, |sum, byte| sum ^ byte));
    }

    /// Returns the leaf for modification, with at least `more` bytes of free space.
    #[inline]
    fn reserve(&mut self, more: usize) -> &mut Body<R> {
        let bytes = self.bytes() + more;
        if bytes > self.capacity() || !self.0.is_unique() {
            self.reallocate(bytes.max(self.capacity()));
        }
        Arc::get_mut(&mut self.0).expect("the leaf has one owner")
    }

    /// Returns the head of a leaf that is about to be replaced. The records that are stored apart are moved out of an
    /// unshared leaf, and cloned otherwise.
    fn take_head(&mut self) -> Head<R> {
        match Arc::get_mut(&mut self.0) {
            Some(body) => Head { apart: mem::take(&mut body.header.apart), ..body.header },
            None => {
                // Atomic increments would wait for their cache misses one after the other, so first read the
                // reference counts with plain loads, whose misses overlap.
                black_box(self.0.header.apart.iter().map(R::owners).sum::<usize>());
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

    /// Moves the leaf into an allocation in which it can grow until it is split.
    pub fn grow(&mut self) {
        self.reserve(MAX_BYTES.saturating_sub(self.bytes()));
    }

    /// Moves the leaf into the smallest allocation that fits.
    pub fn trim(&mut self) {
        if size_class(self.bytes()) < self.capacity() {
            self.reallocate(self.bytes());
        }
    }

    /// Inserts a slot for `sort_key` at the index `at`. The caller must then set its record.
    pub fn insert_slot(&mut self, at: usize, sort_key: u64) {
        insert_slot(self.reserve(SLOT), at, sort_key);
    }

    /// Inserts a slot for `sort_key` at the index `at`, with `len` packed bytes, which the caller must fill with a short
    /// record. Returns `None`, without a change, if a record of that length must be stored apart.
    #[inline]
    pub fn insert_packed(&mut self, at: usize, sort_key: u64, len: usize) -> Option<&mut [u8]> {
        let body = self.can_pack(len).then(|| self.reserve(SLOT + len))?;
        insert_slot(body, at, sort_key);
        Some(allocate(body, at, len))
    }

    #[inline]
    fn can_pack(&self, len: usize) -> bool {
        len <= MAX_PACKED && self.0.header.packed as usize + len <= Location::MAX_DISTANCE
    }

    /// Removes the slot `at`, and returns its record.
    pub fn remove(&mut self, at: usize) -> R {
        let packed = self.location(at).index_apart().is_none().then(|| R::owned(self.record(at)));
        self.discard(at).or(packed).expect("a record is either packed or apart")
    }

    /// Removes the slot `at`. Returns its record only if that was stored apart, and so needs no copy.
    pub fn discard(&mut self, at: usize) -> Option<R> {
        let record = self.clear(at);
        let body = self.reserve(0);
        slots_mut(body).copy_within(at + 1.., at);
        body.header.slots -= 1;
        record
    }

    /// Frees the space of the record in the slot `at`. Returns the record if it was stored apart.
    fn clear(&mut self, at: usize) -> Option<R> {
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
    pub fn pack(&mut self, at: usize, len: usize) -> Option<&mut [u8]> {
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
    pub fn packed_mut(&mut self, at: usize) -> Option<&mut [u8]> {
        let location = Some(self.location(at)).filter(|it| it.index_apart().is_none())?;
        let bytes = &mut self.reserve(0).slice;
        let range = location.range(bytes.len());
        Some(&mut bytes[range])
    }

    /// Returns the record `at` for modification, if it is stored apart.
    #[inline]
    pub fn apart_mut(&mut self, at: usize) -> Option<&mut R> {
        let index = self.location(at).index_apart()?;
        self.reserve(0).header.apart.get_mut(index)
    }

    /// Replaces the record in the slot `at`.
    pub fn set(&mut self, at: usize, record: R) {
        if self.try_pack(at, record.borrowed()) {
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

    fn try_pack(&mut self, at: usize, record: R::Ref<'_>) -> bool {
        let Some(bytes) = R::packed(record) else { return false };
        self.pack(at, bytes.len()).map(|packed| packed.copy_from_slice(bytes)).is_some()
    }

    /// Shows the allocations of this leaf to `pass`, and moves those that it selects. The leaf must not be shared.
    pub fn defragment(&mut self, pass: &mut Pass) {
        if let Some(bytes) = pass.visit(self.address(), self.capacity(), self.bytes()) {
            self.reallocate(bytes);
            pass.add(self.address(), self.capacity());
        }
        let apart = &mut self.reserve(0).header.apart;
        pass.offer_vec(apart, apart.len());
    }

    /// Returns the records that are stored apart for modification, in no particular order.
    pub fn all_apart_mut(&mut self) -> &mut [R] {
        &mut self.reserve(0).header.apart
    }

    /// Returns whether the leaf is fuller than `quarters` quarters of its limits.
    #[inline]
    pub fn exceeds(&self, quarters: usize) -> bool {
        // Count one more record of the average size, so that a leaf is split before an insert makes it grow again.
        let (len, bytes) = (self.len(), self.bytes());
        4 * len > quarters * MAX_RECORDS || (len > 0 && 4 * bytes * (len + 1) > quarters * MAX_BYTES * len)
    }

    /// Returns how many of the first records make up about `twelfths` twelfths of the leaf. The result is at least 1.
    pub fn records_in(&self, twelfths: usize) -> usize {
        // Even a tiny record uses up one of the leaf's slots.
        let weight = |at: usize| self.bytes_of(at).max(MAX_BYTES / MAX_RECORDS);
        let (total, mut sum) = ((0..self.len()).map(weight).sum::<usize>(), 0);
        let is_in_first_part = |at: &usize| {
            sum += weight(*at);
            12 * sum - 6 * weight(*at) <= twelfths * total
        };
        (0..self.len()).take_while(is_in_first_part).count().max(1)
    }
}
