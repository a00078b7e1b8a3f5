//! Finds fields in encoded CBOR without knowing its type: the path to an offset, and the fields that one encoding
//! has and another lacks.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::problem::Problem;

// The major types of CBOR (RFC 8949, section 3.1).
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;

/// The byte that ends an item of indefinite length.
const BREAK: u8 = 0xff;

/// A limit on recursion, which is above the depth of any value that ciborium decodes.
const MAX_DEPTH: usize = 600;

/// An encoded byte string that is not UTF-8, and that no real value contains.
pub(super) const MARKER: &[u8] = b"\x50\xffquorate\xfe\x00probe\xfd";

/// The head of an item: its major type, its length or value unless that is indefinite, and the offset after it.
struct Head {
    major: u8,
    argument: Option<u64>,
    end: usize,
}

fn head(bytes: &[u8], at: usize) -> Option<Head> {
    let (first, rest) = bytes.get(at..)?.split_first()?;
    let (argument, width) = match first & 31 {
        small @ ..24 => (Some(small.into()), 0),
        code @ 24..28 => {
            let digits = rest.get(..1 << (code - 24))?;
            (Some(digits.iter().fold(0, |sum, &it| sum << 8 | u64::from(it))), digits.len())
        }
        _ => (None, 0),
    };
    Some(Head { major: first >> 5, argument, end: at + 1 + width })
}

/// Returns the offset after the item that begins at `at`, or `None` if the item is malformed.
fn end_of(bytes: &[u8], at: usize, depth: usize) -> Option<usize> {
    let Head { major, argument, mut end } = head(bytes, at).filter(|_| depth < MAX_DEPTH)?;
    let items = match (major, argument) {
        (BYTES | TEXT, Some(len)) => {
            return end.checked_add(len.try_into().ok()?).filter(|it| *it <= bytes.len());
        }
        (BYTES..=MAP, None) => {
            while *bytes.get(end)? != BREAK {
                end = end_of(bytes, end, depth + 1)?;
            }
            return Some(end + 1);
        }
        (LIST, Some(len)) => len,
        (MAP, Some(len)) => len.checked_mul(2)?,
        (TAG, _) => 1,
        _ => 0,
    };
    (0..items).try_fold(end, |end, _| end_of(bytes, end, depth + 1))
}

/// An entry of a map, or an element of a list.
#[derive(Clone)]
pub(super) struct Member {
    /// The offset of the map or the list.
    container: usize,
    /// The encoded key, which the value follows. The range is empty for an element of a list.
    key: Range<usize>,
    end: usize,
    /// The number of members on the path from the top to this member, including itself.
    depth: usize,
}

/// Returns the members of the item at `at`, if that is a map or a list. `depth` is the depth of the item itself.
fn members(bytes: &[u8], mut at: usize, depth: usize) -> impl Iterator<Item = Member> {
    while let Some(Head { major: TAG, end, .. }) = head(bytes, at) {
        at = end;
    }
    let (is_map, count, mut next) = match head(bytes, at) {
        Some(Head { major: major @ (LIST | MAP), argument, end }) => {
            (major == MAP, argument.unwrap_or(u64::MAX), end)
        }
        _ => (false, 0, at),
    };
    (0..count).map_while(move |_| {
        bytes.get(next).filter(|it| **it != BREAK)?;
        let key = next..if is_map { end_of(bytes, next, depth)? } else { next };
        next = end_of(bytes, key.end, depth)?;
        Some(Member { container: at, key, end: next, depth: depth + 1 })
    })
}

/// Adds the encoded `key` to the front of the path of `problem`.
pub(super) fn under_key(problem: Problem, key: &[u8]) -> Problem {
    let hex = |bytes: &[u8]| bytes.iter().take(32).map(|it| format!("{it:02x}")).collect::<String>();
    match head(key, 0) {
        Some(Head { major: TEXT, end, .. }) => problem.in_field(&String::from_utf8_lossy(&key[end..])),
        Some(Head { major: UNSIGNED, argument: Some(number), .. }) => problem.in_element(number),
        Some(Head { major: NEGATIVE, argument: Some(number), .. }) => problem.in_element(!i128::from(number)),
        Some(Head { major: BYTES, end, .. }) => problem.in_element(hex(&key[end..])),
        _ => problem.in_element(format!("CBOR {}", hex(key))),
    }
}

/// Gives `problem` the first `depth` steps of the path to the byte before the offset `end`.
#[cold]
pub(super) fn locate(problem: Problem, bytes: &[u8], end: usize, depth: usize) -> Problem {
    let (mut path, mut at) = (Vec::new(), 0);
    while path.len() < depth
        && at < end
        && let Some((position, member)) =
            members(bytes, at, path.len()).enumerate().find(|(_, it)| end <= it.end)
    {
        at = member.key.end;
        path.push((position, member.key));
    }
    path.into_iter().rfold(problem, |problem, (position, key)| match &bytes[key] {
        [] => problem.in_element(position),
        key => under_key(problem, key),
    })
}

impl Member {
    /// Gives `problem` the path to this member of `bytes`.
    pub(super) fn locate(&self, problem: Problem, bytes: &[u8]) -> Problem {
        locate(problem, bytes, self.key.end, self.depth)
    }
}

/// Calls `visit` for each entry of each map within the item at `at`, with a hash of the entry's path. The entry's
/// value is searched too if `visit` returns true.
fn each_entry(
    bytes: &[u8],
    at: usize,
    (path, depth): (u64, usize),
    visit: &mut dyn FnMut(u64, &Member) -> bool,
) {
    for (position, member) in members(bytes, at, depth).enumerate() {
        // A key can be a struct too. All keys of a map share one path, because a key changes when it loses a field.
        if !member.key.is_empty() {
            each_entry(bytes, member.key.start, (!path, member.depth), visit);
        }
        let position = (position as u64).to_le_bytes();
        let step = if member.key.is_empty() { &position } else { &bytes[member.key.clone()] };
        let path = xxh3_64_with_seed(step, path);
        if member.key.is_empty() || visit(path, &member) {
            each_entry(bytes, member.key.end, (path, member.depth), visit);
        }
    }
}

/// Returns the entries with a text as their key that `input` has and `output` lacks, grouped by that text. The groups
/// are in the order of the input, and no entry lies within another.
pub(super) fn vanished(input: &[u8], output: &[u8]) -> Vec<Vec<Member>> {
    let mut paths = Vec::new();
    each_entry(output, 0, (0, 0), &mut |path, _| {
        paths.push(path);
        true
    });
    paths.sort_unstable();
    let mut groups = BTreeMap::<&[u8], (Vec<Member>, i64)>::new();
    each_entry(input, 0, (0, 0), &mut |path, entry| {
        let is_kept = paths.binary_search(&path).is_ok();
        if !is_kept && input[entry.key.start] >> 5 == TEXT {
            groups.entry(&input[entry.key.clone()]).or_default().0.push(entry.clone());
        }
        is_kept
    });
    if groups.is_empty() {
        return Vec::new();
    }
    // The elements of a `HashSet` change their positions. Their fields seem to vanish, but occur as often as before.
    for (bytes, sign) in [(input, 1), (output, -1)] {
        each_entry(bytes, 0, (0, 0), &mut |_, entry| {
            groups.get_mut(&bytes[entry.key.clone()]).into_iter().for_each(|(_, surplus)| *surplus += sign);
            true
        });
    }
    let mut groups: Vec<_> =
        groups.into_values().filter(|(_, surplus)| *surplus > 0).map(|(it, _)| it).collect();
    groups.sort_by_key(|group| group[0].end);
    groups
}

/// Returns a copy of `bytes` in which each of `entries` occurs twice, with [`MARKER`] as its value.
pub(super) fn doubled(bytes: &[u8], entries: &[Member]) -> Vec<u8> {
    let mut edits = Vec::new();
    for Member { container, key, end, .. } in entries {
        if let Some(Head { argument: Some(len), end, .. }) = head(bytes, *container) {
            edits.push((*container..end, [&[MAP << 5 | 27][..], &(len + 1).to_be_bytes()].concat()));
        }
        edits.push((key.end..*end, [MARKER, &bytes[key.clone()], MARKER].concat()));
    }
    edits.sort_by_key(|(range, _)| range.start);
    // A map that has the same key twice is edited twice, and is then malformed.
    edits.dedup_by_key(|(range, _)| range.start);
    let (mut copy, mut copied) = (Vec::with_capacity(bytes.len()), 0);
    for (range, replacement) in edits {
        copy.extend_from_slice(&bytes[copied..range.start]);
        copy.extend(replacement);
        copied = range.end;
    }
    copy.extend_from_slice(&bytes[copied..]);
    copy
}
