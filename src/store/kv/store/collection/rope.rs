//! The *rope*: a copy-on-write B+tree that holds the leaves of a large collection, and treats their contents as
//! opaque bytes.
//!
//! Each node stores the element count, the size and the digest of all leaves below it. Finding the leaf for an
//! element's position, and removing a range of leaves, therefore take logarithmic time. The leaves are
//! replicated state, and are identical on all members of a cluster. The inner nodes are not: their shape
//! differs after a restore from a snapshot.

use alloc::vec::Vec;
use core::hint::black_box;
use core::mem;
use core::ops::Range;

use smallvec::SmallVec;
use triomphe::Arc;

use crate::internal::defrag::{Pass, Walk};
use crate::kv::store::hasher::KeyHasher;

/// The maximum number of children of an inner node.
const MAX: usize = 32;

/// An inner node with fewer than this many children is merged with a sibling, if the sibling has enough free
/// capacity.
const MIN: usize = 8;

/// The leaves that replace a single leaf after an edit. There are usually at most two.
pub(super) type Replacement = SmallVec<[Node; 2]>;

/// The totals of a range of leaves: the number of elements, the size in bytes, and the wrapping sum of the
/// digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Sum {
    pub(super) len: usize,
    pub(super) bytes: usize,
    pub(super) digest: u64,
}

impl Sum {
    fn of(nodes: &[Node]) -> Self {
        nodes.iter().fold(Self::default(), |sum, node| sum.exchange(Self::default(), node.sum))
    }

    const fn exchange(self, old: Self, new: Self) -> Self {
        Self {
            len: self.len - old.len + new.len,
            bytes: self.bytes - old.bytes + new.bytes,
            digest: self.digest.wrapping_sub(old.digest).wrapping_add(new.digest),
        }
    }
}

/// A leaf or a subtree. A node always contains at least one element.
#[derive(Clone)]
pub(in crate::kv::store) struct Node {
    /// The search key of the node's first leaf. `Order` defines what the key means for each collection type.
    pub(super) bound: u64,
    pub(super) sum: Sum,
    below: Below,
}

#[derive(Clone)]
enum Below {
    Leaf(Arc<[u8]>),
    Inner(Arc<Vec<Node>>),
}

impl Node {
    /// Creates a leaf from `bytes`, which contain `len` packed elements.
    pub(super) fn leaf(bound: u64, len: usize, bytes: &[u8], hasher: &KeyHasher) -> Self {
        Self::owned_leaf(bound, len, bytes.into(), hasher)
    }

    /// Like [`leaf`](Self::leaf), but does not copy `bytes`.
    #[inline]
    pub(super) fn owned_leaf(bound: u64, len: usize, bytes: Arc<[u8]>, hasher: &KeyHasher) -> Self {
        let sum = Sum { len, bytes: bytes.len(), digest: hasher.leaf(bound, &bytes) };
        Self { bound, sum, below: Below::Leaf(bytes) }
    }

    fn inner(children: Vec<Self>) -> Self {
        let bound = children.first().map_or(0, |first| first.bound);
        Self { bound, sum: Sum::of(&children), below: Below::Inner(Arc::new(children)) }
    }

    /// Returns the packed elements of the first leaf in this subtree.
    pub(super) fn first_leaf(&self) -> &[u8] {
        match &self.below {
            Below::Leaf(bytes) => bytes,
            Below::Inner(children) => children.first().map_or(&[], Self::first_leaf),
        }
    }

    /// Returns the size in bytes of the longest leaf below `nodes`, or 0 if no leaf has more than `least`
    /// bytes.
    fn longest(nodes: &[Self], least: usize) -> usize {
        let of = |node: &Self| match &node.below {
            Below::Leaf(bytes) => bytes.len(),
            Below::Inner(children) => Self::longest(children, least),
        };
        nodes.iter().filter(|node| node.sum.bytes > least).map(of).max().unwrap_or(0)
    }

    /// Returns the size of `nodes` in bytes, with the size of each shared node divided by the number of its
    /// owners. Sharing is only examined down to `depth` levels, so that the time is bounded.
    fn share(nodes: &[Self], depth: usize) -> usize {
        let of = |node: &Self| match &node.below {
            Below::Inner(children) if depth > 1 && children.is_unique() => Self::share(children, depth - 1),
            Below::Inner(children) => node.sum.bytes / Arc::count(children),
            Below::Leaf(bytes) => node.sum.bytes / Arc::count(bytes),
        };
        nodes.iter().map(of).sum()
    }

    fn children(&self) -> &[Self] {
        match &self.below {
            Below::Leaf(_) => &[],
            Below::Inner(children) => children,
        }
    }
}

/// A borrowed leaf, with its position in the collection.
#[derive(Clone, Copy, Default)]
pub(super) struct Leaf<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) bound: u64,
    /// The position of the leaf's first element in the collection. `len` is the number of elements in the leaf.
    pub(super) start: usize,
    pub(super) len: usize,
    /// The tree node of this leaf, or `None` if the collection is small or empty.
    pub(super) node: Option<&'a Node>,
}

impl Leaf<'_> {
    /// Returns the position just after this leaf's last element, at which the next leaf begins.
    pub(super) const fn end(self) -> usize {
        self.start + self.len
    }
}

#[derive(Clone, Default)]
pub(super) struct Rope {
    pub(super) sum: Sum,
    children: Vec<Node>,
}

impl Rope {
    pub(super) fn longest_leaf(&self, least: usize) -> usize {
        Node::longest(&self.children, least)
    }

    /// Returns this tree's share of the memory that it holds together with its clones, in bytes. For example, a
    /// list of 30 MB that the store and two replies hold unchanged counts 10 MB for each.
    pub(super) fn share(&self) -> usize {
        Node::share(&self.children, 2)
    }

    pub(super) fn of(leaves: Vec<Node>) -> Self {
        let mut rope = Self { sum: Sum::of(&leaves), children: leaves };
        rope.fit_root();
        rope
    }

    /// Returns the leaf that contains the element at position `rank`, or the last leaf if `rank` is past the
    /// end.
    #[inline]
    pub(super) fn at(&self, rank: usize) -> Leaf<'_> {
        self.descend(|children, start, len| child_at(children, len, rank - start))
    }

    /// Returns the last leaf for which `is_reached` is true, or the first leaf if there is none. `is_reached`
    /// must be true for a prefix of the leaves, and false for the rest.
    #[inline]
    pub(super) fn seek(&self, is_reached: impl Fn(&Node) -> bool) -> Leaf<'_> {
        self.descend(|children, _, _| {
            // Load all bounds into the CPU cache first. These loads overlap, whereas the binary search would
            // wait for a cache miss at each step.
            black_box(children.iter().fold(0, |sum, child| sum ^ child.bound));
            let at = children.get(1..).unwrap_or_default().partition_point(&is_reached);
            (at, children[..at].iter().map(|child| child.sum.len).sum())
        })
    }

    /// Descends from the root to a leaf. At each node, `choose` receives the children, the position of the
    /// node's first element, and the node's element count. It returns the index of a child, and the number of
    /// elements in the children before that child.
    #[inline(always)]
    fn descend(&self, choose: impl Fn(&[Node], usize, usize) -> (usize, usize)) -> Leaf<'_> {
        let (mut children, mut start, mut len) = (&self.children, 0, self.sum.len);
        loop {
            let (at, before) = choose(children, start, len);
            let Some(node) = children.get(at) else { return Leaf::default() };
            (start, len) = (start + before, node.sum.len);
            match &node.below {
                Below::Inner(inner) => children = inner,
                Below::Leaf(bytes) => return Leaf { bytes, bound: node.bound, start, len, node: Some(node) },
            }
        }
    }

    /// Replaces the leaf that [`at`](Self::at) returns for `rank` by any number of `leaves`.
    pub(super) fn replace(&mut self, rank: usize, mut leaves: Replacement) {
        let new = Sum::of(&leaves);
        let old = replace(&mut self.children, self.sum.len, rank, &mut leaves, new);
        self.sum = self.sum.exchange(old, new);
        self.fit_root();
    }

    /// Removes the leaves that lie entirely within `ranks`. Removed subtrees are moved to `dropped`, so that
    /// the caller can free them later.
    pub(super) fn cut(&mut self, ranks: Range<usize>, dropped: &mut Vec<Node>) {
        cut(&mut self.children, ranks, dropped);
        self.sum = Sum::of(&self.children);
        self.fit_root();
    }

    #[inline]
    fn fit_root(&mut self) {
        while self.children.len() > MAX {
            self.children = grouped(mem::take(&mut self.children));
        }
        while let [Node { below: Below::Inner(only), .. }] = &self.children[..] {
            self.children = only.to_vec();
        }
    }

    /// Continues `pass` over this rope, whose first element has the position `start`, and advances `start` past it.
    pub(super) fn defragment(&mut self, start: &mut usize, pass: &mut Pass) -> Walk {
        let first = *start;
        *start += self.sum.len;
        defragment(&mut self.children, first, pass)
    }

    pub(super) fn into_leaves(mut self) -> IntoLeaves {
        self.children.reverse();
        IntoLeaves(self.children)
    }
}

/// Returns the index of the child that contains the position `rank` (or of the last child), and the number of
/// elements before that child. Queues are accessed at both ends, so the search starts from the nearer end.
#[inline]
fn child_at(children: &[Node], len: usize, rank: usize) -> (usize, usize) {
    if rank < len / 2 {
        let mut before = 0;
        for (at, child) in children.iter().enumerate() {
            if rank < before + child.sum.len {
                return (at, before);
            }
            before += child.sum.len;
        }
    }
    let mut before = len;
    for (at, child) in children.iter().enumerate().rev() {
        before -= child.sum.len;
        if before <= rank {
            return (at, before);
        }
    }
    (0, 0)
}

/// Replaces the leaf at the position `rank` below `children` by `leaves`, and rebalances the nodes on the path.
/// `new` is the total of `leaves`. Returns the totals of the replaced leaf.
fn replace(children: &mut Vec<Node>, len: usize, rank: usize, leaves: &mut Replacement, new: Sum) -> Sum {
    let (at, before) = child_at(children, len, rank);
    let Some(child) = children.get_mut(at) else {
        *children = mem::take(leaves).into_vec();
        children.shrink_to_fit();
        return Sum::default();
    };
    let Below::Inner(inner) = &mut child.below else {
        let old = child.sum;
        match &mut leaves[..] {
            [leaf] => mem::swap(child, leaf),
            _ => splice(children, at, mem::take(leaves)),
        }
        return old;
    };
    let inner = Arc::make_mut(inner);
    let old = replace(inner, child.sum.len, rank - before, leaves, new);
    child.sum = child.sum.exchange(old, new);
    child.bound = inner.first().map_or(0, |first| first.bound);
    if inner.is_empty() || inner.len() > MAX {
        let parts = grouped(mem::take(inner));
        splice(children, at, parts.into());
    } else if inner.len() < MIN {
        merge(children, at);
    }
    old
}

/// Replaces the child at index `at` by `nodes`. The vector grows by exactly what is needed, because spare
/// capacity would make up a tenth of the tree's memory overhead.
fn splice(children: &mut Vec<Node>, at: usize, nodes: Replacement) {
    children.reserve_exact(nodes.len().saturating_sub(1));
    children.splice(at..=at, nodes);
}

fn merge(children: &mut Vec<Node>, at: usize) {
    let left = at.saturating_sub(1);
    if let Some([one, other]) = children.get(left..left + 2)
        && one.children().len() + other.children().len() <= MAX - MIN
    {
        children[left] = Node::inner([one.children(), other.children()].concat());
        children.remove(left + 1);
    }
}

/// Distributes `nodes` evenly over the smallest possible number of new parent nodes.
fn grouped(nodes: Vec<Node>) -> Vec<Node> {
    let (count, mut nodes) = (nodes.len().div_ceil(MAX), nodes.into_iter());
    let mut parent = |left| {
        let share = nodes.len() / left;
        Node::inner(nodes.by_ref().take(share).collect())
    };
    (1..=count).rev().map(&mut parent).collect()
}

fn cut(children: &mut Vec<Node>, ranks: Range<usize>, dropped: &mut Vec<Node>) {
    let mut end = 0;
    children.retain_mut(|child| {
        let start = end;
        end += child.sum.len;
        let is_inside = ranks.start <= start && end <= ranks.end;
        match &mut child.below {
            Below::Inner(_) if is_inside => dropped.push(child.clone()),
            Below::Inner(inner) if start < ranks.end && ranks.start < end => {
                let inner = Arc::make_mut(inner);
                cut(inner, ranks.start.saturating_sub(start)..ranks.end - start, dropped);
                *child = Node::inner(mem::take(inner));
            }
            Below::Inner(_) | Below::Leaf(_) => {}
        }
        !is_inside
    });
}

/// Shows the allocations of `children` and of all nodes below them to `pass`, from the position `pass.within` on. Their
/// first element has the position `start`. Nodes that a copy of the collection or a reply shares stay where they are.
fn defragment(children: &mut Vec<Node>, mut start: usize, pass: &mut Pass) -> Walk {
    // An earlier slice of the pass has seen the nodes that begin before its position.
    if start >= pass.within {
        pass.offer_vec(children, children.len());
    }
    for child in children {
        let end = start + child.sum.len;
        if pass.is_spent() && start > pass.within {
            pass.within = start;
            return Walk::Paused;
        }
        match &mut child.below {
            _ if end <= pass.within => {}
            Below::Leaf(bytes) if bytes.is_unique() => {
                let block = |it: &Arc<[u8]>| (it.as_ptr().addr(), size_of::<usize>() + it.len());
                pass.offer(bytes, block, |it| it[..].into());
            }
            Below::Inner(inner) if inner.is_unique() => {
                if defragment(Arc::make_mut(inner), start, pass) == Walk::Paused {
                    return Walk::Paused;
                }
            }
            Below::Leaf(_) | Below::Inner(_) => pass.skip(),
        }
        start = end;
    }
    Walk::Finished
}

/// A consuming iterator over the leaves of a tree, each with its bound. It releases each node as soon as it has
/// passed it.
#[derive(Default)]
pub(in crate::kv::store) struct IntoLeaves(Vec<Node>);

impl IntoLeaves {
    pub(super) fn followed_by(self, mut later: Self) -> Self {
        later.0.extend(self.0);
        later
    }
}

impl Iterator for IntoLeaves {
    type Item = (u64, Arc<[u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let node = self.0.pop()?;
            match node.below {
                Below::Leaf(bytes) => return Some((node.bound, bytes)),
                Below::Inner(children) => self.0.extend(children.iter().rev().cloned()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    /// Asserts the invariants of the subtrees `nodes` (fan-out, totals, bounds and equal depth), and returns
    /// their height.
    fn audit(nodes: &[Node]) -> usize {
        assert!(nodes.len() <= MAX);
        let height = |node: &Node| match &node.below {
            Below::Leaf(_) => 0,
            Below::Inner(children) => {
                assert_eq!((node.sum, node.bound), (Sum::of(children), children[0].bound));
                1 + audit(children)
            }
        };
        let heights: Vec<usize> = nodes.iter().map(height).collect();
        assert!(heights.iter().all(|it| *it == heights[0]));
        heights.first().copied().unwrap_or_default()
    }

    fn bounds(rope: &Rope) -> Vec<u64> {
        rope.clone().into_leaves().map(|(bound, _)| bound).collect()
    }

    #[test]
    fn rope_matches_a_vec_model_and_edits_do_not_affect_its_clones() {
        let (mut rng, mut rope, mut model) = (Rng::new(1), Rope::default(), Vec::new());
        let (mut clones, mut tallest, hasher) = (Vec::new(), 0, KeyHasher::new(1));
        for round in 0..12_000 {
            // Every leaf has three elements, so leaf number `at` begins at position `3 * at`.
            let at = rng.below(model.len().max(1) as u64) as usize;
            let leaf = rope.at(3 * at + round % 3);
            assert_eq!((leaf.start, leaf.bound), (3 * at, model.get(at).copied().unwrap_or_default()));
            if round % 1_500 == 1_499 {
                let end = at + rng.below((model.len() - at) as u64) as usize;
                rope.cut((3 * at).saturating_sub(2)..3 * end + 2, &mut Vec::new());
                model.drain(at..end);
            } else {
                let count = rng.below(if round < 6_000 { 5 } else { 2 });
                let new: Vec<u64> = (0..count).map(|_| rng.next_u64()).collect();
                rope.replace(
                    3 * at,
                    new.iter().map(|bound| Node::leaf(*bound, 3, b"abc", &hasher)).collect(),
                );
                model.splice(at..model.len().min(at + 1), new);
            }
            if round % 500 == 499 {
                tallest = tallest.max(audit(&rope.children));
                assert_eq!(rope.sum, Sum::of(&rope.children));
                clones.push((rope.clone(), model.clone()));
            }
        }
        assert!(tallest >= 2);
        assert!(clones.iter().all(|(rope, model)| bounds(rope) == *model));
    }
}
