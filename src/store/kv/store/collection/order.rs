//! How the elements of a large collection are arranged in leaves: their order, and when leaves split and merge.
//!
//! SPOP and HGETALL return elements in the order of the leaves, and the digest covers the leaves' bytes. All
//! nodes must therefore build identical leaves. Every rule and constant in this file is part of feature level
//! 1, and cannot change.

use alloc::vec::Vec;

use smallvec::smallvec;

use super::element::{Element, Elements};
use super::leaves::Spot;
use super::rope::{Leaf, Node, Replacement, Rope};
use crate::kv::store::hasher::KeyHasher;

/// The maximum size in bytes of a leaf that has more than one element. Each write copies and hashes a whole
/// leaf, so leaves are kept small.
pub(super) const LEAF: usize = 1024;

/// The maximum number of elements in a leaf of any type but a list. The value is a trade-off: a search reads
/// half of a leaf's elements on average, and each leaf has about 75 bytes of overhead.
const SEARCHED: usize = 32;

/// A leaf that is at most `SHORT` eighths full is merged with a neighbour, provided that the result is at most
/// `MERGED` eighths full.
const SHORT: usize = 2;
const MERGED: usize = 6;
const FULL: usize = 8;

/// The number of hash fields or set members that stay in one leaf, in insertion order, unless they exceed
/// `ARRIVED_BYTES`. Redis keeps this many in insertion order, and programs come to rely on that.
const ARRIVED: usize = 128;
const ARRIVED_BYTES: usize = 8 * LEAF;

/// How the elements of a sequence are sorted. The order also defines each leaf's *bound*, the 64-bit key by
/// which the tree finds the leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// List order: the elements stay where the commands have put them. The bounds just number the leaves, so
    /// that the digest depends on the order of the leaves.
    Position,
    /// Sorted by score, and then by name. The bound of a leaf encodes the score of its first element.
    Score,
    /// The leaves are sorted by the hashes of the names, and the elements within a leaf are in insertion order.
    /// No hash in a leaf is below the leaf's bound, except in the first leaf. Names with equal hashes are in
    /// the same leaf.
    Name,
    /// Like `Name`, but an element may omit its name and store the name's hash in its value instead. The index
    /// of a sorted set uses this order.
    Fingerprint,
    /// Sorted by the bytes of the name. The bound of a leaf is the first eight bytes of its first name.
    Key,
}

/// Maps a score to a `u64` that sorts in the same order.
pub(super) fn score_bound(score: f64) -> u64 {
    // Adding 0.0 turns -0.0 into 0.0, so that both get the same bound.
    let bits = (score + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

/// Maps a name to a `u64` that sorts like the name's first eight bytes. A shorter name is padded with zeros.
pub(super) fn key_bound(name: &[u8]) -> u64 {
    if let Some(first) = name.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    (0..8).fold(0, |bound, at| bound << 8 | name.get(at).map_or(0, |byte| u64::from(*byte)))
}

/// Returns the 53-bit hash of a name as seven little-endian bytes.
pub(super) fn fingerprint(hash: u64) -> [u8; 7] {
    let [bytes @ .., _] = hash.to_le_bytes();
    bytes
}

impl Order {
    const fn is_hashed(self) -> bool {
        matches!(self, Self::Name | Self::Fingerprint)
    }

    const fn most_elements(self) -> usize {
        if matches!(self, Self::Position) { LEAF } else { SEARCHED }
    }

    /// Returns whether `len` elements with a total size of `bytes` fill at most `eighths` eighths of a leaf.
    const fn is_within(self, eighths: usize, len: usize, bytes: usize) -> bool {
        bytes <= LEAF / FULL * eighths && len <= self.most_elements() / FULL * eighths
    }

    /// Returns whether a whole collection of `len` elements with a total size of `bytes` stays in a single
    /// leaf.
    pub(super) fn is_one_leaf(self, len: usize, bytes: usize) -> bool {
        bytes <= LEAF || self == Self::Name && len <= ARRIVED && bytes <= ARRIVED_BYTES
    }
}

/// Builds, splits and merges the leaves of a sequence with a given order.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a>(pub(super) Order, pub(super) &'a KeyHasher);

impl Layout<'_> {
    /// Returns the search key (bound) of a leaf that begins with `element`. Always returns 0 for a list.
    pub(super) fn bound(self, element: Element<'_>) -> u64 {
        match self.0 {
            Order::Position => 0,
            Order::Score => score_bound(element.score),
            Order::Key => key_bound(element.name),
            Order::Fingerprint if !element.value.is_empty() => {
                element.value.iter().rev().fold(0, |hash, byte| hash << 8 | u64::from(*byte))
            }
            Order::Name | Order::Fingerprint => self.1.name(element.name),
        }
    }

    /// Creates a leaf from `len` packed elements. In the orders `Score` and `Key`, the bound is computed from
    /// the first element, and `bound` is ignored.
    fn leaf(self, bound: u64, len: usize, bytes: &[u8]) -> Node {
        let first = matches!(self.0, Order::Score | Order::Key).then(|| Elements(bytes).next()).flatten();
        Node::leaf(first.map_or(bound, |first| self.bound(first)), len, bytes, self.1)
    }

    /// Builds a tree of leaves from `elements`. They must already be sorted, unless the order is by hash.
    pub(super) fn rope<'e>(self, elements: impl Iterator<Item = Element<'e>>) -> Rope {
        // Leave an eighth of each leaf free if the order is by hash. Later inserts go to random leaves, and
        // would otherwise split every one of them.
        let eighths = FULL - usize::from(self.0.is_hashed());
        let mut leaves =
            self.divide(elements, [self.0.most_elements(), LEAF].map(|it| it / FULL * eighths), None);
        leaves.shrink_to_fit();
        Rope::of(leaves)
    }

    /// Builds a tree with a single leaf from `len` packed elements, or an empty tree if `len` is 0.
    pub(super) fn single(self, len: usize, bytes: &[u8]) -> Rope {
        Rope::of((len > 0).then(|| self.leaf(0, len, bytes)).into_iter().collect())
    }

    /// Packs `elements` into leaves of about `most_len` elements or `most_bytes` bytes each. If the elements
    /// come from a leaf that is being split, `split` is the bound of that leaf.
    fn divide<'e>(
        self,
        elements: impl Iterator<Item = Element<'e>>,
        [most_len, most_bytes]: [usize; 2],
        split: Option<u64>,
    ) -> Vec<Node> {
        let (mut leaves, mut bytes) = (Vec::new(), Vec::with_capacity(2 * LEAF));
        let (mut bound, mut len, mut last) = (split.unwrap_or(0), 0, 0);
        let mut add = |(hash, element): (u64, Element<'e>)| {
            let before = bytes.len();
            element.pack(&mut bytes);
            let is_full = len >= most_len || before >= most_bytes || bytes.len() > LEAF;
            if len > 0 && is_full && !(self.0.is_hashed() && hash == last) {
                leaves.push(self.leaf(bound, len, &bytes[..before]));
                bytes.drain(..before);
                len = 0;
                bound = if self.0.is_hashed() { hash } else { split.unwrap_or(leaves.len() as u64) };
            }
            (len, last) = (len + 1, hash);
        };
        if self.0.is_hashed() {
            let elements: Vec<_> = elements.collect();
            let mut hashes: Vec<_> = elements.iter().map(|it| self.bound(*it)).zip(0..).collect();
            hashes.sort_unstable();
            hashes.into_iter().for_each(|(hash, at): (u64, usize)| add((hash, elements[at])));
        } else {
            elements.for_each(|element| add((0, element)));
        }
        leaves.extend((len > 0).then(|| self.leaf(bound, len, &bytes)));
        leaves
    }

    /// Returns the leaves that replace the leaf of `spot` after an edit: none if it becomes empty, and several
    /// if it overflows.
    ///
    /// `write` appends the packed elements that replace those at `spot`, and returns their number. `total` is
    /// the number of elements in the whole tree.
    #[inline]
    pub(super) fn patched(
        self,
        spot: &Spot<'_>,
        total: usize,
        write: impl FnOnce(&mut Vec<u8>) -> usize,
        scratch: &mut Vec<u8>,
    ) -> Replacement {
        let leaf = spot.leaf;
        // If the leaf holds one very long element, avoid copying it just to insert another element next to it.
        let is_long = spot.len == 0 && leaf.len == 1 && leaf.bytes.len() > ARRIVED_BYTES;
        let front = if is_long { &[] } else { &leaf.bytes[..spot.bytes.start] };
        scratch.clear();
        scratch.extend_from_slice(front);
        let len = leaf.len - spot.len + write(scratch);
        let (new, size) = (front.len()..scratch.len(), leaf.bytes.len() - spot.bytes.len());
        let size = size + new.len();
        let fits = self.0.is_within(FULL, len, size)
            || len == 1
            || leaf.len == total && self.0.is_one_leaf(len, size);
        // Queues and timelines grow at their ends. Start a new leaf there instead of splitting the full leaf,
        // because the two halves would never fill up.
        let is_end = spot.len == 0 && !self.0.is_hashed() && (spot.rank == 0 || spot.rank == total);
        if !fits
            && (is_long || is_end)
            && len == leaf.len + 1
            && let Some(both) = self.beside(spot, &scratch[new])
        {
            return both;
        }
        if is_long {
            scratch.splice(..0, leaf.bytes[..spot.bytes.start].iter().copied());
        }
        scratch.extend_from_slice(&leaf.bytes[spot.bytes.end..]);
        match len {
            0 => smallvec![],
            _ if fits => smallvec![self.leaf(leaf.bound, len, scratch)],
            _ => {
                let parts = size.div_ceil(LEAF).max(len.div_ceil(self.0.most_elements()));
                self.divide(Elements(scratch), [len, size].map(|all| all.div_ceil(parts)), Some(leaf.bound))
                    .into()
            }
        }
    }

    /// Returns the leaf of `spot` with its elements unchanged, and a separate leaf for the one packed element
    /// `new`, in sorted order. Returns `None` if both must share a leaf because their hashes are equal.
    fn beside(self, spot: &Spot<'_>, new: &[u8]) -> Option<Replacement> {
        let (leaf, old) = (spot.leaf, spot.leaf.node?.clone());
        if !self.0.is_hashed() {
            return Some(match spot.bytes.start {
                0 => smallvec![self.leaf(leaf.bound.wrapping_sub(1), 1, new), old],
                _ => smallvec![old, self.leaf(leaf.bound.wrapping_add(1), 1, new)],
            });
        }
        let (own, other) = (self.bound(Elements(new).next()?), self.bound(leaf.elements().next()?));
        (own != other).then(|| match own < other {
            true => smallvec![self.leaf(leaf.bound, 1, new), self.leaf(other, 1, leaf.bytes)],
            false => smallvec![old, self.leaf(own, 1, new)],
        })
    }

    /// Merges the leaf that contains the position `rank` with its left or right neighbour, unless the result
    /// would be too full.
    fn merge(self, rope: &mut Rope, rank: usize, scratch: &mut Vec<u8>) {
        let leaf = rope.at(rank);
        let fit = |(left, right): &(Leaf<'_>, Leaf<'_>)| {
            self.0.is_within(MERGED, left.len + right.len, left.bytes.len() + right.bytes.len())
        };
        let with_left = (leaf.start > 0).then(|| (rope.at(leaf.start - 1), leaf)).filter(fit);
        let with_right = || (leaf.end() < rope.sum.len).then(|| (leaf, rope.at(leaf.end()))).filter(fit);
        let Some((left, right)) = with_left.or_else(with_right) else { return };
        scratch.clear();
        scratch.extend_from_slice(left.bytes);
        scratch.extend_from_slice(right.bytes);
        let (merged, ranks) =
            (self.leaf(left.bound, left.len + right.len, scratch), [left.start, right.start]);
        rope.replace(ranks[1], smallvec![]);
        rope.replace(ranks[0], smallvec![merged]);
    }

    /// Replaces the leaf that begins at the position `start` by `leaves`. If one of the new leaves is nearly
    /// empty, tries to merge it with a neighbour.
    #[inline]
    pub(super) fn replace(self, rope: &mut Rope, start: usize, leaves: Replacement, scratch: &mut Vec<u8>) {
        let short = leaves.iter().position(|leaf| self.0.is_within(SHORT, leaf.sum.len, leaf.sum.bytes));
        let short = short.map(|at| start + leaves[..at].iter().map(|leaf| leaf.sum.len).sum::<usize>());
        rope.replace(start, leaves);
        if let Some(rank) = short {
            self.merge(rope, rank, scratch);
        }
    }
}
