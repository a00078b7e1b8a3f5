//! Verifies a snapshot file without keeping its state.
//!
//! A leader may send a damaged snapshot to a follower before a scrub has found the damage. When a follower
//! cannot use a snapshot, the leader checks its own file. If the file is damaged, the leader saves a new one.
//! If it is sound, the fault is the follower's: its disk is full, or its build cannot read the snapshot. The
//! leader then names the follower in its log, and sends the snapshot again after 1, 2, 4 and up to 1,024
//! election timeouts.
//!
//! If no entry was applied since the damaged snapshot, the new one gets the same file name. A state machine may
//! write the same state as different bytes each time, for example by iterating over a hash map. A crash within
//! a few milliseconds of the replacement can then leave a file that does not match what the log says of it. The
//! next start refuses the directory, as it would have with the damaged file. The key-value store always writes
//! the same bytes.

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
