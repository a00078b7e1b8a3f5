//! A *record*: a key with its value, version and expiry time. Snapshots and digests use this encoding:
//!
//! ```text
//! record = version u64 · expiry time u64 · key length u24 · type u8 · key · payload    (little-endian)
//! ```
//!
//! The payload of a string is its value, and the payload of a small collection is its packed elements. A large
//! collection has no payload: the record points to its tree instead. In the same way, the record of a very long
//! string points to its pages.
//!
//! In memory, a record has one of two layouts, and most short records are packed into the leaves of the tree. A
//! [`Record`] is a record in an allocation of its own, which the store may share with its forks and views. It is
//! changed in place only if it is not shared. All reading goes through a [`RecordRef`].
//!
//! * `record/short.rs`: the layout of a short record, with a smaller header.
//! * `record/long.rs`: the layout of a long record, which contains a ready-made reply to GET.
//! * `record/pages.rs`: very long strings, split into copy-on-write pages.
//! * `record/reference.rs`: reads, encodes and hashes a record.
//! * `record/incoming.rs`: builds a long record from the chunks of a snapshot.

mod incoming;
mod long;
mod pages;
mod reference;
mod short;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use core::ops::Range;

use triomphe::Arc;

pub(super) use self::incoming::IncomingRecord;
use self::long::LongRecord;
pub(super) use self::pages::Pages;
pub(super) use self::reference::RecordRef;
pub(super) use self::short::{Draft, Short, overwrite_meta};
use super::collection::Large;
use crate::internal::defrag::Pass;
use crate::internal::leaf::ZEROS;
use crate::kv::limits::{MAX_BULK_LEN, MAX_KEY, MAX_VALUE};

/// The size in bytes of the header that precedes a record's key in a snapshot.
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

const _: () = assert!(2 * LARGE <= ZEROS.len(), "a new short record is a copy of the zeros");

/// A record in an allocation of its own. Cloning it shares its bytes.
#[derive(Clone)]
pub(super) enum Record {
    /// A record in the [short] layout, without spare capacity.
    Short(Arc<[u8]>),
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
    /// Creates a record. The key and the payload must be within their size limits.
    pub(super) fn new(draft: Draft<'_>) -> Self {
        let Some(len) = draft.short_len() else { return Self::long(draft, 0) };
        let mut bytes = Arc::<[u8]>::from(&ZEROS[..len]);
        draft.write_short(Arc::get_mut(&mut bytes).expect("a new allocation has one owner"));
        Self::Short(bytes)
    }

    /// Creates the record of a large collection, whose elements are in the tree `large`.
    pub(super) fn of_large(meta: Meta, tag: u8, key: &[u8], large: Box<Large>) -> Self {
        let mut long = LongRecord::new([&header(meta, tag | TREE, key.len()), key], &[], 0);
        long.large = Some(large);
        Self::Long(Arc::new(long))
    }

    /// Creates the record of a long string whose value is in `pages`.
    pub(super) fn of_pages(meta: Meta, tag: u8, key: &[u8], pages: Pages) -> Self {
        Self::paged([&header(meta, tag, key.len()), key], pages)
    }

    fn long(Draft { meta, tag, key, payload }: Draft<'_>, spare: usize) -> Self {
        if payload.len() > MAX_VALUE {
            return Self::of_pages(meta, tag, key, Pages::of(payload));
        }
        Self::Long(Arc::new(LongRecord::new([&header(meta, tag, key.len()), key], payload, spare)))
    }

    fn paged(head: [&[u8]; 2], pages: Pages) -> Self {
        let mut long = LongRecord::new(head, &[], 0);
        long.pages = Some(Box::new(pages));
        Self::Long(Arc::new(long))
    }

    /// Decodes the untrusted bytes of a record in a snapshot. Returns `None` if the lengths of the header, the key
    /// or the value are invalid.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (header, body) = bytes.split_first_chunk::<HEADER>()?;
        let (key, payload) = body.split_at_checked(key_len(header))?;
        let draft = Draft { meta: read_meta(header), tag: header[HEADER - 1], key, payload };
        (key.len() <= MAX_KEY && payload.len() <= MAX_BULK_LEN).then(|| Self::new(draft))
    }

    #[inline]
    pub(super) fn as_ref(&self) -> RecordRef<'_> {
        match self {
            Self::Short(bytes) => RecordRef::Short(Short(bytes)),
            Self::Long(long) => RecordRef::Long(long),
        }
    }

    /// Returns the record's whole encoding in a snapshot.
    #[cfg(test)]
    pub(super) fn encoded(&self) -> alloc::vec::Vec<u8> {
        let mut out = alloc::vec::Vec::new();
        while self.as_ref().encode(out.len()..usize::MAX, &mut out) > 0 {}
        out
    }

    /// Returns the reference count: the number of tree leaves and replies that share this record.
    pub(super) fn owners(&self) -> usize {
        match self {
            Self::Short(bytes) => Arc::count(bytes),
            Self::Long(long) => Arc::count(long),
        }
    }

    /// Moves the large collection out of the record, so that the caller can edit it. Returns `None` if the
    /// record holds no large collection.
    pub(super) fn take_large(&mut self) -> Option<Box<Large>> {
        match self {
            Self::Long(long) if long.large.is_some() => Arc::make_mut(long).large.take(),
            Self::Long(_) | Self::Short(_) => None,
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

    /// Replaces the value and the metadata. Writes in place if the record is not shared and the length stays
    /// the same.
    pub(super) fn set_payload(&mut self, meta: Meta, payload: &[u8]) {
        if self.owners() == 1
            && self.as_ref().pages().is_none()
            && self.as_ref().payload().len() == payload.len()
        {
            self.payload_mut().copy_from_slice(payload);
            return self.set_meta(meta);
        }
        *self = Self::new(Draft { meta, payload, ..self.as_ref().draft() });
    }

    /// Replaces the version and the expiry time.
    pub(super) fn set_meta(&mut self, meta: Meta) {
        match self {
            Self::Long(long) => write_meta(Arc::make_mut(long).parts_mut().0, meta),
            Self::Short(bytes) => {
                if !Arc::get_mut(bytes).is_some_and(|bytes| overwrite_meta(bytes, meta)) {
                    *self = Self::new(Draft { meta, ..self.as_ref().draft() });
                }
            }
        }
    }

    /// Appends `tail` to the value. The new length must be within the limit.
    pub(super) fn append(&mut self, meta: Meta, tail: &[u8]) {
        if self.write_pages(meta, self.as_ref().payload_len(), tail) {
            return;
        }
        if let Self::Short(_) = self {
            let (old, len) = (self.as_ref().draft(), self.as_ref().len() + tail.len());
            *self = match len {
                ..GROWING_FROM => Self::new(Draft { meta, payload: &[old.payload, tail].concat(), ..old }),
                _ => Self::long(old, tail.len() + len / 4),
            };
            if len < GROWING_FROM {
                return;
            }
        }
        if let Self::Long(long) = self {
            Arc::make_mut(long).append(tail);
        }
        self.set_meta(meta);
    }

    /// Writes `part` into the value at the byte offset `at`. If `at` is past the end, the gap is filled with
    /// zeros. The new length must be within the limit.
    pub(super) fn patch(&mut self, meta: Meta, at: usize, part: &[u8]) {
        if self.write_pages(meta, at, part) {
            return;
        }
        let end = at + part.len();
        let missing = end.saturating_sub(self.as_ref().payload().len());
        if missing > 0 {
            self.append(meta, &alloc::vec![0; missing]);
        }
        if let Some(place) = self.payload_mut().get_mut(at..end) {
            place.copy_from_slice(part);
        }
        self.set_meta(meta);
    }

    /// Writes `part` at the offset `at` if the string is stored in pages, or is long enough to be converted to
    /// pages first. Returns false, without any change, for a shorter string.
    fn write_pages(&mut self, meta: Meta, at: usize, part: &[u8]) -> bool {
        if self.as_ref().pages().is_none() {
            let Draft { tag, key, payload, .. } = self.as_ref().draft();
            if payload.len().max(at + part.len()) < PAGED_FROM {
                return false;
            }
            *self = Self::of_pages(meta, tag, key, Pages::of(payload));
        }
        if let Self::Long(long) = self {
            Arc::make_mut(long).pages.iter_mut().for_each(|pages| pages.write(at, part));
        }
        self.set_meta(meta);
        true
    }

    /// Returns the payload for modification, after copying a shared record.
    fn payload_mut(&mut self) -> &mut [u8] {
        let len = self.as_ref().payload().len();
        match self {
            Self::Short(bytes) => {
                if !bytes.is_unique() {
                    *bytes = bytes[..].into();
                }
                let start = bytes.len() - len;
                Arc::get_mut(bytes).map(|bytes| &mut bytes[start..]).unwrap_or_default()
            }
            Self::Long(long) => Arc::make_mut(long).parts_mut().1,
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

    /// Returns the record's large collection for a change in place, unless the record is shared.
    pub(super) fn unshared_large(&mut self) -> Option<&mut Large> {
        match self {
            Self::Long(long) => Arc::get_mut(long)?.large.as_deref_mut(),
            Self::Short(_) => None,
        }
    }

    /// Shows the record's allocations to `pass`, and moves those that it selects. A shared record stays.
    pub(super) fn defragment(&mut self, pass: &mut Pass) {
        match self {
            Self::Short(bytes) if bytes.is_unique() => {
                pass.offer(
                    bytes,
                    |it| (it.as_ptr().addr(), size_of::<usize>() + it.len()),
                    |it| it[..].into(),
                );
            }
            Self::Short(_) => {}
            Self::Long(long) => LongRecord::defragment(long, pass),
        }
    }
}

/// Returns the header of a record in a snapshot.
#[inline]
fn header(meta: Meta, tag: u8, key_len: usize) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    write_meta(&mut header, meta);
    header[16..].copy_from_slice(&(key_len as u32 | u32::from(tag) << 24).to_le_bytes());
    header
}

fn key_len(header: &[u8]) -> usize {
    let word = header.get(16..).and_then(|b| b.first_chunk()).copied();
    word.map_or(0, |word| u32::from_le_bytes(word) as usize & 0xff_ffff)
}

#[inline]
fn read_meta(header: &[u8]) -> Meta {
    let word = |at: usize| header.get(at..).and_then(|b| b.first_chunk()).copied().unwrap_or_default();
    Meta { version: u64::from_le_bytes(word(0)), deadline: u64::from_le_bytes(word(8)) }
}

#[inline]
fn write_meta(header: &mut [u8], meta: Meta) {
    if let Some((version, rest)) = header.split_first_chunk_mut()
        && let Some((deadline, _)) = rest.split_first_chunk_mut()
    {
        *version = meta.version.to_le_bytes();
        *deadline = meta.deadline.to_le_bytes();
    }
}
