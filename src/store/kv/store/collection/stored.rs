//! The encoding of a large collection in a snapshot: the payload of its record, followed by its leaves exactly
//! as they are in memory.
//!
//! ```text
//! payload = base time u64 · number of elements u64 · number of index elements u64
//! leaf    = bound u64 · element*          first the leaves of the elements, then those of the index
//! ```

use alloc::boxed::Box;
use alloc::vec::Vec;

use triomphe::Arc;

use super::element::{Elements, MAX_ELEMENT};
use super::rope::{IntoLeaves, Node, Rope};
use super::{Kind, Large};
use crate::internal::checksum;
use crate::kv::store::hasher::KeyHasher;
use crate::kv::store::record::{Meta, TREE};

/// The maximum size of a leaf in a snapshot, in bytes. The limit allows for two elements of maximum size,
/// because two names with equal hashes share a leaf.
pub(in crate::kv::store) const MAX_LEAF: usize = 8 + 2 * MAX_ELEMENT;

#[inline(always)]
fn words<const N: usize>(numbers: [u64; N]) -> [[u8; 8]; N] {
    numbers.map(u64::to_le_bytes)
}

impl Large {
    pub(in crate::kv::store) fn payload(&self) -> Vec<u8> {
        words([self.base, self.elements.sum.len as u64, self.index.sum.len as u64]).concat()
    }

    /// Computes the digest of the collection's record. The digests of the leaves do not depend on the key, so
    /// RENAME and COPY take constant time.
    pub(in crate::kv::store) fn digest(&self, meta: Meta, tag: u8, seed: u64) -> u128 {
        let (elements, index) = (self.elements.sum, self.index.sum);
        let len = (elements.len as u64) << 8 | u64::from(tag);
        let all =
            [meta.version, meta.deadline, self.base, len, index.len as u64, elements.digest, index.digest];
        checksum::wide(words(all).as_flattened(), seed)
    }

    /// Returns a clone whose field TTLs are converted to a log time that is `shift` milliseconds ahead. This is
    /// needed when the collection migrates to another group.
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

/// Rebuilds a large collection from the leaves in a snapshot.
pub(in crate::kv::store) struct Assembly {
    base: u64,
    /// The progress of the elements and of the index: for each, the leaves received so far and the number of
    /// elements that are still missing.
    parts: [(Vec<Node>, u64); 2],
}

impl Assembly {
    /// Starts to rebuild a collection from the type byte and the payload of its record. Returns `None` if the
    /// payload is malformed.
    pub(in crate::kv::store) fn new(tag: u8, payload: &[u8]) -> Option<Self> {
        let word = |at: usize| Some(u64::from_le_bytes(*payload.get(8 * at..)?.first_chunk()?));
        let parts = [(Vec::new(), word(1)?), (Vec::new(), word(2)?)];
        // A collection must not be empty. A stream may have no entries, but its index always contains the row
        // with its metadata.
        let (_, needed) = parts[usize::from(tag == Kind::Stream as u8 | TREE)];
        (payload.len() == 24 && needed > 0).then_some(Self { base: word(0)?, parts })
    }

    /// Adds the next leaf. Returns whether the collection is complete, or `None` if the leaf is malformed.
    pub(in crate::kv::store) fn push(
        &mut self,
        bound: u64,
        bytes: Arc<[u8]>,
        hasher: &KeyHasher,
    ) -> Option<bool> {
        let len = Elements::verify(&bytes).filter(|len| *len > 0)?;
        let (leaves, missing) = self.parts.iter_mut().find(|(_, missing)| *missing > 0)?;
        *missing = missing.checked_sub(len as u64)?;
        leaves.push(Node::owned_leaf(bound, len, bytes, hasher));
        Some(self.parts.iter().all(|(_, missing)| *missing == 0))
    }

    pub(in crate::kv::store) fn finish(self) -> Box<Large> {
        let [elements, index] = self.parts.map(|(leaves, _)| Rope::of(leaves));
        Box::new(Large { elements, index, base: self.base })
    }
}
