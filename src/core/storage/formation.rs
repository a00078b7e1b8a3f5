//! Initializes the data directory of a node that founds or joins a cluster. This step is called *formation*.

use alloc::collections::VecDeque;

use super::block::{Owner, VERSION};
use super::identity::{CopyOf, Stored};
use super::segments::{Segments, Spare};
use super::steps::Steps;
use super::upkeep;
use super::vote::{VOTE_LEN, VoteRecord, VoteSlots};
use super::writer::{LogEnd, LogWriter};
use super::{ClusterId, DiskError, DiskJob, DiskOp, DiskResult, FileName, Identity, Settings};
use crate::raft::Recovered;

/// The file number of the first spare (preallocated) segment.
const FIRST_SPARE: u64 = 1;

/// A disk job that initializes a data directory for a cluster. It writes the vote record, a spare segment, the
/// first segment with the cluster's initial entries, and finally the identity with the cluster's id. Each file
/// is fsynced before the next is written. After a crash before the identity is written, the directory still
/// belongs to no cluster, and the next formation overwrites the leftovers.
#[derive(Debug)]
pub struct Formation {
    steps: Steps,
    finished: bool,
    identity: Identity,
    log: LogWriter,
}

impl Formation {
    /// Creates a job that initializes the directory of `identity` for `cluster`. [`Recovery`](super::Recovery)
    /// must have reported the directory as unformed. For a new cluster, `recovered` is [`Recovered::formed`].
    /// For an existing cluster it is an empty log, which may start after a snapshot whose file is already
    /// durable.
    pub fn new(settings: Settings, identity: Identity, cluster: ClusterId, recovered: &Recovered) -> Self {
        let owner = Owner { cluster, node: identity.node, disk: identity.disk };
        let formed = Identity { cluster: Some(cluster), ..identity };
        let mut steps = Steps::default();
        let vote = VoteRecord { state: recovered.vote, generation: 1, synced: 0 };
        allocate(
            &mut steps,
            FileName::Temporary(0),
            VOTE_LEN,
            vote.writes(&owner, FileName::Temporary(0), 0),
        );
        steps.push(DiskOp::Rename { from: FileName::Temporary(0), to: FileName::Vote });
        let spare = Spare { number: FIRST_SPARE, len: settings.first_segment_len() };
        upkeep::new_spare(spare).into_iter().for_each(|op| steps.push(op));
        let mut log = LogWriter::new(&settings, owner, identity.boots, nothing());
        let first = log.found(recovered, spare);
        let first = DiskOp::WriteAt { file: FileName::Temporary(0), offset: 0, data: first };
        allocate(&mut steps, FileName::Temporary(0), settings.first_segment_len(), [first]);
        steps.push(DiskOp::Rename { from: FileName::Temporary(0), to: FileName::Segment(1) });
        steps.push(DiskOp::SyncDirectory);
        // Until formation, the identity file is written exactly once per boot, so its generation (its write
        // counter) equals the boot count.
        let version = if super::has_skipped(recovered.commit) { super::identity::SKIPPED } else { VERSION };
        let mut stored = Stored { identity, generation: identity.boots, version, sound: CopyOf::First };
        stored.replace(formed).into_iter().for_each(|op| steps.push(op));
        Self { steps, finished: false, identity: formed, log }
    }

    /// Returns the new identity and the writer for the log. Call this after the job has finished.
    pub fn take(self) -> Result<(Identity, LogWriter), DiskError> {
        self.steps.outcome()?;
        if self.finished { Ok((self.identity, self.log)) } else { Err(DiskError::Io(None, 0)) }
    }
}

/// Appends the operations that create `file` with `len` zero bytes, perform `writes` on it, and fsync it.
fn allocate(steps: &mut Steps, file: FileName, len: u64, writes: impl IntoIterator<Item = DiskOp>) {
    steps.push(DiskOp::Create { file });
    steps.push(DiskOp::Zero { file, offset: 0, len });
    writes.into_iter().for_each(|op| steps.push(op));
    steps.push(DiskOp::Sync { file });
}

/// Returns the initial writer state for an empty log that has no segment yet.
fn nothing() -> LogEnd {
    LogEnd {
        sequence: 0,
        marked: true,
        commit: 0,
        last_index: 0,
        segments: Segments::default(),
        spares: VecDeque::new(),
        next_spare: FIRST_SPARE,
        snapshot: None,
        votes: VoteSlots::new(1, 0),
    }
}

impl DiskJob for Formation {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        let next = self.steps.next(last);
        self.finished = next.is_none();
        next
    }
}
