//! The leaves of the key tree, and the search within them. The core has their layout, in which the sort key of a
//! record is the hash of its key. A short key costs 20 bytes of overhead, or 28 with an expiry time.

use core::cmp::Ordering;

use super::Span;
use crate::internal::leaf::{self, sort_key_of};
use crate::kv::store::record::{Record, RecordRef, Short};

pub(super) type Leaf = leaf::Leaf<Record>;

impl leaf::Record for Record {
    type Ref<'a> = RecordRef<'a>;

    #[inline]
    fn borrowed(&self) -> RecordRef<'_> {
        self.as_ref()
    }

    #[inline]
    fn owned(record: RecordRef<'_>) -> Self {
        record.to_record()
    }

    #[inline]
    fn unpack(bytes: &[u8]) -> RecordRef<'_> {
        RecordRef::Short(Short(bytes))
    }

    #[inline]
    fn packed<'a>(record: Self::Ref<'a>) -> Option<&'a [u8]>
    where
        Self: 'a,
    {
        match record {
            RecordRef::Short(Short(bytes)) => Some(bytes),
            RecordRef::Long(_) => None,
        }
    }

    #[inline]
    fn owners(&self) -> usize {
        self.owners()
    }
}

/// The search in a leaf whose records are ordered by hash, and then by key.
pub(super) trait SearchByHash {
    /// Returns the index of the first slot whose hash is at least `hash`. `span` is the range of hashes that the
    /// leaf can contain.
    fn first_at(&self, span: Span, hash: u64) -> usize;

    /// Searches for the record of `key`. Like `binary_search`, returns `Ok` with the record's index, or `Err` with
    /// the index at which to insert it.
    #[inline]
    fn search(&self, span: Span, hash: u64, key: &[u8]) -> Result<usize, usize> {
        self.search_from(self.first_at(span, hash), hash, key)
    }

    /// Like [`search`](Self::search), given the index `at` that [`first_at`](Self::first_at) has returned.
    fn search_from(&self, at: usize, hash: u64, key: &[u8]) -> Result<usize, usize>;
}

impl SearchByHash for Leaf {
    #[inline]
    fn first_at(&self, span: Span, hash: u64) -> usize {
        span.partition_point(hash, self.slots(), |slot| sort_key_of(slot) < hash)
    }

    #[inline]
    fn search_from(&self, mut at: usize, hash: u64, key: &[u8]) -> Result<usize, usize> {
        while at < self.len() && self.sort_key(at) == hash {
            match self.record(at).key().cmp(key) {
                Ordering::Less => at += 1,
                Ordering::Equal => return Ok(at),
                Ordering::Greater => break,
            }
        }
        Err(at)
    }
}
