//! Finds fields in encoded CBOR without knowing its type: the path to an offset, and the fields that one encoding
//! has and another lacks.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::problem::Problem;

// The major types of CBOR (RFC 8949, section 3.1).
pub(super) const UNSIGNED: u8 = 0;
pub(super) const NEGATIVE: u8 = 1;
pub(super) const BYTES: u8 = 2;
pub(super) const TEXT: u8 = 3;
pub(super) const LIST: u8 = 4;
pub(super) const MAP: u8 = 5;
pub(super) const TAG: u8 = 6;

/// The byte that ends an item of indefinite length.
const BREAK: u8 = 0xff;

/// A limit on recursion, which is above the depth of any value that ciborium decodes.
const MAX_DEPTH: usize = 600;

/// An encoded byte string that is not UTF-8, and that no real value contains.
pub(super) const MARKER: &[u8] = b"\x50\xffquorate\xfe\x00probe\xfd";

/// The head of an item: its major type, its length or value unless that is indefinite, and the offset after it.
pub(super) struct Head {
    pub(super) major: u8,
    pub(super) argument: Option<u64>,
    pub(super) end: usize,
}

#[inline]
pub(super) fn head(bytes: &[u8], at: usize) -> Option<Head> {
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
pub(super) fn end_of(bytes: &[u8], at: usize, depth: usize) -> Option<usize> {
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
    under(problem, key).at_key()
}

fn under(problem: Problem, key: &[u8]) -> Problem {
    let hex = |bytes: &[u8]| bytes.iter().take(32).map(|it| format!("{it:02x}")).collect::<String>();
    match head(key, 0) {
        Some(Head { major: TEXT, end, .. }) => problem.in_field(&String::from_utf8_lossy(&key[end..])),
        Some(Head { major: UNSIGNED, argument: Some(number), .. }) => problem.in_element(number),
        Some(Head { major: NEGATIVE, argument: Some(number), .. }) => problem.in_element(!i128::from(number)),
        Some(Head { major: BYTES, end, .. }) => problem.in_element(hex(&key[end..])),
        _ => problem.in_element(format!("CBOR {}", hex(key))),
    }
}

/// Gives `problem` the first `depth` steps of the path to the byte before the offset `end`. `named` has a bit for
/// each step that is known to be a field or a variant, with the lowest for the innermost step.
#[cold]
pub(super) fn locate(problem: Problem, bytes: &[u8], end: usize, depth: usize, named: u64) -> Problem {
    let (mut path, mut at) = (Vec::new(), 0);
    while path.len() < depth
        && at < end
        && let Some((position, member)) =
            members(bytes, at, path.len()).enumerate().find(|(_, it)| end <= it.end)
    {
        at = member.key.end;
        path.push((position, member.key));
    }
    let is_named = |step: usize| named.checked_shr((depth - 1 - step) as u32).is_some_and(|it| it & 1 == 1);
    path.into_iter().enumerate().rfold(problem, |problem, (step, (position, key))| match &bytes[key] {
        [] => problem.in_element(position),
        key if is_named(step) => under(problem, key),
        key => under_key(problem, key),
    })
}

impl Member {
    /// Gives `problem` the path to this member of `bytes`.
    pub(super) fn locate(&self, problem: Problem, bytes: &[u8]) -> Problem {
        locate(problem, bytes, self.key.end, self.depth, 1)
    }
}

/// An entry of a map with a text as its key, and the hashes by which it is compared.
struct Field {
    entry: Member,
    /// A hash of the keys and positions that lead to the entry.
    path: u64,
    /// A hash of the key and the value. It ignores the order of members, which a `HashSet` changes.
    content: u64,
    /// A hash of the key and of all keys beside it. Fields of the same kind probably belong to the same type.
    kind: u64,
}

/// Calls `visit` for each field within the encoded `item`, and returns a hash of that item.
fn each_field(
    bytes: &[u8],
    item: Range<usize>,
    (path, depth): (u64, usize),
    visit: &mut dyn FnMut(Field),
) -> u64 {
    let members: Vec<_> = members(bytes, item.start, depth).collect();
    if members.is_empty() {
        return xxh3_64(&bytes[item]);
    }
    let keys = members.iter().map(|it| xxh3_64(&bytes[it.key.clone()])).fold(0, u64::wrapping_add);
    let hash = |(position, entry): (u64, Member)| {
        let (key, position) = (&bytes[entry.key.clone()], position.to_le_bytes());
        // A key can be a struct too. All keys of a map share one path, because a key changes when it loses a field.
        let name = if key.is_empty() {
            0
        } else {
            each_field(bytes, entry.key.clone(), (!path, entry.depth), visit)
        };
        let path = xxh3_64_with_seed(if key.is_empty() { &position } else { key }, path);
        let value = each_field(bytes, entry.key.end..entry.end, (path, entry.depth), visit);
        let content = xxh3_64_with_seed(&value.to_le_bytes(), name);
        if key.first().is_some_and(|first| first >> 5 == TEXT) {
            visit(Field { entry, path, content, kind: xxh3_64_with_seed(key, keys) });
        }
        content
    };
    (0..).zip(members).map(hash).fold(0, u64::wrapping_add)
}

/// Returns the fields that `input` has and `output` lacks, in the order of the input. The first list has the first
/// field of each kind, and the second list has the others. The third has a field of each kind that seems only to have
/// moved, which may be a coincidence.
pub(super) fn vanished(input: &[u8], output: &[u8]) -> [Vec<Member>; 3] {
    let (mut paths, mut contents) = (Vec::new(), Vec::new());
    each_field(output, 0..output.len(), (0, 0), &mut |field| {
        paths.push(field.path);
        contents.push(field.content);
    });
    paths.sort_unstable();
    contents.sort_unstable();
    let (mut moved, mut found) = (Vec::new(), Vec::new());
    each_field(input, 0..input.len(), (0, 0), &mut |field| {
        found.push(field.content);
        if paths.binary_search(&field.path).is_err() {
            moved.push(field);
        }
    });
    found.sort_unstable();
    // A field that has only moved, within a `HashSet` or with a renamed parent, occurs as often as before.
    let count =
        |all: &[u64], hash| all.partition_point(|it| *it <= hash) - all.partition_point(|it| *it < hash);
    moved.sort_unstable_by_key(|field| field.entry.key.start);
    let (mut kinds, mut lists) = (BTreeSet::new(), <[Vec<Member>; 3]>::default());
    for field in moved {
        let is_lost = count(&found, field.content) > count(&contents, field.content);
        match (is_lost, kinds.insert((is_lost, field.kind))) {
            (true, is_first) => lists[usize::from(!is_first)].push(field.entry),
            (false, true) => lists[2].push(field.entry),
            (false, false) => {}
        }
    }
    lists
}

/// Returns a hash of the encoded value that ignores the order within its maps and lists.
pub(super) fn content_hash(bytes: &[u8]) -> u64 {
    each_field(bytes, 0..bytes.len(), (0, 0), &mut |_| {})
}

/// Returns the values that are texts, and that `input` has more often than `output`.
pub(super) fn vanished_texts(input: &[u8], output: &[u8]) -> Vec<Member> {
    let (mut found, mut surplus) = (texts(input), BTreeMap::<&[u8], isize>::new());
    for (bytes, texts, sign) in [(input, &found, 1), (output, &texts(output), -1)] {
        texts.iter().for_each(|it| *surplus.entry(&bytes[it.key.end..it.end]).or_default() += sign);
    }
    found.retain(|it| surplus[&input[it.key.end..it.end]] > 0);
    found
}

fn texts(bytes: &[u8]) -> Vec<Member> {
    let mut open = Vec::from([Member { container: 0, key: 0..0, end: bytes.len(), depth: 0 }]);
    let mut found = Vec::new();
    while let Some(member) = open.pop() {
        match head(bytes, member.key.end) {
            Some(Head { major: TEXT, .. }) => found.push(member),
            _ => open.extend(members(bytes, member.key.end, member.depth)),
        }
    }
    found
}

impl Member {
    /// Returns the problem that this text in `bytes` is no known variant.
    pub(super) fn as_unknown_variant(&self, bytes: &[u8]) -> Problem {
        let name = head(bytes, self.key.end).and_then(|it| bytes.get(it.end..self.end)).unwrap_or_default();
        let problem = Problem::new(format!("unknown variant `{}`", String::from_utf8_lossy(name)));
        locate(problem, bytes, self.end, self.depth, 0)
    }

    /// Returns whether the value is one byte long, as null, false, 0 and empty strings, lists and maps are.
    pub(super) fn is_tiny(&self) -> bool {
        self.end - self.key.end == 1
    }

    /// Returns a copy of `bytes` in which this entry has the encoded `value`.
    pub(super) fn replaced(&self, bytes: &[u8], value: &[u8]) -> Vec<u8> {
        [&bytes[..self.key.end], value, &bytes[self.end..]].concat()
    }

    /// Returns a copy of `bytes` in which this entry occurs twice, with [`MARKER`] as its value.
    pub(super) fn doubled(&self, bytes: &[u8]) -> Vec<u8> {
        let mut copy = self.replaced(bytes, &[MARKER, &bytes[self.key.clone()], MARKER].concat());
        if let Some(Head { argument: Some(len), end, .. }) = head(bytes, self.container) {
            copy.splice(
                self.container..end,
                [MAP << 5 | 27].into_iter().chain(len.saturating_add(1).to_be_bytes()),
            );
        }
        copy
    }
}
