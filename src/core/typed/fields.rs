//! Finds fields in encoded CBOR without knowing its type: the path to an offset, and the fields that one encoding
//! has and another lacks.
//!
//! Every node checks every command, so memory must stay in proportion to the input. A search keeps a hash of 8 bytes for
//! each field or text, nothing for other values, and only as many suspects as will be examined.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;
use core::ops::Range;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::problem::Problem;
use super::unused::marks::marked_name;

// The major types of CBOR (RFC 8949, section 3.1).
pub(super) const UNSIGNED: u8 = 0;
pub(super) const NEGATIVE: u8 = 1;
pub(super) const BYTES: u8 = 2;
pub(super) const TEXT: u8 = 3;
pub(super) const LIST: u8 = 4;
pub(super) const MAP: u8 = 5;
pub(super) const TAG: u8 = 6;

/// The byte that ends an item of indefinite length.
pub(super) const BREAK: u8 = 0xff;

/// A limit on recursion, which is above the depth of any value that ciborium decodes.
pub(super) const MAX_DEPTH: usize = 600;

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
    /// Returns whether this is a field that a reader may skip.
    fn is_unused(&self, bytes: &[u8]) -> bool {
        marked_name(&bytes[self.key.clone()]).is_some()
    }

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

/// Calls `visit` for each field within the encoded `item` that is not marked as unused, and returns a hash of that item.
fn each_field(
    bytes: &[u8],
    item: Range<usize>,
    (path, depth): (u64, usize),
    visit: &mut dyn FnMut(Field),
) -> u64 {
    let members = || members(bytes, item.start, depth).filter(|it| !it.is_unused(bytes));
    let keys = members().take_while(|it| !it.key.is_empty()).map(|it| xxh3_64(&bytes[it.key]));
    let keys = keys.fold(0, u64::wrapping_add);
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
    (0..).zip(members()).map(hash).reduce(u64::wrapping_add).unwrap_or_else(|| xxh3_64(&bytes[item.clone()]))
}

/// Returns the fields that `input` has and `output` lacks, in the order of the input. The first list has the lost fields,
/// and begins with the first field of each kind. The second has a field of each kind that seems only to have moved, which
/// may be a coincidence. Each list ends after `limit` fields.
pub(super) fn vanished(input: &[u8], output: &[u8], limit: usize) -> [Vec<Member>; 2] {
    let hashes = |bytes: &[u8], hash: fn(Field) -> u64| {
        Hashes::of(|add| _ = each_field(bytes, 0..bytes.len(), (0, 0), &mut |field| add(hash(field))))
    };
    let (paths, mut contents, mut moved) = (hashes(output, |it| it.path), None, Vec::new());
    each_field(input, 0..input.len(), (0, 0), &mut |field| {
        if paths.count(field.path) > 0 {
            return;
        }
        // A field that has only moved, within a `HashSet` or with a renamed parent, occurs as often as before.
        let [before, after] =
            contents.get_or_insert_with(|| [input, output].map(|it| hashes(it, |it| it.content)));
        moved.push((before.count(field.content) > after.count(field.content), field));
        if moved.len() / 4 > limit {
            sort_out(&mut moved, limit);
        }
    });
    let [firsts, others, moved] = sort_out(&mut moved, limit);
    [firsts.into_iter().chain(others).take(limit).collect(), moved]
}

/// Returns the first lost field of each kind, the other lost fields, and the first moved field of each kind. Drops the
/// `fields` that are beyond the `limit` of their list. The flag says whether a field is lost.
fn sort_out(fields: &mut Vec<(bool, Field)>, limit: usize) -> [Vec<Member>; 3] {
    fields.sort_unstable_by_key(|(_, field)| field.entry.key.start);
    let (mut kinds, mut lists) = (BTreeSet::new(), <[Vec<Member>; 3]>::default());
    fields.retain(|(is_lost, field)| {
        let list = match (is_lost, kinds.insert((*is_lost, field.kind))) {
            (true, is_first) => &mut lists[usize::from(!is_first)],
            (false, true) => &mut lists[2],
            (false, false) => return false,
        };
        let is_kept = list.len() < limit;
        list.extend(is_kept.then(|| field.entry.clone()));
        is_kept
    });
    lists
}

/// A multiset of hashes.
pub(super) struct Hashes(Vec<u64>);

impl Hashes {
    /// Collects the hashes that `fill` passes to its argument.
    pub(super) fn of(fill: impl FnOnce(&mut dyn FnMut(u64))) -> Self {
        let mut all = Vec::new();
        fill(&mut |hash| all.push(hash));
        all.sort_unstable();
        all.shrink_to_fit();
        Self(all)
    }

    /// Returns each hash once with its count, in ascending order.
    pub(super) fn distinct(&self) -> impl Iterator<Item = (u64, usize)> {
        self.0.chunk_by(u64::eq).map(|it| (it[0], it.len()))
    }

    pub(super) fn count(&self, hash: u64) -> usize {
        self.0.partition_point(|it| *it <= hash) - self.0.partition_point(|it| *it < hash)
    }
}

/// Returns whether two encodings differ only in the order within their maps and lists. This takes one pass over each.
pub(super) fn have_same_content(one: &[u8], other: &[u8]) -> bool {
    let [one, other] = [one, other].map(|bytes| content_hash::<false>(bytes, &mut 0, 0));
    one.is_some() && one == other
}

/// Returns whether two encodings begin with the same value, in which only the entries of maps may have another order.
pub(crate) fn differ_only_in_order_of_maps(one: &[u8], other: &[u8]) -> bool {
    let [one, other] = [one, other].map(|bytes| content_hash::<true>(bytes, &mut 0, 0));
    one.is_some() && one == other
}

/// Returns a hash of the item at `at`, and moves `at` past that item. Returns `None` if the item is malformed.
#[inline(always)]
fn content_hash<const ORDERS_LISTS: bool>(bytes: &[u8], at: &mut usize, depth: usize) -> Option<u64> {
    let head = head(bytes, *at)?;
    let start = mem::replace(at, head.end);
    match head.major {
        LIST | MAP | TAG => return hash_of_members::<ORDERS_LISTS>(bytes, at, &head, depth + 1),
        BYTES | TEXT => *at = end_of(bytes, start, depth)?,
        _ => {}
    }
    Some(xxh3_64(&bytes[start..*at]))
}

fn hash_of_members<const ORDERS_LISTS: bool>(
    bytes: &[u8],
    at: &mut usize,
    head: &Head,
    depth: usize,
) -> Option<u64> {
    let (count, mut sum) =
        if head.major == TAG { (1, head.argument?) } else { (head.argument.unwrap_or(u64::MAX), 0) };
    for _ in 0..(depth < MAX_DEPTH).then_some(count)? {
        if head.argument.is_none() && *bytes.get(*at)? == BREAK {
            *at += 1;
            break;
        }
        let mut hash = content_hash::<ORDERS_LISTS>(bytes, at, depth)?;
        if head.major == MAP {
            hash = xxh3_64_with_seed(&content_hash::<ORDERS_LISTS>(bytes, at, depth)?.to_le_bytes(), hash);
        } else if ORDERS_LISTS {
            hash = xxh3_64_with_seed(&hash.to_le_bytes(), sum);
        }
        sum = sum.wrapping_add(hash);
    }
    Some(xxh3_64_with_seed(&sum.to_le_bytes(), head.major.into()))
}

/// Returns the last `limit` values that are texts, and that `input` has more often than `output`. The last comes first.
pub(super) fn vanished_texts(input: &[u8], output: &[u8], limit: usize) -> VecDeque<Member> {
    let whole = |bytes: &[u8]| Member { container: 0, key: 0..0, end: bytes.len(), depth: 0 };
    let [before, after] = [input, output]
        .map(|bytes| Hashes::of(|add| each_text(bytes, whole(bytes), &mut |_, hash| add(hash))));
    let mut found = VecDeque::new();
    if before.0 != after.0 {
        each_text(input, whole(input), &mut |text, hash| {
            if before.count(hash) > after.count(hash) {
                found.push_front(text);
                found.truncate(limit);
            }
        });
    }
    found
}

/// Calls `visit` for each value within `member` that is a text, and passes its hash.
fn each_text(bytes: &[u8], member: Member, visit: &mut dyn FnMut(Member, u64)) {
    if let Some(Head { major: TEXT, .. }) = head(bytes, member.key.end) {
        let hash = xxh3_64(&bytes[member.key.end..member.end]);
        return visit(member, hash);
    }
    for inner in members(bytes, member.key.end, member.depth).filter(|it| !it.is_unused(bytes)) {
        each_text(bytes, inner, visit);
    }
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

#[cfg(test)]
mod tests {
    use ciborium::cbor;

    use super::*;

    fn encoded(value: Result<ciborium::Value, ciborium::value::Error>) -> Vec<u8> {
        let mut bytes = Vec::new();
        ciborium::into_writer(&value.unwrap(), &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn content_ignores_order_but_not_which_value_belongs_to_which_key() {
        let one = encoded(cbor!({"a" => [1, 2], "b" => {"c" => "d"}}));
        for (other, is_same) in [
            (cbor!({"b" => {"c" => "d"}, "a" => [2, 1]}), true),
            (cbor!({"b" => [1, 2], "a" => {"c" => "d"}}), false),
            (cbor!({"a" => [1, 2], "b" => {"d" => "c"}}), false),
            (cbor!({"a" => [1, 2, 2], "b" => {"c" => "d"}}), false),
        ] {
            assert_eq!(have_same_content(&one, &encoded(other)), is_same);
        }
        assert!(
            have_same_content(b"\x9f\x01\xff", b"\x81\x01") && !have_same_content(b"\x82\x01", b"\x82\x01")
        );
    }

    #[test]
    fn order_of_a_list_is_more_than_the_order_of_a_map() {
        let differs_only =
            |other| differ_only_in_order_of_maps(&encoded(cbor!({1 => [5, 6], 2 => 7})), &encoded(other));
        assert!(differs_only(cbor!({2 => 7, 1 => [5, 6]})) && !differs_only(cbor!({1 => [6, 5], 2 => 7})));
    }

    /// A log must replay with the verdicts of earlier releases, which kept all suspects.
    #[test]
    fn short_lists_of_suspects_are_the_beginnings_of_the_whole_lists() {
        let record =
            |at: u32| cbor!({format!("k{}", at * 7 % 11) => {"x" => at % 5}, "y" => "text"}).unwrap();
        let input = encoded(cbor!(Vec::from_iter((0..200).map(record))));
        let output = encoded(cbor!(Vec::from_iter((100..150).map(record))));
        let starts = |limit| {
            vanished(&input, &output, limit).map(|it| Vec::from_iter(it.iter().map(|it| it.key.start)))
        };
        let whole = starts(usize::MAX);
        for limit in [1, 3, 20, 60] {
            assert_eq!(starts(limit), whole.clone().map(|it| Vec::from_iter(it.into_iter().take(limit))));
            assert!(
                vanished_texts(&input, &output, limit).iter().map(|it| it.end).eq(vanished_texts(
                    &input, &output, 999
                )
                .iter()
                .map(|it| it.end)
                .take(limit))
            );
        }
        assert!(whole[0].len() > 4 * 60);
    }
}
