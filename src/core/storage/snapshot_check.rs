//! Verifies a snapshot file without keeping its state.

use core::fmt;

use super::{DiskJob, DiskOp, DiskResult, FileName, Identity, LoadError, LoadSnapshot};
use crate::raft::SnapshotMeta;
use crate::replica::{RestoreError, Restorer};

/// Job: reads the file of a snapshot that this node has saved or installed, and verifies its
/// length, its header and its checksums. It writes nothing.
pub struct CheckSnapshot(LoadSnapshot<Nothing>);

impl fmt::Debug for CheckSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CheckSnapshot").field(&self.0).finish()
    }
}

impl CheckSnapshot {
    /// Verifies the file of `snapshot` in the directory of `identity`.
    pub fn new(identity: &Identity, snapshot: SnapshotMeta) -> Self {
        let file = FileName::snapshot(snapshot.id.last);
        Self(LoadSnapshot::new(identity, snapshot, file, Nothing))
    }

    /// When the job is done, returns `Ok` if the file is intact.
    pub fn take(self) -> Result<(), LoadError> {
        self.0.take()
    }
}

impl DiskJob for CheckSnapshot {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.0.next(last)
    }
}

/// Takes any state's bytes, and makes nothing of them.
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
