//! The typed accessors of strings, and their changes in place.

use super::database::Db;
use super::value::{Entry, Value};
use super::writing::DbMut;
use crate::command::CommandError;

impl<'a> Entry<'a> {
    /// The string, or WRONGTYPE.
    #[inline]
    pub(crate) fn string(self) -> Result<&'a [u8], CommandError> {
        self.typed(Value::as_string)
    }
}

impl<'a> Db<'a> {
    /// The string at `key` if the key exists, or WRONGTYPE.
    #[inline]
    pub(crate) fn string(self, key: &[u8]) -> Result<Option<&'a [u8]>, CommandError> {
        self.get(key).map(Entry::string).transpose()
    }
}

impl DbMut<'_> {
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
            let mut value = alloc::vec![0; at];
            value.extend_from_slice(part);
            return self.put(key, Value::String(&value), 0);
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
