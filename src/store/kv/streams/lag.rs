//! How many entries a group has read, and how many it has not. Redis derives both from counters, so a removed
//! entry can make them unknown. These are its rules: those of 7.0 below level 2, and of 7.4 from there on.

use core::cmp::Ordering;

use crate::kv::store::{ConsumerGroup, Head, StreamId, StreamRef};

/// The numbers of a stream that the rules depend on.
#[derive(Clone, Copy)]
pub(super) struct Counters {
    pub(super) head: Head,
    /// 0-0 in an empty stream.
    pub(super) first: StreamId,
    len: i64,
    is_old: bool,
}

impl Counters {
    pub(super) fn of(stream: StreamRef<'_>, is_old: bool) -> Self {
        let first = stream.first().map_or(StreamId::ZERO, |first| first.id());
        Self { head: stream.head(), first, len: stream.len() as i64, is_old }
    }

    /// Whether XDEL may have removed an entry from `id` on, behind the first one that is left.
    fn has_gap_from(self, id: StreamId) -> bool {
        self.len > 0 && self.head.max_deleted >= id.max(self.first)
    }

    /// Whether the count of a group at `last` may miss removed entries before the one with the id `next`.
    fn may_skip(self, last: StreamId, next: StreamId) -> bool {
        match self.is_old {
            true => self.has_gap_from(next),
            false => self.head.max_deleted >= last && self.head.max_deleted != StreamId::ZERO,
        }
    }

    /// How many entries were added up to `id`, if that follows from the ends of the stream.
    fn added_until(self, id: StreamId) -> Option<i64> {
        let added = self.head.added as i64;
        match (id.cmp(&self.head.last), id.cmp(&self.first)) {
            _ if added == 0 => Some(0),
            (Ordering::Greater, _) => None,
            _ if self.len == 0 => Some(added),
            _ if !self.is_old && id != StreamId::ZERO && id < self.head.max_deleted => None,
            (Ordering::Equal, _) => Some(added),
            _ if self.has_gap_from(StreamId::ZERO) => None,
            (_, Ordering::Less) => Some(added.wrapping_sub(self.len)),
            (_, Ordering::Equal) => Some(added.wrapping_sub(self.len - 1)),
            (_, Ordering::Greater) => None,
        }
    }

    /// Moves a group to the next entry, which has this id.
    pub(super) fn advance(self, group: &mut ConsumerGroup, id: StreamId) {
        let is_trimmed = !self.is_old && group.last < self.first;
        let counted = group
            .read
            .filter(|_| !is_trimmed && !self.may_skip(group.last, id))
            .map(|read| read.wrapping_add(1));
        (group.last, group.read) = (id, counted.or_else(|| self.added_until(id)));
    }

    /// How many entries a group has not read, if that is known.
    pub(super) fn lag(self, group: ConsumerGroup) -> Option<i64> {
        if !self.is_old && (self.len == 0 || group.last.max(self.head.max_deleted) < self.first) {
            return Some(self.len);
        }
        let counted = group.read.filter(|_| self.head.added > 0 && !self.may_skip(group.last, group.last));
        counted
            .or_else(|| self.added_until(group.last))
            .map(|read| (self.head.added as i64).wrapping_sub(read))
    }
}
