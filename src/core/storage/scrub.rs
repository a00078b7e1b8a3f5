//! Reads a running node's files, to find damage while the node's memory can still replace them.
//!
//! A *scrub* checks everything that the next start would need: the identity, the vote, the latest snapshot and
//! the durable records of the log. It also checks that the spare segments exist with their lengths, because the
//! replacement of a damaged segment needs a spare. The writer says what must be there ([`LogWriter::scrub`]), so any missing or
//! invalid record is damage, and never an incomplete write. A read error is damage too, because the next start
//! would meet it with nothing left to repair from.
//!
//! The job pauses after each MiB, so that the node decides its pace and other jobs do not wait for long. The
//! files change in between. The node therefore asks the writer whether a faulty file [still
//! counts](super::LogWriter::still_counts).
//!
//! [`LogWriter::scrub`]: super::LogWriter::scrub
//!
//! A scrub bypasses the page cache. Each regular scrub begins at a random time, by default 12 to 24 hours after
//! the last, so that the nodes do not read together. While the node serves clients, a scrub takes about a
//! fortieth of the disk's time.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::block::{BLOCK, Owner, VERSION, align};
use super::identity::{CopyOf, IDENTITY_LEN, RAISED, Stored};
use super::record::{RecordHeader, SegmentHeader};
use super::segments::Spare;
use super::steps::Steps;
use super::vote::VoteReader;
use super::{
    CheckSnapshot, DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName, Identity, LoadError,
};
use crate::checksum::Running;
use crate::raft::{SnapshotId, SnapshotMeta};

/// The number of bytes of a segment that are read at once.
const CHUNK: u64 = 256 << 10;

/// The number of bytes after which the job pauses.
const SLICE: u64 = 1 << 20;

/// What a scrub must find in one segment: the records `first..=last`, within the first `used` bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct SegmentPlan {
    pub(super) number: u64,
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) used: u64,
}

/// A file that failed its check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Damage {
    pub(crate) file: FileName,
    /// Whether the file does not exist.
    pub(crate) is_missing: bool,
    /// A description for the operator, which follows the file's name: for example, `is damaged at offset 256`.
    pub(crate) what: String,
}

impl Damage {
    /// Describes a snapshot or a segment that the node could not read for a follower.
    pub(crate) fn unreadable(file: FileName, why: impl core::fmt::Display) -> Self {
        Self { file, is_missing: false, what: format!("is damaged ({why})") }
    }
}

/// The check of one file.
enum Check {
    Spare(Spare),
    Identity,
    Vote { reader: VoteReader, offset: u64 },
    Snapshot(SnapshotId, Box<CheckSnapshot>),
    Segment(Box<SegmentCheck>),
}

/// What a check does next: `Ok(None)` if the file is intact, and an error with the description of its damage.
type Next = Result<Option<DiskOp>, String>;

/// A disk job that verifies the files of a running node, and writes nothing. Run the job again and again, until
/// it [is done](Self::is_done).
pub(crate) struct Scrub {
    identity: Identity,
    owner: Owner,
    /// The generation of the newest durable vote when the scrub was planned.
    vote: u64,
    snapshot: Option<SnapshotId>,
    /// The files in the directory with their lengths, once they have been listed.
    files: Option<Vec<(FileName, u64)>>,
    /// The remaining checks. The first is in progress.
    checks: VecDeque<Check>,
    /// The operation with which the job goes on after its pause.
    paused_at: Option<DiskOp>,
    /// The number of bytes that have been requested since the last pause.
    read: u64,
    found: Vec<Damage>,
    reads_contents: bool,
    lacks_directory: Option<bool>,
}

impl Scrub {
    pub(super) fn new(
        identity: Identity,
        owner: Owner,
        vote: u64,
        snapshot: Option<SnapshotMeta>,
        spares: impl Iterator<Item = Spare>,
        segments: Vec<SegmentPlan>,
    ) -> Self {
        let id = snapshot.as_ref().map(|it| it.id);
        let mut checks: VecDeque<Check> = spares.map(Check::Spare).collect();
        checks.extend([Check::Identity, Check::Vote { reader: VoteReader::default(), offset: 0 }]);
        checks.extend(snapshot.map(|it| Check::Snapshot(it.id, Box::new(CheckSnapshot::new(&identity, it)))));
        checks.extend(
            segments.into_iter().map(|plan| Check::Segment(Box::new(SegmentCheck::new(plan, owner)))),
        );
        Self {
            identity,
            owner,
            vote,
            snapshot: id,
            files: None,
            checks,
            paused_at: None,
            read: 0,
            found: Vec::new(),
            reads_contents: true,
            lacks_directory: None,
        }
    }

    /// Makes the job check only that the files exist.
    pub(crate) fn of_names(self) -> Self {
        Self { reads_contents: false, ..self }
    }

    /// Returns whether the whole directory is missing, or `None` if its listing has failed for another reason.
    pub(crate) const fn lacks_directory(&self) -> Option<bool> {
        self.lacks_directory
    }

    /// Returns whether all files have been checked.
    pub(crate) fn is_done(&self) -> bool {
        self.checks.is_empty()
    }

    /// Removes and returns the damage that has been found since the last call.
    pub(crate) fn take_damage(&mut self) -> Vec<Damage> {
        mem::take(&mut self.found)
    }

    /// Returns the snapshot that this scrub checks.
    pub(crate) fn snapshot(&self) -> Option<SnapshotId> {
        self.snapshot
    }

    /// Returns the generation of the vote that this scrub expects.
    pub(super) fn vote(&self) -> u64 {
        self.vote
    }

    /// Gives `last` to the current check, and returns the next operation of that check or of a later one.
    fn advance(&mut self, mut last: Option<DiskResult>) -> Option<DiskOp> {
        loop {
            let file = self.checks.front()?.file();
            // An open file can be read after its name is gone, so only the listing shows a missing file. If the
            // listing has failed, assume that the file is there.
            let len = self
                .files
                .as_ref()
                .map_or(Some(u64::MAX), |all| all.iter().find(|it| it.0 == file).map(|it| it.1));
            match len.ok_or_else(|| "is missing".into()).and_then(|len| self.check(len, last.take())) {
                Ok(Some(op)) => return Some(op),
                Ok(None) => {}
                Err(what) => self.found.push(Damage { file, is_missing: len.is_none(), what }),
            }
            self.checks.pop_front();
        }
    }

    /// Advances the current check, whose file has `len` bytes.
    fn check(&mut self, len: u64, last: Option<DiskResult>) -> Next {
        let bytes = match &last {
            Some(Ok(DiskReply::Bytes(bytes))) => Some(bytes.clone()),
            Some(Err(error)) if !planted!("scrub-overlooks-a-read-error") => {
                return Err(format!("cannot be read ({error})"));
            }
            Some(_) => return Ok(None),
            None => None,
        };
        let read = |file, offset, len| Ok(Some(DiskOp::ReadAt { file, offset, len }));
        match (self.checks.front_mut(), bytes) {
            (None, _) => Ok(None),
            _ if !self.reads_contents => Ok(None),
            (Some(Check::Spare(spare)), _) => intact_if(len >= spare.len),
            (Some(Check::Identity), None) => read(FileName::Identity, 0, IDENTITY_LEN),
            (Some(Check::Identity), Some(bytes)) => {
                let mut unreadable = Vec::new();
                let found = Stored::read(&bytes, &mut unreadable).map(|it| it.identity);
                intact_if(unreadable.is_empty() && found == Ok(self.identity))
            }
            (Some(Check::Vote { .. }), None) => read(FileName::Vote, 0, VoteReader::CHUNK),
            (Some(Check::Vote { reader, offset }), Some(bytes)) => {
                intact_if(reader.push(&self.owner, *offset, &bytes).is_ok())?;
                *offset += VoteReader::CHUNK;
                if bytes.len() as u64 == VoteReader::CHUNK {
                    return read(FileName::Vote, *offset, VoteReader::CHUNK);
                }
                intact_if(reader.has_whole(self.vote))
            }
            (Some(Check::Snapshot(_, check)), _) => match check.next(last) {
                Some(op) => Ok(Some(op)),
                None => match check.error() {
                    None => Ok(None),
                    Some(LoadError::Corrupt { what, .. }) => Err(format!("is damaged ({what})")),
                    Some(error) => Err(format!("is damaged ({error})")),
                },
            },
            (Some(Check::Segment(check)), bytes) => check.next(len, bytes.as_ref()),
        }
    }
}

fn intact_if(is_intact: bool) -> Next {
    if is_intact { Ok(None) } else { Err("is damaged".to_string()) }
}

impl Check {
    fn file(&self) -> FileName {
        match self {
            Self::Spare(spare) => FileName::Spare(spare.number),
            Self::Identity => FileName::Identity,
            Self::Vote { .. } => FileName::Vote,
            Self::Snapshot(id, _) => FileName::snapshot(id.last),
            Self::Segment(check) => FileName::Segment(check.plan.number),
        }
    }
}

impl DiskJob for Scrub {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        let op = match last {
            None if self.read == 0 && self.paused_at.is_none() => {
                self.read = 1;
                return Some(DiskOp::List);
            }
            None => self.paused_at.take()?,
            Some(Ok(DiskReply::Files(files))) => {
                self.files = Some(files);
                self.lacks_directory = Some(false);
                self.advance(None)?
            }
            Some(Err(DiskError::NotFound(_))) if self.read == 1 => {
                self.lacks_directory = Some(true);
                self.checks.clear();
                return None;
            }
            // The listing has failed.
            Some(Err(DiskError::Io(None, _))) if self.read == 1 => self.advance(None)?,
            last => self.advance(last)?,
        };
        if self.read >= SLICE {
            (self.paused_at, self.read) = (Some(op), 0);
            return None;
        }
        if let DiskOp::ReadAt { len, .. } = op {
            self.read += len;
        }
        Some(op)
    }
}

/// Verifies the records of one segment in chunks, so that a long record needs no long buffer.
struct SegmentCheck {
    /// What remains to be found. `first` is the sequence number of the next record.
    plan: SegmentPlan,
    owner: Owner,
    /// The offset of the block or record that is being checked.
    at: u64,
    /// The offset of the next chunk. Chunks start at multiples of a block, so no header spans two chunks.
    offset: u64,
    /// For a record whose header has been read: the offset of its end, the checksum that its body must have,
    /// and the checksum of the body so far.
    body: Option<(u64, u64, Running)>,
}

impl SegmentCheck {
    fn new(plan: SegmentPlan, owner: Owner) -> Self {
        Self { plan, owner, at: 0, offset: 0, body: None }
    }

    /// Checks the chunk that was read last, if any, and returns the next read. The file has `file_len` bytes.
    fn next(&mut self, file_len: u64, chunk: Option<&Bytes>) -> Next {
        if let Some(chunk) = chunk {
            let is_intact = self.take(file_len, chunk).is_some();
            let is_done = self.plan.first > self.plan.last;
            if is_intact && is_done {
                return Ok(None);
            }
            self.offset += CHUNK;
            if !is_intact || (chunk.len() as u64) < CHUNK {
                return Err(format!("is damaged at offset {}", self.at));
            }
        }
        let (offset, len) = (self.offset, self.plan.used.saturating_sub(self.offset).min(CHUNK));
        Ok(Some(DiskOp::ReadAt { file: FileName::Segment(self.plan.number), offset, len }))
    }

    /// Checks the blocks and record bodies in `chunk`. Returns `None` at the first fault.
    fn take(&mut self, file_len: u64, chunk: &[u8]) -> Option<()> {
        let (seed, chunk_end) = (self.owner.seed(self.plan.number), self.offset + chunk.len() as u64);
        let place = |offset: u64| (offset.clamp(self.offset, chunk_end) - self.offset) as usize;
        if self.at == 0 {
            let header = SegmentHeader::open(chunk).ok()?;
            ((header.owner, header.number, header.first) == (self.owner, self.plan.number, self.plan.first))
                .then_some(())?;
            if file_len < header.allocated {
                self.at = file_len;
                return None;
            }
            self.at = BLOCK as u64;
        }
        while self.plan.first <= self.plan.last && self.at < chunk_end {
            let start = self.at + BLOCK as u64;
            if self.body.is_none() {
                let header = RecordHeader::open(chunk.get(place(self.at)..)?, seed).ok()?;
                (header.sequence == self.plan.first).then_some(())?;
                self.body = Some((start.checked_add(header.body_len()?)?, header.body, Running::new(seed)));
            }
            let (end, expected, running) = self.body.as_mut()?;
            running.update(chunk.get(place(start)..place(*end))?);
            if *end > chunk_end {
                break;
            }
            (running.digest() == *expected).then_some(())?;
            (self.at, self.plan.first) = (align(*end), self.plan.first + 1);
            self.body = None;
        }
        Some(())
    }
}

/// A disk job that replaces a damaged identity file with a new file.
#[derive(Debug)]
pub(crate) struct RewriteIdentity {
    identity: Identity,
    /// Whether the cluster version has been upgraded, so that older builds must refuse the directory.
    is_raised: bool,
    /// The writes, which are planned once the old file has been read.
    steps: Option<Steps>,
}

impl RewriteIdentity {
    pub(crate) fn new(identity: Identity, is_raised: bool) -> Self {
        Self { identity, is_raised, steps: None }
    }

    /// Returns whether the job succeeded. Call this after the job has finished.
    pub(crate) fn take(self) -> Result<(), DiskError> {
        self.steps.map_or(Err(DiskError::Io(Some(FileName::Identity), 0)), Steps::outcome)
    }
}

impl DiskJob for RewriteIdentity {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if let Some(steps) = &mut self.steps {
            return steps.next(last);
        }
        // A copy that has survived may have a newer format version than this node knows of: a snapshot from the
        // leader raises the version before the node applies it.
        let old = match last {
            None => return Some(DiskOp::ReadAt { file: FileName::Identity, offset: 0, len: IDENTITY_LEN }),
            Some(Ok(DiskReply::Bytes(bytes))) => Stored::read(&bytes, &mut Vec::new()).ok(),
            Some(_) => None,
        };
        let version = old.map_or(VERSION, |it| it.version).max(if self.is_raised { RAISED } else { VERSION });
        let generation = old.map_or(0, |it| it.generation).max(self.identity.boots).saturating_add(1);
        let stored = Stored { identity: self.identity, generation, version, sound: CopyOf::First };
        self.steps.insert(stored.create().into_iter().collect()).next(None)
    }
}
