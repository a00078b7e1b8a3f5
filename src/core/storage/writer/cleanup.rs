//! Decides which segments and snapshots can be removed or recycled, and when to preallocate spare segments.

use super::LogWriter;
use crate::raft::{LogId, LogIndex, SnapshotId, SnapshotMeta};
use crate::storage::segments::{Segment, Spare};
use crate::storage::upkeep::Task;
use crate::storage::{DiskError, FileName, Upkeep};

/// The number of spare (preallocated) segments that are kept ready.
const SPARES: usize = 2;
/// Obsolete segments are recycled until there are this number of spares, and removed after that. The limit is
/// higher if the log had more segments at the last snapshot (see `usual_segments`).
const MAX_SPARES: usize = 4;

impl LogWriter {
    /// Returns the next maintenance task, or `None` if nothing is due or a task is still running. Files that
    /// the durable snapshot has made obsolete are recycled or removed first, and then spare segments are
    /// created. Call this again after [`upkeep_done`](Self::upkeep_done).
    pub fn upkeep(&mut self) -> Option<Upkeep> {
        self.next_upkeep(true, |_| None)
    }

    /// Like `upkeep`, but if `recycles` is `false`, obsolete segments are removed instead of being reused as
    /// spares. `needed` returns the lowest index that is still wanted although the snapshot covers it.
    pub(crate) fn next_upkeep(
        &mut self,
        recycles: bool,
        needed: impl FnOnce(&Self) -> Option<LogIndex>,
    ) -> Option<Upkeep> {
        if self.upkeep_busy {
            return None;
        }
        let task = self.due(recycles, needed)?;
        if let Task::Recycle { segment, .. } | Task::Remove { segment } = task {
            self.stop_reading(segment);
            self.retiring = Some(segment);
        }
        self.upkeep_busy = true;
        Some(Upkeep::new(task))
    }

    /// Returns the encoded size in bytes of the entries from index `from` on that the durable snapshot covers.
    /// Returns `None` if a follower that needs these entries cannot have them any more.
    pub(crate) fn covered_bytes(&self, from: LogIndex) -> Option<u64> {
        // A follower may name the entry before the oldest, whose term the leader knows from a snapshot.
        let spans = &self.segments.spans;
        let covered = self.durable_snapshot.map_or(0, |it| it.index);
        (from.saturating_add(1) >= spans.first()?).then(|| spans.bytes_between(from, covered))
    }

    /// Returns the length of the latest snapshot in bytes, or 0 if there is none.
    pub(crate) fn snapshot_len(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |it| it.len)
    }

    /// Returns whether a restart might need a snapshot file: the log starts from a snapshot that is no
    /// checkpoint, or its last switch is not durable yet.
    pub(crate) fn needs_file(&self) -> bool {
        self.snapshot_len() > 0 || self.outstanding.iter().any(|it| it.switch.is_some())
    }

    fn due(&self, recycles: bool, needed: impl FnOnce(&Self) -> Option<LogIndex>) -> Option<Task> {
        let mut durable = self.durable_snapshot.map_or(0, |s| s.index);
        if planted!("removal-before-the-switch") {
            durable = self.snapshot.as_ref().map_or(0, |s| s.id.last.index);
        }
        if let Some(oldest) = self.segments.removable(durable, self.synced)
            && (self.has_damaged_segment() || needed(self).is_none_or(|index| oldest.last_index < index))
        {
            return Some(self.retire(oldest, recycles));
        }
        let pinned = |file: &LogId| self.pins.iter().any(|pin| pin.last == *file);
        // A checkpoint needs no file, not even one at its own position. Nor is a file kept for the next snapshot,
        // which may never come.
        let is_covered = |file: &LogId| file.index < durable || (file.index == durable && !self.needs_file());
        let superfluous = |file: &&LogId| is_covered(file) && !pinned(file);
        if let Some(&file) = self.files.iter().find(superfluous) {
            let is_useless = self.damaged.contains(&FileName::snapshot(file))
                || self.snapshot.as_ref().is_some_and(SnapshotMeta::is_checkpoint);
            return Some(if is_useless { Task::RemoveSnapshot(file) } else { Task::RecycleSnapshot(file) });
        }
        let spare = Spare { number: self.next_spare, len: self.spare_len() };
        (self.long_enough_spares() < SPARES).then_some(Task::Spare(spare))
    }

    /// Returns the length of a new spare. Spares are short until the log has filled a quarter of its first segment. The
    /// short files then last while the first spares of full length are made.
    ///
    /// In a log that grows slowly, a spare has about half the length of all segments, and no less than the current segment.
    fn spare_len(&self) -> u64 {
        let short = self.first_segment_len;
        if self.grows_slowly {
            let total =
                self.segments.iter().map(|it| it.len).sum::<u64>().min(self.segment_len.saturating_mul(2));
            let current = self.segments.current().filter(|it| it.allocated).map_or(0, |it| it.len);
            return (total.next_power_of_two() / 2).max(current).clamp(short, self.segment_len);
        }
        let is_young = self.segments.count() == 1
            && self.segments.current().is_some_and(|it| it.len <= short && it.used < short / 4);
        if is_young { short } else { self.segment_len }
    }

    pub(super) fn long_enough_spares(&self) -> usize {
        let len = self.spare_len();
        self.spares.iter().filter(|it| it.len >= len).count()
    }

    /// Returns the task that turns the obsolete segment `oldest` into a spare, or removes it.
    fn retire(&self, oldest: Segment, recycles: bool) -> Task {
        let is_damaged = self.damaged.contains(&FileName::Segment(oldest.number));
        let is_fit = (oldest.allocated && oldest.len == self.segment_len && !is_damaged)
            || (is_damaged && planted!("damaged-segment-is-recycled"));
        if recycles && is_fit && self.spares.len() < self.usual_segments.max(MAX_SPARES) {
            Task::Recycle {
                segment: oldest.number,
                spare: Spare { number: self.next_spare, len: oldest.len },
            }
        } else {
            Task::Remove { segment: oldest.number }
        }
    }

    /// Records the result of a finished maintenance task, and returns its error, if any. If the disk is
    /// [full](DiskError::is_full), the caller should keep running and ask for the next task later, for example
    /// after a second. Any other error means that the disk has failed.
    pub fn upkeep_done(&mut self, upkeep: Upkeep) -> Option<DiskError> {
        (self.upkeep_busy, self.retiring) = (false, None);
        let (task, outcome) = upkeep.take();
        if matches!(task, Task::Spare(_)) {
            self.starved = outcome.as_ref().is_err_and(DiskError::is_full);
        }
        if let Err(error) = outcome {
            return Some(error);
        }
        match task {
            Task::Spare(spare) => self.add_spare(spare),
            Task::Recycle { segment, spare } => {
                self.forget_segment(segment);
                self.add_spare(spare);
            }
            Task::Remove { segment } => self.forget_segment(segment),
            Task::RecycleSnapshot(file) | Task::RemoveSnapshot(file) => {
                self.files.retain(|it| *it != file);
                self.damaged.retain(|it| *it != FileName::snapshot(file));
            }
        }
        None
    }

    fn forget_segment(&mut self, number: u64) {
        self.segments.remove(number);
        self.damaged.retain(|it| *it != FileName::Segment(number));
    }

    /// Registers the file of a snapshot that was saved or received, so that it is cleaned up once the log has
    /// switched to a later snapshot. The log may never refer to this snapshot at all, if a snapshot from the
    /// leader arrives first.
    pub fn keep_track(&mut self, snapshot: SnapshotId) {
        if !self.files.contains(&snapshot.last) {
            self.files.push(snapshot.last);
        }
    }

    /// Protects the file of `snapshot` from removal until `unpin` has been called once for each call of `pin`.
    pub fn pin(&mut self, snapshot: SnapshotId) {
        self.pins.push(snapshot);
    }

    /// Undoes one call of `pin` for `snapshot`.
    pub fn unpin(&mut self, snapshot: SnapshotId) {
        if let Some(at) = self.pins.iter().position(|pin| *pin == snapshot) {
            self.pins.swap_remove(at);
        }
    }
}
