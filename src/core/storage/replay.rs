//! Rebuilds the Raft log from its on-disk records. Records can append entries, overwrite entries and switch to
//! a snapshot. Replaying them in order yields the latest snapshot and the entries after it.

use alloc::collections::VecDeque;

use crate::raft::{Entries, Entry, LogIndex, SnapshotMeta, SnapshotSwitch};

/// The Raft log that results from the records replayed so far.
#[derive(Debug)]
pub(super) struct Replay {
    snapshot: Option<SnapshotMeta>,
    entries: VecDeque<Entry>,
    /// The total encoded size of `entries`, in bytes.
    bytes: usize,
    /// The first and the last index of the entries that have been [taken](Self::take_committed) out to save
    /// memory.
    taken: Option<(LogIndex, LogIndex)>,
    commit: LogIndex,
    /// The index that the next appended entry is expected to have.
    next: LogIndex,
    /// Whether any entries have been replayed yet. The first entries may start at any index, because older
    /// segments are removed once a snapshot covers them.
    begun: bool,
}

/// The error for a gap in the log: the entry `found` appears where the entry `expected` should be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) expected: LogIndex,
    pub(super) found: LogIndex,
}

impl Replay {
    /// Creates an empty log.
    pub(super) fn new() -> Self {
        Self {
            snapshot: None,
            entries: VecDeque::new(),
            bytes: 0,
            taken: None,
            commit: 0,
            next: 1,
            begun: false,
        }
    }

    /// Returns the index after the last entry of the log.
    pub(super) fn next_index(&self) -> LogIndex {
        self.next
    }

    /// Returns the latest snapshot that the replayed records have switched to.
    pub(super) fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }

    fn covered(&self) -> LogIndex {
        self.snapshot.as_ref().map_or(0, |s| s.id.last.index)
    }

    /// Returns the index just before the entries that are held in memory: the last entry that was taken out, or
    /// else the end of the snapshot.
    fn base(&self) -> LogIndex {
        self.skipped().unwrap_or(self.covered())
    }

    /// Returns the index of the last entry that `take_committed` has removed, or `None` if there is none or the
    /// snapshot covers it.
    pub(super) fn skipped(&self) -> Option<LogIndex> {
        self.taken.map(|(_, last)| last).filter(|last| *last > self.covered())
    }

    /// Removes and returns the oldest entry, if it is committed and the entries in memory exceed `kept` bytes.
    /// This is safe, because no later record can overwrite a committed entry.
    pub(super) fn take_committed(&mut self, kept: usize) -> Option<Entry> {
        let index = self.entries.front()?.id.index;
        let is_committed = index <= self.commit || planted!("restart-applies-what-is-not-committed");
        let entry = (is_committed && self.bytes > kept).then(|| self.entries.pop_front())??;
        self.bytes -= entry.packed_len();
        self.taken = Some((self.taken.map_or(index, |(first, _)| first), index));
        Some(entry)
    }

    fn remove(&mut self, range: impl core::ops::RangeBounds<usize>) {
        self.bytes -= self.entries.drain(range).map(|it| it.packed_len()).sum::<usize>();
    }

    /// Replays a record's switch to a new snapshot. Drops the entries that the snapshot covers, or all entries
    /// if the switch replaces the whole log (disk fault 13 in `storage_rows`).
    pub(super) fn switch(&mut self, switch: SnapshotSwitch) {
        let last = switch.snapshot.id.last.index;
        if switch.keeps_suffix || planted!("recovery-keeps-the-suffix") {
            let held = last.saturating_sub(u64::from(planted!("snapshot-covers-one-less")));
            let covered = self.entries.partition_point(|e| e.id.index <= held);
            self.remove(..covered);
        } else {
            self.remove(..);
        }
        self.commit = self.commit.max(last);
        self.snapshot = Some(switch.snapshot);
        if self.entries.is_empty() {
            self.next = self.base().saturating_add(1);
        }
    }

    /// Replays a record's entries. If the log already contains the index of the first entry, the log is
    /// truncated there first.
    pub(super) fn append(&mut self, entries: &Entries) -> Result<(), Gap> {
        let Some(first) = entries.first().map(|e| e.id.index) else { return Ok(()) };
        if first == 0 || (self.begun && first > self.next) {
            return Err(Gap { expected: self.next, found: first });
        }
        self.begun = true;
        let kept = self.entries.partition_point(|e| e.id.index < first);
        let is_cut = kept < self.entries.len();
        if is_cut && !planted!("recovery-keeps-what-was-cut") {
            self.remove(kept..);
        }
        let end = self.entries.back().map_or(self.base(), |e| e.id.index);
        self.entries.extend(
            entries.iter().filter(|e| e.id.index > end).inspect(|e| self.bytes += e.packed_len()).cloned(),
        );
        let after = first.saturating_add(entries.len() as u64);
        self.next = after.max(end.saturating_add(1));
        Ok(())
    }

    /// Advances the commit index to the value that a record has stored.
    pub(super) fn commit(&mut self, commit: LogIndex) {
        self.commit = self.commit.max(commit);
    }

    /// Returns the snapshot, the entries after it, and the commit index (capped at the last entry). Fails if
    /// entries are missing after the snapshot.
    pub(super) fn finish(self) -> Result<(Option<SnapshotMeta>, Entries, LogIndex), Gap> {
        let expected = self.covered().saturating_add(1);
        if let Some((found, _)) = self.taken.filter(|(first, _)| *first > expected) {
            return Err(Gap { expected, found });
        }
        let expected = self.base().saturating_add(1);
        match self.entries.front().map(|e| e.id.index) {
            Some(found) if found != expected => Err(Gap { expected, found }),
            None if self.next != expected => Err(Gap { expected, found: self.next }),
            Some(_) | None => {
                let commit = self.commit.min(self.next.saturating_sub(1));
                Ok((self.snapshot, self.entries.into_iter().collect(), commit))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Configuration, EntryKind, LogId, SnapshotId, Stamp};
    use bytes::Bytes;

    fn entries(term: u64, indexes: core::ops::RangeInclusive<u64>) -> Entries {
        let entry = |index| Entry {
            id: LogId::new(term, index),
            kind: EntryKind::NoOp,
            stamp: Stamp::default(),
            data: Bytes::new(),
        };
        indexes.map(entry).collect()
    }

    fn switch(index: u64, keeps_suffix: bool) -> SnapshotSwitch {
        let id = SnapshotId { last: LogId::new(1, index), checksum: 0 };
        let configuration = Configuration::default();
        let snapshot = SnapshotMeta { id, len: 0, stamp: Stamp::default(), configuration };
        SnapshotSwitch { snapshot, keeps_suffix }
    }

    fn indexes(replay: Replay) -> Result<Vec<(u64, u64)>, Gap> {
        replay.finish().map(|(_, e, _)| e.iter().map(|e| (e.id.index, e.id.term)).collect())
    }

    #[test]
    fn record_that_starts_at_an_existing_index_truncates_the_log() {
        let mut replay = Replay::new();
        replay.append(&entries(1, 1..=4)).unwrap();
        replay.append(&entries(2, 3..=3)).unwrap();
        assert_eq!(replay.next_index(), 4);
        assert_eq!(indexes(replay), Ok([(1, 1), (2, 1), (3, 2)].into()));
    }

    #[test]
    fn row_13_log_replay_drops_entries_covered_by_the_snapshot() {
        let mut replay = Replay::new();
        replay.append(&entries(1, 1..=5)).unwrap();
        replay.switch(switch(3, true));
        assert_eq!(replay.append(&entries(1, 7..=7)), Err(Gap { expected: 6, found: 7 }));
        assert_eq!(indexes(replay), Ok([(4, 1), (5, 1)].into()));

        let mut replay = Replay::new();
        replay.append(&entries(1, 1..=5)).unwrap();
        replay.switch(switch(9, false));
        replay.append(&entries(2, 10..=10)).unwrap();
        assert_eq!(indexes(replay), Ok([(10, 2)].into()));
    }

    #[test]
    fn row_13_log_gap_is_accepted_only_if_a_snapshot_covers_it() {
        let mut replay = Replay::new();
        replay.switch(switch(3, true));
        replay.append(&entries(1, 7..=9)).unwrap();
        replay.append(&entries(2, 5..=9)).unwrap();
        replay.switch(switch(6, true));
        assert_eq!(indexes(replay), Ok([(7, 2), (8, 2), (9, 2)].into()));

        let mut replay = Replay::new();
        replay.switch(switch(3, true));
        replay.append(&entries(1, 7..=9)).unwrap();
        assert_eq!(indexes(replay), Err(Gap { expected: 4, found: 7 }));
    }

    #[test]
    fn recovered_commit_index_is_clamped_between_the_snapshot_and_the_last_entry() {
        let mut replay = Replay::new();
        replay.append(&entries(1, 1..=5)).unwrap();
        replay.commit(9);
        assert_eq!(replay.finish().map(|r| r.2), Ok(5));
        let mut replay = Replay::new();
        replay.switch(switch(3, true));
        assert_eq!(replay.finish().map(|r| r.2), Ok(3));
    }
}
