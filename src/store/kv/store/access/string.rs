//! The typed accessors of strings, and their changes in place.

use alloc::borrow::Cow;
use core::ops::Range;

use super::database::Db;
use super::writing::DbMut;
use crate::command::CommandError;
use crate::kv::store::record::{PAGED_FROM, Pages, Record};
use crate::kv::store::value::{Entry, Value};

/// A stored string of any length.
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

    /// The bytes of `range`, as far as they exist, in slices that are not empty.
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

/// A string as it was, whatever becomes of its key.
pub(crate) struct SharedString(Record);

impl SharedString {
    pub(crate) fn of(entry: Entry<'_>) -> Option<Self> {
        entry.value().as_text().map(|_| Self(entry.0.clone()))
    }

    /// Its part of the string's bytes, which the store and other replies may hold too.
    pub(crate) fn share(&self) -> usize {
        self.text().len() / self.0.owners()
    }

    pub(crate) fn text(&self) -> Text<'_> {
        self.0.value().as_text().unwrap_or_default()
    }
}

impl<'a> Entry<'a> {
    /// The string of any length, or WRONGTYPE.
    #[inline]
    pub(crate) fn text(self) -> Result<Text<'a>, CommandError> {
        self.typed(Value::as_text)
    }

    /// The string, or WRONGTYPE.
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

    /// The string at `key` if the key exists, or WRONGTYPE.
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

    /// The string at `key` if the key exists, or WRONGTYPE.
    #[inline]
    pub(crate) fn string(&self, key: &[u8]) -> Result<Option<&[u8]>, CommandError> {
        self.get(key).map(Entry::string).transpose()
    }

    /// Appends to an existing string. The caller has checked the type and the new length.
    pub(crate) fn append(&mut self, key: &[u8], tail: &[u8]) {
        self.edit(
            key,
            |record| record.len()..usize::MAX,
            |record, meta, scratch| {
                record.append(meta, tail, scratch);
            },
        );
    }

    /// Writes `part` into a string at byte `at`, and fills a gap before it with zeros. Creates the key
    /// if it does not exist. The caller has checked the type and the new length.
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
                // The zeros of a gap are a change too.
                start.min(record.len())..start + part.len()
            },
            |record, meta, scratch| record.patch(meta, at, part, scratch),
        );
    }
}
