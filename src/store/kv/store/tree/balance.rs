//! Splits and merges the nodes of the tree after a write, so that they stay between a quarter full and full.

use triomphe::Arc;

use super::leaf::Leaf;
use super::{Child, Inner, MAX, Node, unshare};

impl Node {
    /// Returns whether the node is fuller than `quarters` quarters of its limits.
    #[inline]
    pub(super) fn exceeds(&self, quarters: usize) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.exceeds(quarters),
            // An inner node is split as soon as it is full, so that its children never spill to the heap.
            Self::Inner(inner) => 4 * inner.len() >= quarters * MAX,
        }
    }
}

/// Returns the index at which to split `leaf`. Records with the same hash stay together, so the result is `None` if all
/// records have the same hash.
///
/// New keys spread evenly, so equal halves would grow in step. All leaves would then leave a size class together,
/// and nothing would reuse their blocks. The first part therefore gets between a third and two thirds.
fn middle(leaf: &Leaf) -> Option<usize> {
    let half = leaf.records_in(4 + (leaf.sort_key(leaf.len() / 2) % 5) as usize);
    let begins_run = |at: &usize| leaf.sort_key(at - 1) != leaf.sort_key(*at);
    (half..leaf.len()).find(begins_run).or_else(|| (1..half.min(leaf.len())).rev().find(begins_run))
}

impl Child {
    pub(super) fn of_leaf(low: u64, leaf: Leaf) -> Self {
        Self { low, records: leaf.len(), node: Node::Leaf(leaf) }
    }

    /// Creates the parent of `children`, which must not be empty.
    pub(super) fn above(children: Inner) -> Self {
        let records = children.iter().map(|child| child.records).sum();
        Self { low: children[0].low, records, node: Node::Inner(Arc::new(children)) }
    }

    /// Adds `added` to the numbers of records along `path`, and splits or merges the nodes below this one on that
    /// path where necessary. `path` has the index of the child to take at each level.
    pub(super) fn settle(&mut self, path: &[u8], added: isize) {
        self.records = self.records.wrapping_add_signed(added);
        let (Node::Inner(inner), [at, below @ ..]) = (&mut self.node, path) else { return };
        let (inner, at) = (unshare(inner), usize::from(*at));
        inner[at].settle(below, added);
        if inner[at].node.exceeds(4) {
            if let Some(right) = inner[at].split() {
                inner.insert(at + 1, right);
            }
        } else if !inner[at].node.exceeds(1) && inner.len() > 1 {
            let right = inner.remove(at.max(1));
            if let Some(right) = inner[at.max(1) - 1].merge(right) {
                inner.insert(at.max(1), right);
            }
        }
    }

    /// Moves the right half of this subtree into a new sibling, and returns the sibling.
    pub(super) fn split(&mut self) -> Option<Self> {
        let right = match &mut self.node {
            Node::Leaf(leaf) => {
                let at = middle(leaf)?;
                Self::of_leaf(leaf.sort_key(at), leaf.split_off(at))
            }
            Node::Inner(inner) => {
                let inner = unshare(inner);
                let right = Self::above(inner.drain(inner.len() / 2..).collect());
                inner.shrink_to_fit();
                right
            }
        };
        self.records -= right.records;
        Some(right)
    }

    /// Appends the right sibling `right` to this subtree. If the result is more than three quarters full, splits it
    /// again and returns the new sibling.
    pub(super) fn merge(&mut self, right: Self) -> Option<Self> {
        self.records += right.records;
        match (&mut self.node, right.node) {
            (Node::Leaf(left), Node::Leaf(right)) => left.append(right),
            (Node::Inner(left), Node::Inner(right)) => unshare(left).extend(Arc::unwrap_or_clone(right)),
            _ => test_assert!(false, "the children of a node are all of one height"),
        }
        if self.node.exceeds(3) { self.split() } else { None }
    }
}
