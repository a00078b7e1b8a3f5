//! The types of values, and everything that the store must know about each.
//!
//! Each function here that depends on the type matches [`Value`] exhaustively. So a new type does
//! not compile until it has a size, a digest, a snapshot form, a copy and a way to be dropped.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::record::{ALL, Meta, Record};
use crate::command::CommandError;
use crate::time::Millis;

/// The tag of each type in a record, and so in snapshots.
const STRING: u8 = 0;

/// What `maxmemory` counts for a key besides its name and value. Header, allocator and tree take 72
/// to 130 bytes. Frozen with cluster version 4.
const PER_KEY: u64 = 96;

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// The value of a key, borrowed from the store or from a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    String(&'a [u8]),
}

impl<'a> Value<'a> {
    /// Every result of [`type_name`](Self::type_name).
    pub(crate) const TYPE_NAMES: &'static [&'static str] = &["string"];

    /// The name for TYPE and SCAN.
    pub(crate) const fn type_name(self) -> &'static str {
        match self {
            Self::String(_) => "string",
        }
    }

    pub(crate) const fn as_string(self) -> Option<&'a [u8]> {
        match self {
            Self::String(bytes) => Some(bytes),
        }
    }

    /// Its size in bytes. Costs and `maxmemory` depend on it, so it is frozen with the type.
    pub(crate) const fn size(self) -> usize {
        match self {
            Self::String(bytes) => bytes.len(),
        }
    }

    /// What `maxmemory` counts for `key` with this value.
    pub(super) const fn counted(self, key: &[u8]) -> u64 {
        (key.len() + self.size()) as u64 + PER_KEY
    }

    /// Copies it into a new record.
    pub(super) fn to_record(self, meta: Meta, key: &[u8], scratch: &mut Vec<u8>) -> Record {
        match self {
            Self::String(bytes) => Record::new(meta, key, bytes, scratch),
        }
    }

    /// Copies it over the value of `record`, in place if possible.
    pub(super) fn copy_into(self, record: &mut Record, meta: Meta, scratch: &mut Vec<u8>) {
        match (self, record.value()) {
            (Self::String(bytes), Value::String(_)) => record.set_payload(meta, bytes, scratch),
        }
    }
}

impl Record {
    #[inline]
    pub(super) fn value(&self) -> Value<'_> {
        Value::String(self.payload())
    }

    /// What it adds to the digest of the store.
    #[inline]
    pub(super) fn digest(&self, seed: u64, place: u64) -> u128 {
        match self.value() {
            Value::String(_) => self.block_digest(seed, place, ALL),
        }
    }

    /// The length of its snapshot form, and the bytes of that form in `range`.
    pub(super) fn snapshot_form(&self, range: Range<usize>) -> (usize, [&[u8]; 2]) {
        match self.value() {
            Value::String(_) => (self.len(), self.range(range)),
        }
    }

    /// Reads a snapshot form. Returns `None` if it is malformed, or if its type is unknown.
    pub(super) fn from_snapshot_form(bytes: &[u8]) -> Option<Self> {
        match Self::tag_of(bytes)? {
            STRING => Self::from_bytes(bytes),
            _ => None,
        }
    }

    /// Whether freeing it would stall a step, so that it must be dropped elsewhere.
    pub(super) fn is_slow_to_drop(&self) -> bool {
        match self.value() {
            // One allocation, however long.
            Value::String(_) => false,
        }
    }
}

/// A stored key with its value, version and deadline.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a>(pub(super) &'a Record);

impl<'a> Entry<'a> {
    pub(crate) fn key(self) -> &'a [u8] {
        self.0.key()
    }

    /// The index of the log entry that wrote it last.
    pub(crate) fn version(self) -> u64 {
        self.0.meta().version
    }

    /// 0 if it does not expire.
    pub(crate) fn deadline(self) -> Millis {
        self.0.meta().deadline
    }

    #[inline]
    pub(crate) fn value(self) -> Value<'a> {
        self.0.value()
    }

    /// The value as the type that `cast` selects, or WRONGTYPE.
    #[inline]
    pub(crate) fn typed<T>(self, cast: impl FnOnce(Value<'a>) -> Option<T>) -> Result<T, CommandError> {
        let Some(value) = cast(self.value()) else { return Err(CommandError::Text(WRONG_TYPE)) };
        Ok(value)
    }

    /// The reply to GET, if sharing it is cheaper than copying it.
    pub(crate) fn shared_reply(self) -> Option<Bytes> {
        match self.value() {
            Value::String(_) => self.0.shared_reply(),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    fn record() -> Record {
        Value::String(b"v").to_record(Meta { version: 1, deadline: 0 }, b"k", &mut Vec::new())
    }

    #[test]
    fn an_accessor_of_another_type_answers_wrongtype() {
        let record = record();
        assert_eq!(Entry(&record).typed(Value::as_string), Ok(&b"v"[..]));
        let error = Entry(&record).typed(|_| None::<()>).unwrap_err();
        assert_eq!(error.to_string(), "WRONGTYPE Operation against a key holding the wrong kind of value");
    }

    #[test]
    fn a_snapshot_form_of_an_unknown_type_is_rejected() {
        let mut form = record().snapshot_form(ALL).1.concat();
        assert_eq!(Record::from_snapshot_form(&form).unwrap().value(), Value::String(b"v"));
        form[19] = 0xff;
        assert!(Record::from_snapshot_form(&form).is_none());
    }
}
