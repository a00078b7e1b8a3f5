//! Sets: members ordered by their hash. `SetRef` reads a set, and `SetMut` edits it.

use super::Collection;
use super::editor::{Editor, Part};
use super::element::Element;
use super::leaves::{Leaves, Spot, is_same};
use crate::kv::number::parse_i64;
use crate::kv::store::hasher::KeyHasher;

/// Finds the element called `name` in a set or a hash. If it is missing, returns the empty range at which it
/// would be inserted.
#[inline]
pub(super) fn by_name<'l>(all: Leaves<'l>, hasher: &KeyHasher, name: &[u8]) -> Spot<'l> {
    all.by_hash(|| hasher.name(name)).find(|it| is_same(it.name, name))
}

#[derive(Clone, Copy)]
pub(crate) struct SetRef<'a>(pub(super) Collection<'a>, pub(super) &'a KeyHasher);

impl<'a> SetRef<'a> {
    pub(crate) const fn collection(self) -> Collection<'a> {
        self.0
    }

    pub(crate) fn len(self) -> usize {
        self.0.slots()
    }

    pub(crate) fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub(crate) fn contains(self, member: &[u8]) -> bool {
        by_name(self.0.leaves(), self.1, member).len > 0
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = &'a [u8]> + Clone {
        self.0.leaves().walk(0..usize::MAX, false).map(|it| it.name)
    }
}

pub(crate) struct SetMut<'a, 'e>(pub(super) &'e mut Editor<'a>);

impl SetMut<'_, '_> {
    /// Queues a keyspace event, which is published when the edit ends.
    pub(crate) fn notify(&mut self, event: &'static str) {
        self.0.events.push(event);
    }

    /// Adds `member` to the set. Returns whether the member is new.
    pub(crate) fn insert(&mut self, member: &[u8]) -> bool {
        let hasher = self.0.hasher;
        let inserted = self.0.patch(Part::Elements, Some(Element::named(member)), |all| {
            let gap = Some(by_name(all, hasher, member)).filter(|spot| spot.len == 0)?;
            Some(among_integers(all, member).unwrap_or(gap))
        });
        inserted.is_some()
    }

    /// Removes `member` from the set. Returns whether the member existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        let hasher = self.0.hasher;
        self.0
            .patch(Part::Elements, None, |all| Some(by_name(all, hasher, member)).filter(|it| it.len > 0))
            .is_some()
    }
}

/// Returns the insertion point that keeps a small set of integers in numeric order. Redis keeps such sets
/// sorted, and programs come to rely on that. Returns `None` if the set is large, or if `member` or an existing
/// member is not an integer.
fn among_integers<'l>(all: Leaves<'l>, member: &[u8]) -> Option<Spot<'l>> {
    let Leaves::One(..) = all else { return None };
    let number = parse_i64(member)?;
    let gap = all.at(0).find(|it| parse_i64(it.name).is_none_or(|other| other > number)).before();
    gap.onward().all(|it| parse_i64(it.name).is_some()).then_some(gap)
}
