//! The copy-on-write B+tree that holds all records of a database, ordered by a 64-bit hash of their keys.
//!
//! Snapshots and scripts need a frozen copy of the data while writes go on. Cloning the tree only increments a
//! reference count. After that, the first write to a shared node copies that node. Without a clone, every write
//! is in place. The records are ordered by hash and then by key, so that their order depends only on the keys.
//! Nothing outside this module can see the tree's shape, which differs between nodes.
//!
//! Records with the same hash are always in the same leaf, so that an inner node can select a child by the hash
//! alone. Collisions are very rare, because clients do not know the key of the hash function. If many records
//! do have the same hash, their leaf may exceed its normal size.
//!
//! | file in `tree/` | contents |
//! | --- | --- |
//! | `leaf` | the search in a leaf, into which short records are packed |
//! | `slot` | the handle through which a write changes one record |
//! | `held` | keeps a record alive for a long reply |
//! | `balance` | splits and merges nodes |
//! | `build` | builds a tree from sorted records |
//! | `walk` | iterators |
//! | `prefetch` | overlaps the cache misses of many searches |
//! | `defrag` | moves nodes and records out of sparse pages of the allocator |

mod balance;
mod build;
mod defrag;
mod held;
mod leaf;
mod prefetch;
mod slot;
#[cfg(test)]
mod tests;
mod walk;

use core::hint::black_box;
use core::mem;

use smallvec::SmallVec;
use triomphe::Arc;

pub(super) use self::build::Builder;
pub(super) use self::held::Held;
use self::leaf::{Leaf, SearchByHash};
pub(super) use self::slot::Slot;
pub(super) use self::walk::Remaining;
use super::record::RecordRef;
use crate::rng::Rng;

/// The maximum number of children in an inner node. With this value, an inner node fills an allocation of 2 KiB.
const MAX: usize = 63;

/// The records of one database. Cloning the tree increments one reference count, and gives a copy that later
/// writes do not affect.
#[derive(Clone)]
pub(super) struct Tree {
    root: Child,
    has_collisions: bool,
}

/// A subtree, with what its parent knows about it.
#[derive(Clone)]
struct Child {
    /// The lowest hash that the subtree can contain. Its hashes end before the `low` of the next subtree.
    low: u64,
    records: usize,
    node: Node,
}

#[derive(Clone)]
enum Node {
    Leaf(Leaf),
    Inner(Arc<Inner>),
}

/// An inner node. Its children are stored inline, because cache misses dominate the search time in a large tree.
type Inner = SmallVec<[Child; MAX]>;

/// The index of the child that a search has taken at each level. Every inner node but the root has at least 16
/// children, so no tree that fits into memory has more levels.
type Path = [u8; 16];

/// Returns an inner node for modification, and copies it first if it is shared.
#[inline]
fn unshare(inner: &mut Arc<Inner>) -> &mut Inner {
    /// A copy increments the reference count of each child. Atomic increments would wait for their cache misses one
    /// after the other, so the counts are first read with plain loads, whose misses overlap.
    #[cold]
    fn copy(inner: &Inner) -> Arc<Inner> {
        let owners = |child: &Child| match &child.node {
            Node::Leaf(leaf) => leaf.owners(),
            Node::Inner(inner) => Arc::count(inner),
        };
        black_box(inner.iter().map(owners).sum::<usize>());
        Arc::new(inner.clone())
    }
    if !inner.is_unique() {
        *inner = copy(inner);
    }
    Arc::get_mut(inner).expect("the node has one owner")
}

/// Returns the index of the child that can contain `hash`, and that child's range of hashes. `span` is the range of
/// all `children`.
#[inline(always)]
fn child_of(children: &[Child], span: Span, hash: u64) -> (usize, Span) {
    let at = span.partition_point(hash, &children[1..], |child| child.low <= hash);
    (at, Span { low: children[at].low, high: children.get(at + 1).map_or(span.high, |next| next.low) })
}

impl Default for Tree {
    fn default() -> Self {
        Self { root: Child::of_leaf(0, Leaf::with_capacity(0)), has_collisions: false }
    }
}

impl Tree {
    /// Returns the number of records.
    pub(super) const fn len(&self) -> usize {
        self.root.records
    }

    /// Returns whether two keys of this tree may have the same hash. While this is false, a change to one key needs
    /// no search for others at its position.
    pub(super) const fn has_collisions(&self) -> bool {
        self.has_collisions
    }

    /// Returns the leaf that can contain `hash`, and its range of hashes.
    #[inline(always)]
    fn leaf_of(&self, hash: u64) -> (&Leaf, Span) {
        let (mut node, mut span) = (&self.root.node, Span::ALL);
        loop {
            match node {
                Node::Inner(inner) => {
                    let at;
                    (at, span) = child_of(inner, span, hash);
                    node = &inner[at].node;
                }
                Node::Leaf(leaf) => return (leaf, span),
            }
        }
    }

    /// Returns the record of `key`. `hash` must be the hash of `key`.
    pub(super) fn get(&self, hash: u64, key: &[u8]) -> Option<RecordRef<'_>> {
        let (leaf, span) = self.leaf_of(hash);
        leaf.search(span, hash, key).ok().map(|at| leaf.record(at))
    }

    /// Iterates over the records whose keys have this hash.
    pub(super) fn at(&self, hash: u64) -> impl Iterator<Item = RecordRef<'_>> {
        let (leaf, span) = self.leaf_of(hash);
        let run = (leaf.first_at(span, hash)..leaf.len()).take_while(move |at| leaf.sort_key(*at) == hash);
        run.map(|at| leaf.record(at))
    }

    /// Lets `change` insert, change or remove the record of `key`, and then rebalances the tree. `hash` must be the
    /// hash of `key`.
    #[inline]
    pub(super) fn edit<R>(&mut self, hash: u64, key: &[u8], change: impl FnOnce(&mut Slot<'_>) -> R) -> R {
        let mut path = Path::default();
        let mut slot = self.slot(hash, key, &mut path);
        let (was_occupied, bytes) = (slot.is_occupied, slot.leaf.bytes());
        let result = change(&mut slot);
        if slot.is_occupied != was_occupied || slot.leaf.bytes() != bytes {
            let added = isize::from(slot.is_occupied) - isize::from(was_occupied);
            if added != 0 || slot.leaf.exceeds(4) || !slot.leaf.exceeds(1) {
                self.settle(&path, added);
            }
        }
        result
    }

    /// Finds the slot of `key`, and copies any shared inner nodes on the `path` to it.
    fn slot(&mut self, hash: u64, key: &[u8], path: &mut Path) -> Slot<'_> {
        let (mut node, mut span, mut depth) = (&mut self.root.node, Span::ALL, 0);
        let leaf = loop {
            match node {
                Node::Inner(inner) => {
                    let inner = unshare(inner);
                    let at;
                    (at, span) = child_of(inner, span, hash);
                    (node, path[depth], depth) = (&mut inner[at].node, at as u8, depth + 1);
                }
                Node::Leaf(leaf) => break leaf,
            }
        };
        let found = leaf.search(span, hash, key);
        let (Ok(at) | Err(at)) = found;
        if found.is_err() {
            let neighbours = at.saturating_sub(1)..leaf.len().min(at + 1);
            self.has_collisions |= neighbours.into_iter().any(|at| leaf.sort_key(at) == hash);
        }
        Slot { leaf, hash, at, is_occupied: found.is_ok() }
    }

    /// Counts `added` more records at the end of `path`, and rebalances that path.
    fn settle(&mut self, path: &Path, added: isize) {
        self.root.settle(path, added);
        if self.root.node.exceeds(4)
            && let Some(right) = self.root.split()
        {
            let left = mem::take(self);
            *self = Self { root: Child::above([left.root, right].into_iter().collect()), ..left };
        }
        while let Node::Inner(inner) = &self.root.node
            && let [only] = &inner[..]
        {
            self.root = only.clone();
        }
    }

    /// Returns the number of records whose hash is lower than `hash`.
    pub(super) fn rank(&self, hash: u64) -> usize {
        let (mut node, mut span, mut rank) = (&self.root.node, Span::ALL, 0);
        loop {
            match node {
                Node::Leaf(leaf) => return rank + leaf.first_at(span, hash),
                Node::Inner(inner) => {
                    let at;
                    (at, span) = child_of(inner, span, hash);
                    rank += inner[..at].iter().map(|child| child.records).sum::<usize>();
                    node = &inner[at].node;
                }
            }
        }
    }

    /// Returns the record at the zero-based position `rank` in the tree's order.
    pub(super) fn nth(&self, mut rank: usize) -> Option<RecordRef<'_>> {
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Leaf(leaf) => return (rank < leaf.len()).then(|| leaf.record(rank)),
                Node::Inner(inner) => {
                    let has_it = |child: &&Child| {
                        let beyond = rank.checked_sub(child.records);
                        rank = beyond.unwrap_or(rank);
                        beyond.is_none()
                    };
                    node = &inner.iter().find(has_it)?.node;
                }
            }
        }
    }

    /// Picks a record uniformly at random. Trees with the same keys pick the same record for the same `rng`.
    /// Returns `None` if the tree is empty.
    pub(super) fn draw(&self, rng: &mut Rng) -> Option<RecordRef<'_>> {
        self.nth(rng.below(self.len() as u64) as usize)
    }
}

/// The range of hashes that a node can contain, from `low` to `high`.
#[derive(Clone, Copy)]
struct Span {
    low: u64,
    high: u64,
}

impl Span {
    const ALL: Self = Self { low: 0, high: u64::MAX };

    /// Estimates the index of `hash` among `len` sorted hashes, assuming that they are spread evenly over this
    /// range. The result is at most `len`.
    #[inline(always)]
    fn guess(self, hash: u64, len: usize) -> usize {
        // The first 16 bits of the two distances are enough, and a 64-bit division takes three times as long on
        // many processors.
        let whole = self.high.wrapping_sub(self.low) | 1;
        let top = |distance: u64| (distance << whole.leading_zeros() >> 48) as u32;
        let guess = top(hash.wrapping_sub(self.low)).wrapping_mul(len as u32) / (top(whole) + 1);
        (guess as usize).min(len)
    }

    /// Like the `partition_point` of a slice, for `items` that are sorted by hashes within this range.
    ///
    /// Hashes are spread evenly, so the search starts at the estimated position of `hash`. This reads one or two
    /// cache lines, where a binary search reads four or five.
    #[inline(always)]
    fn partition_point<T>(self, hash: u64, items: &[T], is_before: impl Fn(&T) -> bool) -> usize {
        let mut at = self.guess(hash, items.len());
        while items.get(at).is_some_and(&is_before) {
            at += 1;
        }
        while items.get(at.wrapping_sub(1)).is_some_and(|item| !is_before(item)) {
            at -= 1;
        }
        at
    }
}
