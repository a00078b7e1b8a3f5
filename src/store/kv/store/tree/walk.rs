//! Iterates over the records of a tree, or of a clone that is freed on the way.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::slice;

use smallvec::SmallVec;
use triomphe::Arc;

use super::{Leaf, Node, Slot, Tree};
use crate::kv::store::collection::Large;
use crate::kv::store::record::Record;

impl Tree {
    /// All records in order. Each node is released after its last record.
    pub(in crate::kv::store) fn into_remaining(self) -> Remaining {
        let mut remaining = Remaining { ahead: alloc::vec![self.root], leaf: None, at: 0 };
        remaining.open();
        remaining
    }

    /// The records from `hash` on, in order, with their hashes.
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

/// Records in order, with their hashes.
#[derive(Default)]
pub(in crate::kv::store) struct Iter<'a> {
    /// What is still to come at each height.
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

/// The remaining records of a tree, in order. It holds no finished node and no ancestor of the current
/// leaf, so that the store can write there in place again.
pub(in crate::kv::store) struct Remaining {
    /// The nodes behind `leaf`, the next one last.
    ahead: Vec<Node>,
    /// Where the next record is, at `at`; `None` if there is none.
    leaf: Option<Arc<Leaf>>,
    at: usize,
}

impl Remaining {
    /// The next record.
    pub(in crate::kv::store) fn first(&self) -> Option<&Record> {
        self.leaf.as_ref()?.get(self.at).map(|slot| &slot.record)
    }

    /// Takes the large collection of the next record, so that its leaves can be released one by one.
    pub(in crate::kv::store) fn take_large(&mut self) -> Option<Box<Large>> {
        self.first()?.large()?;
        Arc::make_mut(self.leaf.as_mut()?).get_mut(self.at)?.record.take_large()
    }

    /// Advances to the next record.
    pub(in crate::kv::store) fn pass(&mut self) {
        self.at += 1;
        self.open();
    }

    /// Releases a finished leaf, and opens the next one.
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
