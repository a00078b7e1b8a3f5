//! Wraps every kind of disk work except log writes in the single type `Job`, so that a driver runs all of them
//! with the same loop.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::fmt;

use super::checkups::Checkup;
use super::reserve::SaveCopy;
use super::scrub::DatabaseScrub;
use crate::raft::{LogIndex, NodeId, SnapshotId, SnapshotMeta, Term, Version};
use crate::replica::{
    Batch, Garbage, Handed, Importer, QUERY_LANES, Queries, ReplicaRestorer, ReplicaView, Sample, StateError,
    StateMachine,
};
use crate::storage::{
    CheckSnapshot, DiskJob, DiskOp, DiskResult, EarlyLoad, FileName, Formation, KeepDoubted, LoadSnapshot,
    RaiseIdentity, ReadChunk, ReadEntries, ReadPromises, ReadResults, Reapply, Rebuild, Recovery, RemoveFile,
    RepairLog, RewriteIdentity, SaveSnapshot, Scrub, SetAside, StoreVerdict, Upkeep, WriteChunk,
    WritePromises, WriteResults,
};

/// A sequence of disk operations that the driver runs on a disk thread.
///
/// Run `while let Some(op) = job.next(last) { last = Some(perform(op)) }`, then step `Event::JobDone(job)`.
/// Every job is crash-safe: the process may end at any operation.
pub struct Job<S: StateMachine> {
    pub(in crate::node) work: Box<Work<S>>,
    /// The file or the directory that the job's latest operation writes, and whether that operation is an fsync. A full
    /// disk during an fsync may lose data, so that error is classified differently.
    writing: Option<(Option<FileName>, bool)>,
    reports: Reports,
    has_ended: bool,
}

/// What the driver has told a job about its writes and fsyncs of each file, and of the directory (`None`).
pub(crate) type Reports = BTreeMap<Option<FileName>, Report>;

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Report {
    /// The number of successful fsyncs.
    pub(crate) fsyncs: u64,
    /// The number of failed writes and fsyncs.
    pub(crate) failures: u64,
}

/// The kinds of disk jobs. Each variant holds the job's state, and the context that is needed to handle its
/// result.
pub(in crate::node) enum Work<S: StateMachine> {
    /// Reads and verifies the data directory at startup.
    Recover(Recovery),
    /// Loads the newest snapshot in parallel with recovery, which will probably need it.
    LoadEarly(EarlyLoad<ReplicaRestorer<S>>),
    /// Reads the file that records which term, vote and entries each member's disk has acknowledged.
    ReadPromises(ReadPromises),
    /// Writes the file that records which term, vote and entries each member's disk has acknowledged.
    WritePromises(WritePromises),
    /// Initializes an empty data directory for a member of a cluster.
    Form(Formation),
    /// Loads the snapshot that recovery found, if the early load did not produce it.
    Load(LoadSnapshot<ReplicaRestorer<S>>),
    /// Reads and applies the beginning of a long log, which recovery verified but did not keep in memory.
    Reapply(Reapply<S>),
    /// Loads the state of a running node again.
    Rebuild(Box<Rebuild<S>>),
    /// Repairs what a crash left in the data directory, after recovery has accepted the directory.
    RepairLog(RepairLog),
    /// Loads the chunks of an incoming snapshot that are already on disk, while the leader is still sending the
    /// rest.
    LoadWritten { reception: u64, load: Box<LoadSnapshot<ReplicaRestorer<S>>> },
    /// Verifies a received snapshot without loading it, before the old state is dropped to make room for it.
    Verify { snapshot: SnapshotMeta, check: CheckSnapshot },
    /// Finishes loading a snapshot that was completely received from the leader. First frees the `old` state, if
    /// that has been dropped.
    Install {
        snapshot: SnapshotId,
        old: Option<Garbage<S>>,
        load: LoadSnapshot<ReplicaRestorer<S>>,
        raise: RaiseIdentity,
    },
    /// Saves a snapshot from a frozen view of the state. If the cluster version was upgraded, the job first
    /// marks the directory (`raise`) so that older builds refuse to open it.
    Save { raise: Option<RaiseIdentity>, save: SaveSnapshot<ReplicaView<S>> },
    /// Verifies the local file of a snapshot that the follower `refused_by` could not use.
    Check { refused_by: NodeId, snapshot: SnapshotId, check: CheckSnapshot },
    /// Reads a chunk of a snapshot file, to be sent to a follower.
    ReadChunk { to: NodeId, term: Term, snapshot: Box<SnapshotMeta>, offset: u64, read: ReadChunk },
    /// Writes a snapshot chunk that was received from the leader.
    WriteChunk { snapshot: SnapshotId, reception: u64, write: WriteChunk },
    /// Removes a file that is not needed any more.
    Remove { file: FileName, remove: RemoveFile },
    /// Creates spare log segments, and removes files that recovery would not need.
    Upkeep(Upkeep),
    /// Reads the entries from index `from` on, to be sent to a follower.
    ReadEntries { to: NodeId, from: LogIndex, read: ReadEntries },
    /// Verifies the next slice of the node's files.
    Scrub(Box<Scrub>),
    /// Lists the directory, to find files that were deleted.
    CheckNames(Box<Scrub>),
    /// Replaces a damaged identity file.
    RewriteIdentity(RewriteIdentity),
    /// Moves the files of a directory that has lost data into a folder.
    SetAside(SetAside),
    /// Creates the file that keeps the node from starting again.
    StoreVerdict(StoreVerdict),
    /// Does nothing. Its end shows that all earlier jobs of the same class have ended.
    Marker(Pace),
    /// Reads the records of a state on disk at startup, and holds the result of that.
    ReadRecords(Handed<S>, Result<(), StateError>),
    /// Runs queries and applies entries on a state on disk.
    Batch(Box<Batch<S>>),
    /// Replaces the content of a state on disk by a snapshot.
    Import(SnapshotId, LoadSnapshot<Importer<S>>),
    /// Saves an export of a state on disk as a snapshot for followers.
    SaveCopy(SaveCopy),
    /// Runs queries on a reader of a state on disk.
    Queries(Queries),
    /// Asks a state on disk for its condition.
    Checkup(Checkup),
    /// Verifies the next slice of a state on disk.
    ScrubDatabase(DatabaseScrub),
    /// Does nothing. The driver reports the free space after it, as after any job.
    Measure,
    /// Reads the hashes of the program's results at startup.
    ReadResults(ReadResults),
    /// Writes those hashes.
    WriteResults(WriteResults),
    /// Writes a backup of a doubted state.
    KeepDoubted(KeepDoubted),
    /// Hashes a view of the state.
    Fingerprint(Sample),
}

impl<S: StateMachine> Job<S> {
    pub(in crate::node) fn new(work: Work<S>) -> Self {
        Self { work: Box::new(work), writing: None, reports: Reports::new(), has_ended: false }
    }

    /// Returns whether the driver has run the job to its end.
    pub(crate) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub(crate) const fn reports(&self) -> &Reports {
        &self.reports
    }

    /// Returns the index of the entry that was being applied when this job panicked.
    pub(crate) fn interrupted_entry(&self) -> Option<LogIndex> {
        match &*self.work {
            Work::Reapply(job) => job.replay().interrupted_entry(),
            Work::Rebuild(job) => job.interrupted_entry(),
            Work::Batch(batch) => batch.interrupted_entry(),
            _ => None,
        }
    }

    /// Returns a short name for the kind of job, for logs and tests.
    pub fn name(&self) -> &'static str {
        match &*self.work {
            Work::Recover(_) => "recovery",
            Work::LoadEarly(_) => "early load",
            Work::ReadPromises(_) => "read promises",
            Work::WritePromises(_) => "write promises",
            Work::Form(_) => "formation",
            Work::Load(_) => "load snapshot",
            Work::Reapply(_) => "apply log",
            Work::Rebuild(_) => "rebuild state",
            Work::RepairLog(_) => "mending",
            Work::LoadWritten { .. } => "load on",
            Work::Install { .. } => "install snapshot",
            Work::Save { .. } => "save snapshot",
            Work::Check { .. } => "check snapshot",
            Work::ReadChunk { .. } => "read chunk",
            Work::WriteChunk { .. } => "write chunk",
            Work::Remove { .. } => "remove file",
            Work::Upkeep(_) => "upkeep",
            Work::Verify { .. } => "verify snapshot",
            Work::ReadEntries { .. } => "read entries",
            Work::Scrub(_) => "scrub",
            Work::CheckNames(_) => "check names",
            Work::RewriteIdentity(_) => "rewrite identity",
            Work::SetAside(_) => "set files aside",
            Work::StoreVerdict(_) => "store verdict",
            Work::Marker(_) => "marker",
            Work::ReadRecords(..) => "read records",
            Work::Batch(_) => "batch",
            Work::Import(..) => "import snapshot",
            Work::SaveCopy(_) => "copy database",
            Work::Queries(_) => "queries",
            Work::Checkup(_) => "check database",
            Work::ScrubDatabase(_) => "scrub database",
            Work::Measure => "measure space",
            Work::ReadResults(_) => "read results",
            Work::WriteResults(_) => "write results",
            Work::KeepDoubted(_) => "keep doubted state",
            Work::Fingerprint(_) => "fingerprint",
        }
    }

    /// Returns whether this is the recovery or the repair job, without which the node cannot start.
    ///
    /// Both jobs only overwrite existing data, which needs free space only on copy-on-write file systems. If
    /// the disk is full, a driver may wait for free space instead of failing such a job.
    pub(crate) fn is_needed_to_start(&self) -> bool {
        matches!(*self.work, Work::Recover(_) | Work::RepairLog(_))
    }

    /// Returns whether the job checks what is on the storage medium. The driver should then evict a file from
    /// the page cache before the job reads it, because the cache may hold an intact copy of damaged data.
    pub fn reads_past_cache(&self) -> bool {
        matches!(*self.work, Work::Scrub(_) | Work::CheckNames(_))
    }

    /// Returns the scheduling class of the job, for a driver that has several disk threads.
    pub fn pace(&self) -> Pace {
        match &*self.work {
            Work::Recover(_)
            | Work::Form(_)
            | Work::Load(_)
            | Work::Rebuild(_)
            | Work::RepairLog(_)
            | Work::LoadWritten { .. }
            | Work::Install { .. }
            | Work::Verify { .. }
            | Work::SetAside(_)
            | Work::Remove { file: FileName::Damaged { .. }, .. }
            | Work::Check { .. } => Pace::Long,
            // A save may write the identity too, so the two must run in order.
            Work::Save { .. } | Work::SaveCopy(_) | Work::Scrub(_) | Work::RewriteIdentity(_) => {
                Pace::Leisure
            }
            Work::ReadRecords(..) | Work::Batch(_) | Work::Import(..) => Pace::State,
            Work::Queries(_) => Pace::State,
            Work::Measure | Work::WriteResults(_) => Pace::Short,
            // In the class of the recovery, this job ends before any entry is applied.
            Work::ReadResults(_) => Pace::Long,
            Work::Fingerprint(_) | Work::ScrubDatabase(_) | Work::KeepDoubted(_) => Pace::Leisure,
            Work::Marker(pace) => *pace,
            // As a short job, this would make the driver hurry with each spare segment.
            Work::CheckNames(_) | Work::Checkup(_) => Pace::Ahead,
            // Loading takes long, but as a `Short` job it runs in parallel with recovery, which is a `Long`
            // job. No other short job has to wait for it at startup. The replay follows on the same thread, because
            // allocators reuse a thread's own blocks best.
            Work::LoadEarly(_) | Work::Reapply(_) => Pace::Short,
            Work::Upkeep(upkeep) if upkeep.makes_spare() => Pace::Ahead,
            Work::ReadPromises(_)
            | Work::WritePromises(_)
            | Work::StoreVerdict(_)
            | Work::ReadChunk { .. }
            | Work::ReadEntries { .. }
            | Work::WriteChunk { .. }
            | Work::Remove { .. }
            | Work::Upkeep(_) => Pace::Short,
        }
    }

    /// The number of [query lanes](Self::query_lane).
    pub const QUERY_LANES: usize = QUERY_LANES;

    /// Returns a number below [`QUERY_LANES`](Self::QUERY_LANES) if the job only runs queries on a
    /// [reader](crate::typed::Database::reader). Such a job need not keep the order of its class. Give each lane
    /// a thread, so that a slow query holds up nothing else.
    pub fn query_lane(&self) -> Option<usize> {
        if let Work::Queries(queries) = &*self.work { Some(queries.lane) } else { None }
    }

    /// Lets a snapshot job write as many bytes between two fsyncs as the log does, up to 8 MiB. Other jobs
    /// ignore this call.
    ///
    /// The fsyncs of the snapshot and of the log take turns on the same disk. A log of large entries would
    /// therefore grow faster than a snapshot that is fsynced in small steps. While [it is
    /// urgent](crate::node::Node::is_snapshot_pressing) to finish the snapshot, call this at each of its fsyncs, with
    /// the number of bytes that the log has grown by since the previous fsync. A value of 0 restores the small
    /// steps.
    pub fn keep_pace(&mut self, log_bytes: u64) {
        match &mut *self.work {
            Work::Save { save, .. } => save.keep_pace(log_bytes),
            Work::SaveCopy(copy) => copy.save.keep_pace(log_bytes),
            _ => {}
        }
    }
}

/// The scheduling class of a disk job: how long the job takes, and whether anything waits for it.
///
/// Jobs of different classes may run concurrently, but jobs of the same class must run in order. A driver may
/// also run all jobs in order on one thread. That is slower, because creating a spare log segment can then wait
/// behind a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Pace {
    /// A short job of a few operations, whose result is needed soon.
    Short,
    /// A job that creates a spare log segment ahead of time. It writes many bytes, but nothing waits for it
    /// yet.
    ///
    /// Run it among the [short](Self::Short) jobs, in small steps with delays between them, like a job at
    /// [leisure](Self::Leisure). Skip the delays while
    /// [`Node::is_spare_pressing`](crate::node::Node::is_spare_pressing) is true.
    Ahead,
    /// A long job that the node is waiting for, such as recovery or loading a snapshot.
    Long,
    /// A long background job that nothing waits for, such as saving a snapshot.
    ///
    /// Run it in small steps with delays between them, so that the disk and the CPU stay available to clients.
    /// Skip the delays while [`Node::is_snapshot_pressing`](crate::node::Node::is_snapshot_pressing) is true, or when
    /// no client has been served for a while.
    Leisure,
    /// A job that works on a state [on disk](crate::node::Node::open), and blocks for as long as the database does.
    ///
    /// Every write and query waits for such a job, so give this class a thread of its own. Most of these jobs do
    /// all their work in the first call of `next`, and ask for no disk operation.
    State,
}

impl<S: StateMachine> fmt::Debug for Job<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Job").field(&self.name()).finish()
    }
}

impl<S: StateMachine> DiskJob for Job<S> {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if let (Some((target, is_sync)), Some(result)) = (self.writing, &last) {
            let report = self.reports.entry(target).or_default();
            report.fsyncs += u64::from(is_sync && result.is_ok());
            report.failures += u64::from(result.is_err());
        }
        let syncs = matches!(self.writing, Some((Some(_), true)));
        let last = last.map(|result| result.map_err(|error| if syncs { error.of_sync() } else { error }));
        let next = self.work.next(last);
        self.writing = match next {
            Some(DiskOp::WriteAt { file, .. } | DiskOp::Zero { file, .. }) => Some((Some(file), false)),
            Some(DiskOp::Sync { file }) => Some((Some(file), true)),
            Some(DiskOp::SyncDirectory) => Some((None, true)),
            _ => None,
        };
        self.has_ended = next.is_none();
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
            Self::Rebuild(job) => job.next(last),
            Self::Load(job) => job.next(last),
            Self::Install { old, load, raise, .. } => {
                drop(old.take());
                let is_loaded = load.state().is_some();
                let op = if is_loaded { None } else { load.next(last.take()) };
                // If the snapshot comes from an upgraded cluster, mark the directory before the log refers to
                // the snapshot, so that older builds refuse to open the directory.
                let is_raised = load.state().is_some_and(|state| state.version() != Version::FIRST);
                op.or_else(|| if is_raised { raise.next(last) } else { None })
            }
            Self::RepairLog(job) => job.next(last),
            Self::LoadWritten { load, .. } => load.next(last),
            Self::Save { raise, save } => {
                if let Some(op) = raise.as_mut().and_then(|job| job.next(last.take())) {
                    return Some(op);
                }
                // If marking the directory as upgraded has failed, pass that error to the save, so that the
                // save fails too.
                let raised = raise.take().map_or(Ok(()), RaiseIdentity::take);
                save.next(raised.err().map(Err).or(last))
            }
            Self::Check { check, .. } | Self::Verify { check, .. } => check.next(last),
            Self::ReadEntries { read, .. } => read.next(last),
            Self::Scrub(job) | Self::CheckNames(job) => job.next(last),
            Self::RewriteIdentity(job) => job.next(last),
            Self::SetAside(job) => job.next(last),
            Self::StoreVerdict(job) => job.next(last),
            Self::KeepDoubted(job) => job.next(last),
            Self::ReadResults(job) => job.next(last),
            Self::WriteResults(job) => job.next(last),
            Self::Fingerprint(sample) => {
                sample.run();
                None
            }
            Self::Checkup(checkup) => {
                checkup.run();
                None
            }
            Self::ScrubDatabase(scrub) => {
                scrub.run();
                None
            }
            Self::Marker(_) | Self::Measure => None,
            Self::Queries(queries) => {
                queries.run();
                None
            }
            Self::ReadRecords(database, read) => {
                *read = database.read_records();
                None
            }
            Self::Batch(batch) => {
                batch.run();
                None
            }
            Self::Import(_, load) => load.next(last),
            Self::SaveCopy(save) => save.next(last),
            Self::ReadChunk { read, .. } => read.next(last),
            Self::WriteChunk { write, .. } => write.next(last),
            Self::Remove { remove, .. } => remove.next(last),
            Self::Upkeep(job) => job.next(last),
        }
    }
}

/// Compile-time check that `Job` and `Garbage` are `Send`, because drivers move both to other threads.
const fn _assert_send<S: StateMachine>() {
    const fn is_send<T: Send>() {}
    is_send::<Job<S>>();
    is_send::<crate::node::Garbage<S>>();
}
