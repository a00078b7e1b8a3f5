//! Prevents older builds from opening a data directory after the cluster version has been upgraded.
//!
//! As long as the upgrade entry is in the log, release 0.1.0 refuses the log. Before a snapshot replaces that
//! part of the log, the identity file is rewritten with a newer format version. Release 0.1.0 refuses that
//! version with a clear error, and changes nothing. The identity must not be rewritten earlier: an uncommitted
//! upgrade entry can be truncated, and the older build must then be able to start again.

use super::identity::{IDENTITY_LEN, RAISED, Stored};
use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};
use alloc::vec::Vec;

/// A disk job that rewrites the identity file with the newer format version, unless the file already has that
/// version.
#[derive(Debug, Default)]
pub struct RaiseIdentity {
    asked: bool,
    steps: Steps,
    error: Option<DiskError>,
}

impl RaiseIdentity {
    /// Creates a job that upgrades the identity file of the directory in which it runs.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns whether the job succeeded. Call this after the job has finished.
    ///
    /// # Errors
    ///
    /// The disk failed, or the identity is unreadable.
    pub fn take(self) -> Result<(), DiskError> {
        self.error.map_or_else(|| self.steps.outcome(), Err)
    }

    fn plan(&mut self, reply: DiskReply) {
        let DiskReply::Bytes(bytes) = reply else { return };
        match Stored::read(&bytes, &mut Vec::new()) {
            Ok(stored) if stored.version >= RAISED => {}
            Ok(stored) => {
                let mut raised = Stored { version: RAISED, ..stored };
                raised.replace(stored.identity).into_iter().for_each(|op| self.steps.push(op));
            }
            Err(_) => self.error = Some(DiskError::Io(Some(FileName::Identity), 0)),
        }
    }
}

impl DiskJob for RaiseIdentity {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if !self.asked {
            self.asked = true;
            return Some(DiskOp::ReadAt { file: FileName::Identity, offset: 0, len: IDENTITY_LEN });
        }
        match last {
            Some(Ok(reply @ DiskReply::Bytes(_))) => {
                self.plan(reply);
                self.steps.next(None)
            }
            last => self.steps.next(last),
        }
    }
}
