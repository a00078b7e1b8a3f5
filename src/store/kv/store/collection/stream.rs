//! Streams: entries ordered by id, and an index that holds all other data of the stream as rows of numbered
//! tables.
//!
//! ```text
//! entry  = name: ms · seq               value: each field with its value, packed as an element
//! row    = name: table · key            value: numbers
//! number = length u8 · big-endian bytes, so that names sort as their numbers do
//! ```
//!
//! Table 0 has a single row with the stream's metadata, the [`Head`]. The module `groups` defines the other
//! tables. A stream always uses the large representation, and the row of metadata keeps its key in existence
//! when it has no entries.
//!
//! Stream commands keep the client's arguments in the log, and take ids and idle times from the entry's Unix
//! time.

use alloc::vec::Vec;
use core::ops::Range;

use smallvec::SmallVec;

use super::Collection;
use super::editor::{Editor, Part};
use super::element::{Element, Elements};

/// The name of the index row that holds the stream's metadata (`Head`).
const HEAD: &[u8] = &[0];

pub(super) type Packed = SmallVec<[u8; 64]>;

/// Encodes up to seven `numbers`, followed by the bytes `tail`. The encodings sort in the same order as the
/// numbers.
pub(super) fn pack(numbers: &[u64], tail: &[u8]) -> Packed {
    // Always copy 8 bytes and let the next number overwrite the excess. A copy of fixed length needs no call to
    // `memcpy`.
    let (mut bytes, mut len) = ([0; 64], 0);
    for number in numbers {
        let zeros = number.leading_zeros() / 8;
        bytes[len] = 8 - zeros as u8;
        bytes[len + 1..len + 9].copy_from_slice(&number.wrapping_shl(8 * zeros).to_be_bytes());
        len += 9 - zeros as usize;
    }
    let mut out = Packed::from_buf_and_len(bytes, len);
    if !tail.is_empty() {
        out.extend_from_slice(tail);
    }
    out
}

/// Decodes the first `N` numbers that `pack` has encoded, and returns them with the remaining bytes. Missing
/// numbers are 0.
pub(super) fn unpack<const N: usize>(mut bytes: &[u8]) -> ([u64; N], &[u8]) {
    let numbers = [(); N].map(|()| {
        let len = bytes.split_off_first().map_or(0, |len| usize::from(*len));
        let digits = bytes.split_off(..len).unwrap_or_default();
        digits.iter().fold(0, |number, digit| number << 8 | u64::from(*digit))
    });
    (numbers, bytes)
}

/// The id of a stream entry, which Redis writes as `ms-seq`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct StreamId {
    /// The first part of the id. In an automatically generated id, this is the Unix time in milliseconds.
    pub ms: u64,
    /// The second part of the id: a sequence number among the entries with the same `ms`.
    pub seq: u64,
}

impl StreamId {
    pub(crate) const ZERO: Self = Self { ms: 0, seq: 0 };
    pub(crate) const MAX: Self = Self { ms: u64::MAX, seq: u64::MAX };

    pub(crate) fn next(self) -> Option<Self> {
        self.number().checked_add(1).map(Self::of_number)
    }

    pub(crate) fn previous(self) -> Option<Self> {
        self.number().checked_sub(1).map(Self::of_number)
    }

    const fn number(self) -> u128 {
        (self.ms as u128) << 64 | self.seq as u128
    }

    const fn of_number(number: u128) -> Self {
        Self { ms: (number >> 64) as u64, seq: number as u64 }
    }

    fn name(self) -> Packed {
        pack(&[self.ms, self.seq], &[])
    }
}

impl core::fmt::Display for StreamId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// An entry of a stream.
#[derive(Debug, Clone, Copy)]
pub struct StreamEntry<'a> {
    id: StreamId,
    fields: &'a [u8],
}

impl<'a> StreamEntry<'a> {
    pub(crate) fn of(element: Element<'a>) -> Self {
        let ([ms, seq], _) = unpack(element.name);
        Self { id: StreamId { ms, seq }, fields: element.value }
    }

    /// Returns the id of the entry.
    pub const fn id(self) -> StreamId {
        self.id
    }

    /// Iterates over the entry's fields with their values, in the order in which they were added.
    pub fn fields(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone {
        Elements(self.fields).map(|field| (field.name, field.value))
    }
}

/// The metadata of a stream, such as its last id, which persists even when the entries are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Head {
    pub(crate) last: StreamId,
    /// The highest id that XDEL has removed.
    pub(crate) max_deleted: StreamId,
    pub(crate) added: u64,
    /// The number of groups and consumers that were ever created. Each new group or consumer gets the next
    /// value as its identifying number.
    pub(super) numbered: u64,
    /// The value of `added` when the stream was last empty, from feature level 2 on. Approximate trimming
    /// imitates Redis, which removes whole nodes of entries, and counts the node boundaries from this point.
    pub(crate) origin: u64,
}

#[derive(Clone, Copy)]
pub(crate) struct StreamRef<'a>(pub(in crate::kv::store) Collection<'a>);

impl<'a> StreamRef<'a> {
    pub(crate) const fn collection(self) -> Collection<'a> {
        self.0
    }

    /// Returns whether the stream's key exists. A missing key is represented as an empty small collection.
    pub(crate) const fn exists(self) -> bool {
        !self.0.is_small()
    }

    pub(crate) fn len(self) -> usize {
        self.0.slots()
    }

    /// Returns the total size of the stream's packed entries, in bytes.
    pub(crate) fn bytes(self) -> usize {
        self.0.leaves().bytes()
    }

    pub(crate) fn head(self) -> Head {
        let row = self.0.index().get(0).unwrap_or_default();
        let ([ms, seq, deleted_ms, deleted_seq, added, numbered, origin], _) = unpack(row.value);
        let max_deleted = StreamId { ms: deleted_ms, seq: deleted_seq };
        Head { last: StreamId { ms, seq }, max_deleted, added, numbered, origin }
    }

    /// Returns the number of entries whose id is less than `id`.
    pub(crate) fn rank(self, id: StreamId) -> usize {
        self.0.leaves().by_key(&id.name()).rank
    }

    /// Returns the positions of the entries whose id is greater than `id`.
    pub(crate) fn after(self, id: StreamId) -> Range<usize> {
        let spot = self.0.leaves().by_key(&id.name());
        spot.rank + spot.len..self.len()
    }

    pub(crate) fn get(self, id: StreamId) -> Option<StreamEntry<'a>> {
        self.0.leaves().by_key(&id.name()).found().map(StreamEntry::of)
    }

    pub(crate) fn first(self) -> Option<StreamEntry<'a>> {
        self.0.leaves().get(0).map(StreamEntry::of)
    }

    pub(crate) fn last(self) -> Option<StreamEntry<'a>> {
        self.0.leaves().get(self.len().checked_sub(1)?).map(StreamEntry::of)
    }

    pub(crate) fn walk(self, ranks: Range<usize>) -> impl Iterator<Item = StreamEntry<'a>> + Clone {
        self.0.leaves().walk(ranks, false).map(StreamEntry::of)
    }
}

/// An editor for a stream. As in Redis, only creating the key or changing the entries invalidates a WATCH.
/// Changes to consumer groups do not.
pub(crate) struct StreamMut<'a, 'e>(pub(super) &'e mut Editor<'a>);

impl StreamMut<'_, '_> {
    pub(crate) fn view(&self) -> StreamRef<'_> {
        StreamRef(self.0.collection())
    }

    /// Queues a keyspace event, which is published when the edit ends.
    pub(crate) fn notify(&mut self, event: &'static str) {
        self.0.events.push(event);
    }

    /// Writes the stream's metadata, and creates the stream if its key is missing.
    pub(crate) fn set_head(&mut self, Head { last, max_deleted, added, numbered, origin }: Head) {
        self.0.enlarge();
        let numbers = [last.ms, last.seq, max_deleted.ms, max_deleted.seq, added, numbered, origin];
        self.put(HEAD, &pack(&numbers[..6 + usize::from(origin > 0)], &[]));
    }

    /// Creates or replaces the row `name` in the stream's index.
    pub(super) fn put(&mut self, name: &[u8], value: &[u8]) {
        self.0.patch(Part::Index, Some(Element { name, value, score: 0.0 }), |all| Some(all.by_key(name)));
    }

    /// Appends an entry, and creates the stream if its key is missing. `id` must be greater than the stream's
    /// last id.
    pub(crate) fn append<'f>(&mut self, id: StreamId, fields: impl Iterator<Item = (&'f [u8], &'f [u8])>) {
        let head = self.view().head();
        self.set_head(Head { last: id, added: head.added.wrapping_add(1), ..head });
        let mut packed = Vec::with_capacity(256);
        fields.for_each(|(name, value)| Element { name, value, score: 0.0 }.pack(&mut packed));
        let entry = Element { name: &id.name(), value: &packed, score: 0.0 };
        self.0.patch(Part::Elements, Some(entry), |all| Some(all.gap(all.len())));
        self.0.keeps_version = false;
    }

    /// Removes the entry `id`, and returns whether it existed. Does not update the stream's metadata, such as
    /// `max_deleted`.
    pub(crate) fn remove(&mut self, id: StreamId) -> bool {
        let found =
            self.0.patch(Part::Elements, None, |all| Some(all.by_key(&id.name())).filter(|it| it.len > 0));
        self.0.keeps_version &= found.is_none();
        found.is_some()
    }

    /// Removes the oldest `count` entries, in logarithmic time.
    pub(crate) fn trim(&mut self, count: usize) {
        self.0.remove_ranks(Part::Elements, 0..count);
        self.0.keeps_version &= count == 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_numbers_round_trip_and_sort_in_numeric_order() {
        let edges = [0, 1, 255, 256, 65_535, 1 << 41, 1 << 56, u64::MAX];
        let pairs: Vec<_> = edges.iter().flat_map(|one| edges.map(|other| [*one, other])).collect();
        assert!(pairs.iter().map(|pair| pack(pair, b"")).is_sorted_by(|one, other| one < other));
        assert!(pairs.iter().all(|pair| unpack(&pack(pair, b"tail")) == (*pair, &b"tail"[..])));
        assert_eq!(&pack(&[0, 258], b"x")[..], b"\x00\x02\x01\x02x");
        assert_eq!(unpack(b"\x01\x07\xff").0, [7, 0, 0]);
    }
}
