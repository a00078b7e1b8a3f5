//! The types of values, and the operations that the store needs for each type.
//!
//! Every function here that depends on the type matches [`Value`] exhaustively. A new type therefore does not
//! compile until it defines its size, how it is copied and how it is dropped.

use alloc::boxed::Box;

use bytes::Bytes;

use super::collection::{Collection, Kind, Stored, is_small_payload};
use super::expiry::deadlines::Time;
use super::record::{ALL, Draft, HEADER, Meta, Pages, Record, RecordRef, TREE};
use super::tree::Slot;

use super::access::string::Text;
use crate::command::CommandError;
use crate::time::Millis;

/// The type byte of a string, in records and thus in snapshots. The type byte of a collection is its [`Kind`].
const STRING: u8 = 0;

/// The overhead in bytes that `maxmemory` counts for each key, in addition to its name and value. The real
/// overhead of the header, the allocator and the tree depends on the record. The value is part of cluster version
/// 4, and cannot change.
const PER_KEY: u64 = 96;

/// The size in bytes above which a removed collection is dropped on another thread, because freeing it would
/// stall the event loop.
const QUICK_TO_DROP: usize = 64 << 10;

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// The value of a key, borrowed from the store or from a command.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    String(&'a [u8]),
    /// A long string that is stored in copy-on-write pages.
    Paged(&'a Pages),
    Collection(Collection<'a>),
}

impl<'a> Value<'a> {
    /// All names that [`type_name`](Self::type_name) can return.
    pub(crate) const TYPE_NAMES: &'static [&'static str] =
        &["string", "list", "set", "zset", "hash", "stream"];

    /// Returns the name of the value's type, as used by TYPE and by the TYPE option of SCAN.
    pub(crate) const fn type_name(self) -> &'static str {
        match self {
            Self::String(_) | Self::Paged(_) => "string",
            Self::Collection(collection) => collection.kind().name(),
        }
    }

    #[inline]
    pub(crate) const fn as_text(self) -> Option<Text<'a>> {
        match self {
            Self::String(bytes) => Some(Text::Flat(bytes)),
            Self::Paged(pages) => Some(Text::Paged(pages)),
            Self::Collection(_) => None,
        }
    }

    /// Returns the value as one slice if it is a string. A string that is stored in pages has to be copied for
    /// this, so commands that handle long strings should use [`as_text`](Self::as_text).
    #[inline]
    pub(crate) fn as_string(self) -> Option<&'a [u8]> {
        match self {
            Self::String(bytes) => Some(bytes),
            Self::Paged(pages) => Some(pages.whole()),
            Self::Collection(_) => None,
        }
    }

    pub(crate) const fn as_collection(self) -> Option<Collection<'a>> {
        match self {
            Self::String(_) | Self::Paged(_) => None,
            Self::Collection(collection) => Some(collection),
        }
    }

    /// Returns the size of the value in bytes. Command costs and `maxmemory` depend on it, so the formula for a
    /// released type cannot change.
    pub(crate) const fn size(self) -> usize {
        match self {
            Self::String(bytes) => bytes.len(),
            Self::Paged(pages) => pages.len(),
            Self::Collection(collection) => collection.size(),
        }
    }

    /// Returns the number of bytes that `maxmemory` counts for `key` with this value.
    pub(super) const fn counted(self, key: &[u8]) -> u64 {
        (key.len() + self.size()) as u64 + PER_KEY
    }

    /// Stores a copy of the value in `slot`, which is the slot of `key`. A large collection shares its leaves with
    /// the original instead of copying them.
    #[inline]
    pub(super) fn write(self, slot: &mut Slot<'_>, meta: Meta, key: &[u8]) {
        match self {
            Self::String(payload) => slot.write(Draft { meta, tag: STRING, key, payload }),
            Self::Paged(pages) => slot.set(Record::of_pages(meta, STRING, key, pages.clone())),
            Self::Collection(it) => match it.stored {
                Stored::Small(payload) => slot.write(Draft { meta, tag: it.kind() as u8, key, payload }),
                Stored::Large(large) => {
                    slot.set(Record::of_large(meta, it.kind() as u8, key, Box::new(large.clone())));
                }
            },
        }
    }
}

impl Record {
    /// Decodes a record from a snapshot. Returns `None` if the record is malformed or has an unknown type. For
    /// a large collection the record is only a header, whose payload the caller must verify.
    pub(super) fn from_snapshot(bytes: &[u8]) -> Option<Self> {
        Self::from_bytes(bytes).filter(|it| it.as_ref().fits_its_type())
    }
}

impl<'a> RecordRef<'a> {
    #[inline]
    pub(super) fn value(self) -> Value<'a> {
        let kind = Some(self.tag()).filter(|tag| *tag != STRING).and_then(|tag| Kind::of_tag(tag & !TREE));
        let Some(kind) = kind else {
            return self.pages().map_or_else(|| Value::String(self.payload()), Value::Paged);
        };
        let stored = self.large().map_or_else(|| Stored::Small(self.payload()), Stored::Large);
        Value::Collection(Collection::new(kind, stored))
    }

    /// Returns the number of bytes that `maxmemory` counts for this record.
    #[inline]
    pub(super) fn counted(self) -> u64 {
        match self.large() {
            None => (self.len() - HEADER) as u64 + PER_KEY,
            Some(_) => self.value().counted(self.key()),
        }
    }

    /// Returns whether the key has not expired at `time`. Only log time decides this, never a local clock, so
    /// that all nodes and all reads agree.
    #[inline]
    pub(super) fn is_live(self, time: Time) -> bool {
        let deadline = self.meta().deadline;
        let is_over = deadline != 0 && time.is_over(deadline) && !planted!("dead-keys-are-read");
        !is_over && (self.large().is_none() || self.has_live_element(time))
    }

    /// Returns whether a large collection still exists at `time`. A hash stops existing when its last field
    /// expires.
    #[inline(never)]
    fn has_live_element(self, time: Time) -> bool {
        self.value().as_collection().is_some_and(|it| it.at(time).is_alive())
    }

    /// Returns the two earliest expiry times of a hash's fields: first among those set as a Unix time, then
    /// among those set as a TTL. Each is 0 if there is no such field.
    pub(super) fn field_deadlines(self) -> [Millis; 2] {
        self.value().as_collection().map_or([0; 2], Collection::field_deadlines)
    }

    /// Computes this record's contribution to the digest of its database.
    #[inline]
    pub(super) fn digest(self, seed: u64, place: u64) -> u128 {
        self.block_digest(seed, place, ALL)
    }

    /// Returns whether the type of an untrusted record is known, and whether the payload of a small collection
    /// is valid.
    #[inline]
    pub(super) fn fits_its_type(self) -> bool {
        match Kind::of_tag(self.tag() & !TREE) {
            Some(kind) => self.tag() & TREE != 0 || is_small_payload(kind, self.payload()),
            None => self.tag() == STRING,
        }
    }

    /// Returns whether freeing this record would stall the event loop, so that it must be dropped on another
    /// thread.
    pub(super) fn is_slow_to_drop(self) -> bool {
        match self.value() {
            Value::String(_) | Value::Paged(_) => false,
            Value::Collection(collection) => collection.size() > QUICK_TO_DROP,
        }
    }
}

/// A borrowed view of a stored key, with its value, version and expiry time.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a>(pub(super) RecordRef<'a>);

impl<'a> Entry<'a> {
    pub(crate) fn key(self) -> &'a [u8] {
        self.0.key()
    }

    /// Returns the index of the log entry that last wrote the key.
    #[cfg(test)]
    pub(crate) fn version(self) -> u64 {
        self.0.meta().version
    }

    /// Returns the key's expiry time, or 0 if the key does not expire.
    pub(crate) fn deadline(self) -> Millis {
        self.0.meta().deadline
    }

    #[inline]
    pub(crate) fn value(self) -> Value<'a> {
        self.0.value()
    }

    /// Returns the size in bytes of the data that copying this key may have to duplicate. The leaves of a large
    /// collection are shared, and do not count.
    pub(crate) fn payload_len(self) -> usize {
        self.0.payload_len()
    }

    /// Converts the value to a specific type with `cast`. Fails with WRONGTYPE if `cast` returns `None`.
    #[inline]
    pub(crate) fn typed<T>(self, cast: impl FnOnce(Value<'a>) -> Option<T>) -> Result<T, CommandError> {
        let Some(value) = cast(self.value()) else { return Err(CommandError::Text(WRONG_TYPE)) };
        Ok(value)
    }

    /// Returns the reply to a GET of this key without copying the value. Returns `None` unless the value is so
    /// long that sharing is cheaper than copying.
    pub(crate) fn shared_reply(self) -> Option<Bytes> {
        match self.value() {
            Value::String(_) => self.0.shared_reply(),
            Value::Paged(_) | Value::Collection(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn record() -> Record {
        Record::new(Draft { meta: Meta { version: 1, deadline: 0 }, tag: STRING, key: b"k", payload: b"v" })
    }

    #[test]
    fn typed_accessor_returns_wrongtype_for_a_value_of_another_type() {
        let record = record();
        assert_eq!(Entry(record.as_ref()).typed(Value::as_string), Ok(&b"v"[..]));
        let error = Entry(record.as_ref()).typed(|_| None::<()>).unwrap_err();
        assert_eq!(error.to_string(), "WRONGTYPE Operation against a key holding the wrong kind of value");
    }

    #[test]
    fn snapshot_record_with_an_unknown_type_byte_is_rejected() {
        let mut form = record().encoded();
        assert_eq!(Record::from_snapshot(&form).unwrap().as_ref().value().as_string(), Some(&b"v"[..]));
        form[19] = 0xff;
        assert!(Record::from_snapshot(&form).is_none());
    }
}
