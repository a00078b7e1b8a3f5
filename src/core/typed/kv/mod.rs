//! The ordered key-value store [`Kv`].
//!
//! The store is an ordinary [`Model`](crate::Model), written with [`#[calls]`](crate::calls). So its source is also an
//! example for a state of your own.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | the store and its calls |
//! | `byte_string.rs` | the type of its keys and values |
//! | `map.rs` | the ordered map, which packs short entries into its leaves |
//! | `key_range.rs` | the argument of `range` |

mod byte_string;
mod key_range;
mod map;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

pub(super) use self::byte_string::AnyBytes;
pub use self::byte_string::ByteString;
pub use self::key_range::KeyRange;
use self::map::Map;
use crate::calls;

/// The bytes at which a page of a range is full.
const PAGE_BYTES: usize = 1 << 20;

/// What an entry adds to a page besides its key and its value, in bytes.
const ENTRY_BYTES: usize = 8;

/// A key-value store whose keys are in the order of their bytes. Keys and values are texts or any other bytes.
///
/// Import [`KvCalls`] to make the store's calls at a node, a remote client or a test cluster:
///
/// ```
/// use quorate_core::node::testing::Cluster;
/// use quorate_core::{KeyRange, Kv, KvCalls, Typed};
///
/// let mut cluster = Cluster::<Typed<Kv>>::of(3);
/// cluster.put("user/ann", "Ann")?;
/// cluster.put("user/bob", [0xff, 0x00])?;
/// cluster.append("user/ann", " Lee")??;
/// assert_eq!(cluster.get("user/ann")?, Some("Ann Lee".into()));
///
/// let users = cluster.range(KeyRange::prefix("user/"), 100)?;
/// assert_eq!(users.entries.len(), 2);
///
/// assert!(cluster.compare_and_swap("lock", None, Some("ann".into()))?);
/// assert!(!cluster.compare_and_swap("lock", None, Some("bob".into()))?);
/// assert!(cluster.delete("lock")?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Every node keeps all entries in memory. They are in a copy-on-write B+tree, so a clone takes constant time, and a
/// snapshot holds up no write. An entry of up to about 600 bytes needs no allocation of its own.
#[derive(Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kv {
    entries: Map,
}

#[calls(crate = crate)]
impl Kv {
    /// Returns the value of `key`.
    pub fn get(&self, key: impl Into<ByteString>) -> Option<ByteString> {
        self.entries.get(&key.into()).map(|entry| entry.to_value())
    }

    /// Sets the value of `key`.
    pub fn put(&mut self, key: impl Into<ByteString>, value: impl Into<ByteString>) {
        self.entries.insert(&key.into(), &value.into());
    }

    /// Adds `tail` to the value of `key`, or to an empty value if the key is missing, and returns the new length in bytes.
    ///
    /// # Errors
    ///
    /// The value would become longer than [`TooLong::LIMIT`]. It is unchanged then.
    pub fn append(
        &mut self,
        key: impl Into<ByteString>,
        tail: impl Into<ByteString>,
    ) -> Result<usize, TooLong> {
        let (key, tail) = (key.into(), tail.into());
        let len = self.entries.get(&key).map_or(0, |entry| entry.value().len()) + tail.len();
        if len > TooLong::LIMIT {
            return Err(TooLong);
        }
        self.entries.append(&key, &tail);
        Ok(len)
    }

    /// Removes `key`, and returns whether it had a value.
    pub fn delete(&mut self, key: impl Into<ByteString>) -> bool {
        self.entries.remove(&key.into())
    }

    /// Sets the value of `key` to `new` if it is `expected`, and returns whether it was.
    ///
    /// `None` stands for a missing key. So `expected: None` only creates the key, and `new: None` removes it.
    pub fn compare_and_swap(
        &mut self,
        key: impl Into<ByteString>,
        expected: Option<ByteString>,
        new: Option<ByteString>,
    ) -> bool {
        let key = key.into();
        if self.entries.get(&key).map(|entry| entry.value()) != expected.as_deref() {
            return false;
        }
        match new {
            Some(value) => self.put(key, value),
            None => _ = self.delete(key),
        }
        true
    }

    /// Returns the first entries whose keys are in `keys`, such as `"a".."n"`, `..` or a [prefix](KeyRange::prefix).
    ///
    /// The page has at most `limit` entries, and at most 1 MiB unless its only entry is larger. Each page is a read of its
    /// own, so writes can come between two pages. With a `limit` of 0, the page is empty and its `rest` has all the keys.
    pub fn range(&self, keys: impl Into<KeyRange>, limit: usize) -> RangePage {
        let keys = keys.into();
        let mut page = RangePage { entries: Vec::new(), rest: None };
        let mut bytes = 0;
        for entry in self.entries.iter_from(keys.start()).take_while(|entry| keys.contains(entry.key())) {
            bytes += entry.key().len() + entry.value().len() + ENTRY_BYTES;
            if page.entries.len() == limit || (bytes > PAGE_BYTES && !page.entries.is_empty()) {
                page.rest = Some(keys.starting_at(entry.to_key()));
                break;
            }
            page.entries.push((entry.to_key(), entry.to_value()));
        }
        page
    }
}

/// These methods are no calls. They serve code that has the state itself, such as an invariant or a reader's closure.
impl Kv {
    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the store has no key.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns all keys with their values, in order.
    pub fn iter(&self) -> impl Iterator<Item = (ByteString, ByteString)> {
        self.entries.iter().map(|entry| (entry.to_key(), entry.to_value()))
    }
}

impl fmt::Debug for Kv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// The result of [`Kv::range`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RangePage {
    /// The keys with their values, in order.
    pub entries: Vec<(ByteString, ByteString)>,
    /// The range of the next page, or `None` if this page is the last.
    pub rest: Option<KeyRange>,
}

/// The error of an [`append`](Kv::append) that would make a value too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TooLong;

impl TooLong {
    /// The length in bytes up to which `append` lets a value grow: 8 MiB. Such a value still fits into a command.
    pub const LIMIT: usize = 8 << 20;
}

impl fmt::Display for TooLong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("nothing was appended, because the value would exceed 8 MiB; continue under another key")
    }
}

impl core::error::Error for TooLong {}
