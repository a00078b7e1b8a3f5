//! Hashes the structure of encoded CBOR: its maps with their keys and marks, its lists, the known names, and the kind of each other value.
//!
//! A leader does this for every command, and decodes only those whose skeleton it has not seen.

use xxhash_rust::xxh3::xxh3_64;

use super::{mix, width};
use crate::replica::Names;
use crate::typed::fields::{BYTES, Head, LIST, MAP, NEGATIVE, TAG, TEXT, UNSIGNED, head};

const MAX_DEPTH: u8 = 16;

/// The longest list that is taken for a tuple. In a longer list, it does not count where each kind of value stands.
const LONGEST_TUPLE: u64 = 8;

/// Returns the skeleton of `bytes`, or `None` if they are malformed, deeply nested or of indefinite length.
pub(super) fn of(mut bytes: &[u8], names: &Names) -> Option<u64> {
    item(&mut bytes, names, false, 0).filter(|_| bytes.is_empty())
}

/// Passes over one item. Returns a number below 64 for a value without names, and otherwise a hash.
#[inline(always)]
fn item(rest: &mut &[u8], names: &Names, is_key: bool, depth: u8) -> Option<u64> {
    let Head { major, argument, end } = head(rest, 0)?;
    let (first, argument) = (rest.split_off(..end)?[0], argument?);
    match major {
        UNSIGNED | NEGATIVE => Some(8 * u64::from(major) + width(argument)),
        BYTES | TEXT => {
            let content = rest.split_off(..usize::try_from(argument).ok()?)?;
            // A key's first byte tells whether it has the mark of an unused field.
            Some(if is_key || names.has(content) {
                xxh3_64(content) ^ u64::from(first)
            } else {
                16 + u64::from(major)
            })
        }
        LIST | MAP if depth < MAX_DEPTH => container(rest, names, major, argument, depth + 1),
        LIST | MAP | TAG => None,
        _ => Some(32 + u64::from(first & 31)),
    }
}

fn container(rest: &mut &[u8], names: &Names, major: u8, len: u64, depth: u8) -> Option<u64> {
    if major == LIST
        && len > LONGEST_TUPLE
        && let Some(kinds) = kinds_of_bytes(rest, len)
    {
        return Some(mix(major.into(), kinds));
    }
    let (mut hash, mut kinds, mut previous) = (u64::from(major), 0, 0);
    for _ in 0..len {
        let key = if major == MAP { item(rest, names, true, depth)? } else { 0 };
        let value = item(rest, names, false, depth)?;
        if major == MAP || len <= LONGEST_TUPLE {
            hash = mix(hash ^ key, value);
        } else if value < 64 {
            kinds |= 1 << value;
        } else if value != previous {
            hash = mix(hash, value);
            previous = value;
        }
    }
    Some(mix(hash, kinds))
}

/// Fast path for a `Vec<u8>`, which serde writes as a list of integers. Passes over `len` items if all are bytes, and returns
/// the same bits for their kinds as `container` would.
#[inline(never)]
fn kinds_of_bytes(list: &mut &[u8], mut len: u64) -> Option<u64> {
    /// The head of an integer whose value is in the next byte. A smaller head is itself the value.
    const BYTE: u8 = 24;
    let (mut rest, mut in_any, mut in_all) = (*list, u8::MIN, u8::MAX);
    while len > 0 {
        (rest, len, in_any, in_all) = match rest {
            [BYTE, a, BYTE, b, BYTE, c, BYTE, d, tail @ ..] if len >= 4 => {
                (tail, len - 4, in_any | a | b | c | d, in_all & a & b & c & d)
            }
            [BYTE, a, tail @ ..] | [a @ ..BYTE, tail @ ..] => (tail, len - 1, in_any | a, in_all & a),
            _ => return None,
        };
    }
    *list = rest;
    // The width of a byte depends only on its highest bit.
    Some(1 << width(in_any.into()) | 1 << width(in_all.into()))
}
