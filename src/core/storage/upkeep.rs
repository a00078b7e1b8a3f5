//! Maintenance of the data directory: creates spare segments, and removes files that are not needed
//! any more.

use smallvec::SmallVec;

use super::segments::Spare;
use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskResult, FileName};
use crate::raft::LogId;

/// One thing that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    /// Make a spare.
    Spare(Spare),
    /// Make a spare of the oldest segment. Its bytes stay: no record of it verifies under another number.
    Recycle { segment: u64, spare: Spare },
    /// Remove the oldest segment.
    Remove { segment: u64 },
    /// Keep the space of a snapshot for the next one.
    RecycleSnapshot(LogId),
}

impl Task {
    /// What to do. Each removal is synced before the next may begin: after a crash the oldest segments are gone without
    /// a gap.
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
            Self::RecycleSnapshot(last) => {
                let (from, to) = (FileName::snapshot(last), FileName::SpareSnapshot);
                SmallVec::from_iter([DiskOp::Rename { from, to }, sync])
            }
        }
    }
}

/// Makes a spare: its space is allocated and synced before it gets its name (`storage_rows` 12).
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

/// Job: a maintenance task from [`LogWriter::upkeep`](super::LogWriter::upkeep). Return it with
/// [`LogWriter::upkeep_done`](super::LogWriter::upkeep_done).
#[derive(Debug)]
pub struct Upkeep {
    task: Task,
    steps: Steps,
    finished: bool,
    /// What is to be removed after a failure.
    cleaning: Option<Steps>,
}

impl Upkeep {
    pub(super) fn new(task: Task) -> Self {
        Self { task, steps: task.steps().into_iter().collect(), finished: false, cleaning: None }
    }

    /// Whether it writes a whole segment of zeros.
    pub fn makes_spare(&self) -> bool {
        matches!(self.task, Task::Spare(_))
    }

    /// What was to be done, and how it went.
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
            // The log needs the space of the next snapshot more than that does.
            let files = [FileName::Temporary(spare.number), FileName::SpareSnapshot];
            self.cleaning = Some(files.map(|file| DiskOp::Remove { file }).into_iter().collect());
        }
        let next = match &mut self.cleaning {
            // Whether the remains could be removed changes nothing: recovery removes them too.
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
