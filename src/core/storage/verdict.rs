//! Stores a verdict: an empty file whose name says why the directory must not be served any more.

use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskResult, FileName};

impl FileName {
    /// Returns whether this file keeps a node from starting in its directory.
    pub(crate) const fn is_verdict(self) -> bool {
        matches!(self, Self::Diverged { .. } | Self::Claimed { .. })
    }
}

/// A disk job that creates the file of a verdict durably.
#[derive(Debug)]
pub(crate) struct StoreVerdict(Steps);

impl StoreVerdict {
    pub(crate) fn new(file: FileName) -> Self {
        Self([DiskOp::Create { file }, DiskOp::Sync { file }, DiskOp::SyncDirectory].into_iter().collect())
    }

    /// Returns whether the job succeeded. Call this after the job has finished.
    pub(crate) fn take(self) -> Result<(), DiskError> {
        self.0.outcome()
    }
}

impl DiskJob for StoreVerdict {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.0.next(last)
    }
}
