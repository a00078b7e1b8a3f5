//! Finds the *unused* fields of a value: those that have the value that their absence would give.
//!
//! # The problem
//!
//! A new build adds `#[serde(default = "three")] retries: u32` to a struct. An old build that gets `retries: 3` may skip
//! that field, because the new build would read the result as the same value. It must refuse `retries: 0`. But only the new
//! build knows which is which.
//!
//! Leaving unused fields out would not do. A later build with another default would turn the stored 3 into its own value, and
//! an old build may require a field to which the new build has given a default.
//!
//! # The method
//!
//! Every field is written, and the writer *marks* each that is unused. A reader skips an unknown field only if it has that
//! mark. A fingerprint says for each field whether it is unused everywhere (`builds/sums.rs`).
//!
//! Serde does not tell the default of a field. So a process decodes a sample without that field, when it meets the field for
//! the first time, and remembers what has come back. That is a fact about the program's types, so all nodes and clients in a
//! process share one table.
//!
//! | file | job |
//! | --- | --- |
//! | `marks.rs` | writes, finds and removes the marks in encoded bytes |
//! | `learn.rs` | finds the defaults |
//! | `sample.rs` | writes the small value from which they are learned |
//! | `table.rs` | remembers them |

mod learn;
pub(super) mod marks;
mod sample;
mod table;
#[cfg(test)]
mod tests;

use core::any::type_name;
use core::cell::Cell;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use self::learn::Root;
use super::builds::{ValueHash, hash_of_value, mix};
use crate::replica::FieldUse;

/// Identifies a field of a Rust type, within one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FieldId(u64);

/// A struct or a variant whose fields are being serialized.
#[derive(Clone, Copy, Default)]
pub(super) struct Owner {
    hash: u64,
    /// Whether the fields come as the entries of a map of unknown length, as they do with `flatten`.
    is_flat: bool,
    has_begun: bool,
}

impl Owner {
    /// `name` is that of the struct or the variant, and `type_name` that of the value which has called the serializer.
    #[inline]
    pub(super) fn of_struct(type_name: &str, name: &str) -> Self {
        let hash = mix(xxh3_64(type_name.trim_start_matches('&').as_bytes()), xxh3_64(name.as_bytes()));
        Self { hash, is_flat: false, has_begun: false }
    }

    #[inline]
    pub(super) fn of_map(type_name: &str, len: Option<usize>) -> Self {
        if len.is_some() { Self::default() } else { Self { is_flat: true, ..Self::of_struct(type_name, "") } }
    }

    /// Returns the hash of the name of a flattened field, or `None` if `key` is data. Serde passes such a name as a `str`.
    #[inline]
    pub(super) fn name_in_key<K: Serialize + ?Sized>(&self, key: &K) -> Option<u64> {
        (self.is_flat && type_name::<K>() == "str").then(|| hash_of_text(key))
    }

    /// Takes the next field, whose name has the hash `name`.
    #[inline]
    pub(super) fn next<T: Serialize + ?Sized>(&mut self, name: u64, value: &T) -> Member {
        let may_be_tag = self.is_flat || !self.has_begun;
        self.has_begun = true;
        if may_be_tag && type_name::<T>() == "str" {
            let tag = hash_of_text(value);
            self.hash = mix(self.hash, tag);
            return Member::Tag(tag);
        }
        Member::Field(FieldId(mix(self.hash, name)))
    }
}

fn hash_of_text<T: Serialize + ?Sized>(text: &T) -> u64 {
    hash_of_value(text, 1).map_or(0, |it| it.content)
}

/// What serde passes as a field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Member {
    Field(FieldId),
    /// The name of the variant of an enum with `#[serde(tag)]`, by its hash. The fields after it belong to that variant.
    Tag(u64),
}

/// The defaults of the fields within the values of one type.
pub(super) struct Defaults {
    root: u64,
    has_met_new_field: Cell<bool>,
}

impl Defaults {
    /// Runs `work`, which serializes `value` or a part of it. If it meets a field that is new to this process, this function
    /// learns all defaults within `value`, and runs `work` again.
    #[inline]
    pub(super) fn with<T: Serialize + DeserializeOwned, R>(value: &T, mut work: impl FnMut(&Self) -> R) -> R {
        let root = Root::of::<T>();
        let defaults = Self { root: root.id(), has_met_new_field: Cell::new(false) };
        let mut has_learned = false;
        loop {
            let result = work(&defaults);
            if has_learned || !defaults.has_met_new_field.get() {
                return result;
            }
            drop(result);
            root.learn(&|sink| super::builds::walk::walk(value, sink).is_ok());
            has_learned = true;
        }
    }

    /// Judges the value of a `member`. `hash` hashes that value, unless it has more than the given weight.
    #[inline]
    pub(super) fn usage(&self, member: Member, hash: impl FnOnce(u64) -> Option<ValueHash>) -> FieldUse {
        let Member::Field(field) = member else { return FieldUse::NoDefault };
        match table::get(self.root, field) {
            Some(Some(default)) if hash(default.weight).as_ref() == Some(default) => FieldUse::Unused,
            Some(Some(_)) => FieldUse::Used,
            Some(None) => FieldUse::NoDefault,
            None => {
                self.has_met_new_field.set(table::has_room());
                FieldUse::NoDefault
            }
        }
    }

    #[inline]
    pub(super) fn is_unused<T: Serialize + ?Sized>(&self, member: Member, value: &T) -> bool {
        self.usage(member, |weight| hash_of_value(value, weight)) == FieldUse::Unused
    }
}
