//! Iterators over the records of a tree. `Iter` borrows the tree. `Remaining` consumes a clone of the tree and
//! releases its nodes on the way, which suits the writing of a snapshot.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::slice;

use smallvec::SmallVec;

use super::{Child, Leaf, Node, SearchByHash, Span, Tree, child_of};
use crate::kv::store::collection::Large;
use crate::kv::store::record::RecordRef;

impl Tree {
    /// Converts the tree into a cursor over all its records, in order. The cursor releases each node after the
    /// node's last record.
    pub(in crate::kv::store) fn into_remaining(self) -> Remaining {
        let mut remaining = Remaining { ahead: alloc::vec![self.root.node], leaf: None, at: 0 };
        remaining.open();
        remaining
    }

    /// Iterates in order over the records whose hash is at least `hash`, each with its hash.
    pub(in crate::kv::store) fn range(&self, hash: u64) -> Iter<'_> {
        let (mut above, mut node, mut span) = (SmallVec::new(), &self.root.node, Span::ALL);
        loop {
            match node {
                Node::Inner(inner) => {
                    let at;
                    (at, span) = child_of(inner, span, hash);
                    above.push(inner[at + 1..].iter());
                    node = &inner[at].node;
                }
                Node::Leaf(leaf) => return Iter { above, leaf: Some(leaf), at: leaf.first_at(span, hash) },
            }
        }
    }
}

/// An iterator over the records of a tree in order, each with its hash.
#[derive(Default)]
pub(in crate::kv::store) struct Iter<'a> {
    /// For each level of inner nodes above the current leaf, the children that have not been visited yet.
    above: SmallVec<[slice::Iter<'a, Child>; 8]>,
    leaf: Option<&'a Leaf>,
    at: usize,
}

impl<'a> Iterator for Iter<'a> {
    type Item = (u64, RecordRef<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(leaf) = self.leaf.filter(|leaf| self.at < leaf.len()) {
                self.at += 1;
                return Some((leaf.sort_key(self.at - 1), leaf.record(self.at - 1)));
            }
            match self.above.last_mut()?.next().map(|child| &child.node) {
                None => {
                    self.above.pop();
                }
                Some(Node::Leaf(leaf)) => (self.leaf, self.at) = (Some(leaf), 0),
                Some(Node::Inner(inner)) => self.above.push(inner.iter()),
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
    leaf: Option<Leaf>,
    at: usize,
}

impl Remaining {
    /// Returns the next record without advancing.
    #[inline]
    pub(in crate::kv::store) fn first(&self) -> Option<RecordRef<'_>> {
        self.leaf.as_ref().map(|leaf| leaf.record(self.at))
    }

    /// Moves the large collection out of the next record, so that the caller can release its leaves one by one.
    pub(in crate::kv::store) fn take_large(&mut self) -> Option<Box<Large>> {
        self.first()?.large()?;
        self.leaf.as_mut()?.apart_mut(self.at)?.take_large()
    }

    /// Advances to the next record.
    #[inline]
    pub(in crate::kv::store) fn pass(&mut self) {
        self.at += 1;
        self.open();
    }

    /// If the current leaf is exhausted, releases it and descends to the next leaf that has records.
    fn open(&mut self) {
        while self.leaf.as_ref().is_none_or(|leaf| self.at >= leaf.len()) {
            self.leaf = None;
            match self.ahead.pop() {
                None => return,
                Some(Node::Leaf(leaf)) => {
                    // The records are read in key order, which jumps around in the leaf.
                    leaf.prefetch_all();
                    (self.leaf, self.at) = (Some(leaf), 0);
                }
                Some(Node::Inner(inner)) => self.ahead.extend(inner.iter().rev().map(|it| it.node.clone())),
            }
        }
    }
}
