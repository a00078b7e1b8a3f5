//! Computes the result of SORT: orders the elements, applies LIMIT, and looks up the values of the GET
//! patterns.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Range;

use super::pattern::Pattern;
use crate::command::CommandError;
use crate::kv::commands::collections::Score;
use crate::kv::encoding::{Argv, Blob, Byte, Key, List, Meter};
use crate::kv::store::{Collection, Db, Kind};

const NOT_A_NUMBER: &str = "ERR One or more scores can't be converted into double";

/// The options of SORT that take no argument: DESC and ALPHA.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SortOptions {
    pub(super) is_descending: bool,
    pub(super) is_alpha: bool,
}

impl Byte for SortOptions {
    fn to_byte(self) -> u8 {
        u8::from(self.is_descending) | u8::from(self.is_alpha) << 1
    }

    fn from_byte(byte: u8) -> Option<Self> {
        (byte < 4).then_some(Self { is_descending: byte & 1 != 0, is_alpha: byte & 2 != 0 })
    }

    fn show(self, argv: Argv) -> Argv {
        argv.flag(self.is_descending, "DESC").flag(self.is_alpha, "ALPHA")
    }
}

/// The arguments of SORT: the key, the sort options, the offset and count of LIMIT, the BY pattern, and the GET
/// patterns. Without BY, the BY pattern is [`BY_ELEMENT`]. Any other BY pattern without `*` keeps the stored
/// order.
pub(super) type Query<'a> = (Key<'a>, SortOptions, (i64, i64), Blob<'a>, List<'a, Blob<'a>, 0>);

pub(super) const BY_ELEMENT: &[u8] = b"#";

/// Returns the positions that `LIMIT offset count` selects among `len` sorted elements.
pub(super) fn limited((offset, count): (i64, i64), len: usize) -> Range<usize> {
    let within = |number: i64, most: usize| usize::try_from(number.max(0)).map_or(most, |it| it.min(most));
    let start = within(offset, len);
    start..if count < 0 { len } else { start + within(count, len - start) }
}

/// Runs a SORT query and returns the resulting values. An item is `None` if its GET pattern found no value.
pub(super) fn values<'d>(
    db: Db<'d>,
    (Key(key), order, limit, Blob(by), gets): Query<'_>,
) -> Result<Vec<Option<&'d [u8]>>, CommandError> {
    let Some(entry) = db.get(key) else { return Ok(Vec::new()) };
    let source = entry
        .typed(|value| value.as_collection().filter(|it| !matches!(it.kind(), Kind::Hash | Kind::Stream)))?;
    let (ranks, len) = (limited(limit, source.len()), source.len());
    let mut sorting = Sorting { db, elements: 0, bytes: 0, key: Vec::new() };
    let elements = match Pattern::new(by) {
        // A set has no order to preserve, so sort it alphabetically. Redis does this in scripts and for STORE,
        // and guarantees no order otherwise.
        Pattern::Nothing if source.kind() == Kind::Set => {
            sorting.sorted(source, Pattern::Element, SortOptions { is_alpha: true, ..order }, ranks)?
        }
        Pattern::Nothing => {
            sorting.spend(ranks.len(), 0)?;
            let ranks = if order.is_descending { len - ranks.end..len - ranks.start } else { ranks };
            source.walk(ranks, order.is_descending).map(|element| element.name).collect()
        }
        by => sorting.sorted(source, by, order, ranks)?,
    };
    let mut patterns: Vec<_> = gets.map(|Blob(text)| Pattern::new(text)).collect();
    sorting.spend(elements.len().saturating_mul(patterns.len()), 0)?;
    if patterns.is_empty() {
        patterns.push(Pattern::Element);
    }
    let pairs =
        elements.into_iter().flat_map(|element| patterns.iter().map(move |pattern| (*pattern, element)));
    pairs.map(|(pattern, element)| sorting.find(pattern, element)).collect()
}

/// Estimates the bytes that the GET patterns of a query find for each element, from the first 64 elements.
pub(super) fn bytes_for_element(db: Db<'_>, (Key(key), .., gets): Query<'_>) -> usize {
    let Some(source) = db.peek(key).and_then(|entry| entry.value().as_collection()) else { return 0 };
    let (mut bytes, count) = (0_usize, source.len().min(64));
    for element in source.iter().take(count) {
        for Blob(text) in gets.take(64) {
            bytes = bytes.saturating_add(Pattern::new(text).peek_len(db, element.name));
        }
    }
    (bytes / count.max(1)).saturating_mul(gets.len().div_ceil(64))
}

/// Returns the bytes that a query holds while it sorts. With `BY nosort` it does not sort, unless the key is a set.
pub(super) fn bytes_for_sorting(meter: &Meter<'_>, (Key(key), _, _, Blob(by), _): Query<'_>) -> usize {
    let kind = meter.peek(key).and_then(|entry| entry.value().as_collection()).map(Collection::kind);
    if Pattern::new(by) == Pattern::Nothing && kind.is_some_and(|it| it != Kind::Set) {
        return 0;
    }
    meter.elements(key).saturating_mul(size_of::<Weighted<'_>>() + size_of::<&[u8]>())
}

/// The state of one SORT command, which tracks the work done so far in order to enforce the command limits.
/// Each pattern lookup counts as one element of work.
struct Sorting<'d> {
    db: Db<'d>,
    elements: usize,
    bytes: usize,
    key: Vec<u8>,
}

/// An element together with its sort key. As in Redis, elements with equal numeric weights are ordered by their
/// own bytes.
struct Weighted<'d> {
    number: f64,
    text: Option<&'d [u8]>,
    rank: usize,
    element: &'d [u8],
}

impl<'d> Sorting<'d> {
    fn spend(&mut self, elements: usize, bytes: usize) -> Result<(), CommandError> {
        (self.elements, self.bytes) =
            (self.elements.saturating_add(elements), self.bytes.saturating_add(bytes));
        self.db.command_limits().check_held(self.elements, self.bytes)
    }

    /// Looks up `pattern` for `element`, and charges the bytes to the command's limits. Many elements can refer
    /// to the same long value, so the value is charged every time it is found.
    fn find(&mut self, pattern: Pattern<'_>, element: &'d [u8]) -> Result<Option<&'d [u8]>, CommandError> {
        let found = pattern.find(self.db, element, &mut self.key);
        self.spend(0, pattern.hashed(element) + found.map_or(0, <[u8]>::len))?;
        Ok(found)
    }

    /// Sorts the elements of `source`, and returns those at the positions `ranks` of the sorted order.
    fn sorted(
        &mut self,
        source: Collection<'d>,
        by: Pattern<'_>,
        order: SortOptions,
        ranks: Range<usize>,
    ) -> Result<Vec<&'d [u8]>, CommandError> {
        self.spend(source.len().saturating_mul(if by == Pattern::Element { 1 } else { 2 }), 0)?;
        let mut all = Vec::with_capacity(source.len());
        for (rank, element) in source.iter().map(|element| element.name).enumerate() {
            let (number, text) = match self.find(by, element)? {
                weight if order.is_alpha => (0.0, weight),
                weight => (number(weight.unwrap_or_default())?, Some(element)),
            };
            all.push(Weighted { number, text, rank, element });
        }
        // Break ties by the original position, so that no two elements compare equal. Otherwise the result
        // would depend on the unstable sort algorithm, which can differ between builds.
        let compare = |one: &Weighted<'_>, other: &Weighted<'_>| {
            let by_number = one.number.partial_cmp(&other.number).unwrap_or(Ordering::Equal);
            let by_weight = by_number.then_with(|| one.text.cmp(&other.text));
            if order.is_descending { by_weight.reverse() } else { by_weight }.then(one.rank.cmp(&other.rank))
        };
        if ranks.end < all.len() {
            all.select_nth_unstable_by(ranks.end, compare);
            all.truncate(ranks.end);
        }
        all.sort_unstable_by(compare);
        Ok(all.into_iter().skip(ranks.start).map(|weighted| weighted.element).collect())
    }
}

/// Parses a numeric sort weight. Unlike a sorted-set score, a weight may be empty, may have leading whitespace,
/// and ends at the first NUL byte.
fn number(text: &[u8]) -> Result<f64, CommandError> {
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    let number = if text.is_empty() { Some(Score(0.0)) } else { Score::from_text(text.trim_ascii_start()) };
    number.map(|Score(number)| number).ok_or(CommandError::Text(NOT_A_NUMBER))
}
