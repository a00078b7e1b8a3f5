//! The copy-on-write B+tree that holds all records of a database, ordered by a 64-bit hash of their keys.
//!
//! Snapshots and scripts need a frozen copy of the data while writes go on. Cloning the tree only increments a
//! reference count. After that, the first write to a shared node copies that node. Without a clone, every write
//! is in place. The leaves contain the records, ordered by hash and then by key, so that the order depends only
//! on the keys.
//!
//! Records with the same hash are always in the same leaf, so that an inner node can select a child by the hash
//! alone. Collisions are very rare, because clients do not know the key of the hash function. If many records
//! do have the same hash, their leaf may exceed its normal capacity.
//!
//! The files in `tree/`: `build` builds a tree from sorted records, `walk` has the iterators, and `tests` has
//! the tests.

use alloc::vec::Vec;
use core::hint::black_box;
use core::mem;

use smallvec::SmallVec;
use triomphe::Arc;

pub(super) use self::build::Builder;
pub(super) use self::walk::Remaining;
use super::record::Record;
use crate::rng::Rng;

mod build;
mod walk;

/// The maximum number of records in a leaf, and of children in an inner node. Only a leaf whose records all
/// have the same hash may hold more. With this value, a leaf fills an allocation of 1,536 bytes.
const MAX: usize = 63;

/// A node with fewer than this many records or children is merged with its neighbour.
const MIN: usize = 16;

/// If a merged node has more than this many records or children, it is split again into two halves.
const MERGED: usize = 48;

/// The stride for prefetching a leaf: reading every third slot touches nearly every cache line of the leaf.
const SLOTS_OF_LINE: usize = 3;

/// The maximum number of searches that a prefetch interleaves. A CPU can overlap about this many cache misses.
const WAVE: usize = 32;

/// The records of one database. Cloning the tree increments one reference count, and gives a copy that later
/// writes do not affect.
#[derive(Clone)]
pub(super) struct Tree {
    root: Node,
    len: usize,
}

#[derive(Clone)]
enum Node {
    Leaf(Arc<Leaf>),
    Inner(Arc<Inner>),
}

/// A leaf of the tree. Its slots are stored inline, because cache misses dominate the search time in a large
/// tree. The slots spill to the heap only if more records have the same hash than fit into a leaf.
type Leaf = SmallVec<[Slot; MAX]>;

#[derive(Clone)]
struct Slot {
    hash: u64,
    record: Record,
}

/// An inner node. `children[i]` holds the hashes from `bounds[i - 1]` (inclusive) to `bounds[i]` (exclusive).
#[derive(Clone)]
struct Inner {
    bounds: Vec<u64>,
    children: Vec<Node>,
    /// The total number of records in this subtree.
    records: usize,
}

/// A tree node whose `clone` increments the reference count of each of its children or records.
trait Parent: Clone {
    /// Returns the sum of the children's reference counts. The purpose is to load those counts into the CPU
    /// cache before a clone.
    fn owners(&self) -> usize;
}

impl Parent for Leaf {
    fn owners(&self) -> usize {
        self.iter().map(|slot| slot.record.owners()).sum()
    }
}

impl Parent for Inner {
    fn owners(&self) -> usize {
        let of = |child: &Node| match child {
            Node::Leaf(it) => Arc::count(it),
            Node::Inner(it) => Arc::count(it),
        };
        self.children.iter().map(of).sum()
    }
}

/// Returns a mutable reference to `node`, and copies the node first if it is shared.
///
/// A copy increments the reference count of each child. Atomic increments would wait for their cache misses one
/// after the other, so the counts are first read with plain loads, whose misses overlap.
#[inline]
fn unshare<T: Parent>(node: &mut Arc<T>) -> &mut T {
    #[cold]
    fn copy<T: Parent>(node: &T) -> Arc<T> {
        black_box(node.owners());
        Arc::new(node.clone())
    }
    if !node.is_unique() {
        *node = copy(&**node);
    }
    Arc::get_mut(node).expect("it has one owner")
}

/// The result of inserting or updating a record in a subtree.
struct Upserted {
    /// Whether a new record was inserted, as opposed to updating an existing record.
    is_new: bool,
    /// If the node was split, the lowest hash of the new right sibling, and that sibling.
    split: Option<(u64, Node)>,
}

impl Default for Tree {
    fn default() -> Self {
        Self::new()
    }
}

impl Tree {
    /// Creates an empty tree.
    pub(super) fn new() -> Self {
        Self { root: Node::Leaf(Arc::default()), len: 0 }
    }

    /// Returns the number of records.
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the record of `key`. `hash` must be the hash of `key`.
    pub(super) fn get(&self, hash: u64, key: &[u8]) -> Option<&Record> {
        self.at(hash).find(|record| record.key() == key)
    }

    /// Iterates over the records whose keys have this hash.
    #[inline]
    pub(super) fn at(&self, hash: u64) -> impl Iterator<Item = &Record> {
        let (mut node, mut span) = (&self.root, Span::ALL);
        let slots = loop {
            match node {
                Node::Inner(inner) => {
                    let at = inner.child_of(hash);
                    (node, span) = (&inner.children[at], span.of_child(inner, at));
                }
                Node::Leaf(slots) => break &slots[..],
            }
        };
        slots[first_at(slots, span, hash)..]
            .iter()
            .take_while(move |slot| slot.hash == hash)
            .map(|slot| &slot.record)
    }

    /// Returns the record of `key` for modification, and copies any shared nodes on the path to it. The caller
    /// must not change the record's key.
    pub(super) fn get_mut(&mut self, hash: u64, key: &[u8]) -> Option<&mut Record> {
        let (mut node, mut span) = (&mut self.root, Span::ALL);
        loop {
            match node {
                Node::Inner(inner) => {
                    let at = inner.child_of(hash);
                    span = span.of_child(inner, at);
                    node = unshare(inner).children.get_mut(at)?;
                }
                Node::Leaf(slots) => {
                    let at = position(slots, span, hash, key).ok()?;
                    return unshare(slots).get_mut(at).map(|slot| &mut slot.record);
                }
            }
        }
    }

    /// Loads the records with these hashes into the CPU cache. Runs up to `WAVE` searches at a time, so that
    /// their cache misses overlap.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        let mut last = 0;
        let mut hashes = hashes.filter(|hash| mem::replace(&mut last, *hash) != *hash);
        let start = Search { hash: 0, span: Span::ALL, node: &self.root, place: &[] };
        let mut searches = [start; WAVE];
        loop {
            let mut count = 0;
            for (search, hash) in searches.iter_mut().zip(&mut hashes) {
                *search = Search { hash, ..start };
                count += 1;
            }
            match searches.get_mut(..count) {
                Some(searches) if count > 1 => follow(searches),
                // A single search has no other search to overlap with, so prefetching it would gain nothing.
                _ => return,
            }
        }
    }

    /// Updates or inserts the record of `key`. If the record exists, `write` receives it and changes it in
    /// place. Otherwise `write` receives `None`, and returns the record to insert. In both cases the resulting
    /// record must have the key `key`.
    pub(super) fn upsert(
        &mut self,
        hash: u64,
        key: &[u8],
        write: impl FnOnce(Option<&mut Record>) -> Option<Record>,
    ) {
        let Upserted { is_new, split } = self.root.upsert(Span::ALL, hash, key, write);
        if let Some((bound, right)) = split {
            let left = mem::replace(&mut self.root, Node::Leaf(Arc::default()));
            let inner = Inner::new(alloc::vec![bound], alloc::vec![left, right]);
            self.root = Node::Inner(Arc::new(inner));
        }
        self.len += usize::from(is_new);
    }

    /// Removes and returns the record of `key`, if it exists.
    pub(super) fn remove(&mut self, hash: u64, key: &[u8]) -> Option<Record> {
        // Search first, so that removing a missing key does not copy any shared node.
        self.get(hash, key)?;
        let record = self.root.remove(Span::ALL, hash, key)?;
        self.len = self.len.saturating_sub(1);
        while let Node::Inner(inner) = &self.root {
            let [only] = inner.children.as_slice() else { break };
            self.root = only.clone();
        }
        Some(record)
    }

    /// Returns the number of records whose hash is lower than `hash`.
    pub(super) fn rank(&self, hash: u64) -> usize {
        let (mut node, mut rank) = (&self.root, 0);
        loop {
            match node {
                Node::Leaf(slots) => return rank + slots.partition_point(|slot| slot.hash < hash),
                Node::Inner(inner) => {
                    let (before, rest) = inner.children.split_at(inner.child_of(hash));
                    (node, rank) = (&rest[0], rank + before.iter().map(Node::records).sum::<usize>());
                }
            }
        }
    }

    /// Returns the record at the zero-based position `rank` in the tree's order.
    pub(super) fn nth(&self, mut rank: usize) -> Option<&Record> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(slots) => return slots.get(rank).map(|slot| &slot.record),
                Node::Inner(inner) => {
                    node = inner.children.iter().find(|child| {
                        let beyond = rank.checked_sub(child.records());
                        rank = beyond.unwrap_or(rank);
                        beyond.is_none()
                    })?
                }
            }
        }
    }

    /// Picks a random record by descending to a random child at each level. Returns `None` if the tree is
    /// empty. The choice is only roughly uniform, because nodes are not equally full.
    pub(super) fn draw(&self, rng: &mut Rng) -> Option<&Record> {
        let mut node = &self.root;
        loop {
            let at = rng.below(node.len() as u64) as usize;
            match node {
                Node::Inner(inner) => node = inner.children.get(at)?,
                Node::Leaf(slots) => return slots.get(at).map(|slot| &slot.record),
            }
        }
    }
}

impl Node {
    fn records(&self) -> usize {
        match self {
            Self::Leaf(slots) => slots.len(),
            Self::Inner(inner) => inner.records,
        }
    }

    /// Returns the number of slots of a leaf, or the number of children of an inner node.
    fn len(&self) -> usize {
        match self {
            Self::Leaf(slots) => slots.len(),
            Self::Inner(inner) => inner.children.len(),
        }
    }

    fn upsert(
        &mut self,
        span: Span,
        hash: u64,
        key: &[u8],
        write: impl FnOnce(Option<&mut Record>) -> Option<Record>,
    ) -> Upserted {
        match self {
            Self::Leaf(slots) => match position(slots, span, hash, key) {
                Ok(at) => {
                    write(unshare(slots).get_mut(at).map(|slot| &mut slot.record));
                    Upserted { is_new: false, split: None }
                }
                Err(at) => {
                    let Some(record) = write(None) else { return Upserted { is_new: false, split: None } };
                    let split = insert_at(unshare(slots), at, Slot { hash, record });
                    Upserted { is_new: true, split }
                }
            },
            Self::Inner(inner) => {
                let at = inner.child_of(hash);
                let span = span.of_child(inner, at);
                let inner = unshare(inner);
                let Some(child) = inner.children.get_mut(at) else {
                    return Upserted { is_new: false, split: None };
                };
                let Upserted { is_new, split } = child.upsert(span, hash, key, write);
                inner.records += usize::from(is_new);
                let split = split.and_then(|(bound, right)| inner.add(at, bound, right));
                Upserted { is_new, split }
            }
        }
    }

    fn remove(&mut self, span: Span, hash: u64, key: &[u8]) -> Option<Record> {
        match self {
            Self::Leaf(slots) => {
                let at = position(slots, span, hash, key).ok()?;
                let slots = unshare(slots);
                let record = slots.remove(at).record;
                if slots.spilled() && slots.len() <= MAX {
                    slots.shrink_to_fit();
                }
                Some(record)
            }
            Self::Inner(inner) => {
                let at = inner.child_of(hash);
                let span = span.of_child(inner, at);
                let inner = unshare(inner);
                let child = inner.children.get_mut(at)?;
                let record = child.remove(span, hash, key);
                inner.records -= usize::from(record.is_some());
                if child.len() < MIN {
                    inner.merge(at);
                }
                record
            }
        }
    }

    /// Appends the contents of the right sibling `right` to this node. `bound` is the hash at which `right`
    /// begins.
    fn absorb(&mut self, bound: u64, right: Self) {
        match (self, right) {
            (Self::Leaf(left), Self::Leaf(right)) => {
                let left = Arc::make_mut(left);
                let right = Arc::unwrap_or_clone(right);
                left.extend(right);
            }
            (Self::Inner(left), Self::Inner(right)) => {
                let left = Arc::make_mut(left);
                let right = Arc::unwrap_or_clone(right);
                left.records += right.records;
                left.bounds.push(bound);
                left.bounds.extend(right.bounds);
                left.children.extend(right.children);
            }
            _ => test_assert!(false, "the children of a node are all of one height"),
        }
    }

    fn split(&mut self) -> Option<(u64, Self)> {
        match self {
            Self::Leaf(slots) => {
                let (bound, right) = split_leaf(unshare(slots))?;
                Some((bound, Self::Leaf(Arc::new(right))))
            }
            Self::Inner(inner) => unshare(inner).split(),
        }
    }
}

impl Inner {
    fn new(bounds: Vec<u64>, children: Vec<Node>) -> Self {
        Self { records: children.iter().map(Node::records).sum(), bounds, children }
    }

    /// Returns the index of the child whose range contains `hash`.
    fn child_of(&self, hash: u64) -> usize {
        self.bounds.partition_point(|&bound| bound <= hash)
    }

    /// Inserts the child `right`, whose range begins at the hash `bound`, after the child at index `at`. If
    /// this node overflows, splits it and returns the new right sibling.
    fn add(&mut self, at: usize, bound: u64, right: Node) -> Option<(u64, Node)> {
        self.bounds.insert(at, bound);
        self.children.insert(at + 1, right);
        if self.children.len() > MAX { self.split() } else { None }
    }

    /// Moves the right half of the children into a new sibling. Returns the hash at which the sibling begins,
    /// and the sibling.
    fn split(&mut self) -> Option<(u64, Node)> {
        let half = self.children.len() / 2;
        let children = self.children.split_off(half);
        let bounds = self.bounds.split_off(half);
        let bound = self.bounds.pop()?;
        let right = Self::new(bounds, children);
        self.records -= right.records;
        Some((bound, Node::Inner(Arc::new(right))))
    }

    /// Merges the underfull child at index `at` with a sibling. Splits the result again if it is too large.
    fn merge(&mut self, at: usize) {
        let left = at.saturating_sub(1);
        if left + 1 >= self.children.len() || left >= self.bounds.len() {
            return;
        }
        let right = self.children.remove(left + 1);
        let bound = self.bounds.remove(left);
        let Some(child) = self.children.get_mut(left) else { return };
        child.absorb(bound, right);
        if child.len() > MERGED
            && let Some((bound, right)) = child.split()
        {
            self.bounds.insert(left, bound);
            self.children.insert(left + 1, right);
        }
    }
}

/// The state of one of the interleaved searches of a prefetch.
#[derive(Clone, Copy)]
struct Search<'a> {
    hash: u64,
    /// The range of hashes that `node` can contain.
    span: Span,
    node: &'a Node,
    /// Once the search has reached a leaf: the leaf's slots, starting at the first slot whose hash is at least
    /// `hash`.
    place: &'a [Slot],
}

impl<'a> Search<'a> {
    /// Returns the leaf that the search has reached, or `None` while the search is at an inner node.
    fn leaf(&self) -> Option<&'a Arc<Leaf>> {
        match self.node {
            Node::Leaf(slots) => Some(slots),
            Node::Inner(_) => None,
        }
    }
}

/// Advances all `searches` from the root to their records, which loads those records into the CPU cache. Each
/// short loop does one step of every search, so that the cache misses of different searches overlap.
fn follow(searches: &mut [Search<'_>]) {
    // All leaves are at the same depth, so all searches reach their leaves in the same iteration.
    while let Some(Search { node: Node::Inner(_), .. }) = searches.first() {
        for search in &mut *searches {
            let Node::Inner(inner) = search.node else { continue };
            let at = inner.child_of(search.hash);
            search.span = search.span.of_child(inner, at);
            if let Some(child) = inner.children.get(at) {
                search.node = child;
            }
        }
    }
    // First load both ends of each leaf, which hold its reference count and its length.
    let ends = |leaf: &Arc<Leaf>| Arc::count(leaf) ^ leaf.len();
    black_box(searches.iter().filter_map(Search::leaf).fold(0, |sum, leaf| sum ^ ends(leaf)));
    let guess = |search: &Search<'_>| {
        let slots = search.leaf()?;
        slots.get(search.span.guess(search.hash, slots.len())).map(|slot| slot.hash)
    };
    black_box(searches.iter().filter_map(guess).fold(0, |sum, hash| sum ^ hash));
    for search in &mut *searches {
        let Some(slots) = search.leaf() else { continue };
        search.place = slots.get(first_at(slots, search.span, search.hash)..).unwrap_or_default();
    }
    // Prefetch the record if it exists. Otherwise prefetch the following slots, because inserting the missing
    // record would have to move them all.
    black_box(searches.iter().fold(0, |sum, search| match search.place.first() {
        Some(slot) if slot.hash == search.hash => sum ^ u64::from(slot.record.prefetch()),
        _ => search.place.iter().step_by(SLOTS_OF_LINE).fold(sum, |sum, slot| sum ^ slot.hash),
    }));
}

/// The range of hashes that a node can contain, from `low` to `high`.
#[derive(Clone, Copy)]
struct Span {
    low: u64,
    high: u64,
}

impl Span {
    const ALL: Self = Self { low: 0, high: u64::MAX };

    fn of_child(self, inner: &Inner, at: usize) -> Self {
        let bound = |at: usize| inner.bounds.get(at).copied();
        Self { low: bound(at.wrapping_sub(1)).unwrap_or(self.low), high: bound(at).unwrap_or(self.high) }
    }

    /// Estimates the index of `hash` among `len` sorted hashes, assuming that they are spread evenly over this
    /// range.
    fn guess(self, hash: u64, len: usize) -> usize {
        // The shift keeps the product from overflowing, and the added 1 avoids a division by zero.
        let unit = |distance: u64| distance >> 12;
        let (part, whole) = (unit(hash.saturating_sub(self.low)), unit(self.high.saturating_sub(self.low)));
        (part.saturating_mul(len as u64) / (whole + 1)) as usize
    }
}

/// Returns the index of the first slot whose hash is at least `hash`. `span` is the range of hashes of the
/// leaf.
///
/// Hashes are spread evenly, so the search starts at an interpolated position. This reads one or two cache
/// lines, where a binary search reads four.
fn first_at(slots: &[Slot], span: Span, hash: u64) -> usize {
    let guess = span.guess(hash, slots.len()).min(slots.len());
    let (before, after) = slots.split_at(guess);
    let back = before.iter().rev().take_while(|slot| slot.hash >= hash).count();
    let ahead = if back > 0 { 0 } else { after.iter().take_while(|slot| slot.hash < hash).count() };
    guess - back + ahead
}

/// Searches a leaf for the record of `key`. Like `binary_search`, returns `Ok` with the record's index, or
/// `Err` with the index at which to insert it. `span` is the range of hashes of the leaf.
#[inline(always)]
fn position(slots: &[Slot], span: Span, hash: u64, key: &[u8]) -> Result<usize, usize> {
    let first = first_at(slots, span, hash);
    let run = slots.get(first..).unwrap_or_default();
    for (i, slot) in run.iter().enumerate() {
        if slot.hash != hash {
            return Err(first + i);
        }
        match slot.record.key().cmp(key) {
            core::cmp::Ordering::Less => {}
            core::cmp::Ordering::Equal => return Ok(first + i),
            core::cmp::Ordering::Greater => return Err(first + i),
        }
    }
    Err(slots.len())
}

/// Inserts `slot` into a leaf at index `at`. If the leaf is full, splits it first and returns the new right
/// sibling.
fn insert_at(slots: &mut Leaf, at: usize, slot: Slot) -> Option<(u64, Node)> {
    let split = if slots.len() < MAX { None } else { split_leaf(slots) };
    let Some((bound, mut right)) = split else {
        slots.insert(at, slot);
        return None;
    };
    if slot.hash < bound {
        slots.insert(at, slot);
    } else {
        right.insert(at.saturating_sub(slots.len()), slot);
    }
    Some((bound, Node::Leaf(Arc::new(right))))
}

/// Moves about half of the slots into a new leaf, and returns that leaf with its lowest hash. Records with the
/// same hash stay together, so the result is `None` if all records have the same hash.
fn split_leaf(slots: &mut Leaf) -> Option<(u64, Leaf)> {
    let begins_run = |at: &usize| match (slots.get(at.wrapping_sub(1)), slots.get(*at)) {
        (Some(before), Some(slot)) => before.hash != slot.hash,
        _ => false,
    };
    let half = slots.len() / 2;
    let at = (half..slots.len()).find(begins_run).or_else(|| (1..half).rev().find(begins_run))?;
    let bound = slots.get(at)?.hash;
    let right = slots.drain(at..).collect();
    slots.shrink_to_fit();
    Some((bound, right))
}

#[cfg(test)]
mod tests;
