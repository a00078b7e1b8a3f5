//! Maps out a data directory for tests: where each record and header is, and which of them are proven to have
//! been fsynced. Tests that damage a disk use this to predict what recovery must report. The module shares the
//! encodings with recovery, but not its algorithm, so that it is an independent check.

use alloc::vec::Vec;

use bytes::Bytes;

use super::FileName;
use super::block::{self, BLOCK, Owner, align};
use super::identity::Stored;
use super::record::{self, RecordHeader, SegmentHeader};
use super::replay::Replay;
use super::vote::{VoteReader, VoteRecord};
use crate::raft::{Entries, LogIndex, SnapshotSwitch};

const HEADER: u64 = BLOCK as u64;
/// The distance in bytes between the two copies of the identity or of a vote. Each copy has its own page.
const PAGE: u64 = 4096;

/// A byte range of a file that holds one item, such as a log record or a header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    /// The file that contains the range.
    pub file: FileName,
    /// The file offset at which the range starts.
    pub offset: u64,
    /// The length of the range, in bytes.
    pub len: u64,
}

impl Part {
    /// Returns whether this range overlaps the `len` bytes at `offset` in `file`.
    pub fn touches(&self, file: FileName, offset: u64, len: u64) -> bool {
        let ends_before = |start: u64, len: u64, next: u64| start.saturating_add(len) <= next;
        self.file == file
            && !ends_before(offset, len, self.offset)
            && !ends_before(self.offset, self.len, offset)
    }
}

/// The location of one log record, and what recovery should conclude if the record is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordPart {
    /// The byte range that the record occupies.
    pub part: Part,
    /// The log index that recovery reports in its error if this is the first lost record.
    pub index: LogIndex,
    /// Whether other data on the disk proves that this record was fsynced.
    pub proven: bool,
}

impl RecordPart {
    /// Returns the byte ranges of the two length fields in the record's header: the length of the snapshot
    /// switch, and the length of the entries.
    pub fn lengths(&self) -> [Part; 2] {
        record::LENGTHS.map(|at| Part { offset: self.part.offset + at, len: 8, ..self.part })
    }
}

/// Rewrites the first block of `file` with a newer format version and a valid checksum, as a newer build would
/// write it. Returns the block's byte range, or `None` if the file is shorter than a block (disk fault 22 in
/// `storage_rows`).
pub fn raise_version(file: FileName, bytes: &mut [u8]) -> Option<Part> {
    block::raise_version(bytes.first_chunk_mut()?);
    Some(Part { file, offset: 0, len: HEADER })
}

/// The locations of all valid data in a member's data directory.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// The valid copies of the identity.
    pub identity: Vec<Part>,
    /// The valid copies of the newest vote.
    pub vote: Vec<Part>,
    /// Whether the log proves that a record which refers to the newest vote was fsynced. If so, recovery always
    /// detects the loss of that vote.
    pub vote_proven: bool,
    /// The headers of the segments, oldest first.
    pub segments: Vec<Part>,
    /// The records of the log, in order.
    pub records: Vec<RecordPart>,
    /// The snapshot that precedes the log.
    pub snapshot: Option<Part>,
}

impl Survey {
    /// Examines the files of a data directory. Returns `None` if the directory does not belong to a cluster
    /// member.
    pub fn of<'a>(files: impl IntoIterator<Item = (FileName, &'a [u8])>) -> Option<Self> {
        let mut files: Vec<(FileName, &[u8])> = files.into_iter().collect();
        files.sort_unstable_by_key(|file| file.0);
        let named = |name: FileName| files.iter().find(|file| file.0 == name).map(|file| file.1);
        let identity = named(FileName::Identity)?;
        let owner =
            Stored::read(&Bytes::copy_from_slice(identity), &mut Vec::new()).ok()?.identity.owner()?;
        let vote = named(FileName::Vote)?;
        let mut reader = VoteReader::default();
        reader.push(&owner, 0, vote).ok()?;
        let (newest, slot) = reader.finish(&mut Vec::new()).ok()?;
        let mut survey = Self {
            identity: copies(FileName::Identity, identity, 0),
            vote: copies(FileName::Vote, vote, slot * 2 * PAGE),
            ..Self::default()
        };
        let mut log = Walk::new(owner, newest);
        for &(file, bytes) in &files {
            if let FileName::Segment(number) = file {
                log.segment(&mut survey, number, bytes);
            }
        }
        survey.vote_proven = log.after_vote.is_some_and(|first| log.proven >= first);
        let proven = log.proven.max(newest.synced);
        for (record, sequence) in survey.records.iter_mut().zip(log.first..) {
            record.proven = sequence <= proven;
        }
        survey.snapshot = log.replay.snapshot().map(|meta| {
            let file = FileName::snapshot(meta.id.last);
            Part { file, offset: 0, len: meta.len }
        });
        Some(survey)
    }

    /// Returns the records that are proven to have been fsynced.
    pub fn proven(&self) -> impl Iterator<Item = &RecordPart> {
        self.records.iter().filter(|record| record.proven)
    }
}

/// Returns the byte ranges of the two copies of a block, at `offset` and one page later. Returns no ranges if
/// the copies differ.
fn copies(file: FileName, bytes: &[u8], offset: u64) -> Vec<Part> {
    let block = |offset: u64| {
        let start = usize::try_from(offset).ok()?;
        bytes.get(start..start.checked_add(BLOCK)?)
    };
    let part = |offset| Part { file, offset, len: HEADER };
    let (first, second) = (block(offset), block(offset + PAGE));
    if first == second { [offset, offset + PAGE].map(part).into() } else { Vec::new() }
}

/// The state of the survey's pass through the log segments.
#[derive(Debug)]
struct Walk {
    owner: Owner,
    vote: VoteRecord,
    replay: Replay,
    /// The sequence number of the first record of the log.
    first: u64,
    /// The sequence number that the next record must have.
    next: u64,
    life: u64,
    /// The highest record sequence number that a segment or record header states to have been fsynced.
    proven: u64,
    /// The sequence number of the first record that was written after the newest vote.
    after_vote: Option<u64>,
}

impl Walk {
    fn new(owner: Owner, vote: VoteRecord) -> Self {
        Self { owner, vote, replay: Replay::new(), first: 0, next: 0, life: 0, proven: 0, after_vote: None }
    }

    fn segment(&mut self, survey: &mut Survey, number: u64, bytes: &[u8]) {
        let Ok(header) = SegmentHeader::open(bytes) else { return };
        let follows = survey.segments.is_empty() || header.first == self.next;
        if !follows || header.owner != self.owner || header.number != number || header.life < self.life {
            return;
        }
        if survey.segments.is_empty() {
            (self.first, self.next) = (header.first, header.first);
        }
        self.life = header.life;
        self.proven = self.proven.max(header.synced);
        let file = FileName::Segment(number);
        survey.segments.push(Part { file, offset: 0, len: HEADER });
        let mut offset = HEADER;
        while let Some(len) = self.record(survey, number, bytes, offset) {
            offset = align(offset.saturating_add(len));
        }
    }

    /// Adds the record at `offset` to the survey and returns its length. Returns `None` if no valid next record
    /// is there.
    fn record(&mut self, survey: &mut Survey, number: u64, bytes: &[u8], offset: u64) -> Option<u64> {
        let bytes = bytes.get(usize::try_from(offset).ok()?..)?;
        let seed = self.owner.seed(number);
        let header = RecordHeader::open(bytes, seed).ok()?;
        let body = bytes.get(BLOCK..)?.get(..usize::try_from(header.body_len()?).ok()?)?;
        let switch_len = usize::try_from(header.switch_len).ok()?;
        let sound = crate::checksum::of(body, seed) == header.body;
        if !sound || header.sequence != self.next || header.life < self.life {
            return None;
        }
        let (switch, packed) = body.split_at_checked(switch_len)?;
        let switch: Option<SnapshotSwitch> =
            if switch.is_empty() { None } else { Some(record::unpack_switch(switch)?) };
        let entries = Entries::unpack(header.first, &Bytes::copy_from_slice(packed)).ok()?;
        let part =
            Part { file: FileName::Segment(number), offset, len: HEADER.saturating_add(header.body_len()?) };
        survey.records.push(RecordPart { part, index: self.replay.next_index(), proven: false });
        if let Some(switch) = switch {
            self.replay.switch(switch);
        }
        self.replay.append(&entries).ok()?;
        if header.vote >= self.vote.generation {
            self.after_vote = self.after_vote.or(Some(header.sequence));
        }
        self.next = header.sequence.saturating_add(1);
        self.life = header.life;
        self.proven = self.proven.max(header.synced);
        Some(part.len)
    }
}
