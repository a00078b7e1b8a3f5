//! Opens a data directory at startup: reads and checks it, and repairs what a crash has left behind.
//!
//! The work is split into two jobs, `Recovery` and `RepairLog`, so that everything is checked before anything is
//! written. That includes the snapshot, which is loaded between the two jobs. If the directory is refused, it
//! has not been modified.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::block::{self, Owner};
use super::identity::{CopyOf, IDENTITY_LEN, Stored};
use super::log_reader::{LogReader, ReadLog};
use super::reapply::Skipped;
use super::repair::Repair;
use super::segments::Spare;
use super::steps::Steps;
use super::vote::{VoteReader, VoteRecord, VoteSlots};
use super::writer::LogEnd;
use super::{
    DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName, Identity, LogWriter, OpenError, Settings,
};
use crate::raft::{DiskId, NodeId, Recovered, SnapshotMeta};

/// The result of reading a data directory.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "there is one of it in the life of a process")]
pub enum Opened {
    /// The directory belongs to no cluster yet.
    Unformed(Identity),
    /// The directory belongs to a cluster member. Nothing has been written to it yet.
    Formed {
        /// The directory's identity, with the incremented boot counter that `repair_log` will write.
        identity: Identity,
        /// The state with which the Raft core starts. If it refers to a snapshot, load that snapshot before
        /// running `repair_log`.
        recovered: Recovered,
        /// The repair job, which must run before the log is used. It returns the `LogWriter`.
        repair_log: RepairLog,
        /// Messages for the operator about log tails that are cut off, and about unreadable copies of the
        /// identity or the vote.
        notes: Vec<String>,
    },
}

#[derive(Debug)]
enum Phase {
    Start,
    Listed,
    Identity,
    Create(Steps, Identity),
    Boot(Repair, Identity),
    Vote { owner: Owner, reader: VoteReader, offset: u64, asked: u64 },
    Log { owner: Owner, vote: VoteRecord, slot: u64, reader: Box<LogReader> },
    Done(Box<Result<Opened, OpenError>>),
}

/// A disk job that reads and checks a data directory. It needs enough memory for the log plus one record.
///
/// The job writes only if the directory belongs to no cluster yet, and then only to create the identity file or
/// to increment its boot counter. The caller must hold the directory's lock (disk fault 17 in `storage_rows`).
#[derive(Debug)]
pub struct Recovery {
    settings: Settings,
    /// Whether the job only inspects the directory. It then writes nothing, and accepts the directory of any
    /// node.
    inspects: bool,
    /// The maximum size of the entries that are kept in memory, in bytes. Uncommitted entries are kept even
    /// beyond this limit.
    kept: usize,
    phase: Phase,
    files: Vec<(FileName, u64)>,
    /// The folders that hold the files of earlier disks, which have lost data.
    damaged: Vec<FileName>,
    stored: Option<Stored>,
    notes: Vec<String>,
}

type Next = Result<(Phase, Option<DiskOp>), OpenError>;

impl Recovery {
    /// Creates a job that reads the directory of the node named in `settings`.
    pub fn new(settings: Settings) -> Self {
        let (files, damaged, notes) = (Vec::new(), Vec::new(), Vec::new());
        let (kept, phase) = (usize::MAX, Phase::Start);
        Self { settings, inspects: false, kept, phase, files, damaged, stored: None, notes }
    }

    /// Limits the entries that are kept in memory to the last `bytes` bytes of the log. The caller must then
    /// apply the older entries that [were skipped](RepairLog::skipped).
    pub(crate) fn keeping(self, bytes: usize) -> Self {
        Self { kept: bytes, ..self }
    }

    /// Creates a job that reads the directory of any node for inspection, and writes nothing. A directory that
    /// belongs to no cluster is an [error](OpenError::Unformed).
    pub fn inspecting() -> Self {
        // Dummy settings are enough, because an inspection never writes. The caller must not run the `RepairLog` job
        // that it returns.
        let settings = Settings {
            node: NodeId(0),
            fresh_disk: DiskId(0),
            segment_bytes: 0,
            grows_slowly: false,
            max_record_bytes: 0,
            name: None,
            former_name: None,
        };
        Self { inspects: true, ..Self::new(settings) }
    }

    /// Returns the folders with the files of earlier disks that the job has found.
    pub(crate) fn damaged(&self) -> &[FileName] {
        &self.damaged
    }

    /// Returns what was found in the directory. Call this after the job has finished.
    pub fn take(self) -> Result<Opened, OpenError> {
        match self.phase {
            Phase::Done(outcome) => *outcome,
            _ => Err(OpenError::Unfinished),
        }
    }

    fn advance(&mut self, phase: Phase, last: Option<DiskResult>) -> Next {
        match phase {
            Phase::Start => Ok((Phase::Listed, Some(DiskOp::List))),
            Phase::Listed => self.listed(reply(last)?),
            Phase::Identity => self.identity(&bytes(last, FileName::Identity)?),
            Phase::Create(mut steps, identity) => match steps.next(last) {
                Some(op) => Ok((Phase::Create(steps, identity), Some(op))),
                None => steps.outcome().map_err(OpenError::Disk).map(|()| done(Opened::Unformed(identity))),
            },
            Phase::Boot(mut repair, identity) => match repair.next(last)? {
                Some(op) => Ok((Phase::Boot(repair, identity), Some(op))),
                None => Ok(done(Opened::Unformed(identity))),
            },
            Phase::Vote { owner, reader, offset, asked } => {
                self.vote(owner, reader, offset, asked, &bytes(last, FileName::Vote)?)
            }
            Phase::Log { owner, vote, slot, reader } => {
                let read = last.map(|last| bytes(Some(last), FileName::Segment(0))).transpose()?;
                self.log(owner, vote, slot, reader, read)
            }
            Phase::Done(outcome) => Ok((Phase::Done(outcome), None)),
        }
    }

    fn listed(&mut self, reply: DiskReply) -> Next {
        let DiskReply::Files(files) = reply else { return Err(DiskError::Io(None, 0).into()) };
        self.files = files;
        self.files.sort_unstable();
        let folders = self.files.extract_if(.., |(file, _)| matches!(file, FileName::Damaged { .. }));
        self.damaged = folders.map(|(folder, _)| folder).collect();
        if let Some(&(file, len)) = self.files.iter().find(|f| f.0 == FileName::Identity) {
            let len = len.min(IDENTITY_LEN);
            return Ok((Phase::Identity, Some(DiskOp::ReadAt { file, offset: 0, len })));
        }
        // There is no identity file. A crash while it was first created leaves only a temporary file, so any
        // other file means that the identity was lost. But release 0.1.8 leaves `results` when it sets a disk aside.
        if self.files.iter().any(|f| !matches!(f.0, FileName::Temporary(_) | FileName::Results)) {
            return Err(OpenError::IdentityLost);
        }
        if self.inspects {
            return Err(OpenError::Unformed);
        }
        let Settings { node, name, .. } = self.settings;
        let identity = Identity { node, disk: self.fresh_disk(), cluster: None, boots: 1, name };
        let create =
            Stored { identity, generation: 1, version: block::VERSION, sound: CopyOf::First }.create();
        self.advance(Phase::Create(create.into_iter().collect(), identity), None)
    }

    /// Returns the id for an empty directory. The id must differ from those of the disks that were set aside,
    /// even if the driver passes the same random number each time, because the members would otherwise count on
    /// the votes and acknowledgements of those disks.
    fn fresh_disk(&self) -> DiskId {
        planted!("repaired-node-keeps-its-disk-id" => return self.settings.fresh_disk);
        let mix = |id: DiskId, folder: &FileName| {
            DiskId(crate::checksum::wide(format!("{id} {folder}").as_bytes(), 0))
        };
        self.damaged.iter().fold(self.settings.fresh_disk, mix)
    }

    fn identity(&mut self, file: &Bytes) -> Next {
        let mut stored = Stored::read(file, &mut self.notes)?;
        let identity = stored.identity;
        if !self.inspects {
            self.settings.check(&identity)?;
        }
        // The name is written together with the boot counter.
        stored.identity.name = self.settings.name.or(identity.name);
        if let Some(owner) = identity.owner() {
            self.stored = Some(stored);
            let Some(&(_, len)) = self.files.iter().find(|f| f.0 == FileName::Vote) else {
                return Err(OpenError::VoteLost);
            };
            return Ok(read_vote(owner, VoteReader::default(), 0, len));
        }
        // The identity names no cluster. An interrupted formation leaves at most a vote record, the first
        // segment and a spare, which the next formation overwrites. Any other file means that this is a
        // member's directory whose identity file is outdated.
        let formed = self.files.iter().any(|f| match f.0 {
            FileName::Segment(number) => number > 1,
            FileName::Promises
            | FileName::Snapshot { .. }
            | FileName::SpareSnapshot
            | FileName::Incoming { .. }
            | FileName::Diverged { .. }
            | FileName::Claimed { .. }
            | FileName::Doubted
            | FileName::Cut { .. } => true,
            FileName::Identity
            | FileName::Vote
            | FileName::Results
            | FileName::Spare(_)
            | FileName::Temporary(_)
            | FileName::Damaged { .. } => false,
        });
        if formed {
            return Err(OpenError::IdentityLost);
        }
        if self.inspects {
            return Err(OpenError::Unformed);
        }
        let mut repair = Repair::default();
        repair.count_boot(&mut stored);
        self.advance(Phase::Boot(repair, stored.identity), None)
    }

    fn vote(&mut self, owner: Owner, mut reader: VoteReader, offset: u64, asked: u64, chunk: &Bytes) -> Next {
        if chunk.len() as u64 != asked {
            return Err(DiskError::Io(Some(FileName::Vote), 0).into());
        }
        reader.push(&owner, offset, chunk)?;
        let len = self.files.iter().find(|f| f.0 == FileName::Vote).map_or(0, |f| f.1);
        let offset = offset.saturating_add(asked);
        if asked > 0 && offset < len {
            return Ok(read_vote(owner, reader, offset, len));
        }
        let (vote, slot) = reader.finish(&mut self.notes)?;
        self.log(owner, vote, slot, self.log_reader(owner, vote), None)
    }

    fn log_reader(&self, owner: Owner, vote: VoteRecord) -> Box<LogReader> {
        let segments = self.files.iter().filter_map(|&(file, len)| match file {
            FileName::Segment(number) => Some((number, len)),
            _ => None,
        });
        let boots = self.stored.map_or(0, |s| s.identity.boots);
        Box::new(LogReader::new(owner, boots, vote.generation, vote.synced, segments.collect()))
    }

    fn log(
        &mut self,
        owner: Owner,
        vote: VoteRecord,
        slot: u64,
        mut reader: Box<LogReader>,
        read: Option<Bytes>,
    ) -> Next {
        let next = reader.next(read)?;
        reader.take_committed(self.kept).for_each(drop);
        match next {
            Some(op) => Ok((Phase::Log { owner, vote, slot, reader }, Some(op))),
            None => self.judged(owner, vote, slot, reader.finish()?),
        }
    }

    /// Finishes recovery after the whole log has been read: checks that the snapshot exists, plans the repair,
    /// and builds the result.
    fn judged(&mut self, owner: Owner, vote: VoteRecord, slot: u64, log: ReadLog) -> Next {
        let Some(mut stored) = self.stored else { return Err(OpenError::IdentityLost) };
        let skipped = log.replay.skipped().map(|last| Skipped { reader: self.log_reader(owner, vote), last });
        let saved = log.replay.snapshot().filter(|it| !it.is_checkpoint());
        let snapshot = saved.map(|it| self.check_snapshot(it)).transpose()?;
        let mut repair = Repair::default();
        repair.count_boot(&mut stored);
        repair.cut(&log, &self.files, &mut self.notes);
        repair.rewrite(&log);
        let mut votes = VoteSlots::new(vote.generation, slot);
        let (generation, slot) = votes.plan();
        votes.done(generation);
        // The repair fsyncs the log before it writes this vote record, so the record can state that the whole
        // log is fsynced.
        let vote = VoteRecord { generation, synced: log.sequence, ..vote };
        repair.vote(&owner, &vote, slot);
        repair.clean(&self.files, snapshot, &self.settings);

        let last_index = log.replay.next_index().saturating_sub(1);
        let (snapshot, entries, commit) = log.replay.finish().map_err(|gap| OpenError::Gap {
            file: FileName::Segment(log.oldest),
            offset: 0,
            expected: gap.expected,
            found: gap.found,
        })?;
        let end = LogEnd {
            sequence: log.sequence,
            marked: log.marked,
            commit,
            last_index,
            segments: log.segments,
            spares: self.spares().filter(|s| self.settings.suits_a_segment(s.len)).collect(),
            next_spare: self.spares().map(|s| s.number).max().unwrap_or(0).saturating_add(1),
            snapshot: snapshot.clone(),
            votes,
        };
        let log = LogWriter::new(&self.settings, owner, stored.identity.boots, end);
        let verdict = self.files.iter().map(|&(file, _)| file).rfind(|file| file.is_verdict());
        let repair_log = RepairLog { skipped, verdict, repair, log: Box::new(log), outcome: None };
        let (disk, life) = (stored.identity.disk, stored.identity.boots);
        let recovered = Recovered { disk, vote: vote.state, snapshot, entries, commit, life };
        let notes = mem::take(&mut self.notes);
        Ok(done(Opened::Formed { identity: stored.identity, recovered, repair_log, notes }))
    }

    fn spares(&self) -> impl Iterator<Item = Spare> {
        self.files.iter().filter_map(|&(file, len)| match file {
            FileName::Spare(number) => Some(Spare { number, len }),
            _ => None,
        })
    }

    /// Checks that the snapshot that the log refers to exists and has the right length. Its content is verified
    /// later, when it is loaded.
    fn check_snapshot(&self, snapshot: &SnapshotMeta) -> Result<FileName, OpenError> {
        let file = FileName::snapshot(snapshot.id.last);
        let found = self.files.iter().find(|f| f.0 == file).map(|f| f.1);
        if found == Some(snapshot.len) {
            Ok(file)
        } else {
            Err(OpenError::SnapshotLost { file, found, expected: snapshot.len })
        }
    }
}

fn done(opened: Opened) -> (Phase, Option<DiskOp>) {
    (Phase::Done(Box::new(Ok(opened))), None)
}

fn read_vote(owner: Owner, reader: VoteReader, offset: u64, len: u64) -> (Phase, Option<DiskOp>) {
    let asked = len.saturating_sub(offset).min(VoteReader::CHUNK);
    let op = DiskOp::ReadAt { file: FileName::Vote, offset, len: asked };
    (Phase::Vote { owner, reader, offset, asked }, Some(op))
}

fn reply(last: Option<DiskResult>) -> Result<DiskReply, OpenError> {
    Ok(last.unwrap_or(Err(DiskError::Io(None, 0)))?)
}

fn bytes(last: Option<DiskResult>, file: FileName) -> Result<Bytes, OpenError> {
    match reply(last)? {
        DiskReply::Bytes(bytes) => Ok(bytes),
        DiskReply::Done | DiskReply::Files(_) => Err(DiskError::Io(Some(file), 0).into()),
    }
}

impl DiskJob for Recovery {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        let phase = mem::replace(&mut self.phase, Phase::Start);
        match self.advance(phase, last) {
            Ok((phase, op)) => {
                self.phase = phase;
                op
            }
            Err(error) => {
                self.phase = Phase::Done(Box::new(Err(error)));
                None
            }
        }
    }
}

/// A disk job that increments the boot counter and repairs what a crash has left behind. It runs after
/// [`Recovery`] has checked a member's directory. The job can be interrupted at any point, because the next
/// recovery plans the repair again.
#[derive(Debug)]
pub struct RepairLog {
    /// The committed entries between the snapshot and the recovered entries, if recovery did not keep them in
    /// memory.
    pub(crate) skipped: Option<Skipped>,
    /// The file that says why the directory must not be served, if there is any.
    pub(crate) verdict: Option<FileName>,
    repair: Repair,
    log: Box<LogWriter>,
    outcome: Option<Result<(), DiskError>>,
}

impl RepairLog {
    /// Makes this job delete the verdict, because the state that it was about has been replaced.
    pub(crate) fn lift_verdict(&mut self) {
        if let Some(file) = self.verdict.take() {
            self.repair.op(DiskOp::Remove { file });
            self.repair.op(DiskOp::SyncDirectory);
        }
    }

    /// Returns the writer for the repaired log. Call this after the job has finished.
    pub fn take(self) -> Result<LogWriter, DiskError> {
        self.outcome.unwrap_or(Err(DiskError::Io(None, 0))).map(|()| *self.log)
    }
}

impl DiskJob for RepairLog {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if self.outcome.is_some() {
            return None;
        }
        match self.repair.next(last) {
            Ok(Some(op)) => Some(op),
            Ok(None) => {
                self.outcome = Some(Ok(()));
                None
            }
            Err(error) => {
                self.outcome = Some(Err(error));
                None
            }
        }
    }
}
