//! A key with its value, version and deadline, in one allocation.
//!
//! ```text
//! record = version u64 · deadline u64 · key length u24 · type u8 · key · payload    (little-endian)
//! ```
//!
//! The payload of a string is its value, and that of a small collection its elements. A large collection
//! has none: it hangs on the record, and so do the pages of a long string. A snapshot contains the same bytes. The state and its views
//! share records. A record is changed in place only if it is not shared.

mod long;
mod pages;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use triomphe::Arc;

use self::long::LongRecord;
pub(super) use self::pages::Pages;
use super::collection::Large;
use crate::checksum;
use crate::kv::limits::{MAX_BULK_LEN, MAX_KEY, MAX_VALUE};

/// Bytes before the key.
pub(super) const HEADER: usize = 20;

/// Set in the type of a large collection.
pub(super) const TREE: u8 = 0x10;

/// Longest record.
pub(super) const MAX_RECORD: usize = HEADER + MAX_KEY + MAX_BULK_LEN;

/// A string of so many bytes gets [`Pages`] when a part of it changes. One above [`MAX_VALUE`] always has them.
pub(in crate::kv) const PAGED_FROM: usize = 128 << 10;

/// From this many bytes on a record that APPEND touches has room to grow, so that a value that is built piece by piece
/// is not copied for every piece.
const GROWING_FROM: usize = 256;

/// From this many bytes on a new record is a [`LongRecord`], and GET shares a value instead of copying it.
const LARGE: usize = 4096;

/// The digest covers a record in blocks of so many bytes, so that a change at the end of a long value costs two blocks.
const DIGEST_BLOCK: usize = 1024;

/// All bytes of a record, however long.
pub(super) const ALL: Range<usize> = 0..usize::MAX;

/// A stored key. A clone shares the bytes.
#[derive(Clone)]
pub(super) enum Record {
    /// Short, without spare capacity.
    Exact(Arc<[u8]>),
    /// Long, or appended to: with room to grow. Also a large collection.
    Long(Arc<LongRecord>),
}

/// What a record holds besides its key and value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Meta {
    /// The index of the log entry that wrote it last.
    pub(super) version: u64,
    /// When it expires, in the form that `deadlines` describes. 0 is never.
    pub(super) deadline: u64,
}

impl Record {
    /// A record of a key and a value within their limits. `scratch` is overwritten.
    pub(super) fn new(meta: Meta, tag: u8, key: &[u8], value: &[u8], scratch: &mut Vec<u8>) -> Self {
        scratch.clear();
        write_head(scratch, meta, tag, key);
        if scratch.len() + value.len() >= LARGE {
            return Self::long(scratch, value, 0);
        }
        scratch.extend_from_slice(value);
        Self::Exact(Arc::from(scratch.as_slice()))
    }

    /// The record of a large collection.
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

    /// Takes its large collection, to change it.
    pub(super) fn take_large(&mut self) -> Option<Box<Large>> {
        match self {
            Self::Long(long) if long.large.is_some() => Arc::make_mut(long).large.take(),
            Self::Long(_) | Self::Exact(_) => None,
        }
    }

    /// Puts back what [`take_large`](Self::take_large) has taken.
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

    /// The record of a string that shares these pages.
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

    /// The length of the payload, or of its pages.
    pub(super) fn payload_len(&self) -> usize {
        self.pages().map_or(self.payload().len(), Pages::len)
    }

    /// Writes into a string if that is long, or becomes so. Returns whether it did.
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

    /// Copies untrusted bytes. Returns `None` if their lengths are not those of a record.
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

    /// The type of its value.
    #[inline]
    pub(super) fn tag(&self) -> u8 {
        self.front().get(HEADER - 1).copied().unwrap_or_default()
    }

    /// Its bytes as a snapshot has them, in two pieces, but without pages.
    pub(super) fn chunks(&self) -> [&[u8]; 2] {
        match self {
            Self::Exact(bytes) => [bytes, &[]],
            Self::Long(long) => [long.head(), long.value()],
        }
    }

    /// Its length in a snapshot.
    pub(super) fn len(&self) -> usize {
        let [front, back] = self.chunks();
        front.len() + self.pages().map_or(back.len(), Pages::len)
    }

    /// The first piece, which has header and key.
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

    /// The value as a bulk string, if sharing it is cheaper than copying it.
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

    /// How many trees and replies share it.
    pub(super) fn owners(&self) -> usize {
        match self {
            Self::Exact(bytes) => Arc::count(bytes),
            Self::Long(long) => Arc::count(long),
        }
    }

    /// Loads its first bytes into the processor's cache.
    pub(super) fn prefetch(&self) -> u8 {
        const LINE: usize = 64;
        self.front().iter().step_by(LINE).take(4).fold(0, |sum, byte| sum ^ byte)
    }

    /// Replaces the value: in place if the record is not shared and the length stays.
    pub(super) fn set_payload(&mut self, meta: Meta, value: &[u8], scratch: &mut Vec<u8>) {
        match self.unshared() {
            Some((head, old)) if old.len() == value.len() => {
                old.copy_from_slice(value);
                write_meta(head, meta);
            }
            Some(_) | None => *self = Self::new(meta, self.tag(), self.key(), value, scratch),
        }
    }

    /// Replaces version and deadline: in place if the record is not shared.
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

    /// Writes `part` into the value at byte `at`, and fills a gap before it with zeros. The new length must
    /// be within the limit.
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

    /// Where in its [`chunks`](Self::pieces) the value begins.
    pub(super) fn payload_start(&self) -> usize {
        HEADER + key_len(self.front())
    }

    /// The part of the digest that depends on the `changed` bytes: the first block, which has the version,
    /// and every block that contains one of them. For [`ALL`] it is the whole digest.
    ///
    /// The digest of a record is the wrapping sum of its blocks' hashes, each keyed by `seed`, the key's own hash and
    /// the block's number. A large collection always gives its whole digest.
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

    /// These bytes of its [`chunks`](Self::pieces), as far as they exist. Of pages it returns at most two.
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

    /// The whole digest, if it was [cached](Self::cache_digest) since the record was changed.
    pub(super) fn cached_digest(&self) -> Option<u128> {
        match self {
            Self::Long(long) if long.digest != 0 => Some(long.digest),
            Self::Long(_) | Self::Exact(_) => None,
        }
    }

    /// Caches the whole digest, if the record is long and not shared.
    pub(super) fn cache_digest(&mut self, digest: u128) {
        if let Self::Long(long) = self
            && let Some(long) = Arc::get_mut(long)
        {
            long.digest = digest;
        }
    }

    /// The header with the key, and the value, if the record is not shared.
    fn unshared(&mut self) -> Option<(&mut [u8], &mut [u8])> {
        match self {
            Self::Exact(bytes) => Arc::get_mut(bytes).map(parts_mut),
            Self::Long(long) => Arc::get_mut(long).filter(|it| it.pages.is_none()).map(LongRecord::parts_mut),
        }
    }

    /// Like [`unshared`](Self::unshared), but copies a shared record first.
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
    fn a_record_is_two_words() {
        assert_eq!(size_of::<Record>(), 16);
    }

    #[test]
    fn parts_come_back_whatever_the_lengths() {
        for (key, value) in [(0, 0), (0, 5), (5, 0), (16, 100), (300, 1), (10, 5000), (MAX_KEY, MAX_VALUE)] {
            let (key, value) = (vec![b'k'; key], vec![b'v'; value]);
            let record = Record::new(meta(7), 0, &key, &value, &mut Vec::new());
            assert_eq!((record.key(), record.payload(), record.meta()), (&key[..], &value[..], meta(7)));
            let again = Record::from_bytes(&record.chunks().concat()).unwrap();
            assert_eq!(again.chunks().concat(), record.chunks().concat());
        }
    }

    #[test]
    fn bytes_that_are_no_record_are_refused() {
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
    fn a_value_of_the_same_length_stays_where_it_is() {
        for len in [1, 10, 5000] {
            let mut record = Record::new(meta(1), 0, b"k", &vec![b'a'; len], &mut Vec::new());
            let place = record.front().as_ptr();
            record.set_payload(meta(2), &vec![b'b'; len], &mut Vec::new());
            assert_eq!(record.front().as_ptr(), place);
            assert_eq!((record.key(), record.meta()), (&b"k"[..], meta(2)));
        }
    }

    #[test]
    fn appending_piece_by_piece_copies_rarely() {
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
    fn a_cached_digest_is_that_of_the_bytes_until_they_change() {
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
    fn a_digest_from_somewhere_on_is_what_an_append_changes() {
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
    fn the_digest_does_not_depend_on_where_the_pieces_meet() {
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
    fn a_shared_reply_is_the_value_at_the_time_of_the_read() {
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
