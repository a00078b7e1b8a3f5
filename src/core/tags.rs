//! A map from request tags to values, optimized for requests that finish roughly in order.
//!
//! Tags only increase, so recent values are stored in a ring buffer, at the position `tag - first`. That makes
//! the usual insert, lookup and removal O(1). A request that takes much longer than the others would keep many
//! empty slots alive, so it is moved to a `BTreeMap`.

use alloc::collections::{BTreeMap, VecDeque};

/// A number that only increases, such as the tag of a request or the id of an attempt.
type Tag = u64;

/// The number by which the empty slots of the ring buffer may exceed its occupied slots. Beyond that, the
/// oldest values move to the overflow map.
const SPARE: usize = 1024;

/// A map from request tags to values. Tags must be inserted in ascending order.
#[derive(Debug)]
pub(crate) struct Tagged<T> {
    /// The overflow map for long-running requests, which holds the values of all tags below `first`.
    old: BTreeMap<Tag, T>,
    /// The ring buffer of recent values, in which slot `i` belongs to the tag `first + i`. The front slot is
    /// never empty.
    recent: VecDeque<Option<T>>,
    first: Tag,
    /// The number of occupied slots in `recent`.
    taken: usize,
}

impl<T> Default for Tagged<T> {
    fn default() -> Self {
        Self { old: BTreeMap::new(), recent: VecDeque::new(), first: 0, taken: 0 }
    }
}

impl<T> Tagged<T> {
    pub(crate) fn len(&self) -> usize {
        self.old.len() + self.taken
    }

    /// Inserts `value` under `tag`, which must be greater than all tags that were inserted before.
    #[inline]
    pub(crate) fn insert(&mut self, tag: Tag, value: T) {
        let next = self.first.saturating_add(self.recent.len() as u64);
        let gap = tag.saturating_sub(next);
        if self.recent.is_empty() || gap > SPARE as u64 {
            while self.retire() {}
            self.first = tag;
        } else if gap > 0 {
            self.recent.extend((0..gap).map(|_| None));
        }
        self.recent.push_back(Some(value));
        self.taken += 1;
        self.make_room();
    }

    pub(crate) fn get(&self, tag: Tag) -> Option<&T> {
        match self.place(tag) {
            Some(place) => self.recent.get(place)?.as_ref(),
            None => self.old.get(&tag),
        }
    }

    pub(crate) fn get_mut(&mut self, tag: Tag) -> Option<&mut T> {
        match self.place(tag) {
            Some(place) => self.recent.get_mut(place)?.as_mut(),
            None => self.old.get_mut(&tag),
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, tag: Tag) -> Option<T> {
        if self.len() == 0 { None } else { self.take(tag) }
    }

    #[inline(always)]
    fn take(&mut self, tag: Tag) -> Option<T> {
        let Some(place) = self.place(tag) else { return self.old.remove(&tag) };
        // Fast path: the oldest request usually finishes first, and popping it from the front copies the value
        // less often.
        let value = if place == 0 {
            let value = self.recent.pop_front()??;
            self.first += 1;
            value
        } else {
            self.recent.get_mut(place)?.take()?
        };
        self.taken -= 1;
        self.drop_empty();
        self.make_room();
        Some(value)
    }

    /// Returns the smallest tag and its value.
    pub(crate) fn first(&self) -> Option<(Tag, &T)> {
        let recent = || Some((self.first, self.recent.front()?.as_ref()?));
        self.old.first_key_value().map(|(&tag, value)| (tag, value)).or_else(recent)
    }

    /// Returns all tags and their values, in ascending order of tags.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Tag, &T)> {
        let recent = (self.first..).zip(&self.recent).filter_map(|(tag, value)| Some((tag, value.as_ref()?)));
        self.old.iter().map(|(tag, value)| (*tag, value)).chain(recent)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.old.values_mut().chain(self.recent.iter_mut().flatten())
    }

    fn place(&self, tag: Tag) -> Option<usize> {
        tag.checked_sub(self.first).map(|place| usize::try_from(place).unwrap_or(usize::MAX))
    }

    /// Moves the oldest values to the overflow map until the ring buffer has at most `SPARE` more empty slots
    /// than occupied slots.
    fn make_room(&mut self) {
        while self.recent.len() > 2 * self.taken + SPARE && self.retire() {}
    }

    /// Moves the front value of the ring buffer to the overflow map. Returns `false` if the ring buffer is
    /// empty.
    fn retire(&mut self) -> bool {
        let Some(Some(value)) = self.recent.pop_front() else { return false };
        self.old.insert(self.first, value);
        self.first += 1;
        self.taken -= 1;
        self.drop_empty();
        true
    }

    fn drop_empty(&mut self) {
        while let Some(None) = self.recent.front() {
            self.recent.pop_front();
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn request_tag_map_behaves_like_a_btreemap() {
        let mut rng = Rng::new(3);
        let (mut tagged, mut map) = (Tagged::default(), BTreeMap::new());
        let (mut tag, mut retired) = (0, 0);
        for step in 0..60_000_u64 {
            let gap = match rng.below(2_000) {
                0 => 5_000,
                1..20 => rng.below(600),
                _ => 0,
            };
            tag += 1 + gap;
            tagged.insert(tag, step);
            map.insert(tag, step);
            // Remove mostly the oldest tags and sometimes a random tag. Multiples of 997 are rarely removed, to
            // simulate long-running requests.
            while map.len() > 40 + rng.below(20) as usize {
                let back = if rng.chance(1, 9) { rng.below(map.len() as u64) } else { rng.below(3) };
                let (&chosen, _) = map.iter().nth(back as usize).expect("there are more");
                if chosen % 997 == 0 && rng.chance(99, 100) {
                    continue;
                }
                assert_eq!(tagged.get(chosen), map.get(&chosen));
                assert_eq!(tagged.remove(chosen), map.remove(&chosen));
                assert_eq!(tagged.get(chosen), None);
                assert_eq!(tagged.remove(chosen), None);
            }
            assert_eq!(tagged.len(), map.len());
            assert_eq!(tagged.first(), map.first_key_value().map(|(&tag, value)| (tag, value)));
            assert!(tagged.recent.len() <= 2 * tagged.taken + SPARE);
            retired = retired.max(tagged.old.len());
        }
        assert!(retired > 3, "{retired}");
        assert!(tagged.iter().eq(map.iter().map(|(tag, value)| (*tag, value))));
        assert_eq!(tagged.get(tag + 1), None);
        assert_eq!(tagged.remove(u64::MAX), None);
        while let Some((tag, _)) = tagged.first() {
            assert_eq!(tagged.remove(tag), map.remove(&tag));
        }
        assert!(map.is_empty() && tagged.len() == 0);
    }
}
