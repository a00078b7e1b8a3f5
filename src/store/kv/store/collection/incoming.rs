//! Builds a long leaf from the chunks of a snapshot, without gathering its bytes in a buffer first.

use alloc::vec::Vec;
use core::{iter, mem};

use triomphe::Arc;

/// The size of the bound that precedes a leaf's elements in a snapshot, in bytes.
const BOUND: usize = size_of::<u64>();

/// A leaf of which only the first bytes have arrived.
///
/// A leaf is one allocation that cannot grow, and its length in a snapshot is untrusted: one flipped bit can
/// claim a gigabyte. The leaf is therefore allocated only when an eighth of its bytes have arrived, and only
/// that eighth is ever held twice.
pub(in crate::kv::store) enum IncomingLeaf {
    /// The first bytes of a leaf that has `len` bytes, including its bound.
    Early { len: usize, bytes: Vec<u8> },
    /// The leaf's final allocation, of which `filled` bytes have been written.
    Allocated { bound: u64, bytes: Arc<[u8]>, filled: usize },
}

impl IncomingLeaf {
    /// Starts a leaf that has `len` bytes in the snapshot.
    pub(in crate::kv::store) const fn new(len: usize) -> Self {
        Self::Early { len, bytes: Vec::new() }
    }

    /// Adds the next bytes. Returns `None` if the bytes reach past the end of the leaf.
    pub(in crate::kv::store) fn push(&mut self, mut part: &[u8]) -> Option<()> {
        match self {
            Self::Early { len, bytes } => {
                let enough = (*len / 8).max(BOUND);
                bytes.extend_from_slice(part.split_off(..part.len().min(enough - bytes.len()))?);
                if bytes.len() == enough {
                    let early = mem::take(bytes);
                    let (bound, elements) = early.split_first_chunk()?;
                    let bytes = iter::repeat_n(0, len.checked_sub(BOUND)?).collect();
                    *self = Self::Allocated { bound: u64::from_le_bytes(*bound), bytes, filled: 0 };
                    self.push(elements)?;
                    self.push(part)?;
                }
            }
            Self::Allocated { bytes, filled, .. } => {
                Arc::get_mut(bytes)?.get_mut(*filled..*filled + part.len())?.copy_from_slice(part);
                *filled += part.len();
            }
        }
        Some(())
    }

    /// Returns the leaf's bound and its packed elements, or `None` if bytes are missing.
    pub(in crate::kv::store) fn finish(self) -> Option<(u64, Arc<[u8]>)> {
        match self {
            Self::Early { .. } => None,
            Self::Allocated { bound, bytes, filled } => (filled == bytes.len()).then_some((bound, bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaf_is_the_same_for_every_split_into_three_chunks() {
        let all: Vec<u8> = (1..=100).collect();
        for (first, second) in (0..=100).flat_map(|first| (first..=100).map(move |second| (first, second))) {
            let mut leaf = IncomingLeaf::new(all.len());
            for part in [&all[..first], &all[first..second], &all[second..]] {
                leaf.push(part).unwrap();
            }
            let (bound, bytes) = leaf.finish().unwrap();
            assert_eq!([&bound.to_le_bytes(), &bytes[..]].concat(), all, "{first} {second}");
        }
    }
}
