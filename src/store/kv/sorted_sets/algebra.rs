//! Unions, intersections and differences of sorted sets and sets.
//!
//! Members are matched by sorting them by a hash and merging, which is several times quicker than
//! a search for each. Equal hashes are ordered by name, so chosen collisions gain nothing. Only a
//! source that is much larger than the first one is searched.

use alloc::vec::Vec;
use core::cmp::Ordering;

use xxhash_rust::xxh3::xxh3_64;

use crate::command::CommandError;
use crate::kv::limits::CommandLimits;
use crate::kv::store::{Collection, Db, Element, Kind, SetRef, SortedSetRef, Value};

/// A source of up to this many times the size of the first one is merged.
const MERGE_RATIO: usize = 4;

/// How the scores of a member in several sources become one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aggregate {
    Sum = 0,
    Min = 1,
    Max = 2,
    /// The sum of the weights.
    Count = 3,
}

impl Aggregate {
    /// `next` may be NaN: an intersection passes on an infinite score of weight 0, as in Redis.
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
    /// Each has the score 1.
    Plain(SetRef<'a>),
}

/// An input, and the factor for its scores.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    members: Members<'a>,
    weight: f64,
    pub(super) ignores_scores: bool,
}

impl<'a> Source<'a> {
    /// Fails unless `key` is a sorted set, a set, or missing.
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

    /// The weighted score of a member.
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

/// A member with its weighted score.
struct Hashed<'a> {
    hash: u64,
    name: &'a [u8],
    score: f64,
}

impl Hashed<'_> {
    fn order(&self, other: &Self) -> Ordering {
        self.hash.cmp(&other.hash).then_with(|| self.name.cmp(other.name))
    }
}

/// The members of all `sources` in the order of their hashes. Namesakes keep the order of the sources.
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

/// Tells `keep` the score that each member has in `others`, and drops the members that it rejects.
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

/// Refuses to match the members of `first` against all `sources`, if that is too much work.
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

/// Refuses the work for these numbers of members and of bytes, if it is too much.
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

/// Redis aggregates from the smallest source to the largest, which decides how a sum is rounded.
fn smallest_first(sources: &mut [Source<'_>]) {
    sources.sort_by_key(|source| source.len());
}

/// The members of any source, in no particular order.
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

/// The members of all sources, in no particular order.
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

/// The size of the intersection, or `limit` if that is less. It is refused only when the work that
/// was really needed is too much.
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

/// The members of the first source that no other has, in no particular order.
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
