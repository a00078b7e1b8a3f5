//! The types of values, and everything that the store must know about each.
//!
//! Each function here that depends on the type matches [`Value`] exhaustively. So a new type does
//! not compile until it has a size, a copy and a way to be dropped.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::collection::{Collection, Kind, Stored, is_small_payload};
use super::expiry::deadlines::Time;
use super::record::{ALL, HEADER, Meta, Pages, Record, TREE};

use super::access::string::Text;
use crate::command::CommandError;
use crate::time::Millis;

/// The tag of a string in a record, and so in snapshots. Those of collections are their [`Kind`].
const STRING: u8 = 0;

/// What `maxmemory` counts for a key besides its name and value. Header, allocator and tree take 72
/// to 130 bytes. Frozen with cluster version 4.
const PER_KEY: u64 = 96;

/// A larger collection is not dropped within a step.
const QUICK_TO_DROP: usize = 64 << 10;

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// The value of a key, borrowed from the store or from a command.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    String(&'a [u8]),
    /// A long string.
    Paged(&'a Pages),
    Collection(Collection<'a>),
}

impl<'a> Value<'a> {
    /// Every result of [`type_name`](Self::type_name).
    pub(crate) const TYPE_NAMES: &'static [&'static str] =
        &["string", "list", "set", "zset", "hash", "stream"];

    /// The name for TYPE and SCAN.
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

    /// A long one is copied for this, so commands for long strings use [`as_text`](Self::as_text).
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

    /// Its size in bytes. Costs and `maxmemory` depend on it, so it is frozen with the type.
    pub(crate) const fn size(self) -> usize {
        match self {
            Self::String(bytes) => bytes.len(),
            Self::Paged(pages) => pages.len(),
            Self::Collection(collection) => collection.size(),
        }
    }

    /// What `maxmemory` counts for `key` with this value.
    pub(super) const fn counted(self, key: &[u8]) -> u64 {
        (key.len() + self.size()) as u64 + PER_KEY
    }

    /// Copies it into a new record. A large collection shares its leaves.
    #[inline]
    pub(super) fn to_record(self, meta: Meta, key: &[u8], scratch: &mut Vec<u8>) -> Record {
        match self {
            Self::String(bytes) => Record::new(meta, STRING, key, bytes, scratch),
            Self::Paged(pages) => Record::of_pages(meta, STRING, key, pages),
            Self::Collection(it) => match it.stored {
                Stored::Small(payload) => Record::new(meta, it.kind() as u8, key, payload, scratch),
                Stored::Large(large) => Record::of_large(meta, it.kind() as u8, key, Box::new(large.clone())),
            },
        }
    }

    /// Copies it over the value of `record`, in place if possible.
    #[inline]
    pub(super) fn copy_into(self, record: &mut Record, meta: Meta, scratch: &mut Vec<u8>) {
        match self {
            Self::String(bytes) if record.tag() == STRING => record.set_payload(meta, bytes, scratch),
            Self::Collection(it @ Collection { stored: Stored::Small(payload), .. })
                if record.tag() == it.kind() as u8 =>
            {
                record.set_payload(meta, payload, scratch);
            }
            Self::String(_) | Self::Paged(_) | Self::Collection(_) => {
                *record = self.to_record(meta, record.key(), scratch)
            }
        }
    }
}

impl Record {
    #[inline]
    pub(super) fn value(&self) -> Value<'_> {
        let kind = Some(self.tag()).filter(|tag| *tag != STRING).and_then(|tag| Kind::of_tag(tag & !TREE));
        let Some(kind) = kind else {
            return self.pages().map_or_else(|| Value::String(self.payload()), Value::Paged);
        };
        let stored = self.large().map_or_else(|| Stored::Small(self.payload()), Stored::Large);
        Value::Collection(Collection::new(kind, stored))
    }

    /// What `maxmemory` counts for it.
    #[inline]
    pub(super) fn counted(&self) -> u64 {
        match self.large() {
            None => (self.len() - HEADER) as u64 + PER_KEY,
            Some(_) => self.value().counted(self.key()),
        }
    }

    /// Whether it has not expired. Only log time decides this, so that all nodes and all reads agree.
    #[inline]
    pub(super) fn is_live(&self, time: Time) -> bool {
        let deadline = self.meta().deadline;
        let is_over = deadline != 0 && time.is_over(deadline) && !planted!("dead-keys-are-read");
        !is_over && (self.large().is_none() || self.has_live_element(time))
    }

    /// A hash ends with its last field.
    #[inline(never)]
    fn has_live_element(&self, time: Time) -> bool {
        self.value().as_collection().is_some_and(|it| it.at(time).is_alive())
    }

    /// The soonest date and the soonest lifetime of its fields. 0 where there is none.
    pub(super) fn field_deadlines(&self) -> [Millis; 2] {
        self.value().as_collection().map_or([0; 2], Collection::field_deadlines)
    }

    /// What it adds to the digest of its database.
    #[inline]
    pub(super) fn digest(&self, seed: u64, place: u64) -> u128 {
        self.block_digest(seed, place, ALL)
    }

    /// Reads a record of a snapshot. Returns `None` if it is malformed, or if its type is unknown. That of a large
    /// collection is only a head: the caller verifies its payload.
    pub(super) fn from_snapshot(bytes: &[u8]) -> Option<Self> {
        Self::from_bytes(bytes).filter(|record| match Kind::of_tag(record.tag() & !TREE) {
            Some(kind) => record.tag() & TREE != 0 || is_small_payload(kind, record.payload()),
            None => record.tag() == STRING,
        })
    }

    /// Whether freeing it would stall a step, so that it must be dropped elsewhere.
    pub(super) fn is_slow_to_drop(&self) -> bool {
        match self.value() {
            Value::String(_) | Value::Paged(_) => false,
            Value::Collection(collection) => collection.size() > QUICK_TO_DROP,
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
    #[cfg(test)]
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

    /// The bytes that a copy of it does not share.
    pub(crate) fn payload_len(self) -> usize {
        self.0.payload_len()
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
            Value::Paged(_) | Value::Collection(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {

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
        let mut form = record().chunks().concat();
        assert_eq!(Record::from_snapshot(&form).unwrap().value().as_string(), Some(&b"v"[..]));
        form[19] = 0xff;
        assert!(Record::from_snapshot(&form).is_none());
    }
}
