//! The hash by which nodes compare their states, and the rule for states whose builds have different fields.
//!
//! `typed/builds/fingerprint.rs` computes it for a `Model`. Nodes store and exchange fingerprints, so the names of their fields
//! are part of the formats.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// A hash of a whole state, on which all processes and builds agree.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// Ignores the order within all collections.
    pub(crate) content: u64,
    /// Also covers the order within the collections that are known to be lists.
    pub(crate) order: u64,
    /// The number of those lists.
    pub(crate) lists: u64,
    /// An estimate of the nanoseconds that the hashing takes.
    pub(crate) work: u64,
    /// A sum for each field, after that of its parent. A database has none, and neither has a node of release 0.2.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) fields: Vec<FieldSum>,
}

/// How a value relates to the value that its field's absence would give. A field has the highest usage of its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FieldUse {
    Unused,
    NoDefault,
    Used,
}

/// The sum of the hashes of all values of one field, apart from the fields within them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(crate) struct FieldSum {
    /// A hash of the names that lead to the field.
    path: u32,
    /// The position of the enclosing field in the list.
    parent: u16,
    content: u32,
    order: u32,
    pub(crate) usage: FieldUse,
    /// Only the process that has computed the sum knows its name.
    #[serde(skip)]
    name: &'static str,
}

type Stored = (u32, u16, u32, u32, u8);

impl From<Stored> for FieldSum {
    fn from((path, parent, content, order, usage): Stored) -> Self {
        let usage = [FieldUse::Unused, FieldUse::NoDefault]
            .get(usize::from(usage))
            .copied()
            .unwrap_or(FieldUse::Used);
        Self { path, parent, content, order, usage, name: "" }
    }
}

impl From<FieldSum> for Stored {
    fn from(sum: FieldSum) -> Self {
        (sum.path, sum.parent, sum.content, sum.order, sum.usage as u8)
    }
}

impl FieldSum {
    pub(crate) const fn new(path: u32, parent: u16, name: &'static str, usage: FieldUse) -> Self {
        Self { path, parent, content: 0, order: 0, usage, name }
    }

    pub(crate) const fn add(&mut self, content: u32, order: u32) {
        self.content = self.content.wrapping_add(content);
        self.order = self.order.wrapping_add(order);
    }
}

impl Fingerprint {
    /// Returns the fingerprint of a state whose hash is `content`, and has taken about `work` nanoseconds.
    pub const fn of_content(content: u64, work: u64) -> Self {
        Self { content, order: 0, lists: 0, work, fields: Vec::new() }
    }

    /// Returns whether the two states are equal, apart from unused fields that only one of them has.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        let (ours, theirs) = (self.by_path(), other.by_path());
        if ours.is_empty()
            || theirs.is_empty()
            || ours.keys().eq(theirs.keys())
            || planted!("unused-field-is-compared")
        {
            return self.content == other.content
                && (self.order == other.order || !self.compares_order(other));
        }
        self.first_difference(other).is_none() && other.first_difference(self).is_none()
    }

    /// Returns the path of a field in which this process's state differs from `other`, such as `users.cents`.
    pub(crate) fn differing_field(&self, other: &Self) -> Option<String> {
        let mut at = self.first_difference(other).filter(|_| !other.fields.is_empty())?;
        let mut names = Vec::new();
        while let Some(field) =
            self.fields.get(at).filter(|it| usize::from(it.parent) < at && !it.name.is_empty())
        {
            names.insert(0, field.name);
            at = field.parent.into();
        }
        (!names.is_empty()).then(|| names.join("."))
    }

    /// A build that has replaced a `Vec` by a `LinkedList` knows fewer lists, and is then compared by content alone.
    const fn compares_order(&self, other: &Self) -> bool {
        self.lists == other.lists
    }

    fn by_path(&self) -> BTreeMap<u32, &FieldSum> {
        self.fields.iter().map(|it| (it.path, it)).collect()
    }

    /// Returns the position of the first field that has other values in `other`, or that `other` lacks although it is in use.
    fn first_difference(&self, other: &Self) -> Option<usize> {
        let (theirs, mut are_ignored) = (other.by_path(), Vec::new());
        self.fields.iter().position(|ours| {
            let Some(theirs) = theirs.get(&ours.path) else {
                let is_within_ignored = are_ignored.get(usize::from(ours.parent)) == Some(&true);
                let is_ignored = is_within_ignored || ours.usage == FieldUse::Unused;
                are_ignored.push(is_ignored);
                // Without a known default, only an empty value is harmless.
                return !is_ignored && (ours.usage == FieldUse::Used || ours.content != 0);
            };
            are_ignored.push(false);
            ours.content != theirs.content || (ours.order != theirs.order && self.compares_order(other))
        })
    }
}
