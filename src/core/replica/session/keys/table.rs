//! Holds millions of keys in little memory, and finds them by id, by name and by expiry time.
//!
//! The [records](super::record) lie in *pages* of about 2 KiB, in the order of their ids. So a key needs no allocation of its
//! own, and only the index of names has an entry for each key. A change copies at most one page.
//!
//! All maps are copy-on-write, and no operation touches more than a small part of them. So neither growth
//! nor a snapshot, a fork or a loan of the state pauses a node.

use alloc::vec::Vec;

use siphasher::sip::SipHasher13;
use triomphe::Arc;

use super::names::NameIndex;
use super::record::{Name, Record, records_in};
use crate::cow_map::CowMap;
use crate::replica::SessionId;
use crate::time::Millis;

/// The most bytes of a page, unless it has only one record.
const PAGE: usize = 2 << 10;

/// The expiry time and the id of a key. Keys expire in this order.
type Due = (Millis, SessionId);

#[derive(Debug, Clone)]
struct Page {
    records: Arc<Vec<u8>>,
    first_due: Due,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    /// Each page under its *bound*. A record is in the first page whose bound is at least its id. No page is empty.
    pages: CowMap<SessionId, Page>,
    by_name: NameIndex,
    /// The `first_due` of each page.
    by_due: CowMap<Due, ()>,
    /// No record has a higher id.
    highest: SessionId,
}

/// Clients choose their names. With a weaker hash, a client could give many names one digest, and make each lookup slow.
fn digest((owner, key): Name) -> u64 {
    SipHasher13::new().hash([owner, key].map(u128::to_le_bytes).as_flattened())
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns all records in the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        self.pages.iter().flat_map(|(_, page)| records_in(&page.records)).map(|(record, _)| record)
    }

    fn page_of(&self, id: SessionId) -> Option<&(SessionId, Page)> {
        self.pages.seek(|bound| *bound < id)
    }

    pub(super) fn get(&self, id: SessionId) -> Option<Record<'_>> {
        let (_, page) = (id <= self.highest).then(|| self.page_of(id))??;
        records_in(&page.records).map(|(record, _)| record).find(|record| record.id == id)
    }

    pub(super) fn named(&self, name: Name) -> Option<Record<'_>> {
        self.by_name.candidates(digest(name)).find_map(|id| self.get(id).filter(|it| it.name == name))
    }

    /// Returns the time after which the first key has expired.
    #[inline]
    pub(super) fn first_due(&self) -> Option<Millis> {
        self.by_due.first().map(|((due, _), ())| *due)
    }

    /// Adds `record`, whose id and name must be new.
    pub(super) fn insert(&mut self, record: Record<'_>) {
        self.insert_unnamed(record);
        self.by_name.insert(digest(record.name), record.id);
    }

    /// Builds the index of names for all records. Returns `false` if two have one name.
    ///
    /// A load sorts the digests first, because millions of inserts in random order would miss the processor's cache each time.
    pub(super) fn index_names(&mut self) -> bool {
        let mut sorted = Vec::from_iter(self.iter().map(|it| (digest(it.name), it.id)));
        sorted.sort_unstable();
        let mut previous = None;
        for (digest, id) in sorted {
            if previous.replace(digest) == Some(digest)
                && self.get(id).and_then(|it| self.named(it.name)).is_some()
            {
                return false;
            }
            self.by_name.insert(digest, id);
        }
        true
    }

    /// Adds `record`, whose id must be new. The table is incomplete until [`index_names`](Self::index_names) has run.
    pub(super) fn insert_unnamed(&mut self, record: Record<'_>) {
        let (id, due, mut new) = (record.id, (record.due(), record.id), Vec::new());
        // Nearly every key goes to the end of the last page, and expires after the keys that are there.
        if id > self.highest
            && let Some(last) = self.pages.get_mut(&SessionId::MAX)
            && (last.first_due < due && last.records.len() + record.len() <= PAGE)
        {
            let records = Arc::make_mut(&mut last.records);
            records.reserve_exact(PAGE - records.len());
            self.highest = id;
            return record.write(records);
        }
        record.write(&mut new);
        let (bound, old) = match self.page_of(id) {
            Some((bound, page)) => (*bound, page.clone()),
            None => (SessionId::MAX, Page { records: Arc::default(), first_due: due }),
        };
        let later = if id > self.highest { None } else { records_in(&old.records).find(|it| it.0.id > id) };
        let (before, after) = old.records.split_at(later.map_or(old.records.len(), |(_, range)| range.start));
        if old.records.len() + new.len() <= PAGE {
            let records = Arc::new([before, &new, after].concat());
            self.set_page(bound, Some(Page { records, first_due: due.min(old.first_due) }));
        } else {
            // The last page keeps the old bound, and is set first, because that removes the old page from `by_due`.
            let mut bound = bound;
            for (records, next_bound) in [(after.to_vec(), id), (new, id - 1), (before.to_vec(), 0)] {
                if let Some(page) = Page::of(records) {
                    self.set_page(bound, Some(page));
                    bound = next_bound;
                }
            }
        }
        self.highest = self.highest.max(id);
    }

    /// Removes the key that expires first, and returns what `last_look` makes of it.
    pub(super) fn pop_first<T>(&mut self, last_look: impl FnOnce(Record<'_>) -> T) -> Option<T> {
        let &((_, id), ()) = self.by_due.first()?;
        let (bound, Page { records, .. }) = self.page_of(id)?.clone();
        let (record, range) = records_in(&records).find(|it| it.0.id == id)?;
        self.set_page(bound, Page::of([&records[..range.start], &records[range.end..]].concat()));
        self.by_name.remove(digest(record.name), id);
        Some(last_look(record))
    }

    fn set_page(&mut self, bound: SessionId, page: Option<Page>) {
        let old_due = self.pages.get(&bound).map(|it| it.first_due);
        let new_due = page.as_ref().map(|it| it.first_due);
        if old_due != new_due {
            if let Some(due) = old_due {
                self.by_due.remove(&due);
            }
            if let Some(due) = new_due {
                self.by_due.insert(due, ());
            }
        }
        match page {
            Some(page) => self.pages.insert(bound, page),
            None => _ = self.pages.remove(&bound),
        }
    }

    pub(super) fn view(&self) -> KeysView {
        KeysView { pages: self.pages.clone(), len: self.len(), passed: 0 }
    }
}

impl Page {
    /// Returns the page with these `records`, or `None` if there are none.
    fn of(records: Vec<u8>) -> Option<Self> {
        let first_due = records_in(&records).map(|(record, _)| (record.due(), record.id)).min()?;
        Some(Self { records: Arc::new(records), first_due })
    }
}

/// The division into pages depends on the past, and so differs between a node and one that has loaded its snapshot.
impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Table {}

/// The keys of one moment, for a snapshot. Taking it copies nothing.
#[derive(Debug, Default)]
pub(in crate::replica) struct KeysView {
    pages: CowMap<SessionId, Page>,
    len: usize,
    /// The bound of the last page that was read.
    passed: SessionId,
}

impl KeysView {
    pub(in crate::replica) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the next few records in the order of their ids, or `None` after the last.
    pub(in crate::replica) fn next_page(&mut self) -> Option<impl Iterator<Item = Record<'_>>> {
        let (bound, page) = self.pages.seek(|bound| *bound <= self.passed)?;
        self.passed = *bound;
        Some(records_in(&page.records).map(|(record, _)| record))
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;
    use crate::rng::Rng;

    static REPLY: [u8; 3 * PAGE] = [7; 3 * PAGE];

    fn record(id: SessionId, seconds: u32, reply_len: usize) -> Record<'static> {
        let (name, request) = ((u128::from(id % 3), id.into()), id.is_multiple_of(2).then_some(id as u32));
        Record { id, used_ms: id, seconds, name, command: 9, request, reply: &REPLY[..reply_len] }
    }

    #[test]
    fn table_agrees_with_a_plain_map_in_any_order_of_ids_lifetimes_and_lengths() {
        for seed in 0..8 {
            let (mut rng, mut table, mut plain) = (Rng::new(seed), Table::default(), BTreeMap::new());
            let mut views = Vec::new();
            for step in 1..=1_500 {
                let id = if rng.chance(seed, 8) { 1 + rng.below(3_000) } else { 2 * step };
                let len = if rng.chance(1, 30) { rng.below(REPLY.len() as u64) } else { rng.below(40) };
                let new = record(id, rng.below(3) as u32, len as usize);
                assert_eq!([table.get(id), table.named(new.name)], [plain.get(&id).copied(); 2]);
                if rng.chance(1, 3) {
                    let first = plain.values().map(|it: &Record<'_>| (it.due(), it.id)).min();
                    assert_eq!(table.first_due(), first.map(|it| it.0));
                    assert_eq!(table.pop_first(|it| (it.due(), it.id)), first);
                    first.and_then(|(_, id)| plain.remove(&id));
                } else if table.get(id).is_none() {
                    table.insert(new);
                    plain.insert(id, new);
                }
                if step % 300 == 0 {
                    views.push((table.view(), plain.clone()));
                }
            }
            for (mut view, plain) in views {
                assert_eq!(view.len(), plain.len());
                let mut expected = plain.into_values();
                while let Some(page) = view.next_page() {
                    page.for_each(|it| assert_eq!(Some(it), expected.next()));
                }
                assert_eq!(expected.next(), None);
            }
            while table.pop_first(|_| ()).is_some() {}
            assert_eq!((table.pages.len(), table.by_name.len(), table.by_due.len()), (0, 0, 0));
        }
    }

    #[test]
    fn names_with_one_digest_are_told_apart() {
        let (mut table, first, second) = (Table::default(), record(1, 1, 0), record(2, 1, 0));
        table.insert(first);
        table.by_name.insert(digest(second.name), first.id);
        assert_eq!(table.named(second.name), None);
        table.insert(second);
        assert_eq!(table.named(second.name), Some(second));
    }

    #[test]
    fn loaded_table_finds_its_names_unless_two_are_equal() {
        for (last_name, is_valid) in [((0, 100), true), (record(7, 1, 0).name, false)] {
            let mut table = Table::default();
            (1..100).for_each(|id| table.insert_unnamed(record(id, 1, 0)));
            table.insert_unnamed(Record { name: last_name, ..record(100, 1, 0) });
            assert_eq!(table.index_names(), is_valid);
            assert!(!is_valid || table.iter().all(|it| table.named(it.name) == Some(it)));
        }
    }

    #[test]
    fn short_keys_share_their_pages() {
        let mut table = Table::default();
        (1..=1_000).for_each(|at| table.insert(Record { name: (0, at.into()), ..record(2 * at + 1, 1, 5) }));
        assert_eq!(table.pages.iter().map(|(_, it)| it.records.len()).sum::<usize>(), 62_000);
        assert_eq!(table.pages.len(), 31);
    }
}
