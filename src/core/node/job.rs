//! One type for all disk jobs, so that a driver runs them all in the same way.

use alloc::boxed::Box;
use core::fmt;

use crate::raft::{NodeId, SnapshotId, SnapshotMeta, Term, Version};
use crate::replica::{ReplicaRestorer, ReplicaView, StateMachine};
use crate::storage::{
    CheckSnapshot, DiskJob, DiskOp, DiskResult, EarlyLoad, FileName, Formation, LoadSnapshot, Mend,
    RaiseIdentity, ReadChunk, ReadPromises, Reapply, Recovery, RemoveFile, SaveSnapshot, Upkeep, WriteChunk,
    WritePromises,
};

/// A job for the driver's disk thread. Run
/// `while let Some(op) = job.next(last) { last = Some(perform(op)) }`, then step
/// `Event::JobDone(job)`. The process may end at any operation.
pub struct Job<S: StateMachine> {
    pub(super) work: Box<Work<S>>,
    /// Whether its latest operation is a sync.
    syncs: bool,
}

/// The work of a job, with the context that is needed to handle its result.
pub(super) enum Work<S: StateMachine> {
    /// Reads the data directory.
    Recover(Recovery),
    /// Loads the state that recovery will probably need.
    LoadEarly(EarlyLoad<ReplicaRestorer<S>>),
    /// Reads what the members' disks have promised.
    ReadPromises(ReadPromises),
    /// Stores what the members' disks have promised.
    WritePromises(WritePromises),
    /// Makes a new directory that of a member.
    Form(Formation),
    /// Loads the state of the snapshot that recovery found, if it was not loaded early.
    Load(LoadSnapshot<ReplicaRestorer<S>>),
    /// Applies the entries that recovery has not kept.
    Reapply(Reapply<S>),
    /// Repairs the directory after recovery accepted it.
    Mend(Mend),
    /// Loads the written part of a snapshot while the leader is still sending it.
    LoadWritten { reception: u64, load: Box<LoadSnapshot<ReplicaRestorer<S>>> },
    /// Loads a snapshot that a leader sent.
    Install { snapshot: SnapshotId, load: LoadSnapshot<ReplicaRestorer<S>>, raise: RaiseIdentity },
    /// Saves a view of the state. If the cluster was raised, it marks the directory first.
    Save { raise: Option<RaiseIdentity>, save: SaveSnapshot<ReplicaView<S>> },
    /// Verifies the file of a snapshot that another node could not use.
    Check { refused_by: NodeId, snapshot: SnapshotId, check: CheckSnapshot },
    /// Reads a chunk of a snapshot for a follower.
    ReadChunk { to: NodeId, term: Term, snapshot: Box<SnapshotMeta>, offset: u64, read: ReadChunk },
    /// Writes a chunk of a snapshot from a leader.
    WriteChunk { snapshot: SnapshotId, reception: u64, write: WriteChunk },
    /// Removes a file that is not needed any more.
    Remove { file: FileName, remove: RemoveFile },
    /// Creates spare segments, and removes files that no recovery needs.
    Upkeep(Upkeep),
}

impl<S: StateMachine> Job<S> {
    pub(super) fn new(work: Work<S>) -> Self {
        Self { work: Box::new(work), syncs: false }
    }

    /// What the job is for, for logs and tests.
    pub fn name(&self) -> &'static str {
        match &*self.work {
            Work::Recover(_) => "recovery",
            Work::LoadEarly(_) => "early load",
            Work::ReadPromises(_) => "read promises",
            Work::WritePromises(_) => "write promises",
            Work::Form(_) => "formation",
            Work::Load(_) => "load snapshot",
            Work::Reapply(_) => "apply log",
            Work::Mend(_) => "mending",
            Work::LoadWritten { .. } => "load on",
            Work::Install { .. } => "install snapshot",
            Work::Save { .. } => "save snapshot",
            Work::Check { .. } => "check snapshot",
            Work::ReadChunk { .. } => "read chunk",
            Work::WriteChunk { .. } => "write chunk",
            Work::Remove { .. } => "remove file",
            Work::Upkeep(_) => "upkeep",
        }
    }

    /// Whether the node cannot start without this job. It only overwrites, which needs free space only on
    /// copy-on-write file systems. A driver may then wait for space.
    pub fn is_needed_to_start(&self) -> bool {
        matches!(*self.work, Work::Recover(_) | Work::Mend(_))
    }

    /// How to run the job, if the driver has several threads.
    pub fn pace(&self) -> Pace {
        match &*self.work {
            Work::Recover(_)
            | Work::Form(_)
            | Work::Load(_)
            | Work::Reapply(_)
            | Work::Mend(_)
            | Work::LoadWritten { .. }
            | Work::Install { .. }
            | Work::Check { .. } => Pace::Long,
            Work::Save { .. } => Pace::Leisure,
            // No other short job waits for it, and recovery runs beside it as a long one.
            Work::LoadEarly(_) => Pace::Short,
            Work::Upkeep(upkeep) if upkeep.makes_spare() => Pace::Ahead,
            Work::ReadPromises(_)
            | Work::WritePromises(_)
            | Work::ReadChunk { .. }
            | Work::WriteChunk { .. }
            | Work::Remove { .. }
            | Work::Upkeep(_) => Pace::Short,
        }
    }

    /// Lets a snapshot write as much between two syncs as the log, up to 8 MiB. Other jobs ignore this.
    ///
    /// The syncs of both take turns on one disk, so a log of long entries outgrows a snapshot that is synced
    /// in small steps. While [it is urgent](super::Node::is_snapshot_pressing), call this at each of its
    /// syncs with the bytes that were added to the log since the one before. 0 restores the small steps.
    pub fn keep_pace(&mut self, log_bytes: u64) {
        if let Work::Save { save, .. } = &mut *self.work {
            save.keep_pace(log_bytes);
        }
    }
}

/// How long a job takes, and whether anything waits for it. Jobs of different pace may run at the
/// same time; jobs of one pace run one after the other. A driver may also run all jobs one after
/// the other. That is slower, because a spare segment then waits for a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Pace {
    /// A few operations that something waits for.
    Short,
    /// Many bytes for the log that nothing waits for yet. Run it among the [short](Self::Short)
    /// jobs, in small steps like those at [leisure](Self::Leisure), and without pauses while
    /// [`Node::is_spare_pressing`](super::Node::is_spare_pressing).
    Ahead,
    /// A complete state that something waits for.
    Long,
    /// A complete state that nothing waits for. Run it in small steps, so that disk and processor
    /// stay free for clients. Run it without pauses while
    /// [`Node::is_snapshot_pressing`](super::Node::is_snapshot_pressing), or when no client was
    /// served for a while.
    Leisure,
}

impl<S: StateMachine> fmt::Debug for Job<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Job").field(&self.name()).finish()
    }
}

impl<S: StateMachine> DiskJob for Job<S> {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        let syncs = self.syncs;
        let last = last.map(|result| result.map_err(|error| if syncs { error.of_sync() } else { error }));
        let next = self.work.next(last);
        self.syncs = matches!(next, Some(DiskOp::Sync { .. }));
        next
    }
}

impl<S: StateMachine> DiskJob for Work<S> {
    fn next(&mut self, mut last: Option<DiskResult>) -> Option<DiskOp> {
        match self {
            Self::Recover(job) => job.next(last),
            Self::LoadEarly(job) => job.next(last),
            Self::ReadPromises(job) => job.next(last),
            Self::WritePromises(job) => job.next(last),
            Self::Form(job) => job.next(last),
            Self::Reapply(job) => job.next(last),
            Self::Load(job) => job.next(last),
            Self::Install { load, raise, .. } => {
                let is_loaded = load.state().is_some();
                let op = if is_loaded { None } else { load.next(last.take()) };
                // If the snapshot has a raised version, mark the directory before the log names the
                // snapshot.
                let is_raised = load.state().is_some_and(|state| state.version() != Version::FIRST);
                op.or_else(|| if is_raised { raise.next(last) } else { None })
            }
            Self::Mend(job) => job.next(last),
            Self::LoadWritten { load, .. } => load.next(last),
            Self::Save { raise, save } => {
                if let Some(op) = raise.as_mut().and_then(|job| job.next(last.take())) {
                    return Some(op);
                }
                // If marking the directory failed, the save fails with that error.
                let raised = raise.take().map_or(Ok(()), RaiseIdentity::take);
                save.next(raised.err().map(Err).or(last))
            }
            Self::Check { check, .. } => check.next(last),
            Self::ReadChunk { read, .. } => read.next(last),
            Self::WriteChunk { write, .. } => write.next(last),
            Self::Remove { remove, .. } => remove.next(last),
            Self::Upkeep(job) => job.next(last),
        }
    }
}

/// Jobs and garbage move to other threads.
const fn _assert_send<S: StateMachine>() {
    const fn is_send<T: Send>() {}
    is_send::<Job<S>>();
    is_send::<super::Garbage<S>>();
}
