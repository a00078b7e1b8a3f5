//! Represents keys outside a store, and converts them to and from Redis's RDB format.
//!
//! DUMP and RESTORE share this module with the driver's import and export commands. The module is public only
//! for the driver crate, and may change in any release.
//!
//! * This file has `Entry` and `Value`, which describe one key.
//! * `collection.rs` holds a list, set, sorted set or hash, and generates the commands that rebuild it.
//! * `stream.rs` does the same for a stream.
//! * `rdb/` reads and writes the RDB format.

mod collection;
pub mod rdb;
pub mod stream;

use alloc::boxed::Box;

pub use self::collection::{Collection, Element, Kind, Piece};
pub use self::stream::Stream;
use super::store::{KeyType, StoredKey};
use crate::time::Millis;

/// A key in a dump, with its database, expiry time and value.
#[derive(Debug, Clone, Copy)]
pub struct Entry<'a> {
    pub db: u64,
    pub key: &'a [u8],
    pub expires_at: Option<Millis>,
    pub value: Value<'a>,
}

impl<'a> Entry<'a> {
    pub const fn library(text: &'a [u8]) -> Self {
        Self { db: 0, key: b"", expires_at: None, value: Value::Library(text) }
    }
}

#[derive(Debug, Clone, Copy)]
pub enum Value<'a> {
    String(&'a [u8]),
    Collection(&'a Collection),
    Stream(&'a Stream),
    /// The source code of a function library. A library has no key and no database.
    Library(&'a [u8]),
    /// A value of a type that Quorate does not support. Holds the plural name of the type, such as "arrays",
    /// for error messages.
    Other(&'a str),
}

impl<'a> Value<'a> {
    /// Splits a collection or a stream into chunks that rebuild it, omitting hash fields that have expired at
    /// `now`. Other values yield no chunks.
    pub fn chunks(self, now: Millis) -> Box<dyn Iterator<Item = Piece<'a>> + 'a> {
        match self {
            Self::Collection(all) => Box::new(all.chunks(now)),
            Self::Stream(all) => Box::new(all.chunks()),
            Self::String(_) | Self::Library(_) | Self::Other(_) => Box::new(core::iter::empty()),
        }
    }

    /// Returns the reason why RESTORE rejects this value below feature level 2, where the size limits are
    /// lower. The reason is a plural noun phrase for an error message.
    pub(crate) fn old_flaw(self) -> Option<&'static str> {
        match self {
            Self::String(value) if value.len() > crate::kv::MAX_VALUE => Some("values longer than 8 MiB"),
            Self::Collection(all) if all.has_long => Some("collections with an element longer than 8 MiB"),
            Self::Stream(all) if all.has_long => Some("streams with an entry longer than 8 MiB"),
            _ => None,
        }
    }

    /// Returns the reason why this value cannot be imported, or `None` if it can. The reason is a plural noun
    /// phrase for an error message, such as "values longer than 512 MiB".
    pub const fn flaw(self) -> Option<&'a str> {
        match self {
            Self::String(value) if value.len() > crate::kv::MAX_BULK_LEN => {
                Some("values longer than 512 MiB")
            }
            Self::Library(text) if text.len() > 1 << 20 => Some("function libraries longer than 1 MiB"),
            Self::String(_) | Self::Library(_) => None,
            Self::Collection(all) => all.flaw,
            Self::Stream(all) => all.flaw,
            Self::Other(kind) => Some(kind),
        }
    }
}

pub type Visit<'a> = &'a mut dyn FnMut(Entry<'_>);

/// Converts a stored key to an `Entry`, and passes the entry to `visit`.
pub fn show(key: StoredKey<'_>, visit: Visit<'_>) {
    let mut show = |value: Value<'_>| {
        visit(Entry { db: key.database().into(), key: key.name(), expires_at: key.expires_at(), value })
    };
    if let Some(stream) = key.stream() {
        return show(Value::Stream(&Stream::of(stream)));
    }
    let mut all = Collection::new(match key.key_type() {
        KeyType::List => Kind::List,
        KeyType::Set => Kind::Set,
        KeyType::SortedSet => Kind::SortedSet,
        KeyType::Hash => Kind::Hash,
        _ => {
            return show(
                key.text()
                    .map(|it| it.contiguous())
                    .as_deref()
                    .map_or(Value::Other("keys of a newer type"), Value::String),
            );
        }
    });
    for it in key.elements() {
        all.push(Element {
            name: it.name(),
            value: it.value(),
            score: it.score(),
            expires_at: it.expires_at(),
        });
    }
    show(Value::Collection(&all));
}
