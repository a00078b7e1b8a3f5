//! Keeps one record alive outside the tree, without copying it.

use super::Tree;
use super::leaf::{Leaf, SearchByHash};
use crate::kv::store::record::{Record, RecordRef};

/// A record that stays unchanged even if its key is later overwritten or deleted.
///
/// Holding a record never copies it, so that one command can hold a million records, or one record a million times.
/// A packed record is therefore held by sharing its whole leaf.
pub(in crate::kv::store) struct Held(Holding);

enum Holding {
    Apart(Record),
    Packed(Leaf, usize),
}

impl Tree {
    /// Holds the record of `key`. `hash` must be the hash of `key`.
    pub(in crate::kv::store) fn hold(&self, hash: u64, key: &[u8]) -> Option<Held> {
        let (leaf, span) = self.leaf_of(hash);
        let at = leaf.search(span, hash, key).ok()?;
        Some(Held(leaf.apart(at).cloned().map_or_else(|| Holding::Packed(leaf.clone(), at), Holding::Apart)))
    }
}

impl Held {
    pub(in crate::kv::store) fn record(&self) -> RecordRef<'_> {
        match &self.0 {
            Holding::Apart(record) => record.as_ref(),
            Holding::Packed(leaf, at) => leaf.record(*at),
        }
    }

    /// Returns the bytes that this handle keeps alive, with shared memory divided among its owners. For a packed
    /// record, that includes all other records of its leaf.
    pub(in crate::kv::store) fn share(&self) -> usize {
        let of = |record: &Record| record.as_ref().value().size() / record.owners();
        match &self.0 {
            Holding::Apart(record) => of(record),
            Holding::Packed(leaf, _) => {
                (leaf.capacity() + leaf.all_apart().iter().map(of).sum::<usize>()).div_ceil(leaf.owners())
            }
        }
    }

    /// Returns whether dropping this handle may free a large collection, which would stall the event loop.
    pub(in crate::kv::store) fn is_slow_to_drop(&self) -> bool {
        match &self.0 {
            Holding::Apart(record) => record.as_ref().is_slow_to_drop(),
            Holding::Packed(leaf, _) => {
                leaf.owners() == 1 && leaf.all_apart().iter().any(|it| it.as_ref().is_slow_to_drop())
            }
        }
    }
}
