//! A *record*: a key with its value, version and expiry time, stored in one allocation.
//!
//! ```text
//! record = version u64 · expiry time u64 · key length u24 · type u8 · key · payload    (little-endian)
//! ```
//!
//! The payload of a string is its value, and the payload of a small collection is its packed elements. A large
//! collection has no payload: the record points to its tree instead. In the same way, the record of a very long
//! string points to its pages. A snapshot contains the same bytes as the record.
//!
//! The store shares records with its forks and views. A record is changed in place only if it is not shared,
//! and is copied otherwise.
//!
//! * `record/incoming.rs`: builds a long record from the chunks of a snapshot.
//! * `record/long.rs`: the layout of a long record, which contains a ready-made reply to GET.
//! * `record/pages.rs`: very long strings, split into copy-on-write pages.

mod incoming;
mod long;
mod pages;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use triomphe::Arc;

pub(super) use self::incoming::IncomingRecord;
use self::long::LongRecord;
pub(super) use self::pages::Pages;
use super::collection::Large;
use crate::checksum;
use crate::kv::limits::{MAX_BULK_LEN, MAX_KEY, MAX_VALUE};

/// The size of a record's header, which precedes the key, in bytes.
pub(super) const HEADER: usize = 20;

/// The flag in a record's type byte that marks a large collection, whose elements are in a separate tree.
pub(super) const TREE: u8 = 0x10;

/// The maximum size of a record, in bytes.
pub(super) const MAX_RECORD: usize = HEADER + MAX_KEY + MAX_BULK_LEN;

/// A string of at least this many bytes is converted to [`Pages`] when a part of it is changed. A string above
/// [`MAX_VALUE`] is always stored in pages.
pub(in crate::kv) const PAGED_FROM: usize = 128 << 10;

/// The record size in bytes from which APPEND reserves spare capacity, so that a value that is built by many
/// appends is not copied on each of them.
const GROWING_FROM: usize = 256;

/// The size in bytes from which a new record is a [`LongRecord`], and from which GET shares a value instead of
/// copying it.
const LARGE: usize = 4096;

/// The size of the blocks in which a record is hashed for the digest, in bytes. A change at the end of a long
/// value then rehashes only two blocks: the header's block and the last block.
const DIGEST_BLOCK: usize = 1024;

/// The byte range that covers a whole record of any length.
pub(super) const ALL: Range<usize> = 0..usize::MAX;

/// A stored key with its value and metadata. Cloning a record shares its bytes.
#[derive(Clone)]
pub(super) enum Record {
    /// A short record, allocated without spare capacity.
    Exact(Arc<[u8]>),
    /// A record that is long or has been appended to, and may have spare capacity. Large collections also use
    /// this variant.
    Long(Arc<LongRecord>),
}

/// The metadata of a record: its version and its expiry time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Meta {
    /// The index of the log entry that last wrote the key.
    pub(super) version: u64,
    /// The key's expiry time, encoded as the module `deadlines` describes. 0 means that the key never expires.
    pub(super) deadline: u64,
}

impl Record {
    /// Creates a record. `key` and `value` must be within their size limits. The buffer `scratch` is
    /// overwritten.
    pub(super) fn new(meta: Meta, tag: u8, key: &[u8], value: &[u8], scratch: &mut Vec<u8>) -> Self {
        scratch.clear();
        write_head(scratch, meta, tag, key);
        if scratch.len() + value.len() >= LARGE {
            return Self::long(scratch, value, 0);
        }
        scratch.extend_from_slice(value);
        Self::Exact(Arc::from(scratch.as_slice()))
    }

    /// Creates the record of a large collection, whose elements are in the tree `large`.
    pub(super) fn of_large(meta: Meta, tag: u8, key: &[u8], large: Box<Large>) -> Self {
        let mut head = Vec::new();
        write_head(&mut head, meta, tag | TREE, key);
        let mut long = LongRecord::new(&head, &[], 0);
        long.large = Some(large);
        Self::Long(Arc::new(long))
    }

    #[inline]
    pub(super) fn large(&self) -> Option<&Large> {
        match self {
            Self::Exact(_) => None,
            Self::Long(long) => long.large.as_deref(),
        }
    }

    /// Moves the large collection out of the record, so that the caller can edit it. Returns `None` if the
    /// record holds no large collection.
    pub(super) fn take_large(&mut self) -> Option<Box<Large>> {
        match self {
            Self::Long(long) if long.large.is_some() => Arc::make_mut(long).large.take(),
            Self::Long(_) | Self::Exact(_) => None,
        }
    }

    /// Puts back the collection that [`take_large`](Self::take_large) moved out, and sets the record's
    /// metadata.
    pub(super) fn return_large(&mut self, meta: Meta, large: Box<Large>) {
        if let Self::Long(long) = self {
            let long = Arc::make_mut(long);
            write_meta(long.parts_mut().0, meta);
            long.large = Some(large);
        }
    }

    fn long(head: &[u8], value: &[u8], spare: usize) -> Self {
        if value.len() > MAX_VALUE {
            return Self::paged(head, Pages::of(value));
        }
        Self::Long(Arc::new(LongRecord::new(head, value, spare)))
    }

    fn paged(head: &[u8], pages: Pages) -> Self {
        let mut long = LongRecord::new(head, &[], 0);
        long.pages = Some(Box::new(pages));
        Self::Long(Arc::new(long))
    }

    /// Creates the record of a long string whose value shares `pages`.
    pub(super) fn of_pages(meta: Meta, tag: u8, key: &[u8], pages: &Pages) -> Self {
        let mut head = Vec::new();
        write_head(&mut head, meta, tag, key);
        Self::paged(&head, pages.clone())
    }

    #[inline]
    pub(super) fn pages(&self) -> Option<&Pages> {
        match self {
            Self::Exact(_) => None,
            Self::Long(long) => long.pages.as_deref(),
        }
    }

    /// Returns the length of the payload in bytes. For a string that is stored in pages, returns the length of
    /// the string.
    pub(super) fn payload_len(&self) -> usize {
        self.pages().map_or(self.payload().len(), Pages::len)
    }

    /// Writes `part` at the offset `at` if the string is stored in pages, or is long enough to be converted to
    /// pages first. Returns false, without any change, for a shorter string.
    fn write_pages(&mut self, meta: Meta, at: usize, part: &[u8]) -> bool {
        if self.pages().is_none() {
            if self.payload().len().max(at + part.len()) < PAGED_FROM {
                return false;
            }
            *self = Self::paged(&self.front()[..self.payload_start()], Pages::of(self.payload()));
        }
        if let Self::Long(long) = self {
            Arc::make_mut(long).pages.iter_mut().for_each(|pages| pages.write(at, part));
        }
        self.set_meta(meta);
        true
    }

    /// Creates a record by copying untrusted bytes. Returns `None` if the lengths of the header, the key or the
    /// value are invalid.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let value =
            bytes.len().checked_sub(HEADER)?.checked_sub(key_len(bytes)).filter(|&n| n <= MAX_BULK_LEN);
        value.filter(|_| key_len(bytes) <= MAX_KEY)?;
        if bytes.len() >= LARGE {
            let (head, value) = bytes.split_at_checked(HEADER + key_len(bytes))?;
            return Some(Self::long(head, value, 0));
        }
        Some(Self::Exact(Arc::from(bytes)))
    }

    /// Returns the type byte of the record, which says whether the value is a string, a list, and so on.
    #[inline]
    pub(super) fn tag(&self) -> u8 {
        self.front().get(HEADER - 1).copied().unwrap_or_default()
    }

    /// Returns the record's bytes as they appear in a snapshot, as two slices to be concatenated. The pages of
    /// a very long string are not included.
    pub(super) fn chunks(&self) -> [&[u8]; 2] {
        match self {
            Self::Exact(bytes) => [bytes, &[]],
            Self::Long(long) => [long.head(), long.value()],
        }
    }

    /// Returns the length of the record in a snapshot, in bytes.
    pub(super) fn len(&self) -> usize {
        let [front, back] = self.chunks();
        front.len() + self.pages().map_or(back.len(), Pages::len)
    }

    /// Returns the first slice of the record's bytes, which contains at least the header and the key.
    fn front(&self) -> &[u8] {
        match self {
            Self::Exact(bytes) => bytes,
            Self::Long(long) => long.head(),
        }
    }

    pub(super) fn key(&self) -> &[u8] {
        let bytes = self.front();
        bytes.get(HEADER..HEADER + key_len(bytes)).unwrap_or_default()
    }

    pub(super) fn payload(&self) -> &[u8] {
        match self {
            Self::Exact(bytes) => bytes.get(HEADER + key_len(bytes)..).unwrap_or_default(),
            Self::Long(long) => long.value(),
        }
    }

    /// Returns the value as a RESP bulk string that shares the record's memory. Returns `None` unless the value
    /// is so long that sharing is cheaper than copying.
    pub(super) fn shared_reply(&self) -> Option<Bytes> {
        match self {
            Self::Long(long) if long.value().len() >= LARGE => Some(LongRecord::reply(long)),
            Self::Long(_) | Self::Exact(_) => None,
        }
    }

    pub(super) fn meta(&self) -> Meta {
        let word = |at: usize| self.front().get(at..).and_then(|b| b.first_chunk()).copied();
        Meta {
            version: u64::from_le_bytes(word(0).unwrap_or_default()),
            deadline: u64::from_le_bytes(word(8).unwrap_or_default()),
        }
    }

    /// Returns the reference count: the number of tree leaves and replies that share this record.
    pub(super) fn owners(&self) -> usize {
        match self {
            Self::Exact(bytes) => Arc::count(bytes),
            Self::Long(long) => Arc::count(long),
        }
    }

    /// Loads the first bytes of the record into the CPU cache.
    pub(super) fn prefetch(&self) -> u8 {
        const LINE: usize = 64;
        self.front().iter().step_by(LINE).take(4).fold(0, |sum, byte| sum ^ byte)
    }

    /// Replaces the value and the metadata. Writes in place if the record is not shared and the length stays
    /// the same.
    pub(super) fn set_payload(&mut self, meta: Meta, value: &[u8], scratch: &mut Vec<u8>) {
        match self.unshared() {
            Some((head, old)) if old.len() == value.len() => {
                old.copy_from_slice(value);
                write_meta(head, meta);
            }
            Some(_) | None => *self = Self::new(meta, self.tag(), self.key(), value, scratch),
        }
    }

    /// Replaces the version and the expiry time. Writes in place if the record is not shared.
    pub(super) fn set_meta(&mut self, meta: Meta) {
        write_meta(self.owned().0, meta);
    }

    /// Appends `tail` to the value. The new length must be within the limit.
    pub(super) fn append(&mut self, meta: Meta, tail: &[u8], scratch: &mut Vec<u8>) {
        if self.write_pages(meta, self.payload_len(), tail) {
            return;
        }
        let len = self.len() + tail.len();
        if matches!(self, Self::Exact(_)) && len >= GROWING_FROM {
            let head = self.front().get(..self.payload_start()).unwrap_or_default();
            *self = Self::long(head, self.payload(), tail.len() + len / 4);
        }
        match self {
            Self::Long(long) => Arc::make_mut(long).append(tail),
            Self::Exact(bytes) => {
                scratch.clear();
                scratch.extend_from_slice(bytes);
                scratch.extend_from_slice(tail);
                *bytes = Arc::from(scratch.as_slice());
            }
        }
        self.set_meta(meta);
    }

    /// Writes `part` into the value at the byte offset `at`. If `at` is past the end, the gap is filled with
    /// zeros. The new length must be within the limit.
    pub(super) fn patch(&mut self, meta: Meta, at: usize, part: &[u8], scratch: &mut Vec<u8>) {
        if self.write_pages(meta, at, part) {
            return;
        }
        let end = at + part.len();
        let missing = end.saturating_sub(self.payload().len());
        if missing > 0 {
            self.append(meta, &alloc::vec![0; missing], scratch);
        }
        let (head, value) = self.owned();
        if let Some(place) = value.get_mut(at..end) {
            place.copy_from_slice(part);
        }
        write_meta(head, meta);
    }

    /// Returns the offset at which the value begins in the concatenated [`chunks`](Self::chunks), which is the
    /// length of the header and the key.
    pub(super) fn payload_start(&self) -> usize {
        HEADER + key_len(self.front())
    }

    /// Returns the part of the record's digest that depends on the bytes in `changed`. That part covers the
    /// first block, which has the version, and every block that overlaps `changed`. With [`ALL`], the result is
    /// the whole digest.
    ///
    /// The digest of a record is the wrapping sum of the hashes of its blocks. Each hash is keyed by `seed`,
    /// the key's own hash and the block's number. A caller can therefore update the digest by subtracting this
    /// value before a change, and adding it afterwards. For a large collection, the result is always the whole
    /// digest.
    #[inline]
    pub(super) fn block_digest(&self, seed: u64, key_hash: u64, changed: Range<usize>) -> u128 {
        match self {
            Self::Exact(bytes) if bytes.len() <= DIGEST_BLOCK => checksum::wide(bytes, seed ^ key_hash),
            Self::Exact(_) | Self::Long(_) => self.long_digest(seed, key_hash, changed),
        }
    }

    #[inline(never)]
    fn long_digest(&self, seed: u64, key_hash: u64, changed: Range<usize>) -> u128 {
        if let Some(large) = self.large() {
            return large.digest(self.meta(), self.tag(), seed ^ key_hash);
        }
        let first = (changed.start / DIGEST_BLOCK).max(1);
        let end = changed.end.min(self.len()).div_ceil(DIGEST_BLOCK);
        let hash = |number: usize| {
            let key = seed ^ key_hash.wrapping_add((number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            match self.range(number * DIGEST_BLOCK..(number + 1) * DIGEST_BLOCK) {
                [block, []] | [[], block] => checksum::wide(block, key),
                both => checksum::wide(&both.concat(), key),
            }
        };
        (first..end).fold(hash(0), |sum, number| sum.wrapping_add(hash(number)))
    }

    /// Returns a byte range of the record's [`chunks`](Self::chunks) as two slices, cut off at the end of the
    /// record. For a string that is stored in pages, the slices cover at most two pages, and may end before the
    /// range does.
    pub(super) fn range(&self, Range { start, end }: Range<usize>) -> [&[u8]; 2] {
        let [front, back] = self.chunks();
        if let Some(pages) = self.pages() {
            let chunk = |at: usize| match at.checked_sub(front.len()) {
                Some(at) => pages.chunk(at..end.saturating_sub(front.len())),
                None => &front[at..end.clamp(at, front.len())],
            };
            let first = chunk(start);
            return [first, chunk(start + first.len())];
        }
        let in_back = start.saturating_sub(front.len())..end.saturating_sub(front.len()).min(back.len());
        [front.get(start..end.min(front.len())).unwrap_or_default(), back.get(in_back).unwrap_or_default()]
    }

    /// Returns the record's whole digest, if it has been [cached](Self::cache_digest) since the last change.
    pub(super) fn cached_digest(&self) -> Option<u128> {
        match self {
            Self::Long(long) if long.digest != 0 => Some(long.digest),
            Self::Long(_) | Self::Exact(_) => None,
        }
    }

    /// Caches the record's whole digest. Does nothing if the record is short or shared.
    pub(super) fn cache_digest(&mut self, digest: u128) {
        if let Self::Long(long) = self
            && let Some(long) = Arc::get_mut(long)
        {
            long.digest = digest;
        }
    }

    /// Returns mutable slices of the header with the key, and of the value. Returns `None` if the record is
    /// shared or its value is stored in pages.
    fn unshared(&mut self) -> Option<(&mut [u8], &mut [u8])> {
        match self {
            Self::Exact(bytes) => Arc::get_mut(bytes).map(parts_mut),
            Self::Long(long) => Arc::get_mut(long).filter(|it| it.pages.is_none()).map(LongRecord::parts_mut),
        }
    }

    /// Like [`unshared`](Self::unshared), but always succeeds, because it first copies a shared record.
    fn owned(&mut self) -> (&mut [u8], &mut [u8]) {
        match self {
            Self::Exact(bytes) => {
                if !bytes.is_unique() {
                    *bytes = bytes[..].into();
                }
                Arc::get_mut(bytes).map(parts_mut).unwrap_or_default()
            }
            Self::Long(long) => Arc::make_mut(long).parts_mut(),
        }
    }
}

fn parts_mut(record: &mut [u8]) -> (&mut [u8], &mut [u8]) {
    record.split_at_mut_checked(HEADER + key_len(record)).unwrap_or_default()
}

fn key_len(record: &[u8]) -> usize {
    let word = record.get(16..).and_then(|b| b.first_chunk()).copied();
    word.map_or(0, |word| u32::from_le_bytes(word) as usize & 0xff_ffff)
}

fn write_head(out: &mut Vec<u8>, meta: Meta, tag: u8, key: &[u8]) {
    out.extend_from_slice(&meta.version.to_le_bytes());
    out.extend_from_slice(&meta.deadline.to_le_bytes());
    out.extend_from_slice(&(key.len() as u32 | u32::from(tag) << 24).to_le_bytes());
    out.extend_from_slice(key);
}

fn write_meta(record: &mut [u8], meta: Meta) {
    if let Some((version, rest)) = record.split_first_chunk_mut()
        && let Some((deadline, _)) = rest.split_first_chunk_mut()
    {
        *version = meta.version.to_le_bytes();
        *deadline = meta.deadline.to_le_bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta(version: u64) -> Meta {
        Meta { version, deadline: version * 10 }
    }

    #[test]
    fn record_handle_takes_16_bytes() {
        assert_eq!(size_of::<Record>(), 16);
    }

    #[test]
    fn record_round_trips_keys_and_values_of_any_length() {
        for (key, value) in [(0, 0), (0, 5), (5, 0), (16, 100), (300, 1), (10, 5000), (MAX_KEY, MAX_VALUE)] {
            let (key, value) = (vec![b'k'; key], vec![b'v'; value]);
            let record = Record::new(meta(7), 0, &key, &value, &mut Vec::new());
            assert_eq!((record.key(), record.payload(), record.meta()), (&key[..], &value[..], meta(7)));
            let again = Record::from_bytes(&record.chunks().concat()).unwrap();
            assert_eq!(again.chunks().concat(), record.chunks().concat());
        }
    }

    #[test]
    fn from_bytes_rejects_truncated_records_and_oversized_keys() {
        let good = Record::new(meta(1), 0, b"key", b"", &mut Vec::new()).chunks().concat();
        assert!(Record::from_bytes(&good).is_some());
        assert!(Record::from_bytes(&good[..good.len() - 1]).is_none());
        assert!(Record::from_bytes(&good[..HEADER - 1]).is_none());
        assert!(Record::from_bytes(&[]).is_none());
        let long_key = Record::new(meta(1), 0, &vec![0; MAX_KEY + 1], b"", &mut Vec::new());
        assert!(Record::from_bytes(&long_key.chunks().concat()).is_none());
    }

    #[test]
    fn a_shared_record_is_never_changed_in_place() {
        for len in [10, 5000] {
            let mut record = Record::new(meta(1), 0, b"k", &vec![b'a'; len], &mut Vec::new());
            let shared = record.clone();
            record.set_payload(meta(2), &vec![b'b'; len], &mut Vec::new());
            record.append(meta(3), b"c", &mut Vec::new());
            assert_eq!((shared.payload(), shared.meta()), (&vec![b'a'; len][..], meta(1)));
            assert_eq!((record.payload().len(), record.meta()), (len + 1, meta(3)));
        }
    }

    #[test]
    fn value_of_the_same_length_is_overwritten_in_place() {
        for len in [1, 10, 5000] {
            let mut record = Record::new(meta(1), 0, b"k", &vec![b'a'; len], &mut Vec::new());
            let place = record.front().as_ptr();
            record.set_payload(meta(2), &vec![b'b'; len], &mut Vec::new());
            assert_eq!(record.front().as_ptr(), place);
            assert_eq!((record.key(), record.meta()), (&b"k"[..], meta(2)));
        }
    }

    #[test]
    fn repeated_appends_rarely_reallocate_the_record() {
        let mut record = Record::new(meta(1), 0, b"k", b"", &mut Vec::new());
        let mut moved = 0;
        for i in 0..100_000_u32 {
            let place = record.front().as_ptr();
            record.append(meta(1), &i.to_le_bytes(), &mut Vec::new());
            moved += usize::from(i > 100 && place != record.front().as_ptr());
        }
        assert_eq!(record.payload_len(), 400_000);
        assert!(moved < 50, "{moved}");
    }

    #[test]
    fn changing_a_record_invalidates_its_cached_digest() {
        let changes: [fn(&mut Record); 4] = [
            |record| record.set_payload(meta(2), &vec![b'b'; 5000], &mut Vec::new()),
            |record| record.set_meta(meta(2)),
            |record| record.append(meta(2), b"tail", &mut Vec::new()),
            |record| record.patch(meta(2), 9, b"part", &mut Vec::new()),
        ];
        for change in changes {
            let mut record = Record::new(meta(1), 0, b"k", &vec![b'a'; 5000], &mut Vec::new());
            assert_eq!(record.cached_digest(), None);
            record.cache_digest(7);
            let shared = record.clone();
            change(&mut record);
            assert_eq!((record.cached_digest(), shared.cached_digest()), (None, Some(7)));
            drop(shared);
            record.cache_digest(8);
            change(&mut record);
            assert_eq!(record.cached_digest(), None);
        }
        let mut short = Record::new(meta(1), 0, b"k", b"v", &mut Vec::new());
        short.cache_digest(7);
        assert_eq!(short.cached_digest(), None, "it costs less to compute than to keep");
    }

    #[test]
    fn incremental_digest_after_append_equals_the_full_digest() {
        for len in [0, 1, 4000, 4075, 4076, 4096, 10_000, 12_267] {
            let mut record = Record::new(meta(1), 0, b"k", &vec![b'a'; len], &mut Vec::new());
            let (whole, from) = (record.block_digest(5, 6, ALL), record.len());
            let before = record.block_digest(5, 6, from..usize::MAX);
            record.append(meta(2), b"tail", &mut Vec::new());
            let after = whole.wrapping_sub(before).wrapping_add(record.block_digest(5, 6, from..usize::MAX));
            assert_eq!(after, record.block_digest(5, 6, ALL), "{len}");
            assert_ne!(after, whole);
        }
    }

    #[test]
    fn short_and_long_record_layouts_have_the_same_digest() {
        for key in [0, 16, DIGEST_BLOCK - HEADER - 1, DIGEST_BLOCK - HEADER, 1_500, 5_000] {
            for value in [0, 1, 1_024, 5_000] {
                let bytes = |len| (0..len).map(|i| (i % 251) as u8).collect::<Vec<_>>();
                let whole =
                    Record::new(meta(1), 0, &bytes(key), &bytes(value), &mut Vec::new()).chunks().concat();
                let long = Record::long(&whole[..HEADER + key], &whole[HEADER + key..], 0);
                assert_eq!(
                    long.block_digest(5, 6, ALL),
                    Record::Exact(whole.into()).block_digest(5, 6, ALL),
                    "{key} {value}"
                );
            }
        }
    }

    #[test]
    fn zero_copy_get_reply_is_unaffected_by_later_writes() {
        let changes: [fn(&mut Record); 4] = [
            |record| record.set_payload(meta(2), &[b'b'; 9_999], &mut Vec::new()),
            |record| record.append(meta(2), b"a fifth digit", &mut Vec::new()),
            |record| record.patch(meta(2), 9, b"part", &mut Vec::new()),
            |record| record.patch(meta(2), 100_000, b"part", &mut Vec::new()),
        ];
        let bulk = |value: &[u8]| [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat();
        for change in changes {
            let mut record = Record::new(meta(1), 0, b"k", &[b'a'; 9_999], &mut Vec::new());
            let before = record.shared_reply().unwrap();
            assert_eq!(before[7..].as_ptr(), record.payload().as_ptr());
            change(&mut record);
            assert_eq!(before, bulk(&[b'a'; 9_999]));
            assert_eq!(record.shared_reply().unwrap(), bulk(record.payload()));
        }
    }
}
