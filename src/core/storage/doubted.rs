//! Keeps a doubted state as a backup in the data directory, before the leader's state replaces it.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use smallvec::smallvec;

use super::{Backup, DiskJob, DiskOp, DiskResult, FileName};
use crate::replica::View;

/// The bytes between two fsyncs. More would delay the fsyncs of the log.
const CHUNK: usize = 1 << 20;

const FILE: FileName = FileName::Doubted;

/// A disk job that writes a backup to [`FileName::Doubted`], and removes that file again if it fails.
#[derive(Debug)]
pub(crate) struct KeepDoubted {
    backup: Backup,
    len: u64,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Creating,
    Writing,
    Syncing,
    Ended(Result<(), String>),
}

impl KeepDoubted {
    pub(crate) const fn new(backup: Backup) -> Self {
        Self { backup, len: 0, stage: Stage::Creating }
    }

    /// Returns whether the job succeeded. Call this after the job has finished.
    pub(crate) fn take(self) -> Result<(), String> {
        if let Stage::Ended(result) = self.stage { result } else { Err("the job has not ended".into()) }
    }

    fn write(&mut self) -> (Stage, DiskOp) {
        let (mut chunk, offset) = (Vec::new(), self.len);
        while chunk.is_empty() && self.backup.read(CHUNK, &mut chunk) {}
        self.len += chunk.len() as u64;
        match self.backup.take_error() {
            Some(error) => failed(&error),
            None if chunk.is_empty() => (Stage::Ended(Ok(())), DiskOp::SyncDirectory),
            None => (Stage::Syncing, DiskOp::WriteAt { file: FILE, offset, data: smallvec![chunk.into()] }),
        }
    }
}

fn failed(why: &dyn ToString) -> (Stage, DiskOp) {
    (Stage::Ended(Err(why.to_string())), DiskOp::Remove { file: FILE })
}

impl DiskJob for KeepDoubted {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        let (stage, op) = match (&self.stage, last) {
            (Stage::Ended(_), _) => return None,
            (_, Some(Err(error))) => failed(&error),
            (Stage::Creating, _) => (Stage::Writing, DiskOp::Create { file: FILE }),
            (Stage::Writing, _) => self.write(),
            (Stage::Syncing, _) => (Stage::Writing, DiskOp::Sync { file: FILE }),
        };
        self.stage = stage;
        Some(op)
    }
}
