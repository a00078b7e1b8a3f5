//! The consumer groups of a stream, as tables in its index.
//!
//! | table | key | value |
//! | --- | --- | --- |
//! | 1 | name of a group | its number `n`, last delivered id, entries read |
//! | 4n | name of a consumer | its number, when it was seen, and when it last got an entry if that differs |
//! | 4n + 1 | number of a consumer | its name |
//! | 4n + 2 | number of a consumer, pending id | |
//! | 4n + 3 | pending id | number of its consumer, time and count of deliveries |
//!
//! So a group is one run of rows, and is removed in logarithmic time. Times are Unix times.

use core::ops::Range;

use super::editor::Part;
use super::element::Element;
use super::stream::{Head, Packed, StreamId, StreamMut, StreamRef, pack, unpack};
use crate::time::Millis;

const GROUPS: u64 = 1;

/// The tables of each group.
const CONSUMERS: u64 = 0;
const NAMES: u64 = 1;
const OWNED: u64 = 2;
const PENDING: u64 = 3;
const TABLES: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConsumerGroup {
    number: u64,
    /// The last id that was delivered.
    pub(crate) last: StreamId,
    /// How many entries the stream had ever had when that one was added, if this is known.
    pub(crate) read: Option<i64>,
}

impl ConsumerGroup {
    fn of(row: Element<'_>) -> Self {
        let ([number, ms, seq, read], _) = unpack(row.value);
        Self { number, last: StreamId { ms, seq }, read: read.checked_sub(1).map(|read| read as i64) }
    }

    const fn table(self, which: u64) -> u64 {
        self.number.wrapping_mul(TABLES).wrapping_add(which)
    }

    /// The name of the row of a pending id: in the list of an `owner`, or in that of the group.
    fn row(self, owner: Option<u64>, id: StreamId) -> Packed {
        match owner {
            Some(owner) => pack(&[self.table(OWNED), owner, id.ms, id.seq], &[]),
            None => pack(&[self.table(PENDING), id.ms, id.seq], &[]),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Consumer {
    pub(crate) number: u64,
    pub(crate) seen: Millis,
    /// When it last got an entry.
    pub(crate) active: Option<Millis>,
}

impl Consumer {
    fn of(row: Element<'_>) -> Self {
        let ([number, seen], rest) = unpack(row.value);
        Self {
            number,
            seen,
            active: if rest.is_empty() { Some(seen) } else { unpack::<1>(rest).0[0].checked_sub(1) },
        }
    }
}

/// An entry that was delivered and not acknowledged. The stream may have lost it since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pending {
    pub(crate) id: StreamId,
    /// The number of its consumer.
    pub(crate) owner: u64,
    pub(crate) delivered: Millis,
    pub(crate) deliveries: u64,
}

impl Pending {
    fn of(row: Element<'_>) -> Self {
        let (([_, ms, seq], _), ([owner, delivered, deliveries], _)) = (unpack(row.name), unpack(row.value));
        Self { id: StreamId { ms, seq }, owner, delivered, deliveries }
    }

    fn value(self) -> Packed {
        pack(&[self.owner, self.delivered, self.deliveries], &[])
    }
}

/// Some pending entries of a group or of one consumer, by id.
#[derive(Clone)]
pub(crate) struct PendingList<'a> {
    stream: StreamRef<'a>,
    group: ConsumerGroup,
    is_of_consumer: bool,
    ranks: Range<usize>,
}

impl<'a> PendingList<'a> {
    pub(crate) fn len(&self) -> usize {
        self.ranks.len()
    }

    pub(crate) fn walk(self) -> impl Iterator<Item = Pending> + Clone + use<'a> {
        self.stream.0.index().walk(self.ranks.clone(), false).filter_map(move |row| {
            if !self.is_of_consumer {
                return Some(Pending::of(row));
            }
            let ([_, _, ms, seq], _) = unpack(row.name);
            self.stream.pending(self.group, StreamId { ms, seq })
        })
    }

    /// The last one, without a walk.
    pub(crate) fn last(self) -> Option<Pending> {
        let last = self.ranks.clone().next_back()?;
        Self { ranks: last..last + 1, ..self }.walk().next()
    }
}

impl<'a> StreamRef<'a> {
    /// The number of rows of its index.
    pub(crate) fn rows(self) -> usize {
        self.0.index().len()
    }

    fn row(self, name: &[u8]) -> Option<Element<'a>> {
        self.0.index().by_key(name).found()
    }

    /// The ranks of the rows of `count` tables.
    fn tables(self, first: u64, count: u64) -> Range<usize> {
        let rank = |table| self.0.index().by_key(&pack(&[table], &[])).rank;
        rank(first)..rank(first.saturating_add(count))
    }

    /// The rows of a table whose keys are names, and their number.
    fn named(self, table: u64) -> (usize, impl Iterator<Item = (&'a [u8], Element<'a>)> + Clone) {
        let ranks = self.tables(table, 1);
        (ranks.len(), self.0.index().walk(ranks, false).map(|row| (unpack::<1>(row.name).1, row)))
    }

    pub(crate) fn group(self, name: &[u8]) -> Option<ConsumerGroup> {
        self.row(&pack(&[GROUPS], name)).map(ConsumerGroup::of)
    }

    /// The number of its groups, and the groups by name.
    pub(crate) fn groups(self) -> (usize, impl Iterator<Item = (&'a [u8], ConsumerGroup)> + Clone) {
        let (len, rows) = self.named(GROUPS);
        (len, rows.map(|(name, row)| (name, ConsumerGroup::of(row))))
    }

    pub(crate) fn consumer(self, group: ConsumerGroup, name: &[u8]) -> Option<Consumer> {
        self.row(&pack(&[group.table(CONSUMERS)], name)).map(Consumer::of)
    }

    /// The number of a group's consumers, and the consumers by name.
    pub(crate) fn consumers(
        self,
        group: ConsumerGroup,
    ) -> (usize, impl Iterator<Item = (&'a [u8], Consumer)> + Clone) {
        let (len, rows) = self.named(group.table(CONSUMERS));
        (len, rows.map(|(name, row)| (name, Consumer::of(row))))
    }

    /// The name of the consumer with this number.
    pub(crate) fn name_of(self, group: ConsumerGroup, owner: u64) -> &'a [u8] {
        self.row(&pack(&[group.table(NAMES), owner], &[])).unwrap_or_default().value
    }

    /// The number of each consumer that has pending entries, and how many it has.
    pub(crate) fn owners(self, group: ConsumerGroup) -> impl Iterator<Item = (u64, usize)> + use<'a> {
        let mut ranks = self.tables(group.table(OWNED), 1);
        core::iter::from_fn(move || {
            let ([_, owner], _) = unpack(self.0.index().get(ranks.clone().next()?)?.name);
            let len = self.all_pending(group, Some(owner)).len();
            ranks.start += len.max(1);
            Some((owner, len))
        })
    }

    pub(crate) fn pending(self, group: ConsumerGroup, id: StreamId) -> Option<Pending> {
        self.row(&group.row(None, id)).map(Pending::of)
    }

    /// The pending entries of a group, or of the consumer with the number `owner`.
    pub(crate) fn all_pending(self, group: ConsumerGroup, owner: Option<u64>) -> PendingList<'a> {
        self.pending_within(group, owner, [StreamId::ZERO, StreamId::MAX])
    }

    /// Those of them from one id to another, both included.
    pub(crate) fn pending_within(
        self,
        group: ConsumerGroup,
        owner: Option<u64>,
        ids: [StreamId; 2],
    ) -> PendingList<'a> {
        let [start, end] = ids.map(|id| self.0.index().by_key(&group.row(owner, id)));
        PendingList {
            stream: self,
            group,
            is_of_consumer: owner.is_some(),
            ranks: start.rank..end.rank + end.len,
        }
    }
}

impl StreamMut<'_, '_> {
    fn next_number(&mut self) -> u64 {
        let head = self.view().head();
        let numbered = head.numbered.wrapping_add(1);
        self.set_head(Head { numbered, ..head });
        numbered
    }

    fn remove_row(&mut self, name: &[u8]) {
        self.0.patch(Part::Index, None, |all| Some(all.by_key(name)).filter(|it| it.len > 0));
    }

    /// Creates a group whose name is new, and the key if it is missing.
    pub(crate) fn create_group(&mut self, name: &[u8], last: StreamId, read: Option<i64>) {
        let number = self.next_number();
        self.update_group(name, ConsumerGroup { number, last, read });
    }

    pub(crate) fn update_group(&mut self, name: &[u8], ConsumerGroup { number, last, read }: ConsumerGroup) {
        let read = read.map_or(0, |read| (read as u64).wrapping_add(1));
        self.put(&pack(&[GROUPS], name), &pack(&[number, last.ms, last.seq, read], &[]));
    }

    pub(crate) fn remove_group(&mut self, name: &[u8], group: ConsumerGroup) {
        self.0.remove_ranks(Part::Index, self.view().tables(group.table(0), TABLES));
        self.remove_row(&pack(&[GROUPS], name));
    }

    /// Notes that a consumer gets an entry, or creates it with its event. Returns its number.
    pub(crate) fn see(&mut self, group: ConsumerGroup, name: &[u8], now: Millis) -> u64 {
        self.set_consumer(group, name, now, |_| Some(now))
    }

    /// The same for one that has asked, and may get nothing.
    pub(crate) fn hear(&mut self, group: ConsumerGroup, name: &[u8], now: Millis) -> u64 {
        self.set_consumer(group, name, now, |old| old)
    }

    pub(crate) fn set_consumer(
        &mut self,
        group: ConsumerGroup,
        name: &[u8],
        seen: Millis,
        active: impl FnOnce(Option<Millis>) -> Option<Millis>,
    ) -> u64 {
        let old = self.view().consumer(group, name);
        let active = active(old.and_then(|it| it.active));
        let number = match old {
            Some(consumer) if (consumer.seen, consumer.active) == (seen, active) => return consumer.number,
            Some(consumer) => consumer.number,
            None => {
                let number = self.next_number();
                self.put(&pack(&[group.table(NAMES), number], &[]), name);
                self.notify("xgroup-createconsumer");
                number
            }
        };
        let numbers = [number, seen, active.map_or(0, |at| at.wrapping_add(1))];
        self.put(
            &pack(&[group.table(CONSUMERS)], name),
            &pack(&numbers[..2 + usize::from(active != Some(seen))], &[]),
        );
        number
    }

    /// Removes a consumer with its pending entries. Takes time for each run of them in the group's list.
    pub(crate) fn remove_consumer(&mut self, group: ConsumerGroup, name: &[u8], owner: u64) {
        let owned = self.view().all_pending(group, Some(owner)).ranks;
        let mut rank = owned.start;
        // The group's list lies behind these rows, so they keep their ranks.
        while rank < owned.end {
            let index = self.view().0.index();
            let ([_, _, ms, seq], _) = unpack(index.get(rank).unwrap_or_default().name);
            let start = index.by_key(&group.row(None, StreamId { ms, seq })).rank;
            let rows = index.walk(start..start + (owned.end - rank), false);
            let run = rows.take_while(|row| Pending::of(*row).owner == owner).count();
            self.0.remove_ranks(Part::Index, start..start + run);
            rank += run.max(1);
        }
        self.0.remove_ranks(Part::Index, owned);
        self.remove_row(&pack(&[group.table(NAMES), owner], &[]));
        self.remove_row(&pack(&[group.table(CONSUMERS)], name));
    }

    /// Creates or replaces a pending entry.
    pub(crate) fn assign(&mut self, group: ConsumerGroup, new: Pending) {
        let old = self.exchange(group, new.id, Some(&new.value()));
        if old != Some(new.owner) {
            old.into_iter().for_each(|old| self.remove_row(&group.row(Some(old), new.id)));
            self.put(&group.row(Some(new.owner), new.id), &[]);
        }
    }

    /// Makes entries pending for the first time. The ids must ascend.
    pub(crate) fn deliver(&mut self, group: ConsumerGroup, owner: u64, ids: &[StreamId], now: Millis) {
        let pending = |id| Pending { id, owner, delivered: now, deliveries: 1 };
        // Some may be pending already if the group was set back.
        let is_run = |first, last| self.view().pending_within(group, None, [first, last]).len() == 0;
        let (first, value) = match *ids {
            [first, .., last] if is_run(first, last) => (first, pending(first).value()),
            _ => return ids.iter().for_each(|id| self.assign(group, pending(*id))),
        };
        for (owner, value) in [(None, &value[..]), (Some(owner), &[])] {
            self.0.rewrite(
                Part::Index,
                &mut |all| Some(all.by_key(&group.row(owner, first))),
                &mut |_, out| {
                    ids.iter()
                        .for_each(|id| Element { name: &group.row(owner, *id), value, score: 0.0 }.pack(out));
                    ids.len()
                },
            );
        }
    }

    /// Returns whether `id` was pending.
    pub(crate) fn acknowledge(&mut self, group: ConsumerGroup, id: StreamId) -> bool {
        self.exchange(group, id, None).map(|owner| self.remove_row(&group.row(Some(owner), id))).is_some()
    }

    /// Writes or removes the row of `id` in the group's list. Returns the owner that it had.
    fn exchange(&mut self, group: ConsumerGroup, id: StreamId, value: Option<&[u8]>) -> Option<u64> {
        let (name, mut owner) = (&group.row(None, id), None);
        self.0.patch(Part::Index, value.map(|value| Element { name, value, score: 0.0 }), |all| {
            let spot = all.by_key(name);
            owner = spot.found().map(|row| Pending::of(row).owner);
            (owner.is_some() || value.is_some()).then_some(spot)
        });
        owner
    }
}
