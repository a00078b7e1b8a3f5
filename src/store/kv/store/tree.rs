//! All records, ordered by a 64-bit hash of their keys: a copy-on-write B+tree.
//!
//! Cloning the tree only increases a reference count. After that, the first write to a shared node
//! copies it. Without a clone, every write is in place. The leaves contain the records, ordered by
//! hash and then by key, so that the order depends only on the keys.
//!
//! Records with the same hash are always in the same leaf, so that an inner node can distinguish
//! its children by hashes alone. Such a group nearly always contains one record, because clients do
//! not know the key of the hash. A leaf with a larger group can exceed its limit.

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

/// Most slots of a leaf (but for a run of one hash), and most children of an inner node.
/// A leaf then fills 1,536 bytes of the allocator.
const MAX: usize = 63;

/// A node with fewer is merged with its neighbour.
const MIN: usize = 16;

/// A merged node with more is split again, evenly.
const MERGED: usize = 48;

/// Reading every third slot touches nearly every cache line of a leaf.
const SLOTS_OF_LINE: usize = 3;

/// The most searches that are interleaved: about as many cache misses as a processor overlaps.
const WAVE: usize = 32;

/// The records of a state. A clone is a view that costs one reference count.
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

/// Slots are inline in the leaf, because cache misses dominate a search in a large tree. Only a run of one
/// hash that is longer than a leaf spills to the heap.
type Leaf = SmallVec<[Slot; MAX]>;

#[derive(Clone)]
struct Slot {
    hash: u64,
    record: Record,
}

/// `children[i]` holds the hashes from `bounds[i - 1]` up to, but without, `bounds[i]`.
#[derive(Clone)]
struct Inner {
    bounds: Vec<u64>,
    children: Vec<Node>,
    /// The records below it.
    records: usize,
}

/// A node whose copy counts a reference to each of its children.
trait Parent: Clone {
    /// Reads those counts.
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

/// Copies a node if it is shared. Atomic increments wait for one cache miss after the other, so plain loads come first.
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

/// What a write did to a node.
struct Upserted {
    /// There is one record more.
    is_new: bool,
    /// The node's new right neighbour, and where it begins.
    split: Option<(u64, Node)>,
}

impl Default for Tree {
    fn default() -> Self {
        Self::new()
    }
}

impl Tree {
    /// An empty tree.
    pub(super) fn new() -> Self {
        Self { root: Node::Leaf(Arc::default()), len: 0 }
    }

    /// How many records there are.
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// The record of `key`, whose hash is `hash`.
    pub(super) fn get(&self, hash: u64, key: &[u8]) -> Option<&Record> {
        self.at(hash).find(|record| record.key() == key)
    }

    /// The records with this hash.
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

    /// The record of `key`, to be changed; neither its key nor its hash may change.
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

    /// Loads the records of these hashes into the processor's cache, `WAVE` of them at a time.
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
                // A single search has no other to overlap with.
                _ => return,
            }
        }
    }

    /// Calls `write` with the record of `key` to change it, or with `None` to make the record that is then
    /// inserted. Either record must have this key.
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

    /// Removes the record of `key`.
    pub(super) fn remove(&mut self, hash: u64, key: &[u8]) -> Option<Record> {
        // Searches first, so that removing a missing key copies no shared node.
        self.get(hash, key)?;
        let record = self.root.remove(Span::ALL, hash, key)?;
        self.len = self.len.saturating_sub(1);
        while let Node::Inner(inner) = &self.root {
            let [only] = inner.children.as_slice() else { break };
            self.root = only.clone();
        }
        Some(record)
    }

    /// The number of records with a lower hash.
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

    /// The record that has `rank` others before it.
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

    /// A record that `rng` chooses; `None` when there are none. Each has about the same chance: a node's children are not
    /// equally full.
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

    /// Slots or children.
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

    /// Merges in the right neighbour, which begins at `bound`.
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

    /// The position of the child that holds `hash`.
    fn child_of(&self, hash: u64) -> usize {
        self.bounds.partition_point(|&bound| bound <= hash)
    }

    /// Inserts `right`, which begins at `bound`, after the child at `at`. Returns the new right neighbour if
    /// this node splits.
    fn add(&mut self, at: usize, bound: u64, right: Node) -> Option<(u64, Node)> {
        self.bounds.insert(at, bound);
        self.children.insert(at + 1, right);
        if self.children.len() > MAX { self.split() } else { None }
    }

    /// Moves the right half of the children into a new neighbour.
    fn split(&mut self) -> Option<(u64, Node)> {
        let half = self.children.len() / 2;
        let children = self.children.split_off(half);
        let bounds = self.bounds.split_off(half);
        let bound = self.bounds.pop()?;
        let right = Self::new(bounds, children);
        self.records -= right.records;
        Some((bound, Node::Inner(Arc::new(right))))
    }

    /// Merges the child at `at`, which has become small, with a neighbour, and splits a large result.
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

/// A search in progress.
#[derive(Clone, Copy)]
struct Search<'a> {
    hash: u64,
    /// What `node` may hold.
    span: Span,
    node: &'a Node,
    /// In a leaf: the slots from the first one on that is not before `hash`.
    place: &'a [Slot],
}

impl<'a> Search<'a> {
    /// The leaf, once the search has reached it.
    fn leaf(&self) -> Option<&'a Arc<Leaf>> {
        match self.node {
            Node::Leaf(slots) => Some(slots),
            Node::Inner(_) => None,
        }
    }
}

/// Runs searches from the root to their records. Each short loop takes one step for all of them, so that
/// their cache misses overlap.
fn follow(searches: &mut [Search<'_>]) {
    // All leaves are at one height.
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
    // First loads both ends of each leaf, which hold its reference count and its length.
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
    // A missing record may be inserted next, which moves all slots after its position.
    black_box(searches.iter().fold(0, |sum, search| match search.place.first() {
        Some(slot) if slot.hash == search.hash => sum ^ u64::from(slot.record.prefetch()),
        _ => search.place.iter().step_by(SLOTS_OF_LINE).fold(sum, |sum, slot| sum ^ slot.hash),
    }));
}

/// The hashes that a node may hold: from `low` to `high`.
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

    /// Where `hash` would be among `len` evenly spread ones.
    fn guess(self, hash: u64, len: usize) -> usize {
        // The shift keeps the product from overflowing, and the added 1 avoids a division by zero.
        let unit = |distance: u64| distance >> 12;
        let (part, whole) = (unit(hash.saturating_sub(self.low)), unit(self.high.saturating_sub(self.low)));
        (part.saturating_mul(len as u64) / (whole + 1)) as usize
    }
}

/// Where the first record of this hash, or of a greater one, is in a leaf for the hashes of `span`.
///
/// Hashes are spread evenly, so the search starts at an interpolated position. That reads one or two cache
/// lines, where a binary search reads four.
fn first_at(slots: &[Slot], span: Span, hash: u64) -> usize {
    let guess = span.guess(hash, slots.len()).min(slots.len());
    let (before, after) = slots.split_at(guess);
    let back = before.iter().rev().take_while(|slot| slot.hash >= hash).count();
    let ahead = if back > 0 { 0 } else { after.iter().take_while(|slot| slot.hash < hash).count() };
    guess - back + ahead
}

/// Where the record of `key` is, or would be, in a leaf for the hashes of `span`.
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

/// Inserts a slot, and splits a full leaf first. Returns the new right neighbour.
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

/// Moves about half of the slots into a new leaf, without parting a run of one hash; `None` when there is only one.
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
