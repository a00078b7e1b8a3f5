//! Iterators over the records of a tree. `Iter` borrows the tree. `Remaining` consumes a clone of the tree and
//! releases its nodes on the way, which suits the writing of a snapshot.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::slice;

use smallvec::SmallVec;
use triomphe::Arc;

use super::{Leaf, Node, Slot, Tree};
use crate::kv::store::collection::Large;
use crate::kv::store::record::Record;

impl Tree {
    /// Converts the tree into a cursor over all its records, in order. The cursor releases each node after the
    /// node's last record.
    pub(in crate::kv::store) fn into_remaining(self) -> Remaining {
        let mut remaining = Remaining { ahead: alloc::vec![self.root], leaf: None, at: 0 };
        remaining.open();
        remaining
    }

    /// Iterates in order over the records whose hash is at least `hash`, each with its hash.
    pub(in crate::kv::store) fn range(&self, hash: u64) -> Iter<'_> {
        let mut iter = Iter { above: SmallVec::new(), leaf: [].iter() };
        let mut node = &self.root;
        loop {
            match node {
                Node::Inner(inner) => {
                    let mut children = inner.children.get(inner.child_of(hash)..).unwrap_or_default().iter();
                    let Some(child) = children.next() else { return iter };
                    iter.above.push(children);
                    node = child;
                }
                Node::Leaf(slots) => {
                    let at = slots.partition_point(|slot| slot.hash < hash);
                    iter.leaf = slots.get(at..).unwrap_or_default().iter();
                    return iter;
                }
            }
        }
    }
}

/// An iterator over the records of a tree in order, each with its hash.
#[derive(Default)]
pub(in crate::kv::store) struct Iter<'a> {
    /// For each level of inner nodes above the current leaf, the children that have not been visited yet.
    above: SmallVec<[slice::Iter<'a, Node>; 8]>,
    leaf: slice::Iter<'a, Slot>,
}

impl<'a> Iterator for Iter<'a> {
    type Item = (u64, &'a Record);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(slot) = self.leaf.next() {
                return Some((slot.hash, &slot.record));
            }
            match self.above.last_mut()?.next() {
                None => {
                    self.above.pop();
                }
                Some(Node::Leaf(slots)) => self.leaf = slots.iter(),
                Some(Node::Inner(inner)) => self.above.push(inner.children.iter()),
            }
        }
    }
}

/// A consuming cursor over the records of a tree, in order. It keeps no reference to finished nodes or to the
/// ancestors of the current leaf, so that the store can write to those nodes in place again.
pub(in crate::kv::store) struct Remaining {
    /// A stack of the subtrees that follow `leaf`, with the next subtree on top.
    ahead: Vec<Node>,
    /// The leaf that contains the next record, at the index `at`. `None` if no record remains.
    leaf: Option<Arc<Leaf>>,
    at: usize,
}

impl Remaining {
    /// Returns the next record without advancing.
    pub(in crate::kv::store) fn first(&self) -> Option<&Record> {
        self.leaf.as_ref()?.get(self.at).map(|slot| &slot.record)
    }

    /// Moves the large collection out of the next record, so that the caller can release its leaves one by one.
    pub(in crate::kv::store) fn take_large(&mut self) -> Option<Box<Large>> {
        self.first()?.large()?;
        Arc::make_mut(self.leaf.as_mut()?).get_mut(self.at)?.record.take_large()
    }

    /// Advances to the next record.
    pub(in crate::kv::store) fn pass(&mut self) {
        self.at += 1;
        self.open();
    }

    /// If the current leaf is exhausted, releases it and descends to the next leaf that has records.
    fn open(&mut self) {
        while self.first().is_none() {
            self.leaf = None;
            match self.ahead.pop() {
                None => return,
                Some(Node::Leaf(slots)) => (self.leaf, self.at) = (Some(slots), 0),
                Some(Node::Inner(inner)) => self.ahead.extend(inner.children.iter().rev().cloned()),
            }
        }
    }
}
