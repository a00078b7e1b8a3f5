//! Verifies a snapshot file without keeping its state.

use core::fmt;

use super::{DiskJob, DiskOp, DiskResult, FileName, Identity, LoadError, LoadSnapshot};
use crate::raft::SnapshotMeta;
use crate::replica::{RestoreError, Restorer};

/// A disk job that verifies the length, the header and the checksums of a snapshot file that this node has
/// saved or installed. A job from [`new`](Self::new) writes nothing.
pub struct CheckSnapshot(LoadSnapshot<Nothing>);

impl fmt::Debug for CheckSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CheckSnapshot").field(&self.0).finish()
    }
}

impl CheckSnapshot {
    /// Creates a job that verifies the file of `snapshot` in the directory of `identity`.
    pub fn new(identity: &Identity, snapshot: SnapshotMeta) -> Self {
        let file = FileName::snapshot(snapshot.id.last);
        Self(LoadSnapshot::new(identity, snapshot, file, Nothing))
    }

    /// Creates a job that verifies the file of `snapshot` after it was received from a leader, and makes it
    /// durable under its final name. A damaged file is removed.
    pub(crate) fn received(identity: &Identity, snapshot: SnapshotMeta) -> Self {
        let file = FileName::Incoming { index: snapshot.id.last.index, term: snapshot.id.last.term };
        Self(LoadSnapshot::new(identity, snapshot, file, Nothing))
    }

    /// Returns the fault that the finished job has found, if any.
    pub(super) fn error(&self) -> Option<&LoadError> {
        self.0.error()
    }

    /// Returns `Ok` if the file is intact. Call this after the job has finished.
    pub fn take(self) -> Result<(), LoadError> {
        self.0.take()
    }
}

impl DiskJob for CheckSnapshot {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.0.next(last)
    }
}

/// A `Restorer` that discards all bytes, so that the file is verified without building its state.
struct Nothing;

impl Restorer for Nothing {
    type State = ();

    fn push(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn finish(self) -> Result<(), RestoreError> {
        Ok(())
    }
}
