//! Walks the tree for the [defragmenter](crate::internal::defrag), which moves allocations out of sparse pages.

use core::mem;

use triomphe::Arc;

use super::{Child, Inner, Leaf, Node, Tree};
use crate::internal::defrag::{Pass, Walk};
use crate::kv::store::record::Record;

impl Tree {
    /// Continues `pass` over this tree. The pass's cursor is a hash.
    pub(in crate::kv::store) fn defragment(&mut self, pass: &mut Pass) -> Walk {
        self.root.defragment(pass)
    }
}

impl Child {
    /// Visits the nodes of this subtree from the pass's cursor on.
    fn defragment(&mut self, pass: &mut Pass) -> Walk {
        let from = pass.cursor as u64;
        if pass.is_spent() && self.low > from {
            pass.cursor = self.low.into();
            return Walk::Paused;
        }
        match &mut self.node {
            Node::Leaf(leaf) if leaf.owners() == 1 => {
                if defragment_leaf(leaf, pass) == Walk::Paused {
                    pass.cursor = from.max(self.low).into();
                    return Walk::Paused;
                }
            }
            Node::Inner(inner) if inner.is_unique() => {
                // An earlier slice of the pass has seen the nodes that begin before the cursor.
                if self.low >= from {
                    let block = |it: &Arc<Inner>| (it.heap_ptr().addr(), size_of::<(usize, Inner)>());
                    pass.offer(inner, block, |it| Arc::new(mem::take(super::unshare(it))));
                }
                let children = super::unshare(inner);
                let first = children.partition_point(|child| child.low <= from).saturating_sub(1);
                for child in &mut children[first..] {
                    match child.defragment(pass) {
                        Walk::Finished => {}
                        unfinished => return unfinished,
                    }
                }
            }
            Node::Leaf(_) | Node::Inner(_) => return Walk::Shared,
        }
        Walk::Finished
    }
}

/// Shows the allocations of `leaf` and of its records to `pass`, and moves those that it selects. The leaf must not be
/// shared.
///
/// The walk can pause in a large collection. `pass.within` then counts the elements of all this leaf's collections that
/// it has passed.
fn defragment_leaf(leaf: &mut Leaf, pass: &mut Pass) -> Walk {
    if pass.within == 0 {
        leaf.defragment(pass);
        leaf.all_apart_mut().iter_mut().for_each(|record| record.defragment(pass));
    }
    let mut start = 0;
    for large in leaf.all_apart_mut().iter_mut().filter_map(Record::unshared_large) {
        if large.defragment(&mut start, pass) == Walk::Paused {
            return Walk::Paused;
        }
    }
    pass.within = 0;
    Walk::Finished
}
