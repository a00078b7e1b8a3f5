//! `Editor`, which holds a collection while one command changes it.
//!
//! The editor provides the few basic operations from which the writes of all types are built: replacing the
//! elements at one position, and removing a range. It also converts between the small and the large
//! representation.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;
use core::ops::Range;

use smallvec::SmallVec;

use super::element::{Element, Elements};
use super::leaves::{Leaves, Spot};
use super::order::{LEAF, Layout, Order};
use super::rope::{Node, Rope};
use super::{Body, Built, Collection, EMPTY, Kind, Large, small_leaves};
use crate::kv::number::parse_i64;
use crate::kv::store::expiry::deadlines::Time;
use crate::kv::store::hasher::KeyHasher;

/// Selects one of the two sequences of a collection: its elements or its index. Only a large collection has an
/// index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Elements,
    Index,
}

pub(super) struct Editor<'a> {
    pub(super) built: Built,
    pub(super) hasher: &'a KeyHasher,
    pub(super) time: Time,
    pub(super) scratch: &'a mut Vec<u8>,
    /// Removed subtrees, which are dropped later because freeing them would stall the event loop.
    pub(super) dropped: &'a mut Vec<Node>,
    pub(super) is_changed: bool,
    /// Whether the key keeps its version despite the changes, so that WATCH ignores them.
    pub(super) keeps_version: bool,
    pub(super) events: SmallVec<[&'static str; 2]>,
}

impl Editor<'_> {
    #[inline]
    pub(super) fn collection(&self) -> Collection<'_> {
        self.built.collection().at(self.time)
    }

    /// Replaces the elements that `locate` selects by the element `new`, or removes them if `new` is `None`.
    /// Returns the number of replaced elements. If `locate` returns `None`, changes nothing and returns `None`.
    #[inline]
    pub(super) fn patch(
        &mut self,
        part: Part,
        new: Option<Element<'_>>,
        locate: impl for<'l> FnOnce(Leaves<'l>) -> Option<Spot<'l>>,
    ) -> Option<usize> {
        let mut locate = Some(locate);
        self.rewrite(part, &mut |leaves| locate.take()?(leaves), &mut |_, out| {
            new.map_or(0, |new| {
                new.pack(out);
                1
            })
        })
    }

    /// Like [`patch`](Self::patch), but can insert any number of elements. `write` receives the selected old
    /// elements, packs the new elements into the buffer, and returns how many it has packed.
    pub(super) fn rewrite(
        &mut self,
        part: Part,
        locate: &mut dyn for<'l> FnMut(Leaves<'l>) -> Option<Spot<'l>>,
        write: &mut dyn FnMut(Elements<'_>, &mut Vec<u8>) -> usize,
    ) -> Option<usize> {
        let (kind, scratch) = (self.built.kind, &mut *self.scratch);
        let mut write =
            |spot: &Spot<'_>, out: &mut _| write(Elements(&spot.leaf.bytes[spot.bytes.clone()]), out);
        let replaced = match &mut self.built.body {
            Body::Small(payload) => {
                let spot = locate(small_leaves(payload))?;
                scratch.clear();
                scratch.extend_from_slice(&EMPTY);
                scratch.extend_from_slice(&spot.leaf.bytes[..spot.bytes.start]);
                let (len, replaced) = (spot.leaf.len - spot.len + write(&spot, scratch), spot.len);
                scratch.extend_from_slice(&spot.leaf.bytes[spot.bytes.end..]);
                scratch[..EMPTY.len()].copy_from_slice(&(len as u16).to_le_bytes());
                mem::swap(payload, scratch);
                let bytes = &payload[EMPTY.len()..];
                if !kind.order().is_one_leaf(len, bytes.len()) {
                    self.built.body = Body::Large(Large::of(kind, Elements(bytes), self.hasher));
                }
                replaced
            }
            Body::Large(large) => {
                let (rope, order) = match (part, kind) {
                    (Part::Elements, _) => (&mut large.elements, kind.order()),
                    (Part::Index, Kind::SortedSet) => (&mut large.index, Order::Fingerprint),
                    (Part::Index, Kind::Stream) => (&mut large.index, Order::Key),
                    (Part::Index, _) => (&mut large.index, Order::Score),
                };
                let (layout, spot) = (Layout(order, self.hasher), locate(Leaves::Many(rope))?);
                let leaves = layout.patched(&spot, rope.sum.len, |out| write(&spot, out), scratch);
                let (start, replaced) = (spot.leaf.start, spot.len);
                layout.replace(rope, start, leaves, scratch);
                replaced
            }
        };
        self.is_changed = true;
        Some(replaced)
    }

    /// Removes the elements at the positions `ranks` from `part`, in logarithmic time. The caller must update
    /// the other part (the elements or the index) itself.
    pub(super) fn remove_ranks(&mut self, part: Part, ranks: Range<usize>) {
        let all = self.built.collection();
        let len = if part == Part::Elements { all.slots() } else { all.index().len() };
        let (start, mut end) = (ranks.start, ranks.end.min(len));
        if let Body::Large(large) = &mut self.built.body
            && end > start + 1
            && let rope = (if part == Part::Elements { &mut large.elements } else { &mut large.index })
            && end > rope.at(start).end()
        {
            rope.cut(start..end, self.dropped);
            end -= len - rope.sum.len;
            self.is_changed = true;
        }
        while start < end {
            end -= self.patch(part, None, |all| Some(all.at(start).spot(start..end))).unwrap_or(1);
        }
    }

    /// Converts a small collection to the large representation, with a single leaf, so that it can have an
    /// index. Does nothing to a large collection.
    pub(super) fn enlarge(&mut self) -> &mut Large {
        if let Body::Small(payload) = &self.built.body {
            let leaf = small_leaves(payload).at(0);
            let elements = Layout(self.built.kind.order(), self.hasher).single(leaf.len, leaf.bytes);
            self.built.body = Body::Large(Box::new(Large { elements, index: Rope::default(), base: 0 }));
        }
        match &mut self.built.body {
            Body::Large(large) => large,
            Body::Small(_) => unreachable!("it was just enlarged"),
        }
    }

    /// Converts a large collection back to the small representation if it has shrunk to half a leaf. Streams,
    /// and hashes with expiring fields, stay large because they need their index.
    pub(super) fn shrink(&mut self) {
        if let Body::Large(large) = &self.built.body
            && self.is_changed
            && self.built.kind != Kind::Stream
            && large.elements.sum.bytes <= LEAF / 2
            && self.collection().expired().is_none()
        {
            let elements = Leaves::Many(&large.elements).walk(0..usize::MAX, false);
            self.built.body = Body::Small(payload_of(large.elements.sum.len, elements));
        }
    }
}

fn payload_of<'e>(len: usize, elements: impl Iterator<Item = Element<'e>>) -> Vec<u8> {
    let mut payload = (len as u16).to_le_bytes().to_vec();
    elements.for_each(|element| element.pack(&mut payload));
    payload
}

impl Built {
    /// Builds a small or a large collection from `elements`, depending on their size. The names must be
    /// distinct, except in a list.
    pub(super) fn of(kind: Kind, mut elements: Vec<Element<'_>>, hasher: &KeyHasher) -> Self {
        let len = elements.len();
        let least = elements.iter().map(|it| 1 + it.name.len() + it.value.len()).sum();
        let may_be_small = kind.order().is_one_leaf(len, least);
        match kind {
            Kind::SortedSet => elements.sort_unstable_by(|one, other| {
                (one.score + 0.0).total_cmp(&(other.score + 0.0)).then_with(|| one.name.cmp(other.name))
            }),
            Kind::Set if may_be_small && elements.iter().all(|it| parse_i64(it.name).is_some()) => {
                elements.sort_by_cached_key(|it| parse_i64(it.name));
            }
            Kind::Set | Kind::List | Kind::Hash | Kind::Stream => {}
        }
        let payload = may_be_small.then(|| payload_of(len, elements.iter().copied()));
        let body = match payload.filter(|it| kind.order().is_one_leaf(len, it.len() - EMPTY.len())) {
            Some(payload) => Body::Small(payload),
            None => Body::Large(Large::of(kind, elements.into_iter(), hasher)),
        };
        Self { kind, body }
    }
}
