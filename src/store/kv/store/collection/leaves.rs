//! Searches and iterates over the elements of a collection.
//!
//! `Leaves` presents a small collection as a single leaf, and a large collection as a tree of leaves, so that
//! the same code works for both. A search returns a `Spot`, which an edit can then replace.

use alloc::vec::Vec;
use core::hint::black_box;
use core::ops::Range;

use super::element::{Element, Elements};
use super::order::{LEAF, key_bound, score_bound};
use super::rope::{Leaf, Node, Rope};

/// The size in bytes at which a scan call stops. The call always finishes its current leaf first.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy)]
pub(super) enum Leaves<'a> {
    /// A small collection: its packed elements, and their number.
    One(&'a [u8], usize),
    Many(&'a Rope),
}

/// A range of adjacent elements within one leaf. An empty range is a *gap*: a position at which an element can
/// be inserted.
#[derive(Clone)]
pub(super) struct Spot<'a> {
    pub(super) leaf: Leaf<'a>,
    pub(super) bytes: Range<usize>,
    /// The byte offset of the element just before the range, if that element is in the same leaf and a search
    /// has passed over it.
    previous: Option<usize>,
    /// The position of the range's first element in the whole collection. `len` is the number of elements in
    /// the range.
    pub(super) rank: usize,
    pub(super) len: usize,
}

impl<'a> Spot<'a> {
    /// Iterates from the start of this range to the end of its leaf.
    pub(super) fn onward(&self) -> Elements<'a> {
        Elements(&self.leaf.bytes[self.bytes.start..])
    }

    /// Returns the first element of this range, or `None` if the range is empty.
    pub(super) fn found(&self) -> Option<Element<'a>> {
        Elements(&self.leaf.bytes[self.bytes.clone()]).next()
    }

    /// Returns the element just before this range, if it is in the same leaf and a search has passed over it.
    pub(super) fn previous(&self) -> Option<Element<'a>> {
        Elements(&self.leaf.bytes[self.previous?..]).next()
    }

    /// Returns the empty range at the start of this range, which is where to insert in front of it.
    pub(super) const fn before(self) -> Self {
        Self { bytes: self.bytes.start..self.bytes.start, len: 0, ..self }
    }
}

impl<'a> Leaf<'a> {
    pub(super) const fn elements(self) -> Elements<'a> {
        Elements(self.bytes)
    }

    /// Loads the leaf into the CPU cache. Elements have variable length, so a search would otherwise wait for
    /// the cache lines one after the other.
    #[inline(always)]
    fn prefetch(self) {
        const LINE: usize = 64;
        let lines = self.bytes[..self.bytes.len().min(LEAF)].as_chunks::<LINE>().0;
        black_box(lines.iter().fold(0, |sum, line| sum ^ line[LINE - 1]));
    }

    /// Finds the first element of the leaf for which `is_it` returns true. If there is none, returns the empty
    /// range at the end of the leaf.
    #[inline(always)]
    pub(super) fn find(self, mut is_it: impl FnMut(Element<'a>) -> bool) -> Spot<'a> {
        self.prefetch();
        let (mut elements, mut rank, mut previous) = (self.elements(), self.start, 0);
        let (left, len) = loop {
            let left = elements.0.len();
            match elements.next() {
                None => break (0, 0),
                Some(element) if is_it(element) => break (left, 1),
                Some(_) => (rank, previous) = (rank + 1, left),
            }
        };
        let size = self.bytes.len();
        let bytes = size - left..size - len * elements.0.len();
        Spot { leaf: self, bytes, previous: (previous > 0).then_some(size - previous), rank, len }
    }

    /// Selects the elements of this leaf whose positions in the collection are within `ranks`.
    pub(super) fn spot(self, ranks: Range<usize>) -> Spot<'a> {
        let [start, end] = [ranks.start, ranks.end].map(|rank| rank.clamp(self.start, self.end()));
        let skip = |from: usize, count: usize, to: usize| {
            if to == self.end() {
                return self.bytes.len();
            }
            let mut elements = Elements(&self.bytes[from..]);
            elements.by_ref().take(count).for_each(drop);
            self.bytes.len() - elements.0.len()
        };
        let from = skip(0, start - self.start, start);
        Spot {
            leaf: self,
            bytes: from..skip(from, end - start, end),
            previous: None,
            rank: start,
            len: end - start,
        }
    }
}

/// Returns whether two names are equal. Compares the lengths and the last four bytes first, which avoids a call
/// to `memcmp` for nearly all other names in a leaf.
#[inline(always)]
pub(super) fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.last_chunk::<4>() == other.last_chunk() && one == other
}

/// Returns whether `one` sorts at or after `other`. The names in a stream have about ten bytes, for which a call to
/// `memcmp` costs more than the comparison.
#[inline(always)]
fn is_at_least(one: &[u8], other: &[u8]) -> bool {
    match (one.split_first_chunk(), other.split_first_chunk()) {
        (Some((a, _)), Some((b, _))) if a != b => u64::from_be_bytes(*a) > u64::from_be_bytes(*b),
        (Some((_, one)), Some((_, other))) => one.iter().ge(other),
        _ => one.iter().ge(other),
    }
}

impl<'a> Leaves<'a> {
    pub(super) const fn len(self) -> usize {
        match self {
            Self::One(_, len) => len,
            Self::Many(rope) => rope.sum.len,
        }
    }

    /// Returns the total size of the packed elements, in bytes.
    pub(super) const fn bytes(self) -> usize {
        match self {
            Self::One(bytes, _) => bytes.len(),
            Self::Many(rope) => rope.sum.bytes,
        }
    }

    /// Returns the insertion point before the element at position `rank`, or at the end if `rank` is past the
    /// last element.
    pub(super) fn gap(self, rank: usize) -> Spot<'a> {
        self.at(rank).spot(rank..rank)
    }

    /// Returns the leaf that contains the element at position `rank`, or the last leaf if `rank` is past the
    /// end.
    pub(super) fn at(self, rank: usize) -> Leaf<'a> {
        match self {
            Self::One(bytes, len) => Leaf { bytes, len, ..Leaf::default() },
            Self::Many(rope) => rope.at(rank),
        }
    }

    #[inline(always)]
    fn seek(self, is_reached: impl Fn(&Node) -> bool) -> Leaf<'a> {
        match self {
            Self::One(bytes, len) => Leaf { bytes, len, ..Leaf::default() },
            Self::Many(rope) => rope.seek(is_reached),
        }
    }

    /// Returns the leaf that holds the names with the given hash. A small collection has only one leaf, so
    /// `hash` is not called for it.
    #[inline(always)]
    pub(super) fn by_hash(self, hash: impl FnOnce() -> u64) -> Leaf<'a> {
        let hash = if matches!(self, Self::Many(_)) { hash() } else { 0 };
        self.seek(|node| node.bound <= hash)
    }

    /// Finds the element with this score and name. If it is missing, returns the empty range at which it would
    /// be inserted.
    pub(super) fn by_score(self, score: f64, name: &[u8]) -> Spot<'a> {
        let bound = score_bound(score);
        let leaf = self.seek(|node| node.bound < bound || node.bound == bound && first(node).name <= name);
        let spot = leaf.find(|it| it.score >= score && (it.score > score || it.name >= name));
        let is_found = spot.onward().next().is_some_and(|it| it.score == score && it.name == name);
        if is_found { spot } else { spot.before() }
    }

    /// Finds the element called `name` in a sequence that is sorted by name. If it is missing, returns the
    /// empty range at which it would be inserted.
    pub(super) fn by_key(self, name: &[u8]) -> Spot<'a> {
        let bound = key_bound(name);
        let leaf = self
            .seek(|node| node.bound < bound || node.bound == bound && is_at_least(name, first(node).name));
        let spot = leaf.find(|it| is_at_least(it.name, name));
        if spot.found().is_some_and(|it| it.name == name) { spot } else { spot.before() }
    }

    /// Returns the number of leading elements for which `is_before` is true, like `slice::partition_point`.
    pub(super) fn partition_point(self, is_before: impl Fn(Element<'_>) -> bool) -> usize {
        self.seek(|node| is_before(first(node))).find(|it| !is_before(it)).rank
    }

    pub(super) fn get(self, rank: usize) -> Option<Element<'a>> {
        self.from(rank).next()
    }

    /// Iterates from the element at position `rank` to the end of its leaf.
    #[inline(never)]
    fn from(self, rank: usize) -> Elements<'a> {
        self.at(rank).spot(rank..usize::MAX).onward()
    }

    pub(super) fn walk(self, ranks: Range<usize>, is_reversed: bool) -> Walk<'a> {
        let ranks = ranks.start..ranks.end.min(self.len());
        Walk { leaves: self, ranks, is_reversed, ahead: Elements::default(), behind: Vec::new() }
    }

    /// Visits about `count` elements whose hash is at least `cursor`, and always finishes the current leaf.
    /// Returns the next cursor, or 0 at the end.
    pub(super) fn scan(
        self,
        cursor: u64,
        count: usize,
        hash: impl Fn(Element<'_>) -> u64,
        mut visit: impl FnMut(Element<'a>),
    ) -> u64 {
        let (mut leaf, mut seen, mut bytes) = (self.by_hash(|| cursor), 0, 0);
        loop {
            let is_whole = cursor == 0 || leaf.node.is_none() || leaf.start > 0 && cursor <= leaf.bound;
            leaf.elements().filter(|it| is_whole || hash(*it) >= cursor).for_each(&mut visit);
            if leaf.end() == self.len() {
                return 0;
            }
            (seen, bytes) = (seen + leaf.len, bytes + leaf.bytes.len());
            leaf = self.at(leaf.end());
            if seen >= count || bytes >= PAGE_BYTES {
                return leaf.bound;
            }
        }
    }
}

fn first(node: &Node) -> Element<'_> {
    Elements(node.first_leaf()).next().unwrap_or_default()
}

/// An iterator over a range of a collection's elements, forwards or backwards.
#[derive(Clone)]
pub(super) struct Walk<'a> {
    leaves: Leaves<'a>,
    /// The positions of the elements that have not been returned yet.
    ranks: Range<usize>,
    is_reversed: bool,
    /// The remaining elements of the current leaf when iterating forwards. Packed elements cannot be decoded
    /// backwards, so a reverse iteration decodes them into `behind` instead.
    ahead: Elements<'a>,
    behind: Vec<Element<'a>>,
}

impl<'a> Walk<'a> {
    fn previous(&mut self) -> Option<Element<'a>> {
        let rank = self.ranks.next_back()?;
        if self.behind.is_empty() {
            let leaf = self.leaves.at(rank);
            let skipped = self.ranks.start.saturating_sub(leaf.start);
            let mut wanted = leaf.elements().take(rank + 1 - leaf.start).skip(skipped);
            if self.ranks.is_empty() {
                return wanted.next();
            }
            self.behind.extend(wanted);
        }
        self.behind.pop()
    }
}

impl<'a> Iterator for Walk<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.is_reversed {
            return self.previous();
        }
        let rank = self.ranks.next()?;
        if self.ahead.0.is_empty() {
            self.ahead = self.leaves.from(rank);
        }
        self.ahead.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}
