//! A large collection in a snapshot: the payload of its record, and then its leaves as they stand.
//!
//! ```text
//! payload = base u64 · elements u64 · elements of the index u64
//! leaf    = bound u64 · element*                 those of the elements first, then those of the index
//! ```

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::element::{Elements, MAX_ELEMENT};
use super::rope::{IntoLeaves, Node, Rope};
use super::{Kind, Large};
use crate::checksum;
use crate::kv::store::hasher::KeyHasher;
use crate::kv::store::record::{Meta, TREE};

/// The longest leaf in a snapshot. Two names with equal hashes share one.
pub(in crate::kv::store) const MAX_LEAF: usize = 8 + 2 * MAX_ELEMENT;

#[inline(always)]
fn words<const N: usize>(numbers: [u64; N]) -> [[u8; 8]; N] {
    numbers.map(u64::to_le_bytes)
}

impl Large {
    pub(in crate::kv::store) fn payload(&self) -> Vec<u8> {
        words([self.base, self.elements.sum.len as u64, self.index.sum.len as u64]).concat()
    }

    /// The digest of its record. Those of the leaves do not depend on the key, so RENAME and COPY take constant time.
    pub(in crate::kv::store) fn digest(&self, meta: Meta, tag: u8, seed: u64) -> u128 {
        let (elements, index) = (self.elements.sum, self.index.sum);
        let len = (elements.len as u64) << 8 | u64::from(tag);
        let all =
            [meta.version, meta.deadline, self.base, len, index.len as u64, elements.digest, index.digest];
        checksum::wide(words(all).as_flattened(), seed)
    }

    /// The same for a log whose time is ahead by `shift` milliseconds.
    pub(in crate::kv::store) fn shifted(&self, shift: i64) -> Box<Self> {
        Box::new(Self {
            base: if self.base == 0 { 0 } else { self.base.saturating_add_signed(shift) },
            ..self.clone()
        })
    }

    pub(in crate::kv::store) fn into_leaves(self) -> IntoLeaves {
        self.elements.into_leaves().followed_by(self.index.into_leaves())
    }
}

/// Collects the leaves of a large collection.
pub(in crate::kv::store) struct Assembly {
    base: u64,
    /// For the elements and the index: the leaves so far, and how many elements are missing.
    parts: [(Vec<Node>, u64); 2],
}

impl Assembly {
    /// `None` if the payload is malformed.
    pub(in crate::kv::store) fn new(tag: u8, payload: &[u8]) -> Option<Self> {
        let word = |at: usize| Some(u64::from_le_bytes(*payload.get(8 * at..)?.first_chunk()?));
        let parts = [(Vec::new(), word(1)?), (Vec::new(), word(2)?)];
        // A stream may have no entries, but its index has its head.
        let (_, needed) = parts[usize::from(tag == Kind::Stream as u8 | TREE)];
        (payload.len() == 24 && needed > 0).then_some(Self { base: word(0)?, parts })
    }

    /// Adds the next leaf. Returns whether it was the last, or `None` if it is malformed.
    pub(in crate::kv::store) fn push(&mut self, leaf: &[u8], hasher: &KeyHasher) -> Option<bool> {
        let (bound, bytes) = leaf.split_first_chunk()?;
        let len = Elements::verify(bytes).filter(|len| *len > 0)?;
        let (leaves, missing) = self.parts.iter_mut().find(|(_, missing)| *missing > 0)?;
        *missing = missing.checked_sub(len as u64)?;
        leaves.push(Node::leaf(u64::from_le_bytes(*bound), len, bytes, hasher));
        Some(self.parts.iter().all(|(_, missing)| *missing == 0))
    }

    pub(in crate::kv::store) fn finish(self) -> Box<Large> {
        let [elements, index] = self.parts.map(|(leaves, _)| Rope::of(leaves));
        Box::new(Large { elements, index, base: self.base })
    }
}
