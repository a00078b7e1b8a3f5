//! Prevents older builds from opening a directory after the cluster version was raised.
//!
//! While the raise is in the log, release 0.1.0 refuses the log. Before a snapshot replaces that
//! part of the log, the identity is written with a newer block version, which release 0.1.0 refuses
//! by name without changing anything. This must not happen earlier: a raise that is not committed
//! can be truncated, and then the older build may start again.

use super::identity::{IDENTITY_LEN, RAISED, Stored};
use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};
use alloc::vec::Vec;

/// Job: raises the version of a directory's identity, unless it was raised before.
#[derive(Debug, Default)]
pub struct RaiseIdentity {
    asked: bool,
    steps: Steps,
    error: Option<DiskError>,
}

impl RaiseIdentity {
    /// Raises the identity of the directory in which the job runs.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the result when the job is done.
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
