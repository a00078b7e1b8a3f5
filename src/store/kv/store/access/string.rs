//! The accessors of string values, and the operations that change a string in place, such as APPEND and
//! SETRANGE.

use alloc::borrow::Cow;
use core::ops::Range;

use super::database::Db;
use super::writing::DbMut;
use crate::command::CommandError;
use crate::kv::store::record::{PAGED_FROM, Pages};
use crate::kv::store::tree::Held;
use crate::kv::store::value::{Entry, Value};

/// A borrowed stored string, which is either one slice or, if it is very long, a sequence of pages.
#[derive(Clone, Copy)]
pub(crate) enum Text<'a> {
    Flat(&'a [u8]),
    Paged(&'a Pages),
}

impl Default for Text<'_> {
    fn default() -> Self {
        Self::Flat(&[])
    }
}

impl<'a> Text<'a> {
    pub(crate) const fn len(self) -> usize {
        match self {
            Self::Flat(bytes) => bytes.len(),
            Self::Paged(pages) => pages.len(),
        }
    }

    #[inline]
    pub(crate) fn get(self, at: usize) -> Option<u8> {
        self.chunks(at..at + 1).next().map(|chunk| chunk[0])
    }

    /// Iterates over the bytes in `range` as non-empty slices. The range is cut off at the end of the string.
    #[inline]
    pub(crate) fn chunks(self, Range { mut start, end }: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        core::iter::from_fn(move || {
            let chunk = match self {
                Self::Flat(bytes) => bytes.get(start..end.min(bytes.len()))?,
                Self::Paged(pages) => pages.chunk(start..end),
            };
            start += chunk.len();
            (!chunk.is_empty()).then_some(chunk)
        })
    }

    pub(crate) fn contiguous(self) -> Cow<'a, [u8]> {
        match self {
            Self::Flat(bytes) => bytes.into(),
            Self::Paged(pages) => pages.to_vec().into(),
        }
    }
}

/// A string value that stays unchanged even if its key is later overwritten or deleted.
pub(crate) struct SharedString(Held);

impl SharedString {
    /// Shares the string at `key`. Returns `None` if the key does not exist or has another type.
    pub(crate) fn of(db: Db<'_>, key: &[u8]) -> Option<Self> {
        let held = db.database()?.tree.hold(db.store.place(key), key)?;
        (held.record().is_live(db.time()) && held.record().value().as_text().is_some()).then_some(Self(held))
    }

    /// Returns this reference's share of the memory that it keeps alive, in bytes. Memory is divided among its owners,
    /// which are the store and pending replies.
    pub(crate) fn share(&self) -> usize {
        self.0.share()
    }

    /// Returns whether this reference should be dropped on another thread.
    pub(crate) fn is_slow_to_drop(&self) -> bool {
        self.0.is_slow_to_drop()
    }

    pub(crate) fn text(&self) -> Text<'_> {
        self.0.record().value().as_text().unwrap_or_default()
    }
}

impl<'a> Entry<'a> {
    /// Returns the value as a string, without copying a string that is stored in pages. Fails with WRONGTYPE
    /// for another type.
    #[inline]
    pub(crate) fn text(self) -> Result<Text<'a>, CommandError> {
        self.typed(Value::as_text)
    }

    /// Returns the value as one contiguous string. Fails with WRONGTYPE for another type.
    #[inline]
    pub(crate) fn string(self) -> Result<&'a [u8], CommandError> {
        self.typed(Value::as_string)
    }
}

impl<'a> Db<'a> {
    #[inline]
    pub(crate) fn text(self, key: &[u8]) -> Result<Option<Text<'a>>, CommandError> {
        self.get(key).map(Entry::text).transpose()
    }

    /// Returns the string at `key`, or `None` if the key does not exist. Fails with WRONGTYPE for another type.
    #[inline]
    pub(crate) fn string(self, key: &[u8]) -> Result<Option<&'a [u8]>, CommandError> {
        self.get(key).map(Entry::string).transpose()
    }
}

impl DbMut<'_> {
    #[inline]
    pub(crate) fn text(&self, key: &[u8]) -> Result<Option<Text<'_>>, CommandError> {
        self.get(key).map(Entry::text).transpose()
    }

    /// Returns the string at `key`, or `None` if the key does not exist. Fails with WRONGTYPE for another type.
    #[inline]
    pub(crate) fn string(&self, key: &[u8]) -> Result<Option<&[u8]>, CommandError> {
        self.get(key).map(Entry::string).transpose()
    }

    /// Appends `tail` to the existing string at `key`. The caller must have checked the type and the new
    /// length.
    pub(crate) fn append(&mut self, key: &[u8], tail: &[u8]) {
        self.edit(
            key,
            |record| record.len()..usize::MAX,
            |slot, meta| slot.update(|record| record.append(meta, tail)),
        );
    }

    /// Writes `part` into the string at `key`, at the byte offset `at`. If `at` is past the end, the gap is
    /// filled with zeros. Creates the key if it does not exist. The caller must have checked the type and the
    /// new length.
    pub(crate) fn overwrite(&mut self, key: &[u8], at: usize, part: &[u8]) {
        if self.get(key).is_none() {
            if at < PAGED_FROM {
                return self.put(key, Value::String(&[&alloc::vec![0; at], part].concat()), 0);
            }
            self.put(key, Value::String(&[]), 0);
        }
        self.edit(
            key,
            |record| {
                let start = record.payload_start() + at;
                // If the write begins past the end of the string, the changed range also includes the zeros
                // that fill the gap.
                start.min(record.len())..start + part.len()
            },
            |slot, meta| slot.update(|record| record.patch(meta, at, part)),
        );
    }
}
