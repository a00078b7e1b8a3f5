//! How elements are arranged in leaves: their order, and when leaves split and merge.
//!
//! SPOP and HGETALL answer in the order of the leaves, and the digest covers their bytes. So every rule
//! and number here is frozen with level 1 of the store.

use alloc::vec::Vec;

use smallvec::smallvec;

use super::element::{Element, Elements};
use super::leaves::Spot;
use super::rope::{Leaf, Node, Replacement, Rope};
use crate::kv::store::hasher::KeyHasher;

/// The most bytes of a leaf with several elements. A write copies and hashes them.
pub(super) const LEAF: usize = 1024;

/// The most elements of a leaf that is searched. A search reads half of them, and each leaf costs about 75 bytes.
const SEARCHED: usize = 32;

/// A leaf that is less full, in eighths, is merged with a neighbour. The result is at most `MERGED` full.
const SHORT: usize = 2;
const MERGED: usize = 6;
const FULL: usize = 8;

/// Redis keeps this many fields or members in their order of arrival, and programs come to rely on that. So
/// they stay in one leaf, unless it exceeds `ARRIVED_BYTES`.
const ARRIVED: usize = 128;
const ARRIVED_BYTES: usize = 8 * LEAF;

/// The order of a sequence, and with it the meaning of a leaf's bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// As the writer places them. Bounds number the leaves, so that the digest depends on their order.
    Position,
    /// By score and name. A bound is the first score.
    Score,
    /// Leaves by the hash of the name, and within a leaf by arrival. No hash in a leaf is below its bound,
    /// except in the first leaf. Equal hashes share a leaf.
    Name,
    /// As `Name`, but an element with a value has its hash there, in place of a name.
    Fingerprint,
    /// By the bytes of the name. A bound is the beginning of the first name.
    Key,
}

/// A number that sorts as the score does.
pub(super) fn score_bound(score: f64) -> u64 {
    // The addition turns -0 into 0.
    let bits = (score + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

/// A number that sorts as the first eight bytes of the name do.
pub(super) fn key_bound(name: &[u8]) -> u64 {
    if let Some(first) = name.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    (0..8).fold(0, |bound, at| bound << 8 | name.get(at).map_or(0, |byte| u64::from(*byte)))
}

/// The bytes of a name's hash.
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

    /// Whether so many elements fill a leaf to at most these eighths.
    const fn is_within(self, eighths: usize, len: usize, bytes: usize) -> bool {
        bytes <= LEAF / FULL * eighths && len <= self.most_elements() / FULL * eighths
    }

    /// Whether so many elements stay together if there are no others.
    pub(super) fn is_one_leaf(self, len: usize, bytes: usize) -> bool {
        bytes <= LEAF || self == Self::Name && len <= ARRIVED && bytes <= ARRIVED_BYTES
    }
}

/// Makes the leaves of one order.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a>(pub(super) Order, pub(super) &'a KeyHasher);

impl Layout<'_> {
    /// The bound of a leaf that begins with `element`. 0 in a list.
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

    /// `bound` is ignored where it follows from the elements.
    fn leaf(self, bound: u64, len: usize, bytes: &[u8]) -> Node {
        let first = matches!(self.0, Order::Score | Order::Key).then(|| Elements(bytes).next()).flatten();
        Node::leaf(first.map_or(bound, |first| self.bound(first)), len, bytes, self.1)
    }

    /// A rope of elements that are in order, unless the order is by hash.
    pub(super) fn rope<'e>(self, elements: impl Iterator<Item = Element<'e>>) -> Rope {
        // Later writes land all over a hashed rope, and should not split every leaf.
        let eighths = FULL - usize::from(self.0.is_hashed());
        let mut leaves =
            self.divide(elements, [self.0.most_elements(), LEAF].map(|it| it / FULL * eighths), None);
        leaves.shrink_to_fit();
        Rope::of(leaves)
    }

    /// A rope of one leaf.
    pub(super) fn single(self, len: usize, bytes: &[u8]) -> Rope {
        Rope::of((len > 0).then(|| self.leaf(0, len, bytes)).into_iter().collect())
    }

    /// Packs elements into leaves of about so many elements or bytes. `split` is the bound of the leaf that they come from.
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

    /// The leaves that result if `added` packed elements replace those at `spot`. `write` appends them.
    /// `total` is the number of elements in the rope.
    #[inline]
    pub(super) fn patched(
        self,
        spot: &Spot<'_>,
        total: usize,
        write: impl FnOnce(&mut Vec<u8>) -> usize,
        scratch: &mut Vec<u8>,
    ) -> Replacement {
        let leaf = spot.leaf;
        // A long element is not copied for the sake of a new neighbour.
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
        // Queues and timelines grow at their ends. Halves would stay half empty there.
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

    /// The leaf of `spot` as it is, and a leaf for one new element. `None` if they must share a leaf.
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

    /// Merges the leaf of this rank with a neighbour, unless the result would be long.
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

    /// Replaces the leaf that begins at `start`, and merges a short result.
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
