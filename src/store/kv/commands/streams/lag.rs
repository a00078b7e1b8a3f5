//! Computes the `entries-read` and `lag` values of a consumer group: how many entries it has read, and how many
//! remain.
//!
//! Redis derives both values from counters, so deleting an entry can make them unknown. This module follows the
//! rules of Redis 7.0 below feature level 2, and those of Redis 7.4 from level 2 on.

use core::cmp::Ordering;

use crate::kv::store::{ConsumerGroup, Head, StreamId, StreamRef};

/// The IDs and counters of a stream from which a group's `entries-read` and `lag` are computed.
#[derive(Clone, Copy)]
pub(super) struct Counters {
    pub(super) head: Head,
    /// The ID of the stream's first entry, or 0-0 if the stream is empty.
    pub(super) first: StreamId,
    len: i64,
    is_old: bool,
}

impl Counters {
    pub(super) fn of(stream: StreamRef<'_>, is_old: bool) -> Self {
        let first = stream.first().map_or(StreamId::ZERO, |first| first.id());
        Self { head: stream.head(), first, len: stream.len() as i64, is_old }
    }

    /// Returns whether XDEL may have left a gap at or after `id`. Deletions before the stream's first remaining
    /// entry are not gaps.
    fn has_gap_from(self, id: StreamId) -> bool {
        self.len > 0 && self.head.max_deleted >= id.max(self.first)
    }

    /// Returns whether deleted entries may make a group's `entries-read` counter wrong when the group advances
    /// from the ID `last` to the ID `next`.
    fn may_skip(self, last: StreamId, next: StreamId) -> bool {
        match self.is_old {
            true => self.has_gap_from(next),
            false => self.head.max_deleted >= last && self.head.max_deleted != StreamId::ZERO,
        }
    }

    /// Returns how many entries were ever added up to and including `id`. Returns `None` if this cannot be
    /// derived from the stream's counters and its first and last IDs.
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

    /// Advances `group` to the next entry, whose ID is `id`, and updates the group's `entries-read` counter.
    pub(super) fn advance(self, group: &mut ConsumerGroup, id: StreamId) {
        let is_trimmed = !self.is_old && group.last < self.first;
        let counted = group
            .read
            .filter(|_| !is_trimmed && !self.may_skip(group.last, id))
            .map(|read| read.wrapping_add(1));
        (group.last, group.read) = (id, counted.or_else(|| self.added_until(id)));
    }

    /// Returns the number of entries that `group` has not read yet, or `None` if that number is unknown.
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
