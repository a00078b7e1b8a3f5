//! A helper for simple disk jobs whose operations are all known in advance.

use alloc::collections::VecDeque;

use super::{DiskError, DiskOp, DiskResult};

/// A queue of disk operations that are performed in order until the first error.
#[derive(Debug, Default)]
pub(super) struct Steps {
    ops: VecDeque<DiskOp>,
    error: Option<DiskError>,
}

impl Steps {
    /// Adds an operation at the end.
    pub(super) fn push(&mut self, op: DiskOp) {
        self.ops.push_back(op);
    }

    /// Returns the next operation, given the result of the previous operation. Returns `None` when the queue is
    /// empty or an operation has failed.
    pub(super) fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if let Some(Err(error)) = last {
            self.ops.clear();
            self.error = Some(error);
        }
        self.ops.pop_front()
    }

    /// Returns the error of the operation that failed, or `Ok` if none has failed.
    pub(super) fn outcome(self) -> Result<(), DiskError> {
        self.error.map_or(Ok(()), Err)
    }
}

impl FromIterator<DiskOp> for Steps {
    fn from_iter<I: IntoIterator<Item = DiskOp>>(ops: I) -> Self {
        Self { ops: ops.into_iter().collect(), error: None }
    }
}
