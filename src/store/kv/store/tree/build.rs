//! Builds a tree bottom-up from sorted records, as a snapshot contains them. This is faster than inserting the
//! records one by one.

use alloc::vec::Vec;
use core::mem;

use super::leaf::Leaf;
use super::{Child, Tree};
use crate::internal::leaf::{MAX_BYTES, MAX_RECORDS};
use crate::kv::store::record::Record;

/// The number of children that the builder puts into an inner node. It is below the maximum, so that the next inserts do
/// not split every node.
const BUILT: usize = 56;

/// How full the builder makes its leaves in turn, in percent. A tree that has grown by inserts has about the same mix.
/// Further inserts then keep the mix, so each block that a growing leaf frees is taken by another leaf.
const FILLS: [usize; 12] = [41, 47, 52, 56, 60, 64, 68, 73, 78, 84, 90, 97];

/// Builds a tree from sorted records, in time proportional to their number.
pub(in crate::kv::store) struct Builder {
    finished: Vec<Child>,
    /// The leaf that is being filled.
    leaf: Leaf,
    len: usize,
    has_collisions: bool,
}

impl Builder {
    /// Creates an empty builder.
    pub(in crate::kv::store) fn new() -> Self {
        Self { finished: Vec::new(), leaf: Leaf::with_capacity(0), len: 0, has_collisions: false }
    }

    /// Returns the number of records that have been added.
    pub(in crate::kv::store) const fn len(&self) -> usize {
        self.len
    }

    /// Adds a record, which must sort after all earlier records by hash and then by key. If it does not, adds
    /// nothing and returns `false`.
    pub(in crate::kv::store) fn push(&mut self, hash: u64, record: Record) -> bool {
        if let Some(last) = self.leaf.len().checked_sub(1) {
            let is_collision = hash == self.leaf.sort_key(last);
            if hash < self.leaf.sort_key(last)
                || (is_collision && record.as_ref().key() <= self.leaf.record(last).key())
            {
                return false;
            }
            self.has_collisions |= is_collision;
            let bytes = self.leaf.bytes() + Leaf::bytes_for(record.as_ref());
            let fill = FILLS[self.finished.len() % FILLS.len()];
            if !is_collision
                && (100 * self.leaf.len() >= fill * MAX_RECORDS || 100 * bytes > fill * MAX_BYTES)
            {
                self.close_leaf(Leaf::with_capacity(MAX_BYTES));
            }
        }
        self.leaf.push(hash, record);
        self.len += 1;
        true
    }

    /// Builds the inner nodes, and returns the finished tree.
    pub(in crate::kv::store) fn finish(mut self) -> Tree {
        self.close_leaf(Leaf::with_capacity(0));
        let mut level = self.finished;
        // Only the last leaf can be underfull, so merge it into the previous leaf. The inner levels need no
        // such fix, because they are divided evenly.
        if level.len() > 1
            && let Some(last) = level.pop_if(|last| !last.node.exceeds(1))
        {
            let split = level.last_mut().and_then(|before| before.merge(last));
            level.extend(split);
        }
        while level.len() > 1 {
            level = parents_of(level);
        }
        Tree { root: level.remove(0), has_collisions: self.has_collisions }
    }

    fn close_leaf(&mut self, next: Leaf) {
        let mut leaf = mem::replace(&mut self.leaf, next);
        leaf.trim();
        let low = if self.finished.is_empty() { 0 } else { leaf.sort_key(0) };
        self.finished.push(Child::of_leaf(low, leaf));
    }
}

/// Groups the subtrees of one level under new parents, each with about the same number of children.
fn parents_of(level: Vec<Child>) -> Vec<Child> {
    let parents = level.len().div_ceil(BUILT);
    let (each, more) = (level.len() / parents, level.len() % parents);
    let mut level = level.into_iter();
    let parent = |number| Child::above(level.by_ref().take(each + usize::from(number < more)).collect());
    (0..parents).map(parent).collect()
}
