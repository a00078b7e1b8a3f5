//! Computes unions, intersections and differences of sorted sets and plain sets.
//!
//! To find the members that inputs have in common, each input is sorted by the hash of its members, and the
//! sorted lists are merged. That is several times faster than looking up each member. Members with equal hashes
//! are ordered by name, so deliberate hash collisions gain an attacker nothing. Lookups are used only for an
//! input that is much larger than the first input.

use alloc::vec::Vec;
use core::cmp::Ordering;

use xxhash_rust::xxh3::xxh3_64;

use crate::command::CommandError;
use crate::kv::limits::CommandLimits;
use crate::kv::store::{Collection, Db, Element, Kind, SetRef, SortedSetRef, Value};

/// An input is merged if it is at most this many times as large as the first input. Members are looked up
/// individually in a larger input.
const MERGE_RATIO: usize = 4;

/// The AGGREGATE option: how the scores that a member has in several inputs are combined into one score.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aggregate {
    Sum = 0,
    Min = 1,
    Max = 2,
    /// The sum of the weights of the inputs that contain the member. The scores are ignored.
    Count = 3,
}

impl Aggregate {
    /// Combines the score accumulated so far with the `next` weighted score. As in Redis, `next` may be NaN in
    /// an intersection, when an infinite score is multiplied by a weight of 0.
    fn of(self, so_far: f64, next: f64) -> f64 {
        match self {
            Self::Sum | Self::Count => zero_if_nan(so_far + next),
            Self::Min if next < so_far => next,
            Self::Max if next > so_far => next,
            Self::Min | Self::Max => so_far,
        }
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

#[derive(Clone, Copy)]
enum Members<'a> {
    Scored(SortedSetRef<'a>),
    /// A plain set, whose members all count as having the score 1.
    Plain(SetRef<'a>),
}

/// An input of a union, intersection or difference, with the weight by which its scores are multiplied.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    members: Members<'a>,
    weight: f64,
    pub(super) ignores_scores: bool,
}

impl<'a> Source<'a> {
    /// Looks up `key` as an input. A missing key is an empty input, and any type other than a set or sorted set
    /// fails with `WRONGTYPE`.
    pub(super) fn open(db: Db<'a>, key: &[u8], weight: f64) -> Result<Self, CommandError> {
        let members = match db.peek(key).map(|entry| entry.value()) {
            Some(Value::Collection(it)) if it.kind() == Kind::Set => Members::Plain(db.set(key)?),
            _ => Members::Scored(db.sorted_set(key)?),
        };
        Ok(Self { members, weight, ignores_scores: false })
    }

    fn collection(self) -> Collection<'a> {
        match self.members {
            Members::Scored(set) => set.collection(),
            Members::Plain(set) => set.collection(),
        }
    }

    fn len(self) -> usize {
        self.collection().len()
    }

    fn size(self) -> usize {
        self.collection().size()
    }

    /// Returns the weighted score of the member `name`, or `None` if this input does not contain it.
    fn score(self, name: &[u8]) -> Option<f64> {
        match self.members {
            Members::Scored(set) if self.ignores_scores => set.score(name).map(|_| self.weight),
            Members::Scored(set) => set.score(name).map(|score| score * self.weight),
            Members::Plain(set) => set.contains(name).then_some(self.weight),
        }
    }

    fn is_merged_with(self, first: Self) -> bool {
        self.len() / MERGE_RATIO <= first.len() && self.size() / MERGE_RATIO <= first.size()
    }
}

/// A member with its weighted score, and the hash by which it is sorted for merging.
struct Hashed<'a> {
    hash: u64,
    name: &'a [u8],
    score: f64,
}

/// Returns the bytes that it takes to combine inputs of the lengths `lens` into at most `members` members.
pub(super) fn bytes_for_combining(members: usize, lens: impl Iterator<Item = usize>) -> usize {
    let hashed = lens.filter(|len| len / MERGE_RATIO <= members).fold(0, usize::saturating_add);
    hashed
        .saturating_mul(size_of::<Hashed<'_>>())
        .saturating_add(members.saturating_mul(size_of::<Element<'_>>()))
}

impl Hashed<'_> {
    fn order(&self, other: &Self) -> Ordering {
        self.hash.cmp(&other.hash).then_with(|| self.name.cmp(other.name))
    }
}

/// Returns the members of all `sources`, sorted by hash. The sort is stable, so occurrences of the same member
/// stay in the order of their sources.
fn hashed<'a>(sources: &[Source<'a>]) -> Vec<Hashed<'a>> {
    let mut all = Vec::with_capacity(sources.iter().map(|source| source.len()).sum());
    for source in sources {
        let is_plain = source.ignores_scores || matches!(source.members, Members::Plain(_));
        all.extend(source.collection().iter().map(|Element { name, score, .. }| Hashed {
            hash: xxh3_64(name),
            name,
            score: if is_plain { source.weight } else { score * source.weight },
        }));
    }
    all.sort_by(Hashed::order);
    all
}

/// Merges `members`, which must be sorted by hash, with the inputs `others`. Calls `keep` with each member's
/// own score and its score in `others`, if any, and removes the member if `keep` returns `false`.
fn merge<'a>(
    members: &mut Vec<Hashed<'a>>,
    others: &[Source<'a>],
    keep: impl Fn(&mut f64, Option<f64>) -> bool,
) {
    let mut others = hashed(others).into_iter().peekable();
    members.retain_mut(|member| {
        while others.next_if(|other| other.order(member).is_lt()).is_some() {}
        let found = others.next_if(|other| other.name == member.name);
        keep(&mut member.score, found.map(|other| other.score))
    });
}

/// Fails if matching the members of `first` against all `sources` would exceed the command limits.
fn check_matching(
    command_limits: CommandLimits,
    first: Source<'_>,
    sources: &[Source<'_>],
) -> Result<(), CommandError> {
    check_sum(
        command_limits,
        sources.iter().map(|source| {
            if source.is_merged_with(first) {
                (source.len().min(first.len()), source.size().min(first.size()))
            } else {
                (first.len(), first.size())
            }
        }),
    )
}

/// Adds up `parts`, which are pairs of a member count and a size in bytes, and fails if the totals exceed the
/// command limits.
fn check_sum(
    command_limits: CommandLimits,
    parts: impl Iterator<Item = (usize, usize)>,
) -> Result<(), CommandError> {
    let add = |sum: (usize, usize), (len, size)| (sum.0.saturating_add(len), sum.1.saturating_add(size));
    let (members, bytes) = parts.fold((0, 0), add);
    command_limits.check_held(members, bytes)
}

fn elements(members: Vec<Hashed<'_>>) -> Vec<Element<'_>> {
    members.into_iter().map(|Hashed { name, score, .. }| Element::scored(name, score)).collect()
}

/// Sorts the inputs from the smallest to the largest. Redis aggregates scores in this order, and the order
/// affects how a floating-point sum is rounded.
fn smallest_first(sources: &mut [Source<'_>]) {
    sources.sort_by_key(|source| source.len());
}

/// Returns the members that occur in any of `sources`, with their aggregated scores, in no particular order.
pub(super) fn union<'a>(
    command_limits: CommandLimits,
    sources: &mut [Source<'a>],
    aggregate: Aggregate,
) -> Result<Vec<Element<'a>>, CommandError> {
    check_sum(command_limits, sources.iter().map(|source| (source.len(), source.size())))?;
    smallest_first(sources);
    let mut members = hashed(sources);
    members.iter_mut().for_each(|member| member.score = zero_if_nan(member.score));
    members.dedup_by(|next, kept| {
        let is_same = next.order(kept).is_eq();
        if is_same {
            kept.score = aggregate.of(kept.score, next.score);
        }
        is_same
    });
    Ok(elements(members))
}

/// Returns the members that occur in all `sources`, with their aggregated scores, in no particular order.
pub(super) fn intersection<'a>(
    command_limits: CommandLimits,
    sources: &mut [Source<'a>],
    aggregate: Aggregate,
) -> Result<Vec<Element<'a>>, CommandError> {
    smallest_first(sources);
    let Some((&first, others)) = sources.split_first() else { return Ok(Vec::new()) };
    check_matching(command_limits, first, sources)?;
    let mut members = hashed(&[first]);
    members.iter_mut().for_each(|member| member.score = zero_if_nan(member.score));
    let keep =
        |score: &mut f64, found: Option<f64>| found.map(|next| *score = aggregate.of(*score, next)).is_some();
    for &other in others {
        if other.is_merged_with(first) && other.len() / MERGE_RATIO < members.len() {
            merge(&mut members, &[other], keep);
        } else {
            members.retain_mut(|member| keep(&mut member.score, other.score(member.name)));
        }
    }
    Ok(elements(members))
}

/// Returns the size of the intersection, counting no further than `limit`. The search can stop early, so only
/// the work actually done counts against the work limit.
pub(super) fn count_up_to(
    command_limits: CommandLimits,
    sources: &mut [Source<'_>],
    limit: usize,
) -> Result<usize, CommandError> {
    smallest_first(sources);
    let Some((first, others)) = sources.split_first() else { return Ok(0) };
    if limit >= first.len() {
        return Ok(intersection(command_limits, sources, Aggregate::Sum)?.len());
    }
    let (mut count, mut bytes) = (0, 0);
    for (seen, Element { name, .. }) in (1_usize..).zip(first.collection().iter()) {
        bytes += name.len();
        command_limits.check_work(seen.saturating_mul(sources.len()), bytes.saturating_mul(sources.len()))?;
        count += usize::from(others.iter().all(|other| other.score(name).is_some()));
        if count == limit {
            break;
        }
    }
    Ok(count)
}

/// Returns the members of the first source that occur in no other source, in no particular order.
pub(super) fn difference<'a>(
    command_limits: CommandLimits,
    sources: &[Source<'a>],
) -> Result<Vec<Element<'a>>, CommandError> {
    let Some((&first, others)) = sources.split_first() else { return Ok(Vec::new()) };
    check_matching(command_limits, first, sources)?;
    let (merged, searched): (Vec<_>, Vec<_>) = others.iter().partition(|other| other.is_merged_with(first));
    let mut members = hashed(&[first]);
    merge(&mut members, &merged, |_, found| found.is_none());
    members.retain(|member| searched.iter().all(|other| other.score(member.name).is_none()));
    Ok(elements(members))
}
