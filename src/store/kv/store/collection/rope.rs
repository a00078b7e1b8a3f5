//! A sequence of leaves: a counted copy-on-write B+tree, which does not look into them.
//!
//! Each node knows the elements, the bytes and the digest of all leaves below it. So a leaf is found by
//! the rank of an element, and a run of leaves is removed, in logarithmic time. The leaves are state,
//! and equal on all nodes of a cluster. The inner nodes are not: they differ after a restore.

use alloc::vec::Vec;
use core::hint::black_box;
use core::mem;
use core::ops::Range;

use smallvec::SmallVec;
use triomphe::Arc;

use crate::kv::store::hasher::KeyHasher;

/// The most children of an inner node.
const MAX: usize = 32;

/// A node with fewer is merged with a neighbour that has room.
const MIN: usize = 8;

/// The leaves that replace one.
pub(super) type Replacement = SmallVec<[Node; 2]>;

/// The totals of some leaves.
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

/// A leaf or a subtree. None is empty.
#[derive(Clone)]
pub(in crate::kv::store) struct Node {
    /// The number by which its first leaf is found. `Order` gives it a meaning.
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
    /// A leaf of `len` packed elements.
    pub(super) fn leaf(bound: u64, len: usize, bytes: &[u8], hasher: &KeyHasher) -> Self {
        let sum = Sum { len, bytes: bytes.len(), digest: hasher.leaf(bound, bytes) };
        Self { bound, sum, below: Below::Leaf(bytes.into()) }
    }

    fn inner(children: Vec<Self>) -> Self {
        let bound = children.first().map_or(0, |first| first.bound);
        Self { bound, sum: Sum::of(&children), below: Below::Inner(Arc::new(children)) }
    }

    /// The bytes of its first leaf.
    pub(super) fn first_leaf(&self) -> &[u8] {
        match &self.below {
            Below::Leaf(bytes) => bytes,
            Below::Inner(children) => children.first().map_or(&[], Self::first_leaf),
        }
    }

    /// The bytes of the longest leaf below these nodes, or 0 if none has more than `least`.
    fn longest(nodes: &[Self], least: usize) -> usize {
        let of = |node: &Self| match &node.below {
            Below::Leaf(bytes) => bytes.len(),
            Below::Inner(children) => Self::longest(children, least),
        };
        nodes.iter().filter(|node| node.sum.bytes > least).map(of).max().unwrap_or(0)
    }

    /// The bytes of `nodes`, where a node with several owners counts in equal parts for each. Below
    /// `depth` levels, nodes count as wholly owned, so that the answer takes bounded time.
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

/// A leaf and its position.
#[derive(Clone, Copy, Default)]
pub(super) struct Leaf<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) bound: u64,
    /// The rank of its first element, and the number of its elements.
    pub(super) start: usize,
    pub(super) len: usize,
    /// `None` in a small or empty collection.
    pub(super) node: Option<&'a Node>,
}

impl Leaf<'_> {
    /// The rank of the next leaf's first element.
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

    /// This tree's part of the bytes that it shares with its clones. A list of 30 MB that the store and
    /// two replies hold unchanged counts 10 MB for each.
    pub(super) fn share(&self) -> usize {
        Node::share(&self.children, 2)
    }

    pub(super) fn of(leaves: Vec<Node>) -> Self {
        let mut rope = Self { sum: Sum::of(&leaves), children: leaves };
        rope.fit_root();
        rope
    }

    /// The leaf with the element of this rank, or the last one.
    #[inline]
    pub(super) fn at(&self, rank: usize) -> Leaf<'_> {
        self.descend(|children, start, len| child_at(children, len, rank - start))
    }

    /// The last leaf for which `is_reached` holds, or the first one. It must hold for a prefix of the leaves.
    #[inline]
    pub(super) fn seek(&self, is_reached: impl Fn(&Node) -> bool) -> Leaf<'_> {
        self.descend(|children, _, _| {
            // A binary search would wait for memory at each of its steps. These loads overlap.
            black_box(children.iter().fold(0, |sum, child| sum ^ child.bound));
            let at = children.get(1..).unwrap_or_default().partition_point(&is_reached);
            (at, children[..at].iter().map(|child| child.sum.len).sum())
        })
    }

    /// `choose` gets a node's children, first rank and length. It returns a child, and the elements before it.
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

    /// Replaces the leaf that [`at`](Self::at) finds by any number of others.
    pub(super) fn replace(&mut self, rank: usize, mut leaves: Replacement) {
        let new = Sum::of(&leaves);
        let old = replace(&mut self.children, self.sum.len, rank, &mut leaves, new);
        self.sum = self.sum.exchange(old, new);
        self.fit_root();
    }

    /// Removes the leaves that lie wholly within `ranks`. Whole subtrees go to `dropped`.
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

    pub(super) fn into_leaves(mut self) -> IntoLeaves {
        self.children.reverse();
        IntoLeaves(self.children)
    }
}

/// The child with the element of this rank, or the last one, and the elements before it. Queues work at both
/// ends, so the search starts at the nearer one.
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

/// Returns the sum of the leaf that was replaced. `new` is that of `leaves`.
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

/// Replaces one child. The vector grows exactly, because its spare room would be a tenth of the overhead.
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

/// As few parents as can hold `nodes`, equally full.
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

/// The leaves of a rope with their bounds. It releases each node as it passes.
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

    /// Returns the height.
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
    fn a_rope_is_a_sequence_of_leaves_and_its_clones_stay_as_they_were() {
        let (mut rng, mut rope, mut model) = (Rng::new(1), Rope::default(), Vec::new());
        let (mut clones, mut tallest, hasher) = (Vec::new(), 0, KeyHasher::new(1));
        for round in 0..12_000 {
            // Every leaf has three elements.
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
