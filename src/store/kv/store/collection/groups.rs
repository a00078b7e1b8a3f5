//! The consumer groups of a stream.
//!
//! Groups, consumers and pending entries are stored as rows in the stream's index, which is one sorted
//! sequence. The name of each row begins with a table number. The group with the number `n` owns the tables
//! `4n` to `4n + 3`:
//!
//! | table | key | value |
//! | --- | --- | --- |
//! | 1 | name of a group | its number `n`, last delivered id, entries read |
//! | 4n | name of a consumer | its number, when it was seen, and when it last got an entry if that differs |
//! | 4n + 1 | number of a consumer | its name |
//! | 4n + 2 | number of a consumer, pending id | |
//! | 4n + 3 | pending id | number of its consumer, time and count of deliveries |
//!
//! The rows of one group are therefore contiguous, and the group can be removed in logarithmic time. All times
//! are Unix times.

use core::ops::Range;

use super::editor::Part;
use super::element::Element;
use super::stream::{Head, Packed, StreamId, StreamMut, StreamRef, pack, unpack};
use crate::time::Millis;

const GROUPS: u64 = 1;

/// The offset of the first of the four tables that each consumer group has. The following constants are the
/// other offsets.
const CONSUMERS: u64 = 0;
const NAMES: u64 = 1;
const OWNED: u64 = 2;
const PENDING: u64 = 3;
const TABLES: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConsumerGroup {
    number: u64,
    /// The id of the last entry that was delivered to the group.
    pub(crate) last: StreamId,
    /// The group's `entries-read` counter, if it is known: the number of entries ever added to the stream, up
    /// to and including the last delivered entry.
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

    /// Returns the name of the index row for the pending entry `id`. The row is in the pending list of the
    /// consumer `owner`, or in the list of the whole group if `owner` is `None`.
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
    /// The Unix time at which the consumer last received an entry, or `None` if it never has.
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

/// A stream entry that was delivered to a consumer and not yet acknowledged. The entry itself may have been
/// deleted from the stream since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pending {
    pub(crate) id: StreamId,
    /// The number that identifies the consumer to which the entry was delivered.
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

/// A range of the pending entries of a group or of one consumer, ordered by id.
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

    /// Returns the pending entry with the highest id in the range, without iterating over the others.
    pub(crate) fn last(self) -> Option<Pending> {
        let last = self.ranks.clone().next_back()?;
        Self { ranks: last..last + 1, ..self }.walk().next()
    }
}

impl<'a> StreamRef<'a> {
    /// Returns the number of rows in the stream's index, which holds its metadata, groups, consumers and
    /// pending entries.
    pub(crate) fn rows(self) -> usize {
        self.0.index().len()
    }

    fn row(self, name: &[u8]) -> Option<Element<'a>> {
        self.0.index().by_key(name).found()
    }

    /// Returns the range of index positions that holds the rows of `count` consecutive tables, starting with
    /// the table `first`.
    fn tables(self, first: u64, count: u64) -> Range<usize> {
        let rank = |table| self.0.index().by_key(&pack(&[table], &[])).rank;
        rank(first)..rank(first.saturating_add(count))
    }

    /// Returns the number of rows in `table`, and an iterator over those rows with their names. The table must
    /// be keyed by group names or consumer names.
    fn named(self, table: u64) -> (usize, impl Iterator<Item = (&'a [u8], Element<'a>)> + Clone) {
        let ranks = self.tables(table, 1);
        (ranks.len(), self.0.index().walk(ranks, false).map(|row| (unpack::<1>(row.name).1, row)))
    }

    pub(crate) fn group(self, name: &[u8]) -> Option<ConsumerGroup> {
        self.row(&pack(&[GROUPS], name)).map(ConsumerGroup::of)
    }

    /// Returns the number of consumer groups, and an iterator over the groups in order of their names.
    pub(crate) fn groups(self) -> (usize, impl Iterator<Item = (&'a [u8], ConsumerGroup)> + Clone) {
        let (len, rows) = self.named(GROUPS);
        (len, rows.map(|(name, row)| (name, ConsumerGroup::of(row))))
    }

    pub(crate) fn consumer(self, group: ConsumerGroup, name: &[u8]) -> Option<Consumer> {
        self.row(&pack(&[group.table(CONSUMERS)], name)).map(Consumer::of)
    }

    /// Returns the number of consumers in `group`, and an iterator over the consumers in order of their names.
    pub(crate) fn consumers(
        self,
        group: ConsumerGroup,
    ) -> (usize, impl Iterator<Item = (&'a [u8], Consumer)> + Clone) {
        let (len, rows) = self.named(group.table(CONSUMERS));
        (len, rows.map(|(name, row)| (name, Consumer::of(row))))
    }

    /// Returns the name of the consumer with the number `owner`.
    pub(crate) fn name_of(self, group: ConsumerGroup, owner: u64) -> &'a [u8] {
        self.row(&pack(&[group.table(NAMES), owner], &[])).unwrap_or_default().value
    }

    /// Iterates over the consumers of `group` that have pending entries. Yields each consumer's number and its
    /// count of pending entries.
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

    /// Returns all pending entries of `group`, or only those of the consumer with the number `owner`.
    pub(crate) fn all_pending(self, group: ConsumerGroup, owner: Option<u64>) -> PendingList<'a> {
        self.pending_within(group, owner, [StreamId::ZERO, StreamId::MAX])
    }

    /// Returns the pending entries of `group` whose ids are in the inclusive range `ids`. With an `owner`,
    /// returns only the entries of that consumer.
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

    /// Creates a consumer group, and also the stream if its key is missing. No group called `name` may exist
    /// yet.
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

    /// Records that the consumer `name` receives an entry at `now`, which updates both its seen time and its
    /// active time. Creates the consumer if necessary, with a keyspace event. Returns the consumer's number.
    pub(crate) fn see(&mut self, group: ConsumerGroup, name: &[u8], now: Millis) -> u64 {
        self.set_consumer(group, name, now, |_| Some(now))
    }

    /// Records that the consumer `name` has asked for entries at `now`, which updates its seen time but not its
    /// active time. Creates the consumer if necessary. Returns the consumer's number.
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

    /// Removes a consumer and its pending entries. The cost grows with the number of contiguous runs that those
    /// entries form in the group's pending list.
    pub(crate) fn remove_consumer(&mut self, group: ConsumerGroup, name: &[u8], owner: u64) {
        let owned = self.view().all_pending(group, Some(owner)).ranks;
        let mut rank = owned.start;
        // Remove the entries from the group's pending list first. That list sorts after the consumer's own
        // rows, so the positions in `owned` stay valid.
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

    /// Creates or replaces a pending entry, and moves it to the list of its new owner if the owner has changed.
    pub(crate) fn assign(&mut self, group: ConsumerGroup, new: Pending) {
        let old = self.exchange(group, new.id, Some(&new.value()));
        if old != Some(new.owner) {
            old.into_iter().for_each(|old| self.remove_row(&group.row(Some(old), new.id)));
            self.put(&group.row(Some(new.owner), new.id), &[]);
        }
    }

    /// Adds the entries `ids` to the pending list of the consumer `owner`, with a delivery count of 1. The ids
    /// must be in ascending order.
    pub(crate) fn deliver(&mut self, group: ConsumerGroup, owner: u64, ids: &[StreamId], now: Millis) {
        let pending = |id| Pending { id, owner, delivered: now, deliveries: 1 };
        // Fast path: insert all ids at once if no id in their range is pending. Some may be pending already if
        // XGROUP SETID has moved the group backwards.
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

    /// Removes `id` from the pending entries of `group`. Returns whether it was pending.
    pub(crate) fn acknowledge(&mut self, group: ConsumerGroup, id: StreamId) -> bool {
        self.exchange(group, id, None).map(|owner| self.remove_row(&group.row(Some(owner), id))).is_some()
    }

    /// Writes the row of `id` in the group's pending list, or removes the row if `value` is `None`. Returns the
    /// consumer that owned the entry before, if any.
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
