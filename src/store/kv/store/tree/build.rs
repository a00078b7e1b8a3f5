//! Builds a tree bottom-up from sorted records, as a snapshot contains them. This is faster than inserting the
//! records one by one.

use alloc::vec::Vec;
use core::mem;

use triomphe::Arc;

use super::{Inner, Leaf, MERGED, MIN, Node, Slot, Tree};
use crate::kv::store::record::Record;

/// The number of records or children that the builder puts into a node. It is below the maximum, so that the
/// next inserts do not split every leaf.
const BUILT: usize = 56;

/// Builds a tree from sorted records, in time proportional to their number.
pub(in crate::kv::store) struct Builder {
    /// The finished leaves, each with the hash of its first record.
    leaves: Vec<(u64, Node)>,
    slots: Leaf,
    len: usize,
}

impl Builder {
    /// Creates an empty builder.
    pub(in crate::kv::store) fn new() -> Self {
        Self { leaves: Vec::new(), slots: Leaf::new(), len: 0 }
    }

    /// Returns the number of records that have been added.
    pub(in crate::kv::store) const fn len(&self) -> usize {
        self.len
    }

    /// Adds a record, which must sort after all earlier records by hash and then by key. If it does not, adds
    /// nothing and returns `false`.
    pub(in crate::kv::store) fn push(&mut self, hash: u64, record: Record) -> bool {
        if let Some(last) = self.slots.last() {
            if (hash, record.key()) <= (last.hash, last.record.key()) {
                return false;
            }
            if self.slots.len() >= BUILT && hash != last.hash {
                self.close_leaf();
            }
        }
        self.slots.push(Slot { hash, record });
        self.len += 1;
        true
    }

    /// Builds the inner nodes, and returns the finished tree.
    pub(in crate::kv::store) fn finish(mut self) -> Tree {
        self.close_leaf();
        let mut level = self.leaves;
        // Only the last leaf can be underfull, so merge it into the previous leaf. The inner levels need no
        // such fix, because they are divided evenly.
        if let Some((bound, last)) = level.pop_if(|(_, leaf)| leaf.len() < MIN) {
            match level.last_mut() {
                None => level.push((bound, last)),
                Some((_, before)) => {
                    before.absorb(bound, last);
                    let split = if before.len() > MERGED { before.split() } else { None };
                    level.extend(split);
                }
            }
        }
        while level.len() > 1 {
            level = Self::above(level);
        }
        let root = level.pop().map_or_else(|| Node::Leaf(Arc::default()), |(_, node)| node);
        Tree { root, len: self.len }
    }

    fn close_leaf(&mut self) {
        let slots = mem::take(&mut self.slots);
        if let Some(first) = slots.first() {
            self.leaves.push((first.hash, Node::Leaf(Arc::new(slots))));
        }
    }

    /// Builds the parent nodes for the nodes in `level`, with about the same number of children in each.
    fn above(level: Vec<(u64, Node)>) -> Vec<(u64, Node)> {
        let nodes = level.len().div_ceil(BUILT);
        let (each, more) = (level.len() / nodes, level.len() % nodes);
        let mut above = Vec::with_capacity(nodes);
        let mut from = level.into_iter();
        for number in 0..nodes {
            let (starts, children): (Vec<_>, Vec<_>) =
                from.by_ref().take(each + usize::from(number < more)).unzip();
            if let Some((&start, bounds)) = starts.split_first() {
                above.push((start, Node::Inner(Arc::new(Inner::new(bounds.to_vec(), children)))));
            }
        }
        above
    }
}
