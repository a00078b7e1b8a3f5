//! Background maintenance of the data directory: preallocates spare segments, and removes or recycles files
//! that are not needed any more.

use smallvec::SmallVec;

use super::segments::Spare;
use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskResult, FileName};
use crate::raft::LogId;

/// A maintenance task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    /// Create and preallocate a new spare segment.
    Spare(Spare),
    /// Rename the oldest segment to a spare. The file need not be zeroed, because its old records fail their
    /// checksums under a new segment number.
    Recycle { segment: u64, spare: Spare },
    /// Remove the oldest segment.
    Remove { segment: u64 },
    /// Rename an obsolete snapshot to `spare-snapshot`, so that the next snapshot can reuse its disk space.
    RecycleSnapshot(LogId),
    /// Remove an obsolete snapshot whose file is damaged.
    RemoveSnapshot(LogId),
}

impl Task {
    /// Returns the disk operations of this task. Each task ends with an fsync of the directory, so segments
    /// disappear strictly oldest first, and a crash cannot leave a gap in the log.
    fn steps(self) -> SmallVec<[DiskOp; 5]> {
        let sync = DiskOp::SyncDirectory;
        match self {
            Self::Spare(spare) => new_spare(spare),
            Self::Recycle { segment, spare } => {
                let (from, to) = (FileName::Segment(segment), FileName::Spare(spare.number));
                SmallVec::from_iter([DiskOp::Rename { from, to }, sync])
            }
            Self::Remove { segment } => {
                SmallVec::from_iter([DiskOp::Remove { file: FileName::Segment(segment) }, sync])
            }
            // Rename the file first, so that a driver which keeps a history of old snapshots does not take it.
            Self::RemoveSnapshot(last) => {
                let to = FileName::Incoming { index: last.index, term: last.term };
                SmallVec::from_iter([
                    DiskOp::Recycle { from: FileName::snapshot(last), to },
                    DiskOp::Remove { file: to },
                    sync,
                ])
            }
            Self::RecycleSnapshot(last) => {
                let (from, to) = (FileName::snapshot(last), FileName::SpareSnapshot);
                SmallVec::from_iter([DiskOp::Rename { from, to }, sync])
            }
        }
    }
}

/// Returns the operations that create a spare segment. The file is zeroed and fsynced under a temporary name
/// before it is renamed, so a crash cannot leave an incomplete spare (disk fault 12 in `storage_rows`).
pub(super) fn new_spare(spare: Spare) -> SmallVec<[DiskOp; 5]> {
    let file = FileName::Temporary(spare.number);
    SmallVec::from_buf([
        DiskOp::Create { file },
        DiskOp::Zero { file, offset: 0, len: spare.len },
        DiskOp::Sync { file },
        DiskOp::Rename { from: file, to: FileName::Spare(spare.number) },
        DiskOp::SyncDirectory,
    ])
}

/// A disk job that performs a maintenance task from [`LogWriter::upkeep`](super::LogWriter::upkeep). Pass the
/// finished job to [`LogWriter::upkeep_done`](super::LogWriter::upkeep_done).
#[derive(Debug)]
pub struct Upkeep {
    task: Task,
    steps: Steps,
    finished: bool,
    /// The cleanup operations, which are set once the creation of a spare segment has failed.
    cleaning: Option<Steps>,
}

impl Upkeep {
    pub(super) fn new(task: Task) -> Self {
        Self { task, steps: task.steps().into_iter().collect(), finished: false, cleaning: None }
    }

    /// Returns whether this job creates a new spare segment, which means writing a whole segment of zeros.
    pub fn makes_spare(&self) -> bool {
        matches!(self.task, Task::Spare(_))
    }

    /// Returns the task and its result. A job that has not finished counts as failed.
    pub(super) fn take(self) -> (Task, Result<(), DiskError>) {
        let outcome = self.steps.outcome();
        let unfinished = Err(DiskError::Io(None, 0));
        (self.task, if self.finished { outcome } else { outcome.and(unfinished) })
    }
}

impl DiskJob for Upkeep {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        let failed = self.cleaning.is_none() && matches!(last, Some(Err(_)));
        if let (true, Task::Spare(spare)) = (failed, self.task) {
            // Remove the incomplete spare, and also the file that is reserved for the next snapshot, because
            // the log needs the disk space more urgently.
            let files = [FileName::Temporary(spare.number), FileName::SpareSnapshot];
            self.cleaning = Some(files.map(|file| DiskOp::Remove { file }).into_iter().collect());
        }
        let next = match &mut self.cleaning {
            // Record the original error, and then start the cleanup. Errors during the cleanup are ignored,
            // because recovery also removes temporary files.
            Some(cleaning) if failed => {
                self.steps.next(last);
                cleaning.next(None)
            }
            Some(cleaning) => cleaning.next(last),
            None => self.steps.next(last),
        };
        self.finished = next.is_none();
        next
    }
}
