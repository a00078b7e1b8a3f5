//! The ordered map of [`Kv`](super::Kv), which needs no allocation for a short entry.
//!
//! The entries are packed into the [leaves](crate::leaf) that the server's tree has too. That tree orders its keys by
//! their hashes, so its inner nodes cannot serve a range. Here a [`CowMap`] finds the leaf instead, by its *bound*. A leaf
//! has the keys from its own bound up to the next, and the first bound is empty.
//!
//! ```text
//! bound    ""                "user/104"                    "user/19"
//! keys     admin, user/1     user/1040, user/1177          user/190, zone
//! shared   0 bytes           6 bytes, "user/1"             0 bytes
//! ```
//!
//! Keys often begin alike. All keys between two bounds begin with the bytes that those bounds share, so the sort key of an
//! entry is the eight bytes that follow. A search reads whole keys only where those eight bytes are equal.

use core::cmp::Ordering;
use core::{fmt, mem};

use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::byte_string::{Borrowed, ByteString};
use crate::cow_map::CowMap;
use crate::leaf::{Leaf, Record, sort_key_of};

/// The bytes before the key of a packed entry, which hold the key's length. The value follows the key.
const HEADER: usize = size_of::<u16>();

const FIRST_BOUND: &str = "the first bound is empty, so it is at most any key";

/// A map whose clones share their memory.
#[derive(Clone)]
pub(super) struct Map {
    pages: CowMap<ByteString, Page>,
    len: usize,
}

/// A leaf, with the length of the prefix that its sort keys leave out.
#[derive(Clone)]
struct Page {
    leaf: Leaf<Entry>,
    shared: usize,
}

/// An entry that is too long to be packed.
#[derive(Clone)]
pub(super) struct Entry {
    key: ByteString,
    value: ByteString,
}

/// A borrowed entry.
#[derive(Clone, Copy)]
pub(super) enum EntryRef<'a> {
    Packed(&'a [u8]),
    Apart(&'a Entry),
}

impl<'a> EntryRef<'a> {
    #[inline(always)]
    fn key_and_value(self) -> (&'a [u8], &'a [u8]) {
        match self {
            Self::Packed(bytes) => {
                let (key_len, rest) = bytes.split_first_chunk().expect("a packed entry has a header");
                rest.split_at(u16::from_le_bytes(*key_len).into())
            }
            Self::Apart(entry) => (&entry.key, &entry.value),
        }
    }

    #[inline]
    pub(super) fn key(self) -> &'a [u8] {
        self.key_and_value().0
    }

    #[inline]
    pub(super) fn value(self) -> &'a [u8] {
        self.key_and_value().1
    }

    /// Copies the key of a packed entry, and shares any other.
    #[inline]
    pub(super) fn to_key(self) -> ByteString {
        match self {
            Self::Packed(_) => self.key().into(),
            Self::Apart(entry) => entry.key.clone(),
        }
    }

    /// Copies the value of a packed entry, and shares any other.
    #[inline]
    pub(super) fn to_value(self) -> ByteString {
        match self {
            Self::Packed(_) => self.value().into(),
            Self::Apart(entry) => entry.value.clone(),
        }
    }
}

impl Record for Entry {
    type Ref<'a> = EntryRef<'a>;

    fn borrowed(&self) -> EntryRef<'_> {
        EntryRef::Apart(self)
    }

    fn owned(entry: EntryRef<'_>) -> Self {
        Self { key: entry.to_key(), value: entry.to_value() }
    }

    fn unpack(bytes: &[u8]) -> EntryRef<'_> {
        EntryRef::Packed(bytes)
    }

    fn packed<'a>(entry: Self::Ref<'a>) -> Option<&'a [u8]>
    where
        Self: 'a,
    {
        match entry {
            EntryRef::Packed(bytes) => Some(bytes),
            EntryRef::Apart(_) => None,
        }
    }

    fn owners(&self) -> usize {
        self.value.owners()
    }
}

fn common_prefix_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

impl Page {
    /// Returns the eight bytes of `key` after the shared prefix, padded with zeros, as a number in their order.
    #[inline]
    fn sort_key(&self, key: &[u8]) -> u64 {
        let rest = &key[self.shared..];
        match (rest.first_chunk(), key.last_chunk()) {
            (Some(first), _) => u64::from_be_bytes(*first),
            (None, Some(last)) => u64::from_be_bytes(*last).unbounded_shl(64 - 8 * rest.len() as u32),
            (None, None) => (0..8).fold(0, |all, at| all << 8 | rest.get(at).map_or(0, |it| u64::from(*it))),
        }
    }

    /// Like `binary_search`, returns `Ok` with the index of `key`, or `Err` with the index at which to insert it.
    #[inline]
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let (slots, sort_key) = (self.leaf.slots(), self.sort_key(key));
        // The cache misses of this count overlap, whereas a binary search waits for one after the other.
        let mut low = slots.iter().filter(|slot| sort_key_of(slot) < sort_key).count();
        let mut high = low + slots[low..].iter().take_while(|slot| sort_key_of(slot) == sort_key).count();
        while low < high {
            let middle = low.midpoint(high);
            match self.leaf.record(middle).key().cmp(key) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// Sets the value of `key`, for which `search` has returned `found`.
    #[inline]
    fn write(&mut self, found: Result<usize, usize>, key: &ByteString, value: &ByteString) {
        let len = HEADER + key.len() + value.len();
        let packed = match found {
            Ok(at) => self.leaf.pack(at, len),
            Err(at) => self.leaf.insert_packed(at, self.sort_key(key), len),
        };
        if let Some(packed) = packed {
            let (header, rest) = packed.split_at_mut(HEADER);
            header.copy_from_slice(&(key.len() as u16).to_le_bytes());
            rest[..key.len()].copy_from_slice(key);
            rest[key.len()..].copy_from_slice(value);
            return;
        }
        let (Ok(at) | Err(at)) = found;
        if found.is_err() {
            self.leaf.insert_slot(at, self.sort_key(key));
        }
        self.leaf.set(at, Entry { key: key.clone(), value: value.clone() });
    }

    /// Makes a page of `leaf`, whose keys are at least `bound` and below `end`. Its old sort keys may be in any order.
    fn between(leaf: Leaf<Entry>, bound: &[u8], end: Option<&ByteString>) -> Self {
        let mut page = Self { leaf, shared: end.map_or(0, |end| common_prefix_len(bound, end)) };
        for at in 0..page.leaf.len() {
            let sort_key = page.sort_key(page.leaf.record(at).key());
            page.leaf.set_sort_key(at, sort_key);
        }
        page
    }

    fn entries_from(&self, first: usize) -> impl Iterator<Item = EntryRef<'_>> {
        (first..self.leaf.len()).map(|at| self.leaf.record(at))
    }
}

impl Map {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn get(&self, key: &ByteString) -> Option<EntryRef<'_>> {
        let (_, page) = self.pages.floor(key).expect(FIRST_BOUND);
        page.search(key).ok().map(|at| page.leaf.record(at))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = EntryRef<'_>> {
        self.pages.iter().flat_map(|(_, page)| page.entries_from(0))
    }

    /// Returns the entries from `start` on, in order.
    pub(super) fn iter_from<'a>(
        &'a self,
        start: &ByteString,
    ) -> impl Iterator<Item = EntryRef<'a>> + use<'a> {
        let (bound, page) = self.pages.floor(start).expect(FIRST_BOUND);
        let (Ok(first) | Err(first)) = page.search(start);
        let later = self.pages.iter_from(bound).skip(1).flat_map(|(_, page)| page.entries_from(0));
        page.entries_from(first).chain(later)
    }

    pub(super) fn insert(&mut self, key: &ByteString, value: &ByteString) {
        self.edit(key, |page, found| page.write(found, key, value));
    }

    /// Adds `tail` to the value of `key`, or to an empty value if the key is missing.
    pub(super) fn append(&mut self, key: &ByteString, tail: &ByteString) {
        self.edit(key, |page, found| {
            let Ok(at) = found else { return page.write(found, key, tail) };
            if let Some(entry) = page.leaf.apart_mut(at) {
                return entry.value.extend_from_slice(tail);
            }
            let value = [page.leaf.record(at).value(), tail].concat();
            page.write(found, key, &value.into());
        });
    }

    /// Removes `key`, and returns whether it had a value.
    pub(super) fn remove(&mut self, key: &ByteString) -> bool {
        let len = self.len;
        self.edit(key, |page, found| {
            if let Ok(at) = found {
                page.leaf.discard(at);
            }
        });
        self.len < len
    }

    /// Gives `change` the page of `key` and the result of the search in it. Then splits or merges that page if necessary.
    #[inline]
    fn edit(&mut self, key: &ByteString, change: impl FnOnce(&mut Page, Result<usize, usize>)) {
        let (bound, page) = self.pages.floor_mut(key).expect(FIRST_BOUND);
        let (len, bytes, found) = (page.leaf.len(), page.leaf.bytes(), page.search(key));
        change(page, found);
        self.len = self.len + page.leaf.len() - len;
        if page.leaf.bytes() > bytes && page.leaf.exceeds(4) {
            let bound = bound.clone();
            self.split(&bound, found == Err(len));
        } else if page.leaf.bytes() < bytes && !page.leaf.exceeds(1) {
            let bound = bound.clone();
            self.merge(&bound);
        }
    }

    /// Returns the bound that follows `bound`.
    fn end_of(&self, bound: &ByteString) -> Option<ByteString> {
        self.pages.seek(|other| other <= bound).map(|(end, _)| end.clone())
    }

    /// Splits the page at `bound`. `is_appended` says whether its last entry is new.
    #[inline(never)]
    fn split(&mut self, bound: &ByteString, is_appended: bool) {
        let end = self.end_of(bound);
        let page = self.pages.get_mut(bound).expect("the caller has found this page");
        // A snapshot is loaded in ascending order, and many programs write so. The left part then stays full.
        let is_ascending = is_appended && end.is_none();
        let last = page.leaf.len() - 1;
        let at = if is_ascending { last } else { page.leaf.records_in(6).min(last) };
        // The shortest bound that separates the two parts, because a short bound needs no allocation.
        let (before, after) = (page.leaf.record(at - 1).key(), page.leaf.record(at).key());
        let middle = ByteString::from(&after[..=common_prefix_len(before, after)]);
        let mut left = mem::replace(&mut page.leaf, Leaf::with_capacity(0));
        let mut right = left.split_off(at);
        if is_ascending {
            right.grow();
        }
        *page = Page::between(left, bound, Some(&middle));
        let right = Page::between(right, &middle, end.as_ref());
        self.pages.insert(middle, right);
    }

    /// Merges the page at `bound` with a neighbour, and splits the result again if it is more than three quarters full.
    #[inline(never)]
    fn merge(&mut self, bound: &ByteString) {
        let Some(middle) = self.end_of(bound).or_else(|| (!bound.is_empty()).then(|| bound.clone())) else {
            return;
        };
        let end = self.end_of(&middle);
        let right = self.pages.remove(&middle).expect("the bound has just been found");
        let (bound, page) = self.pages.floor_mut(&middle).expect(FIRST_BOUND);
        let mut leaf = mem::replace(&mut page.leaf, Leaf::with_capacity(0));
        leaf.append(right.leaf);
        *page = Page::between(leaf, bound, end.as_ref());
        if page.leaf.exceeds(3) {
            let bound = bound.clone();
            self.split(&bound, false);
        }
    }
}

impl Default for Map {
    fn default() -> Self {
        let mut pages = CowMap::default();
        pages.insert(ByteString::default(), Page { leaf: Leaf::with_capacity(0), shared: 0 });
        Self { pages, len: 0 }
    }
}

impl PartialEq for Map {
    fn eq(&self, other: &Self) -> bool {
        self.iter().map(EntryRef::key_and_value).eq(other.iter().map(EntryRef::key_and_value))
    }
}

impl Eq for Map {}

impl Serialize for Map {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len))?;
        for (key, value) in self.iter().map(EntryRef::key_and_value) {
            map.serialize_entry(&Borrowed(key), &Borrowed(value))?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Map {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor)
    }
}

struct MapVisitor;

impl<'de> Visitor<'de> for MapVisitor {
    type Value = Map;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Map, A::Error> {
        let mut map = Map::default();
        while let Some((key, value)) = entries.next_entry()? {
            map.insert(&key, &value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::leaf::MAX_BYTES;
    use crate::rng::Rng;

    fn check(map: &Map, model: &BTreeMap<Vec<u8>, Vec<u8>>) {
        assert!(map.iter().map(EntryRef::key_and_value).eq(model.iter().map(|it| (&it.0[..], &it.1[..]))));
        assert_eq!(map.len(), model.len());
        for (bound, page) in map.pages.iter() {
            let end = map.end_of(bound);
            assert!(page.leaf.capacity() <= 2 * MAX_BYTES && (!page.leaf.is_empty() || map.pages.len() == 1));
            for (at, key) in page.entries_from(0).map(EntryRef::key).enumerate() {
                assert!(**bound <= *key && end.as_deref().is_none_or(|end| key < end));
                assert_eq!(page.search(key), Ok(at));
            }
        }
    }

    /// The keys share prefixes of many lengths, end in zeros, and are partly too long to be inline or packed.
    fn key(rng: &mut Rng, number: u64) -> Vec<u8> {
        let prefix = [0, 0, 5, 14, 30, 700][(number % 6) as usize];
        let mut key = vec![b'p'; prefix];
        key.extend(&(number as u32).to_be_bytes()[rng.below(2) as usize..]);
        key.resize(key.len() + [0, 0, 1, 9][rng.below(4) as usize], 0);
        key
    }

    #[test]
    fn map_agrees_with_a_btree_map_while_it_grows_and_shrinks() {
        let (mut rng, mut map, mut clones) = (Rng::new(1), Map::default(), Vec::new());
        let mut model = BTreeMap::<Vec<u8>, Vec<u8>>::new();
        for turn in 0..60_000 {
            // Cycle through random inserts, removals of present keys, ascending inserts, and removals again.
            let phase = turn / 7_500 % 4;
            let number = if phase == 2 { 6 * turn + 5 } else { rng.below(3_000) };
            let mut key = key(&mut rng, number);
            let value = vec![turn as u8; [0, 20, 100, 100, 600, 700][rng.below(6) as usize]];
            let own = ByteString::from(&key);
            assert_eq!(map.get(&own).map(EntryRef::value), model.get(&key).map(Vec::as_slice));
            let expected = model.range(key.clone()..).map(|it| &it.0[..]);
            assert!(map.iter_from(&own).map(EntryRef::key).take(3).eq(expected.take(3)));
            if phase % 2 == 1 {
                if let Some((present, _)) = model.range(key.clone()..).chain(&model).next() {
                    key.clone_from(present);
                }
                assert_eq!(map.remove(&ByteString::from(&key)), model.remove(&key).is_some());
            } else if rng.chance(1, 4) {
                map.append(&own, &ByteString::from(&value));
                model.entry(key).or_default().extend(value);
            } else {
                map.insert(&own, &ByteString::from(&value));
                model.insert(key, value);
            }
            if turn % 2_500 == 0 {
                clones.push((map.clone(), model.clone()));
            }
        }
        assert_eq!((map.len(), map.pages.len()), (0, 1));
        for (map, model) in &clones {
            check(map, model);
        }
    }

    #[test]
    fn short_entries_take_little_more_than_their_bytes_in_any_order() {
        let orders: [fn(u64) -> u64; 3] =
            [|it| it, |it| u64::MAX - it, |it| it.wrapping_mul(0x9e37_79b9_7f4a_7c15)];
        for order in orders {
            let mut map = Map::default();
            for number in 0..5_000 {
                map.insert(&format!("{:016x}", order(number)).into(), &[0; 100].into());
            }
            assert!(map.pages.iter().all(|(_, page)| page.leaf.all_apart().is_empty()));
            let bytes: usize = map.pages.iter().map(|(_, page)| page.leaf.capacity()).sum();
            assert!(bytes < 160 * map.len(), "{}", bytes / map.len());
        }
    }
}
