//! The compact encoding of one element, which all collection types share.
//!
//! ```text
//! element = varint(name length · 4 + has value · 2 + has score) · name · value? · score?
//! value   = varint(length) · bytes
//! score   = length u8 · a zigzag integer of 1 to 7 bytes, or the 8 bytes of a float     (little-endian)
//! ```
//!
//! An empty value and a score of 0 take no bytes.

use alloc::vec::Vec;

use crate::kv::limits::MAX_BULK_LEN;

const HAS_SCORE: usize = 1;
const HAS_VALUE: usize = 2;

/// The maximum size of an encoded element, in bytes.
pub(super) const MAX_ELEMENT: usize = 2 * MAX_BULK_LEN + 32;

/// An element of a list, a member of a set or a sorted set, or a field of a hash.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct Element<'a> {
    pub(crate) name: &'a [u8],
    /// The value of a hash field.
    pub(crate) value: &'a [u8],
    /// The score of a sorted set member. A hash stores the field's expiry time here instead.
    pub(crate) score: f64,
}

impl<'a> Element<'a> {
    pub(crate) const fn named(name: &'a [u8]) -> Self {
        Self::scored(name, 0.0)
    }

    pub(crate) const fn scored(name: &'a [u8], score: f64) -> Self {
        Self { name, value: &[], score }
    }

    #[inline]
    pub(super) fn pack(self, out: &mut Vec<u8>) {
        let (has_value, has_score) = (!self.value.is_empty(), self.score.to_bits() != 0);
        pack_length(self.name.len() << 2 | usize::from(has_value) << 1 | usize::from(has_score), out);
        out.extend_from_slice(self.name);
        if has_value {
            pack_length(self.value.len(), out);
            out.extend_from_slice(self.value);
        }
        if has_score {
            let integer = self.score as i64;
            let zigzag = (integer << 1 ^ integer >> 63) as u64;
            let (number, len) = match integer as f64 == self.score && (1..1 << 56).contains(&zigzag) {
                true => (zigzag, 8 - zigzag.leading_zeros() as usize / 8),
                false => (self.score.to_bits(), 8),
            };
            out.push(len as u8);
            out.extend_from_slice(&number.to_le_bytes()[..len]);
        }
    }
}

fn pack_length(mut length: usize, out: &mut Vec<u8>) {
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
}

#[inline(always)]
fn length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    match bytes {
        [short @ ..0x80, rest @ ..] => Some((usize::from(*short), rest)),
        [low, high @ ..0x80, rest @ ..] => Some((usize::from(low & 0x7f) | usize::from(*high) << 7, rest)),
        _ => long_length(bytes).map(|(length, digits)| (length as usize, &bytes[digits.into()..])),
    }
}

/// Decodes a varint of up to five bytes. Returns its value and the number of bytes that it occupies.
#[cold]
fn long_length(bytes: &[u8]) -> Option<(u32, u8)> {
    let digits = 1 + bytes.iter().take(5).position(|byte| *byte < 0x80)?;
    Some((bytes[..digits].iter().rev().fold(0, |sum, byte| sum << 7 | u32::from(byte & 0x7f)), digits as u8))
}

/// Decodes the score that is stored in the first `len` bytes of `bytes`.
#[inline(always)]
fn score(bytes: &[u8], len: u8) -> f64 {
    // Load 8 bytes at once and mask off those of the next element. This is several times faster than a loop
    // over the bytes.
    let word = match bytes.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => bytes.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
    };
    if len >= 8 {
        return f64::from_bits(word);
    }
    let zigzag = word & ((1 << (8 * len)) - 1);
    ((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64)) as f64
}

/// An iterator that decodes the packed elements in a byte slice. It stops at the first malformed element.
#[derive(Clone, Default)]
pub(super) struct Elements<'a>(pub(super) &'a [u8]);

impl Elements<'_> {
    /// Validates untrusted bytes as packed elements. Returns the number of elements, or `None` if the bytes are
    /// malformed.
    pub(super) fn verify(bytes: &[u8]) -> Option<usize> {
        let mut elements = Elements(bytes);
        let is_valid =
            |it: Element<'_>| it.name.len().max(it.value.len()) <= MAX_BULK_LEN && !it.score.is_nan();
        let len = elements.try_fold(0, |len, element| is_valid(element).then_some(len + 1))?;
        elements.0.is_empty().then_some(len)
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        let (head, rest) = length(self.0)?;
        let (name, mut rest) = rest.split_at_checked(head >> 2)?;
        let mut element = Element::named(name);
        if head & HAS_VALUE != 0 {
            let (len, behind) = length(rest)?;
            (element.value, rest) = behind.split_at_checked(len)?;
        }
        if head & HAS_SCORE != 0 {
            let (&len, behind) = rest.split_first()?;
            (element.score, rest) = (score(behind, len), behind.get(len.into()..)?);
        }
        self.0 = rest;
        Some(element)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(element: Element<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        element.pack(&mut out);
        out
    }

    #[test]
    fn element_encoding_round_trips_scores_bit_for_bit() {
        let edge = (1_u64 << 55) as f64;
        for score in [0.0, 1.0, 127.0, 128.0, 0.1, 1.7e12, edge, edge - 4.0, 9.3e18, 5e-324, f64::INFINITY] {
            for score in [score, -score] {
                let bytes = packed(Element::scored(b"m", score));
                assert_eq!(Elements(&bytes).next().unwrap().score.to_bits(), score.to_bits());
            }
        }
    }

    #[test]
    fn empty_value_and_zero_score_take_no_bytes_in_an_element() {
        assert_eq!(packed(Element::named(b"ab")), b"\x08ab");
        assert_eq!(packed(Element { name: b"f", value: b"v", score: -300.0 }), b"\x07f\x01v\x02\x57\x02");
    }

    #[test]
    fn varint_round_trips_the_maximum_name_length() {
        let (head, mut bytes) = (MAX_BULK_LEN << 2 | HAS_VALUE | HAS_SCORE, Vec::new());
        pack_length(head, &mut bytes);
        assert_eq!(length(&bytes), Some((head, &[][..])));
    }

    #[test]
    fn long_element_round_trips_and_truncated_element_is_rejected() {
        let long = vec![7; 8 << 20];
        let element = Element { name: &long, value: &long, score: 0.5 };
        let bytes = packed(element);
        assert!(Elements(&bytes).eq([element]) && bytes.len() <= MAX_ELEMENT);
        assert_eq!(Elements::verify(&bytes), Some(1));
        assert_eq!(Elements::verify(&bytes[..bytes.len() - 1]), None);
        assert_eq!(Elements::verify(&packed(Element::scored(b"", f64::NAN))), None);
    }
}
