//! Lists: elements that are accessed by their position. `ListRef` reads a list, and `ListMut` edits it.

use core::ops::Range;

use super::Collection;
use super::editor::{Editor, Part};
use super::element::Element;
use super::leaves::{Leaves, is_same};

#[derive(Clone, Copy)]
pub(crate) struct ListRef<'a>(pub(super) Collection<'a>);

impl<'a> ListRef<'a> {
    pub(crate) const fn collection(self) -> Collection<'a> {
        self.0
    }

    pub(crate) fn len(self) -> usize {
        self.0.slots()
    }

    pub(crate) fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub(crate) fn get(self, index: usize) -> Option<&'a [u8]> {
        self.0.leaves().get(index).map(|it| it.name)
    }

    pub(crate) fn walk(
        self,
        ranks: Range<usize>,
        is_reversed: bool,
    ) -> impl Iterator<Item = &'a [u8]> + Clone {
        self.0.leaves().walk(ranks, is_reversed).map(|it| it.name)
    }
}

pub(crate) struct ListMut<'a, 'e>(pub(super) &'e mut Editor<'a>);

impl ListMut<'_, '_> {
    pub(crate) fn view(&self) -> ListRef<'_> {
        ListRef(self.0.collection())
    }

    pub(crate) fn len(&self) -> usize {
        self.view().len()
    }

    /// Queues a keyspace event, which is published when the edit ends.
    pub(crate) fn notify(&mut self, event: &'static str) {
        self.0.events.push(event);
    }

    /// Marks the list as changed for WATCH without modifying it. Redis does the same for an LTRIM that removes
    /// nothing.
    pub(crate) fn touch(&mut self) {
        self.0.is_changed = true;
    }

    /// Inserts `element` before the position `index`, or at the end if `index` is past the last element.
    pub(crate) fn insert(&mut self, index: usize, element: &[u8]) {
        self.0.patch(Part::Elements, Some(Element::named(element)), |all| Some(all.gap(index)));
    }

    pub(crate) fn replace(&mut self, index: usize, element: &[u8]) {
        self.0.patch(Part::Elements, Some(Element::named(element)), |all| {
            (index < all.len()).then(|| all.at(index).spot(index..index + 1))
        });
    }

    pub(crate) fn remove(&mut self, ranks: Range<usize>) {
        self.0.remove_ranks(Part::Elements, ranks);
    }

    /// Removes all elements at the positions `ranks` that are equal to `element`. Returns the number of removed
    /// elements.
    pub(crate) fn remove_equal(&mut self, ranks: Range<usize>, element: &[u8]) -> usize {
        let (mut start, mut end, mut removed) = (ranks.start, ranks.end.min(self.len()), 0);
        while start < end {
            let (mut seen, mut kept) = (0, None);
            self.0.rewrite(
                Part::Elements,
                &mut |all: Leaves<'_>| {
                    let spot = all.at(start).spot(start..end);
                    seen = spot.len;
                    spot.onward().take(seen).any(|it| is_same(it.name, element)).then_some(spot)
                },
                &mut |old, out| {
                    *kept.insert(old.filter(|it| it.name != element).map(|it| it.pack(out)).count())
                },
            );
            let kept = kept.unwrap_or(seen);
            (start, end, removed) = (start + kept, end - (seen - kept), removed + seen - kept);
        }
        removed
    }
}
