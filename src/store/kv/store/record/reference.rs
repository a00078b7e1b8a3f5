//! Reads a record, wherever it is stored: its parts, its bytes in a snapshot, and its digest.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use triomphe::Arc;

use super::long::LongRecord;
use super::short::{Draft, Short};
use super::{DIGEST_BLOCK, HEADER, LARGE, Meta, Pages, Record, header, key_len, read_meta};
use crate::internal::checksum;
use crate::kv::store::collection::Large;

/// A borrowed record, which lies in a leaf of the tree or in an allocation of its own.
#[derive(Clone, Copy)]
pub(in crate::kv::store) enum RecordRef<'a> {
    Short(Short<'a>),
    Long(&'a Arc<LongRecord>),
}

impl<'a> RecordRef<'a> {
    /// Returns a record that outlives later writes. A short record is copied, and a long record is shared. To keep
    /// many records, use [`Held`](crate::kv::store::tree::Held) instead.
    pub(in crate::kv::store) fn to_record(self) -> Record {
        match self {
            Self::Short(short) => Record::Short(Arc::from(short.0)),
            Self::Long(long) => Record::Long(Arc::clone(long)),
        }
    }

    #[inline]
    fn long(self) -> Option<&'a LongRecord> {
        match self {
            Self::Short(_) => None,
            Self::Long(long) => Some(long),
        }
    }

    #[inline]
    pub(in crate::kv::store) fn large(self) -> Option<&'a Large> {
        self.long()?.large.as_deref()
    }

    #[inline]
    pub(in crate::kv::store) fn pages(self) -> Option<&'a Pages> {
        self.long()?.pages.as_deref()
    }

    /// Returns the type byte of the record, which says whether the value is a string, a list, and so on.
    #[inline]
    pub(in crate::kv::store) fn tag(self) -> u8 {
        match self {
            Self::Short(short) => short.tag(),
            Self::Long(long) => long.head().get(HEADER - 1).copied().unwrap_or_default(),
        }
    }

    #[inline]
    pub(in crate::kv::store) fn meta(self) -> Meta {
        match self {
            Self::Short(short) => short.meta(),
            Self::Long(long) => read_meta(long.head()),
        }
    }

    #[inline]
    pub(in crate::kv::store) fn key(self) -> &'a [u8] {
        match self {
            Self::Short(short) => short.body().get(..short.key_len()),
            Self::Long(long) => long.head().get(HEADER..HEADER + key_len(long.head())),
        }
        .unwrap_or_default()
    }

    #[inline]
    pub(in crate::kv::store) fn payload(self) -> &'a [u8] {
        match self {
            Self::Short(short) => short.body().get(short.key_len()..).unwrap_or_default(),
            Self::Long(long) => long.value(),
        }
    }

    /// Returns the parts of the record. The payload is empty if the value is stored in pages or in a tree.
    pub(in crate::kv::store) fn draft(self) -> Draft<'a> {
        Draft { meta: self.meta(), tag: self.tag(), key: self.key(), payload: self.payload() }
    }

    /// Returns the length of the payload in bytes. For a string that is stored in pages, returns the length of
    /// the string.
    pub(in crate::kv::store) fn payload_len(self) -> usize {
        self.pages().map_or(self.payload().len(), Pages::len)
    }

    /// Returns the offset at which the payload begins when the record is written to a snapshot.
    pub(in crate::kv::store) fn payload_start(self) -> usize {
        HEADER + self.key().len()
    }

    /// Returns the length of the record in a snapshot, in bytes.
    #[inline]
    pub(in crate::kv::store) fn len(self) -> usize {
        match self {
            Self::Short(short) => HEADER + short.body().len(),
            Self::Long(long) => long.head().len() + self.payload_len(),
        }
    }

    /// Returns the value as a RESP bulk string that shares the record's memory. Returns `None` unless the value
    /// is so long that sharing is cheaper than copying.
    pub(in crate::kv::store) fn shared_reply(self) -> Option<Bytes> {
        match self {
            Self::Long(long) if long.value().len() >= LARGE => Some(LongRecord::reply(long)),
            Self::Long(_) | Self::Short(_) => None,
        }
    }

    /// Returns the first bytes of the record in memory, which a prefetch should load.
    #[inline]
    pub(in crate::kv::store) fn front(self) -> &'a [u8] {
        match self {
            Self::Short(short) => &short.0[..short.0.len().min(256)],
            Self::Long(long) => &long.head()[..HEADER],
        }
    }

    /// Appends a byte range of the record's encoding in a snapshot to `out`, and returns the number of appended
    /// bytes. The range is cut off at the end of the record. Of a string that is stored in pages, one call appends
    /// at most two pages.
    #[inline]
    pub(in crate::kv::store) fn encode(self, range: Range<usize>, out: &mut Vec<u8>) -> usize {
        let before = out.len();
        match self {
            Self::Short(short) if range.start == 0 && range.end >= self.len() => {
                out.extend_from_slice(&header_of(short));
                out.extend_from_slice(short.body());
            }
            Self::Short(_) | Self::Long(_) => self.with_range(range, |parts| {
                parts.into_iter().for_each(|part| out.extend_from_slice(part));
            }),
        }
        out.len() - before
    }

    /// Calls `read` with a byte range of the record's encoding in a snapshot, as two slices to be concatenated.
    fn with_range<R>(self, Range { start, end }: Range<usize>, read: impl FnOnce([&[u8]; 2]) -> R) -> R {
        let header;
        let (front, back) = match self {
            Self::Short(short) => {
                header = header_of(short);
                (&header[..], short.body())
            }
            Self::Long(long) => (long.head(), long.value()),
        };
        if let Some(pages) = self.pages() {
            let chunk = |at: usize| match at.checked_sub(front.len()) {
                Some(at) => pages.chunk(at..end.saturating_sub(front.len())),
                None => &front[at..end.clamp(at, front.len())],
            };
            let first = chunk(start);
            return read([first, chunk(start + first.len())]);
        }
        let in_back = start.saturating_sub(front.len())..end.saturating_sub(front.len()).min(back.len());
        read([
            front.get(start..end.min(front.len())).unwrap_or_default(),
            back.get(in_back).unwrap_or_default(),
        ])
    }

    /// Returns the part of the record's digest that depends on the bytes in `changed`. That part covers the
    /// first block, which has the version, and every block that overlaps `changed`. With [`ALL`](super::ALL), the
    /// result is the whole digest.
    ///
    /// The digest of a record is the wrapping sum of the hashes of the blocks of its encoding in a snapshot. Each
    /// hash is keyed by `seed`, the key's own hash and the block's number. A caller can therefore update the digest
    /// by subtracting this value before a change, and adding it afterwards. For a large collection, the result is
    /// always the whole digest.
    pub(in crate::kv::store) fn block_digest(self, seed: u64, key_hash: u64, changed: Range<usize>) -> u128 {
        // Most records are much shorter than a block, and clearing a whole block would double their cost.
        const USUAL: usize = 192;
        match self {
            Self::Short(short) if self.len() <= USUAL => {
                hash_joined::<USUAL>([&header_of(short), short.body()], seed ^ key_hash)
            }
            Self::Short(_) | Self::Long(_) => self.long_digest(seed, key_hash, changed),
        }
    }

    #[inline(never)]
    fn long_digest(self, seed: u64, key_hash: u64, changed: Range<usize>) -> u128 {
        if let Some(large) = self.large() {
            return large.digest(self.meta(), self.tag(), seed ^ key_hash);
        }
        let first = (changed.start / DIGEST_BLOCK).max(1);
        let end = changed.end.min(self.len()).div_ceil(DIGEST_BLOCK);
        let hash = |number: usize| {
            let key = seed ^ key_hash.wrapping_add((number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            self.with_range(number * DIGEST_BLOCK..(number + 1) * DIGEST_BLOCK, |parts| match parts {
                [block, []] | [[], block] => checksum::wide(block, key),
                both => hash_joined::<DIGEST_BLOCK>(both, key),
            })
        };
        core::iter::once(0).chain(first..end).map(hash).fold(0, u128::wrapping_add)
    }

    /// Returns the record's whole digest, if it has been [cached](Record::cache_digest) since the last change.
    #[inline]
    pub(in crate::kv::store) fn cached_digest(self) -> Option<u128> {
        self.long().map(|long| long.digest).filter(|digest| *digest != 0)
    }
}

/// Returns the header that the record `short` has in a snapshot.
#[inline]
fn header_of(short: Short<'_>) -> [u8; HEADER] {
    header(short.meta(), short.tag(), short.key_len())
}

/// Hashes the concatenation of two slices, which together have at most `MOST` bytes.
#[inline(always)]
fn hash_joined<const MOST: usize>([front, back]: [&[u8]; 2], seed: u64) -> u128 {
    let mut buffer = [0; MOST];
    let joined = &mut buffer[..front.len() + back.len()];
    joined[..front.len()].copy_from_slice(front);
    joined[front.len()..].copy_from_slice(back);
    checksum::wide(joined, seed)
}
