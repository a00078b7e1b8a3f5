//! A fast CBOR codec for unsigned integers and short lists of them, which is all that the most frequent peer
//! messages contain.
//!
//! ciborium supports everything that serde can describe, but needs about a thousand instructions per message.
//! These functions handle only the common case, and produce exactly the same bytes as ciborium. Callers fall
//! back to ciborium for everything else.

use alloc::vec::Vec;

const UNSIGNED: u8 = 0 << 5;
const ARRAY: u8 = 4 << 5;
const TAG: u8 = 6 << 5;

/// Appends `number` as a CBOR unsigned integer, in its shortest encoding.
pub(super) fn put(out: &mut Vec<u8>, number: u64) {
    put_head(out, UNSIGNED, number);
}

/// Appends the header of a CBOR array of `len` items. The caller appends the items.
pub(super) fn put_list(out: &mut Vec<u8>, len: usize) {
    put_head(out, ARRAY, len as u64);
}

/// Appends a CBOR tag, which annotates the item that follows it.
pub(super) fn put_tag(out: &mut Vec<u8>, tag: u64) {
    put_head(out, TAG, tag);
}

/// Returns the encoded size in bytes of the integer `value`, or of the header of an array with `value` items.
pub(super) const fn len(value: u64) -> usize {
    match value {
        0..=23 => 1,
        24..=0xff => 2,
        0x100..=0xffff => 3,
        0x1_0000..=0xffff_ffff => 5,
        _ => 9,
    }
}

fn put_head(out: &mut Vec<u8>, major: u8, value: u64) {
    let len = len(value);
    let info = match len {
        1 => return out.push(major | value as u8),
        2 => 24,
        3 => 25,
        5 => 26,
        _ => 27,
    };
    out.push(major | info);
    out.extend_from_slice(value.to_be_bytes().get(9 - len..).unwrap_or_default());
}

/// Consumes a CBOR unsigned integer of any width from the front of `from`. Returns `None` if the next item is
/// something else.
pub(super) fn take(from: &mut &[u8]) -> Option<u64> {
    take_head(from, UNSIGNED)
}

/// Consumes the header of a definite-length CBOR array from the front of `from`, and returns the array's
/// length. Returns `None` if the next item is something else.
pub(super) fn take_list(from: &mut &[u8]) -> Option<u64> {
    take_head(from, ARRAY)
}

/// Consumes a CBOR tag from the front of `from`. Returns `None` if the next item is something else.
pub(super) fn take_tag(from: &mut &[u8]) -> Option<u64> {
    take_head(from, TAG)
}

/// Consumes a CBOR array of exactly `N` unsigned integers from the front of `from`. Returns `None` if the next
/// item is something else.
pub(super) fn take_all<const N: usize>(from: &mut &[u8]) -> Option<[u64; N]> {
    if take_list(from)? != N as u64 {
        return None;
    }
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = take(from)?;
    }
    Some(numbers)
}

fn take_head(from: &mut &[u8], major: u8) -> Option<u64> {
    let (&head, rest) = from.split_first()?;
    let info = head.checked_sub(major)?;
    let len = match info {
        0..=23 => {
            *from = rest;
            return Some(info.into());
        }
        24..=27 => 1 << (info - 24),
        _ => return None,
    };
    let (bytes, rest) = rest.split_at_checked(len)?;
    *from = rest;
    Some(bytes.iter().fold(0, |value, &byte| value << 8 | u64::from(byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The boundary values at which the size of a CBOR integer changes, and their neighbours.
    const EDGES: [u64; 13] = [
        0,
        1,
        23,
        24,
        0xff,
        0x100,
        0xffff,
        0x1_0000,
        0xffff_ffff,
        0x1_0000_0000,
        1 << 53,
        u64::MAX - 1,
        u64::MAX,
    ];

    #[test]
    fn integers_and_arrays_encode_to_the_same_bytes_as_with_ciborium() {
        for (a, b) in EDGES.iter().flat_map(|a| EDGES.iter().map(move |b| (*a, *b))) {
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            put_list(&mut ours, 2);
            put(&mut ours, a);
            put(&mut ours, b);
            ciborium::into_writer(&(a, b), &mut theirs).expect("memory takes everything");
            assert_eq!(ours, theirs);
            assert_eq!(ours.len(), len(2) + len(a) + len(b));
            let mut rest = &ours[..];
            assert_eq!((take_all(&mut rest), rest.len()), (Some([a, b]), 0));
        }
    }

    #[test]
    fn non_minimal_integer_encodings_decode_to_the_same_values_as_with_ciborium() {
        for image in
            [&b"\x81\x18\x05"[..], b"\x81\x19\x00\x05", b"\x98\x01\x05", b"\x81\x1b\0\0\0\0\0\0\0\x05"]
        {
            let theirs: (u64,) = ciborium::from_reader(image).expect("well formed");
            assert_eq!(take_all(&mut &image[..]), Some([theirs.0]), "{image:x?}");
        }
    }

    #[test]
    fn integer_array_decoder_rejects_truncated_or_mistyped_cbor() {
        for image in [
            &b""[..],
            b"\x80",
            b"\x81",
            b"\x81\x18",
            b"\x81\x20",
            b"\x81\x1c",
            b"\x82\x05",
            b"\x9f\x05\xff",
            b"\x81\x61a",
        ] {
            assert_eq!(take_all::<1>(&mut &image[..]), None, "{image:x?}");
        }
    }
}
