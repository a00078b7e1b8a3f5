//! Speeds up startup by loading the newest snapshot while the log is still being read.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use super::{DiskJob, DiskOp, DiskReply, DiskResult, FileName, Identity, LoadSnapshot};
use crate::raft::SnapshotMeta;
use crate::replica::Restorer;

/// A disk job that speculatively loads the newest snapshot in the directory, which is nearly always the
/// snapshot that the log needs. The job runs concurrently with [`Recovery`](super::Recovery), whose result
/// decides whether the loaded state can be used. The job writes nothing and reports no errors. If it fails, the
/// snapshot is loaded again with [`LoadSnapshot`](super::LoadSnapshot), which reports the error.
pub struct EarlyLoad<R: Restorer> {
    phase: Phase<R>,
}

enum Phase<R: Restorer> {
    List(R),
    Load { file: FileName, load: Box<LoadSnapshot<R>> },
    Nothing,
}

impl<R: Restorer> fmt::Debug for EarlyLoad<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EarlyLoad").finish_non_exhaustive()
    }
}

impl<R: Restorer> EarlyLoad<R> {
    /// Creates a job that loads the newest snapshot into `restorer`.
    pub fn new(restorer: R) -> Self {
        Self { phase: Phase::List(restorer) }
    }

    /// Returns the loaded state if it is that of `snapshot` in the cluster of `identity`, and `None` otherwise.
    /// Call this after the job has finished.
    pub fn take(self, identity: &Identity, snapshot: &SnapshotMeta) -> Option<R::State> {
        let Phase::Load { file, load } = self.phase else { return None };
        let (cluster, found, state) = load.take_found()?;
        let same = file == FileName::snapshot(snapshot.id.last)
            && Some(cluster) == identity.cluster
            && found == *snapshot;
        same.then_some(state)
    }

    /// Starts loading the newest snapshot among `files`, if there is any snapshot.
    fn open(files: Vec<(FileName, u64)>, restorer: R) -> Phase<R> {
        let snapshots = files.into_iter().filter(|(file, _)| matches!(file, FileName::Snapshot { .. }));
        match snapshots.max() {
            Some((file, len)) => Phase::Load { file, load: Box::new(LoadSnapshot::any(file, len, restorer)) },
            None => Phase::Nothing,
        }
    }
}

impl<R: Restorer> DiskJob for EarlyLoad<R> {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        let Some(result) = last else { return Some(DiskOp::List) };
        if let Phase::Load { load, .. } = &mut self.phase {
            return load.next(Some(result));
        }
        let Phase::List(restorer) = core::mem::replace(&mut self.phase, Phase::Nothing) else { return None };
        let Ok(DiskReply::Files(files)) = result else { return None };
        self.phase = Self::open(files, restorer);
        match &mut self.phase {
            Phase::Load { load, .. } => load.next(None),
            Phase::List(_) | Phase::Nothing => None,
        }
    }
}
