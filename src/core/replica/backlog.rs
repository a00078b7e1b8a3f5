//! The queue of entries that are committed but not yet applied.
//!
//! The Raft core hands out all committed entries at once, and even a few short entries can take long to apply.
//! A step therefore applies only as many as its work budget allows. The rest wait here, and later steps apply
//! them in log order.

use alloc::collections::VecDeque;

use crate::raft::{Entries, Entry, LogIndex};
use crate::time::Micros;

/// The nanoseconds of a slice whose driver steps again at once.
const SHORT_SLICE: u64 = 100_000;

/// The time for which one step of an embedded follower applies entries. The default is no limit.
///
/// Nothing leaves a node during a step, so with short slices a follower acknowledges new entries sooner. But it may share its
/// thread with busy tasks, and would then fall behind. So a slice lasts at least as long as the node has waited for it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Slice(Option<u64>);

impl Slice {
    /// Returns the slice of a step that begins `elapsed` after the last step, which has applied entries for `spent` nanoseconds.
    pub(super) fn after(elapsed: Micros, spent: u64, has_left_entries: bool) -> Self {
        planted!("slice-ignores-the-wait" => return Self(Some(SHORT_SLICE)));
        let waited = if has_left_entries { elapsed.saturating_mul(1_000).saturating_sub(spent) } else { 0 };
        Self(Some(SHORT_SLICE.max(waited)))
    }

    #[inline]
    pub(super) fn nanos(self) -> u64 {
        self.0.unwrap_or(u64::MAX)
    }
}

/// The committed entries that are not yet applied, in log order. They are stored in *runs*: the batches in
/// which the Raft core handed them out.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    runs: VecDeque<Entries>,
    /// The number of entries already taken from the first run. Always less than that run's length.
    taken: usize,
    /// The total number of waiting entries.
    len: usize,
    /// The value of `len` at the end of the previous step. At startup, the number of committed entries on disk.
    last_len: usize,
    /// Whether applying is deferred until the next `Event::Wake`, so that a follower can store new entries
    /// first.
    pub(super) is_postponed: bool,
    pub(super) slice: Slice,
}

impl Backlog {
    /// Creates an empty backlog at startup. Up to `committed` entries are about to be replayed from disk, and
    /// `has_outgrown` does not count them as falling behind.
    pub(super) fn of_recovered(committed: u64) -> Self {
        Self { last_len: usize::try_from(committed).unwrap_or(usize::MAX), ..Self::default() }
    }

    /// Returns whether the node is falling behind: more than `wanted` entries are waiting, and the backlog has
    /// grown since the previous step.
    pub(super) fn has_outgrown(&self, wanted: usize) -> bool {
        self.len > wanted.max(self.last_len)
    }

    /// Records the backlog's length at the end of a step, for `has_outgrown`.
    pub(super) fn end_step(&mut self) {
        self.last_len = self.len;
    }

    /// Returns the number of entries that wait to be applied.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Appends a batch of newly committed entries.
    pub(super) fn push(&mut self, entries: Entries) {
        if !entries.is_empty() {
            self.len += entries.len();
            self.runs.push_back(entries);
        }
    }

    /// Returns the run that contains the next entry to apply, and that entry's position in the run.
    pub(super) fn first_run(&self) -> Option<(Entries, usize)> {
        self.runs.front().map(|run| (run.clone(), self.taken))
    }

    /// Returns the waiting entries in log order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.runs.iter().flat_map(|run| run.iter()).skip(self.taken)
    }

    /// Removes the oldest `count` entries from the backlog, which must all be in its first run.
    pub(super) fn take(&mut self, count: usize) {
        let Some(run) = self.runs.front() else { return };
        self.taken += count;
        self.len -= count;
        if self.taken == run.len() {
            self.runs.pop_front();
            self.taken = 0;
        }
    }

    /// Drops the entries up to `index`, because a snapshot has replaced them. Returns `false`, and drops nothing,
    /// if the entry at `index` has not arrived yet.
    pub(super) fn skip_through(&mut self, index: LogIndex) -> bool {
        if self.runs.back().and_then(Entries::last_id).is_none_or(|last| last.index < index) {
            return false;
        }
        while self.runs.front().and_then(|run| run.get(self.taken)).is_some_and(|it| it.id.index <= index) {
            self.take(1);
        }
        true
    }

    /// Drops the entries from `index` on, because the leader has taken them back.
    pub(super) fn truncate(&mut self, index: LogIndex) {
        let kept = self.iter().take_while(|it| it.id.index < index).cloned().collect();
        self.clear();
        self.push(kept);
    }

    /// Drops all entries, because a newer snapshot has replaced them.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::entries;

    #[test]
    fn slice_is_short_unless_entries_have_waited_for_the_step() {
        let slices = [(110, true), (5_100, true), (5_100, false)]
            .map(|(elapsed, has_left)| Slice::after(elapsed, 100_000, has_left));
        assert_eq!(slices.map(Slice::nanos), [SHORT_SLICE, 5_000_000, SHORT_SLICE]);
    }

    #[test]
    fn backlog_skips_to_a_snapshot_only_once_it_has_the_last_entry_of_that_snapshot() {
        for (index, is_skipped, left) in [(7, false, &[3, 4, 5, 6][..]), (6, true, &[]), (5, true, &[6])] {
            let mut backlog = Backlog::default();
            [entries(3, &[1, 1]), Entries::empty(), entries(5, &[1, 1])]
                .into_iter()
                .for_each(|it| backlog.push(it));
            assert_eq!((backlog.skip_through(index), backlog.len()), (is_skipped, left.len()));
            assert_eq!(Vec::from_iter(backlog.iter().map(|it| it.id.index)), left);
        }
    }
}
