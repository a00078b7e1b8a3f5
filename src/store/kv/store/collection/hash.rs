//! Hashes: fields ordered by the hash of their names, each with a value and an optional expiry time.
//!
//! A field's expiry time is stored as its score, and the index orders the expiring fields by that score. An
//! expiry that was set as a TTL is a positive score, relative to the hash's base time. An expiry that was set
//! as a Unix time is a negative score. In both cases an earlier time is closer to 0. The expired fields are
//! therefore one contiguous range of the index around 0, and can be counted without reading them.

use alloc::vec::Vec;
use core::ops::Range;

use super::editor::{Editor, Part};
use super::element::Element;
use super::leaves::Leaves;
use super::set::by_name;
use super::{Collection, Stored};
use crate::kv::store::expiry::deadlines::{Time, as_date, date};
use crate::kv::store::hasher::KeyHasher;
use crate::time::Millis;

/// The latest expiry time of a field, in milliseconds. Every integer up to 2^53 is exact as an `f64` score.
const LATEST: Millis = 1 << 53;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Field<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
    /// The field's expiry time, in the same encoding as for a key. 0 means that the field never expires.
    pub(crate) deadline: Millis,
}

fn score_of(deadline: Millis, base: Millis) -> f64 {
    match as_date(deadline) {
        Some(unix_ms) => -(unix_ms.clamp(1, LATEST) as f64),
        None => deadline.saturating_sub(base).clamp(1, LATEST) as f64,
    }
}

/// The range of scores that marks a hash field as expired at a given time.
#[derive(Clone, Copy)]
pub(super) struct Expired {
    from: f64,
    to: f64,
}

impl Expired {
    pub(super) fn at(time: Time, base: Millis) -> Self {
        Self { from: -(time.unix_end(time.log_ms) as f64), to: time.log_ms.saturating_sub(base) as f64 }
    }

    #[inline]
    pub(super) fn has(self, field: Element<'_>) -> bool {
        field.score != 0.0 && (self.from..=self.to).contains(&field.score)
    }

    /// Returns the positions of the expired fields in the hash's expiry `index`.
    pub(super) fn ranks(self, index: Leaves<'_>) -> Range<usize> {
        index.partition_point(|it| it.score < self.from)..index.partition_point(|it| it.score <= self.to)
    }
}

impl<'a> Collection<'a> {
    /// Converts an element of this hash to a field, by decoding its score into an expiry time.
    pub(in crate::kv::store) fn field(self, Element { name, value, score }: Element<'a>) -> Field<'a> {
        let deadline = match self.stored {
            Stored::Large(large) if score > 0.0 => large.base.saturating_add(score as Millis),
            Stored::Large(_) if score < 0.0 => date(-score as Millis),
            Stored::Large(_) | Stored::Small(_) => 0,
        };
        Field { name, value, deadline }
    }

    /// Returns the two earliest expiry times of a hash's fields: first among those set as a Unix time, then
    /// among those set as a TTL. Each is 0 if there is no such field.
    #[inline]
    pub(in crate::kv::store) fn field_deadlines(self) -> [Millis; 2] {
        if self.expired().is_none() {
            return [0; 2];
        }
        let first = self.index().partition_point(|it| it.score < 0.0);
        let deadline = |rank| self.index().get(rank).map_or(0, |it| self.field(it).deadline);
        [first.checked_sub(1).map_or(0, deadline), deadline(first)]
    }

    fn live(self, element: Element<'a>) -> Option<Field<'a>> {
        (!self.expired().is_some_and(|expired| expired.has(element))).then(|| self.field(element))
    }
}

/// A read-only view of a hash, which hides its expired fields.
#[derive(Clone, Copy)]
pub(crate) struct HashRef<'a>(pub(super) Collection<'a>, pub(super) &'a KeyHasher);

impl<'a> HashRef<'a> {
    pub(crate) fn len(self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(self, name: &[u8]) -> Option<Field<'a>> {
        self.0.live(by_name(self.0.leaves(), self.1, name).onward().next()?)
    }

    #[cfg(test)]
    pub(crate) fn iter(self) -> impl Iterator<Item = Field<'a>> + Clone {
        self.0.iter().map(move |it| self.0.field(it))
    }
}

pub(crate) struct HashMut<'a, 'e>(pub(super) &'e mut Editor<'a>);

impl HashMut<'_, '_> {
    pub(crate) fn view(&self) -> HashRef<'_> {
        HashRef(self.0.collection(), self.0.hasher)
    }

    /// Queues a keyspace event, which is published when the edit ends.
    pub(crate) fn notify(&mut self, event: &'static str) {
        self.0.events.push(event);
    }

    /// Creates or replaces a field, with the expiry time `deadline` or 0 for none. Returns whether the field is
    /// new.
    pub(crate) fn insert(&mut self, name: &[u8], value: &[u8], deadline: Millis) -> bool {
        if deadline == 0 {
            return !self.write(name, Some(Element { name, value, score: 0.0 }));
        }
        let log_ms = self.0.time.log_ms;
        let large = self.0.enlarge();
        if large.index.sum.len == 0 {
            large.base = log_ms;
        }
        let score = score_of(deadline, large.base);
        let existed = self.write(name, Some(Element { name, value, score }));
        self.0.patch(Part::Index, Some(Element::scored(name, score)), |all| Some(all.by_score(score, name)));
        !existed
    }

    /// Removes a field. Returns whether the field existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        self.write(name, None)
    }

    /// Changes the expiry time of a field. Returns false, without any change, if the field does not exist.
    pub(crate) fn set_deadline(&mut self, name: &[u8], deadline: Millis) -> bool {
        let value = self.view().get(name).map(|field| field.value.to_vec());
        value.map(|value| self.insert(name, &value, deadline)).is_some()
    }

    /// Removes at most `most` expired fields, and returns how many were removed. A `most` of 0 counts as 1.
    pub(in crate::kv::store) fn remove_expired(&mut self, most: usize) -> usize {
        let hash = self.0.collection();
        let ranks = hash.expired().map_or(0..0, |expired| expired.ranks(hash.index()));
        let expired = hash.index().walk(ranks, false).take(most.max(1));
        let expired: Vec<_> = expired.map(|it| (it.name.to_vec(), it.score)).collect();
        for (name, score) in &expired {
            let hasher = self.0.hasher;
            self.0.patch(Part::Elements, None, |all| Some(by_name(all, hasher, name)));
            self.unindex(name, *score);
        }
        expired.len()
    }

    /// Replaces the field `name` by `new`, or removes it if `new` is `None`. Also removes the field's old entry
    /// from the expiry index. Returns whether the field existed and had not expired.
    fn write(&mut self, name: &[u8], new: Option<Element<'_>>) -> bool {
        let (hasher, expired) = (self.0.hasher, self.0.collection().expired());
        let (mut old_score, mut existed) = (0.0, false);
        self.0.patch(Part::Elements, new, |all| {
            let spot = by_name(all, hasher, name);
            let old = spot.onward().next();
            existed = old.is_some_and(|old| !expired.is_some_and(|expired| expired.has(old)));
            old_score = old.filter(|_| existed || new.is_some()).map_or(0.0, |old| old.score);
            (existed || new.is_some()).then_some(spot)
        });
        if old_score != 0.0 && expired.is_some() {
            self.unindex(name, old_score);
        }
        existed
    }

    fn unindex(&mut self, name: &[u8], score: f64) {
        self.0.patch(Part::Index, None, |all| Some(all.by_score(score, name)));
    }
}
