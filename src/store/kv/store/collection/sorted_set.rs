//! Sorted sets: members ordered by score, and then by name.
//!
//! A large sorted set also has an index, ordered by hash, that maps each member to its score. If no other
//! member has the same score, the index stores only a fingerprint (the hash) of the member, so that a long
//! member is not stored twice. Members with equal scores are stored in the index in full. The reason is ZSCAN,
//! which iterates over the index: it can find a member by a unique score, but could not find it by its
//! fingerprint among a million members with the same score.

use alloc::vec::Vec;
use core::mem;
use core::ops::Range;

use super::editor::{Editor, Part};
use super::element::Element;
use super::leaves::{Leaves, Spot, is_same};
use super::order::{Layout, Order, fingerprint};
use super::rope::Rope;
use super::{Body, Collection};
use crate::kv::store::hasher::KeyHasher;

/// A member of at most this many bytes is always stored in full in the index, because its fingerprint would not
/// be shorter.
const SHORT: usize = 8;

fn entry<'e>(member: Element<'e>, fingerprint: &'e [u8; 7], is_tied: bool) -> Element<'e> {
    let is_whole = is_tied || member.name.len() <= SHORT;
    if is_whole { member } else { Element { name: &[], value: fingerprint, score: member.score } }
}

pub(super) fn index_of(elements: &Rope, hasher: &KeyHasher) -> Rope {
    let all: Vec<_> = Leaves::Many(elements).walk(0..usize::MAX, false).collect();
    let fingerprints: Vec<_> = all.iter().map(|it| fingerprint(hasher.name(it.name))).collect();
    let members = all.chunk_by(|one, other| one.score == other.score);
    let members = members.flat_map(|run| run.iter().map(|member| (*member, run.len() > 1)));
    let entries = members.zip(&fingerprints).map(|((member, is_tied), hash)| entry(member, hash, is_tied));
    Layout(Order::Fingerprint, hasher).rope(entries)
}

/// Finds the index entry of the member `name`, or the empty range at which it would be inserted. Two members
/// can have the same fingerprint, so `has_score` must confirm that an entry's score belongs to `name`.
#[inline]
fn in_index<'l>(index: Leaves<'l>, hash: u64, name: &[u8], has_score: impl Fn(f64) -> bool) -> Spot<'l> {
    let fingerprint = fingerprint(hash);
    index.by_hash(|| hash).find(|it| match it.value.first_chunk() {
        Some(other) => *other == fingerprint && has_score(it.score),
        None => is_same(it.name, name),
    })
}

#[derive(Clone, Copy)]
pub(crate) struct SortedSetRef<'a>(pub(super) Collection<'a>, pub(super) &'a KeyHasher);

impl<'a> SortedSetRef<'a> {
    pub(crate) const fn collection(self) -> Collection<'a> {
        self.0
    }

    pub(crate) fn len(self) -> usize {
        self.0.slots()
    }

    pub(crate) fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub(crate) fn score(self, member: &[u8]) -> Option<f64> {
        let all = self.0.leaves();
        let spot = match all {
            Leaves::One(..) => all.at(0).find(|it| is_same(it.name, member)),
            Leaves::Many(_) => {
                in_index(self.0.index(), self.1.name(member), member, |it| all.by_score(it, member).len > 0)
            }
        };
        spot.onward().next().map(|it| it.score)
    }

    pub(crate) fn rank(self, member: &[u8]) -> Option<usize> {
        Some(self.0.leaves().by_score(self.score(member)?, member).rank)
    }

    pub(crate) fn walk(
        self,
        ranks: Range<usize>,
        is_reversed: bool,
    ) -> impl Iterator<Item = Element<'a>> + Clone {
        self.0.leaves().walk(ranks, is_reversed)
    }

    /// Returns the number of leading members for which `is_before(score, member)` is true.
    pub(crate) fn partition_point(self, is_before: impl Fn(f64, &[u8]) -> bool) -> usize {
        self.0.leaves().partition_point(|it| is_before(it.score, it.name))
    }

    /// Runs one iteration of ZSCAN, and returns the next cursor. The scan follows the index, which is ordered
    /// by hash. A scan in score order could miss a member whose score changes between two calls.
    pub(super) fn scan(self, cursor: u64, count: usize, mut visit: impl FnMut(Element<'a>)) -> u64 {
        let all = self.0.leaves();
        let source = if self.0.is_small() { all } else { self.0.index() };
        source.scan(
            cursor,
            count,
            |it| Layout(Order::Fingerprint, self.1).bound(it),
            |it| match it.value {
                [] => visit(it),
                _ => all.get(all.by_score(it.score, &[]).rank).into_iter().for_each(&mut visit),
            },
        )
    }
}

pub(crate) struct SortedSetMut<'a, 'e>(pub(super) &'e mut Editor<'a>);

impl SortedSetMut<'_, '_> {
    pub(crate) fn view(&self) -> SortedSetRef<'_> {
        SortedSetRef(self.0.collection(), self.0.hasher)
    }

    pub(crate) fn len(&self) -> usize {
        self.view().len()
    }

    /// Queues a keyspace event, which is published when the edit ends.
    pub(crate) fn notify(&mut self, event: &'static str) {
        self.0.events.push(event);
    }

    /// Adds `member`, or changes its score. `score` must not be NaN. `old` must be the member's current score,
    /// which the caller has just read, or `None` for a new member.
    pub(crate) fn update(&mut self, member: &[u8], old: Option<f64>, score: f64) {
        if let Some(old) = old {
            self.0.patch(Part::Elements, None, |all| Some(all.by_score(old, member)));
        }
        // Check for an index before the insert. If the insert makes the set large, the conversion builds a
        // complete index, which needs no update below.
        let has_index = !self.0.collection().is_small();
        let (element, mut is_tied, mut rival) = (Element::scored(member, score), false, None);
        self.0.patch(Part::Elements, Some(element), |all| {
            let gap = all.by_score(score, member);
            let next = gap.onward().next().or_else(|| all.get(gap.rank));
            let [previous, next] =
                [gap.previous(), next].map(|it| it.filter(|it| has_index && it.score == score));
            is_tied = previous.or(next).is_some();
            // A neighbour that was the only member with this score may be indexed by its fingerprint. The score
            // is about to be shared, so that entry must get the full name.
            rival =
                previous.xor(next).filter(|it| it.name.len() > SHORT).map(|it| (it.name.to_vec(), it.score));
            Some(gap)
        });
        if let Some((name, score)) = rival {
            let hash = self.0.hasher.name(&name);
            self.0.patch(Part::Index, Some(Element::scored(&name, score)), |index| {
                let spot = in_index(index, hash, &name, |it| it == score);
                spot.onward().next().is_some_and(|it| !it.value.is_empty()).then_some(spot)
            });
        }
        if has_index {
            let hash = self.0.hasher.name(member);
            self.0.patch(Part::Index, Some(entry(element, &fingerprint(hash), is_tied)), |index| {
                Some(in_index(index, hash, member, |it| Some(it) == old))
            });
        }
    }

    /// Removes `member`, and returns its score if it existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let score = self.view().score(member)?;
        self.0.patch(Part::Elements, None, |all| Some(all.by_score(score, member)));
        if !self.0.collection().is_small() {
            self.unindex(Element::scored(member, score));
        }
        Some(score)
    }

    /// Removes the members at the positions `ranks`. If they are the majority, the index is rebuilt from the
    /// remaining members. The time is therefore proportional to the removed or the remaining members, whichever
    /// are fewer.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>) {
        let ranks = ranks.start..ranks.end.min(self.len());
        let is_most = 2 * ranks.len() > self.len();
        if let Body::Large(large) = &mut self.0.built.body
            && !is_most
        {
            let elements = mem::take(&mut large.elements);
            Leaves::Many(&elements).walk(ranks.clone(), false).for_each(|member| self.unindex(member));
            self.0.enlarge().elements = elements;
        }
        self.0.remove_ranks(Part::Elements, ranks);
        if let Body::Large(large) = &mut self.0.built.body
            && is_most
        {
            large.index.cut(0..usize::MAX, self.0.dropped);
            large.index = index_of(&large.elements, self.0.hasher);
        }
    }

    fn unindex(&mut self, member: Element<'_>) {
        let hash = self.0.hasher.name(member.name);
        self.0.patch(Part::Index, None, |index| {
            Some(in_index(index, hash, member.name, |it| it == member.score))
        });
    }
}
