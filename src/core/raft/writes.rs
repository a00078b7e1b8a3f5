//! Tracks the disk writes in progress, and the last log index that is durable.
//!
//! A completion is matched to its write by id, never by term and index, because the same position can be
//! written again after a truncation. For example (trap 13), write 1 contains entry 7 of term 2. A new leader
//! replaces it with entry 7 of term 3, in write 2. When write 1 completes, the current entry 7 is not durable
//! yet. A truncation therefore lowers the index that earlier writes confirm.

use alloc::collections::VecDeque;

use super::{LogIndex, PersistId};
use crate::time::Micros;

/// A disk write that has been issued but has not completed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) id: PersistId,
    /// The index up to which the log is durable once this write completes.
    pub(super) last: LogIndex,
    pub(super) bytes: usize,
    /// When the write was issued.
    pub(super) since: Micros,
}

/// The disk writes that this node has issued since it started, and their progress.
#[derive(Debug, Clone)]
pub(super) struct Writes {
    issued: PersistId,
    done: PersistId,
    submitted: LogIndex,
    persisted: LogIndex,
    pub(super) under_way: VecDeque<Write>,
    bytes: usize,
    /// The time at which the last write completed.
    done_at: Micros,
    /// How long the disk was busy with each of the last two writes.
    durations: [Micros; 2],
}

impl Writes {
    /// Creates the tracker for a disk whose log is durable up to index `last`.
    pub(super) fn new(last: LogIndex) -> Self {
        Self {
            issued: 0,
            done: 0,
            submitted: last,
            persisted: last,
            under_way: VecDeque::new(),
            bytes: 0,
            done_at: 0,
            durations: [0; 2],
        }
    }

    /// Returns the id of the most recently issued write.
    pub(super) fn issued(&self) -> PersistId {
        self.issued
    }

    /// Returns the id of the last completed write. All earlier writes are durable too.
    pub(super) fn done(&self) -> PersistId {
        self.done
    }

    /// Returns the last log index that has been included in a write, whether or not that write has completed.
    pub(super) fn submitted(&self) -> LogIndex {
        self.submitted
    }

    /// Returns the last index of the current log that is durable.
    pub(super) fn persisted(&self) -> LogIndex {
        self.persisted
    }

    /// Returns the encoded size, in bytes, of the entries in writes that have not completed.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the time at which the oldest unfinished write was issued.
    pub(super) fn oldest_since(&self) -> Option<Micros> {
        self.under_way.front().map(|write| write.since)
    }

    /// Returns the usual time of one write with its fsync. A single stall does not count.
    pub(super) fn usual_duration(&self) -> Micros {
        self.durations[0].min(self.durations[1])
    }

    /// Measures the write that completes at `now`. The time for which it waited behind an earlier write does not count.
    pub(super) fn time_completion(&mut self, now: Micros) {
        if let Some(since) = self.oldest_since().filter(|_| now > self.done_at) {
            self.durations = [now.saturating_sub(since.max(self.done_at)), self.durations[0]];
            self.done_at = now;
        }
    }

    /// Registers a new write, and returns its id. The write contains `bytes` bytes of entries, and makes the
    /// log on disk end at index `last`.
    pub(super) fn issue(&mut self, last: LogIndex, bytes: usize, since: Micros) -> PersistId {
        self.issued += 1;
        self.submitted = last;
        self.bytes += bytes;
        self.under_way.push_back(Write { id: self.issued, last, bytes, since });
        self.issued
    }

    /// Records that the entries after `index` were truncated or replaced. Neither completed nor pending writes
    /// count as durable beyond `index` from now on.
    pub(super) fn clamp(&mut self, index: LogIndex) {
        self.submitted = self.submitted.min(index);
        self.persisted = self.persisted.min(index);
        planted!("overtaken-write-counts" => return);
        for write in &mut self.under_way {
            write.last = write.last.min(index);
        }
    }

    /// Records that a snapshot at `index` has replaced the whole log. Until the write with the snapshot record
    /// completes, only entries up to `committed` count as durable, because later entries on disk may conflict
    /// with the snapshot.
    pub(super) fn replace(&mut self, index: LogIndex, committed: LogIndex) {
        self.clamp(committed);
        self.submitted = index;
    }

    /// Marks all writes up to `id` as durable. Returns false if `id` was never issued.
    pub(super) fn complete(&mut self, id: PersistId) -> bool {
        if id > self.issued {
            return false;
        }
        self.done = self.done.max(id);
        while let Some(write) = self.under_way.front().copied().filter(|w| w.id <= id) {
            self.persisted = self.persisted.max(write.last);
            self.bytes -= write.bytes;
            self.under_way.pop_front();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_completions_are_cumulative_and_duplicates_are_ignored() {
        let mut writes = Writes::new(3);
        assert_eq!([writes.issue(4, 10, 0), writes.issue(6, 20, 0), writes.issue(6, 0, 0)], [1, 2, 3]);
        assert!(writes.complete(2) && writes.complete(1) && writes.complete(0));
        assert_eq!((writes.persisted(), writes.done(), writes.bytes()), (6, 2, 0));
        assert!(!writes.complete(4));
    }

    #[test]
    fn usual_duration_counts_neither_the_queue_nor_a_single_stall() {
        let mut writes = Writes::new(0);
        let ids = [0, 10, 20].map(|since| writes.issue(0, 0, since));
        for (id, now, usual) in [(ids[0], 2_000, 0), (ids[1], 4_000, 2_000), (ids[2], 90_000, 2_000)] {
            writes.time_completion(now);
            writes.complete(id);
            assert_eq!(writes.usual_duration(), usual);
        }
    }

    #[test]
    fn trap_13_old_disk_write_does_not_mark_replacement_entries_durable() {
        let mut writes = Writes::new(5);
        let old = writes.issue(9, 1, 0);
        writes.clamp(6);
        let new = writes.issue(9, 1, 0);
        writes.complete(old);
        assert_eq!(writes.persisted(), 6);
        writes.complete(new);
        assert_eq!(writes.persisted(), 9);
    }

    #[test]
    fn trap_13_truncation_lowers_the_durable_index() {
        let mut writes = Writes::new(5);
        writes.clamp(3);
        assert_eq!((writes.persisted(), writes.submitted()), (3, 3));
    }

    #[test]
    fn installed_snapshot_counts_as_durable_only_after_its_write_completes() {
        let mut writes = Writes::new(5);
        let old = writes.issue(9, 1, 0);
        writes.replace(100, 4);
        assert_eq!(writes.submitted(), 100);
        writes.complete(old);
        assert_eq!(writes.persisted(), 4);
        let switch = writes.issue(100, 0, 0);
        writes.complete(switch);
        assert_eq!(writes.persisted(), 100);
    }
}
