//! A range of keys that can be sent between processes.

use core::ops::Bound::{self, Excluded, Included, Unbounded};
use core::ops::{Range, RangeFrom, RangeFull, RangeInclusive, RangeTo, RangeToInclusive};

use serde::{Deserialize, Serialize};

use super::ByteString;

/// The keys that [`Kv::range`](super::Kv::range) reads. A range such as `"a".."n"`, `..="n"` or `..` converts into this
/// type, and so does a pair of `Bound`s. A range that ends before it starts is empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    start: ByteString,
    /// The first key after the range, or `None` if the range has no end.
    end: Option<ByteString>,
}

impl KeyRange {
    /// Returns the range of the keys that begin with `prefix`.
    pub fn prefix(prefix: impl Into<ByteString>) -> Self {
        let start = prefix.into();
        // The keys with the prefix [1, 255] end before [2]. Those with a prefix of only 255s have no end.
        let end = start.iter().rposition(|&byte| byte < u8::MAX).map(|last| {
            let mut end = ByteString::from(&start[..last]);
            end.extend_from_slice(&[start[last] + 1]);
            end
        });
        Self { start, end }
    }

    /// Returns whether `key` is in this range.
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        let key = key.as_ref();
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Returns whether all keys of this range are in `other` too. A door's `Access` can so keep a user within a prefix.
    pub fn is_within(&self, other: &Self) -> bool {
        let ends_within = match (&self.end, &other.end) {
            (_, None) => true,
            (None, Some(_)) => false,
            (Some(end), Some(other_end)) => end <= other_end,
        };
        other.start <= self.start && ends_within
    }

    pub(super) const fn start(&self) -> &ByteString {
        &self.start
    }

    pub(super) fn starting_at(&self, start: ByteString) -> Self {
        Self { start, end: self.end.clone() }
    }
}

/// Returns the key that directly follows `key`.
fn successor(key: impl Into<ByteString>) -> ByteString {
    let mut next = key.into();
    next.extend_from_slice(&[0]);
    next
}

impl<K: Into<ByteString>> From<(Bound<K>, Bound<K>)> for KeyRange {
    fn from((start, end): (Bound<K>, Bound<K>)) -> Self {
        let start = match start {
            Included(key) => key.into(),
            Excluded(key) => successor(key),
            Unbounded => ByteString::default(),
        };
        let end = match end {
            Included(key) => Some(successor(key)),
            Excluded(key) => Some(key.into()),
            Unbounded => None,
        };
        Self { start, end }
    }
}

impl<K: Into<ByteString>> From<Range<K>> for KeyRange {
    fn from(range: Range<K>) -> Self {
        (Included(range.start), Excluded(range.end)).into()
    }
}

impl<K: Into<ByteString>> From<RangeInclusive<K>> for KeyRange {
    fn from(range: RangeInclusive<K>) -> Self {
        let (first, last) = range.into_inner();
        (Included(first), Included(last)).into()
    }
}

impl<K: Into<ByteString>> From<RangeFrom<K>> for KeyRange {
    fn from(range: RangeFrom<K>) -> Self {
        (Included(range.start), Unbounded).into()
    }
}

impl<K: Into<ByteString>> From<RangeTo<K>> for KeyRange {
    fn from(range: RangeTo<K>) -> Self {
        (Unbounded, Excluded(range.end)).into()
    }
}

impl<K: Into<ByteString>> From<RangeToInclusive<K>> for KeyRange {
    fn from(range: RangeToInclusive<K>) -> Self {
        (Unbounded, Included(range.end)).into()
    }
}

impl From<RangeFull> for KeyRange {
    fn from(_: RangeFull) -> Self {
        Self { start: ByteString::default(), end: None }
    }
}
