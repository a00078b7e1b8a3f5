//! The encoding of a model without the content of its holes, from which parts are made.

use alloc::vec::Vec;

use super::PREFIX;
use crate::typed::quick::append_head;

/// The usual length of a batch, in bytes. Its decoded part fits into the processor's cache.
const BATCH: usize = 64 << 10;

#[derive(Debug, Clone, Copy)]
pub(super) struct Hole {
    /// The offset in the skeleton at which the head of the collection belongs.
    pub(super) at: usize,
    /// CBOR's major type for a list or a map.
    pub(super) major: u8,
}

pub(super) struct Skeleton {
    pub(super) bytes: Vec<u8>,
    pub(super) holes: Vec<Hole>,
}

impl Skeleton {
    pub(super) fn new() -> Self {
        Self { bytes: PREFIX.into(), holes: Vec::new() }
    }

    pub(super) fn add_hole(&mut self, major: u8) {
        self.holes.push(Hole { at: self.bytes.len(), major });
    }

    /// Returns the length from which a batch ends. It is longer than the skeleton, which each part repeats.
    pub(super) fn batch_len(&self) -> usize {
        BATCH.max(2 * self.bytes.len())
    }

    /// Returns the bytes between the hole with this `number` and the one before. The last number gives those after all holes.
    pub(super) fn before(&self, number: usize) -> &[u8] {
        let start = number.checked_sub(1).map_or(0, |earlier| self.holes[earlier].at);
        &self.bytes[start..self.holes.get(number).map_or(self.bytes.len(), |it| it.at)]
    }

    /// Returns the encoding of the part whose hole `filled` has `count` `elements`, and whose other holes are empty.
    pub(super) fn part(&self, filled: usize, count: u64, elements: &[u8]) -> Vec<u8> {
        let mut part = Vec::with_capacity(self.bytes.len() + self.holes.len() + 8 + elements.len());
        for (number, hole) in self.holes.iter().enumerate() {
            let (count, elements) = if number == filled { (count, elements) } else { (0, &[][..]) };
            part.extend_from_slice(self.before(number));
            append_head(hole.major, count, &mut part);
            part.extend_from_slice(elements);
        }
        part.extend_from_slice(self.before(self.holes.len()));
        part
    }
}
