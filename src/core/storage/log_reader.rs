//! Reads the segments of a log in order, and finds the end of the log: the first position without a valid next
//! record.
//!
//! A bad record at that position is either a write that a crash interrupted, which is safe to cut off, or
//! corruption of acknowledged data. To tell the two apart, the reader scans everything after the end. If any
//! valid header there says that a record beyond the end was fsynced, the disk has lost data and the directory
//! is refused.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::block::{BLOCK, Owner, Unreadable, align};
use super::record::{self, RECORD_MAGIC, RecordHeader, SegmentHeader};
use super::replay::Replay;
use super::segments::{Segment, Segments};
use super::{DiskError, DiskOp, FileName, OpenError};
use crate::raft::{Entries, Entry};

/// The number of bytes that are read from the disk at once, unless a record is longer.
const CHUNK: u64 = 256 << 10;
const HEADER: u64 = BLOCK as u64;

/// The position at which the valid log ends, and the reason why it ends there.
#[derive(Debug, Clone, Copy)]
struct End {
    /// The index in `LogReader::files` of the segment in which the log ends.
    at: usize,
    offset: u64,
    /// A description of why the bytes at this position are not a valid next record.
    what: &'static str,
    /// Whether the log ends because the record here refers to a vote that is not on the disk.
    vote: bool,
}

/// A record or segment header that is not proven to have been fsynced. Recovery writes it again, because it may
/// exist only in the page cache (disk fault 5 in `storage_rows`).
#[derive(Debug, Clone)]
pub(super) struct Unproven {
    sequence: u64,
    pub(super) segment: u64,
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
}

/// The result of reading a log: its content, and the repairs that are needed before the log can be used.
#[derive(Debug)]
pub(super) struct ReadLog {
    pub(super) replay: Replay,
    pub(super) segments: Segments,
    /// The sequence number of the last valid record.
    pub(super) sequence: u64,
    /// Whether the last record is an idle mark: an empty record which states that all earlier records were
    /// fsynced.
    pub(super) marked: bool,
    pub(super) unproven: VecDeque<Unproven>,
    /// The end of the log, as the segment number, the offset in that segment, and the length of the segment
    /// file.
    pub(super) end: (u64, u64, u64),
    /// The number of bytes of incomplete writes after the end of the log in the same segment, or 0 if there are
    /// none.
    pub(super) torn: u64,
    /// The numbers of the segments after the end of the log, each with a flag that is set if the segment holds
    /// data worth keeping for inspection.
    pub(super) behind: Vec<(u64, bool)>,
    /// The number of the oldest segment.
    pub(super) oldest: u64,
}

#[derive(Debug)]
enum Mode {
    /// Check the header of the segment at this index in `files`, to see whether it continues the log.
    Header(usize),
    Records,
    Scan(usize, u64),
}

/// A state machine that reads a log. Call [`next`](Self::next) until it returns no further operation, and then
/// call [`finish`](Self::finish).
#[derive(Debug)]
pub(super) struct LogReader {
    owner: Owner,
    /// The directory's boot counter. A valid record cannot have a higher boot number (`life`).
    boots: u64,
    /// The generation of the newest vote record on the disk.
    vote: u64,
    /// The number and file length of each segment, in ascending order.
    files: Vec<(u64, u64)>,
    mode: Mode,
    at: usize,
    offset: u64,
    /// The read buffer: the index of the segment in `files`, the offset in that segment, and the bytes that
    /// were last read from there.
    window: (usize, u64, Bytes),
    asked: u64,
    end: Option<End>,
    life: u64,
    /// The highest record sequence number that any valid block states to have been fsynced.
    proven: u64,
    torn: u64,
    behind: Vec<(u64, bool)>,
    replay: Replay,
    segments: Segments,
    sequence: u64,
    records: u64,
    marked: bool,
    unproven: VecDeque<Unproven>,
}

impl LogReader {
    /// Creates a reader for the segments `files`, given as `(number, length)` in ascending order. `proven` is
    /// the sequence number of the last record that the vote record states to have been fsynced.
    pub(super) fn new(owner: Owner, boots: u64, vote: u64, proven: u64, files: Vec<(u64, u64)>) -> Self {
        Self {
            owner,
            boots,
            vote,
            files,
            mode: Mode::Header(0),
            at: 0,
            offset: 0,
            window: (usize::MAX, 0, Bytes::new()),
            asked: 0,
            end: None,
            life: 0,
            proven,
            torn: 0,
            behind: Vec::new(),
            replay: Replay::new(),
            segments: Segments::default(),
            sequence: 0,
            records: 0,
            marked: false,
            unproven: VecDeque::new(),
        }
    }

    /// Processes the bytes of the previous read, and returns the next read to perform. Returns `None` when
    /// everything has been read.
    pub(super) fn next(&mut self, read: Option<Bytes>) -> Result<Option<DiskOp>, OpenError> {
        if let Some(bytes) = read {
            if bytes.len() as u64 != self.asked {
                let file = self.name(self.window.0);
                return Err(OpenError::Disk(DiskError::Io(Some(file), 0)));
            }
            self.window.2 = bytes;
        }
        loop {
            let step = match self.mode {
                Mode::Header(at) => self.header(at)?,
                Mode::Records => self.record()?,
                Mode::Scan(at, _) if at >= self.files.len() => return Ok(None),
                Mode::Scan(at, offset) => self.scan(at, offset)?,
            };
            if let Err(op) = step {
                return Ok(Some(op));
            }
        }
    }

    /// Removes and yields the oldest committed entries that have been read, until at most `kept` bytes of
    /// entries remain in memory or the next entry is uncommitted.
    pub(super) fn take_committed(&mut self, kept: usize) -> impl Iterator<Item = Entry> {
        core::iter::from_fn(move || self.replay.take_committed(kept))
    }

    fn file(&self, at: usize) -> (u64, u64) {
        self.files.get(at).copied().unwrap_or((0, 0))
    }

    fn name(&self, at: usize) -> FileName {
        FileName::Segment(self.file(at).0)
    }

    /// Returns `len` bytes at `offset` of segment `at` if they are in the read buffer. Otherwise returns, as
    /// `Err`, the disk operation that reads them. The range must lie within the file.
    fn want(&mut self, at: usize, offset: u64, len: u64) -> Result<Bytes, DiskOp> {
        let (window_at, start, bytes) = &self.window;
        let from = offset.checked_sub(*start).and_then(|from| usize::try_from(from).ok());
        if let (true, Some(from), Ok(len)) = (*window_at == at, from, usize::try_from(len))
            && from.checked_add(len).is_some_and(|end| end <= bytes.len())
        {
            return Ok(bytes.slice(from..from + len));
        }
        let left = self.file(at).1.saturating_sub(offset);
        self.asked = len.max(CHUNK).min(left);
        self.window = (at, offset, Bytes::new());
        Err(DiskOp::ReadAt { file: self.name(at), offset, len: self.asked })
    }

    fn next_sequence(&self) -> u64 {
        self.sequence.saturating_add(1)
    }

    fn ends(&mut self, what: &'static str, vote: bool) {
        self.end = Some(End { at: self.at, offset: self.offset, what, vote });
        self.mode = Mode::Header(self.at + 1);
    }

    /// Checks the header of segment `at`. If the segment continues the log, starts reading its records.
    /// Otherwise starts scanning the data after the end of the log.
    fn header(&mut self, at: usize) -> Result<Result<(), DiskOp>, OpenError> {
        let (number, len) = self.file(at);
        let scan = self.end.map_or(Mode::Scan(at, 0), |end| Mode::Scan(end.at, end.offset));
        if at >= self.files.len() || len < HEADER {
            self.mode = scan;
            return Ok(Ok(()));
        }
        let bytes = match self.want(at, 0, HEADER) {
            Ok(bytes) => bytes,
            Err(op) => return Ok(Err(op)),
        };
        let Some(header) = self.open_segment(at, &bytes)? else {
            self.mode = scan;
            return Ok(Ok(()));
        };
        if at > 0 && header.first != self.next_sequence() {
            self.mode = scan;
            return Ok(Ok(()));
        }
        self.sequence = header.first.saturating_sub(1);
        self.life = header.life;
        self.proven = self.proven.max(header.synced);
        self.end = None;
        (self.at, self.offset, self.mode) = (at, HEADER, Mode::Records);
        let first = header.first;
        self.segments.push(Segment { number, len, allocated: true, used: HEADER, first, last_index: 0 });
        self.unproven.push_back(Unproven { sequence: first, segment: number, offset: 0, bytes });
        Ok(Ok(()))
    }

    /// Parses the header of segment `at`. Returns `None` if the header is invalid or stale, which means that it
    /// has a different segment number or a boot number out of range.
    fn open_segment(&self, at: usize, bytes: &[u8]) -> Result<Option<SegmentHeader>, OpenError> {
        let file = self.name(at);
        match SegmentHeader::open(bytes) {
            Ok(header) => {
                OpenError::check_owner(file, &self.owner, &header.owner)?;
                let (number, found) = self.file(at);
                if header.number != number || !(self.life..=self.boots).contains(&header.life) {
                    return Ok(None);
                }
                // A torn write cannot shorten the file, because its length was fsynced before the header was
                // written. A shorter file has therefore lost data.
                let expected = header.allocated;
                if found < expected {
                    return Err(OpenError::SegmentShortened { file, found, expected });
                }
                Ok(Some(header))
            }
            Err(Unreadable::Version(found)) => Err(OpenError::Version { file, found }),
            Err(Unreadable::Absent | Unreadable::Checksum) => Ok(None),
        }
    }

    /// Verifies the next record of the current segment. Adds the record to the log if it is valid, and
    /// otherwise marks the end of the segment's records.
    fn record(&mut self) -> Result<Result<(), DiskOp>, OpenError> {
        let (number, len) = self.file(self.at);
        let left = len.saturating_sub(self.offset);
        if left < HEADER {
            self.ends("the segment is full and the next one does not follow", false);
            return Ok(Ok(()));
        }
        let bytes = match self.want(self.at, self.offset, HEADER) {
            Ok(bytes) => bytes,
            Err(op) => return Ok(Err(op)),
        };
        let seed = self.owner.seed(number);
        let header = match RecordHeader::open(&bytes, seed) {
            Ok(header) => header,
            Err(Unreadable::Version(found)) => {
                return Err(OpenError::Version { file: self.name(self.at), found });
            }
            Err(Unreadable::Absent | Unreadable::Checksum) => {
                self.ends("the record's header cannot be read", false);
                return Ok(Ok(()));
            }
        };
        if !(self.life..=self.boots).contains(&header.life) || header.sequence != self.next_sequence() {
            self.ends("another record should be here", false);
            return Ok(Ok(()));
        }
        if header.vote > self.vote {
            self.ends("the vote that the record was written after is missing", true);
            return Ok(Ok(()));
        }
        // Check the record's length against the file size before allocating, so that a corrupt length cannot
        // exhaust memory (disk fault 10 in `storage_rows`).
        let total =
            header.body_len().and_then(|body| body.checked_add(HEADER)).filter(|&total| total <= left);
        let Some(total) = total else {
            self.ends("the record is longer than its file", false);
            return Ok(Ok(()));
        };
        let bytes = match self.want(self.at, self.offset, total) {
            Ok(bytes) => bytes,
            Err(op) => return Ok(Err(op)),
        };
        let body = bytes.slice(BLOCK..);
        if crate::checksum::of(&body, seed) != header.body && !planted!("torn-record-is-whole") {
            self.ends("the record's checksum does not match", false);
            return Ok(Ok(()));
        }
        self.accept(&header, &bytes, &body)?;
        Ok(Ok(()))
    }

    fn malformed(&self, what: &'static str) -> OpenError {
        let index = self.replay.next_index();
        OpenError::Malformed { file: self.name(self.at), offset: self.offset, index, what }
    }

    /// Adds a record whose checksums are valid to the log that is being rebuilt.
    fn accept(&mut self, header: &RecordHeader, bytes: &Bytes, body: &Bytes) -> Result<(), OpenError> {
        let switch_len = usize::try_from(header.switch_len).unwrap_or(usize::MAX).min(body.len());
        let packed = body.slice(switch_len..);
        let entries = Entries::unpack(header.first, &packed)
            .map_err(|_| self.malformed("its entries are of a form that this build does not know"))?;
        if entries.len() as u64 != header.count {
            return Err(self.malformed("its entries are not as many as its header says"));
        }
        if switch_len > 0 {
            let switch = record::unpack_switch(body.get(..switch_len).unwrap_or(&[]));
            let switch = switch
                .ok_or_else(|| self.malformed("its snapshot is of a form that this build does not know"))?;
            if !switch.keeps_suffix {
                self.cut(header.sequence, switch.snapshot.id.last.index);
                self.segments.spans.clear();
            }
            self.replay.switch(switch);
        }
        if header.count > 0 && header.first < self.replay.next_index() {
            self.cut(header.sequence, header.first.saturating_sub(1));
        }
        self.replay.append(&entries).map_err(|gap| OpenError::Gap {
            file: self.name(self.at),
            offset: self.offset,
            expected: gap.expected,
            found: gap.found,
        })?;
        self.replay.commit(header.commit);
        self.sequence = header.sequence;
        self.life = header.life;
        self.records += 1;
        self.marked = header.count == 0 && header.switch_len == 0;
        self.prove(header, bytes);
        let end = self.offset.saturating_add(bytes.len() as u64);
        self.segments.spans.add(header, self.offset, end);
        self.offset = align(end);
        if let Some(current) = self.segments.current_mut() {
            current.used = self.offset;
            if let Some(last) = entries.last_id() {
                current.last_index = current.last_index.max(last.index);
            }
        }
        Ok(())
    }

    fn cut(&mut self, sequence: u64, index: u64) {
        self.segments.cut(sequence, index);
        if let Some(current) = self.segments.current_mut() {
            current.last_index = current.last_index.min(index);
        }
    }

    /// Updates the queue of records that are not proven to be fsynced: adds this record, and removes all
    /// records up to its header's `synced` number.
    fn prove(&mut self, header: &RecordHeader, bytes: &Bytes) {
        self.proven = self.proven.max(header.synced);
        let (segment, offset) = (self.file(self.at).0, self.offset);
        let record = Unproven { sequence: header.sequence, segment, offset, bytes: bytes.clone() };
        self.unproven.push_back(record);
        while self.unproven.front().is_some_and(|front| front.sequence <= header.synced) {
            self.unproven.pop_front();
        }
    }

    /// Inspects one block after the end of the log, and advances to the next block. The scan looks for headers
    /// which prove that a lost record was fsynced, and measures the extent of incomplete writes.
    fn scan(&mut self, at: usize, offset: u64) -> Result<Result<(), DiskOp>, OpenError> {
        let (number, len) = self.file(at);
        let behind = self.end.is_none_or(|end| at > end.at);
        if offset == 0 && behind && self.behind.last().is_none_or(|last| last.0 != number) {
            self.behind.push((number, false));
        }
        if len.saturating_sub(offset) < HEADER {
            self.mode = Mode::Scan(at + 1, 0);
            return Ok(Ok(()));
        }
        let bytes = match self.want(at, offset, HEADER) {
            Ok(bytes) => bytes,
            Err(op) => return Ok(Err(op)),
        };
        self.mode = Mode::Scan(at, offset.saturating_add(HEADER));
        let mut reach = None;
        if offset == 0 {
            if let Some(header) = self.open_segment(at, &bytes)? {
                self.proven = self.proven.max(header.synced);
                reach = Some(HEADER);
            }
        } else if bytes.starts_with(&RECORD_MAGIC) {
            reach = self.judge_behind(at, offset, &bytes)?;
        }
        if let Some(reach) = reach {
            match self.behind.last_mut().filter(|_| behind) {
                Some(segment) => segment.1 = true,
                None => {
                    let start = self.end.map_or(0, |end| end.offset);
                    let torn = offset.saturating_add(reach).min(len).saturating_sub(start);
                    self.torn = self.torn.max(torn);
                }
            }
        }
        Ok(Ok(()))
    }

    /// Inspects a record header that was found after the end of the log. Returns the record's length if it is a
    /// valid header that would have continued this log, or one block if it is the torn header at the end
    /// itself. Returns `None` for stale data.
    fn judge_behind(&mut self, at: usize, offset: u64, bytes: &[u8]) -> Result<Option<u64>, OpenError> {
        let number = self.file(at).0;
        match RecordHeader::open(bytes, self.owner.seed(number)) {
            Ok(header) => {
                let ours = header.segment == number && (self.life..=self.boots).contains(&header.life);
                if !ours || header.sequence < self.next_sequence() {
                    return Ok(None);
                }
                self.proven = self.proven.max(header.synced);
                Ok(Some(HEADER.saturating_add(header.body_len().unwrap_or(0))))
            }
            Err(Unreadable::Version(found)) => Err(OpenError::Version { file: self.name(at), found }),
            Err(Unreadable::Absent | Unreadable::Checksum) => {
                let here = self.end.is_some_and(|end| end.at == at && end.offset == offset);
                Ok((here && record::looks_torn(bytes, number)).then_some(HEADER))
            }
        }
    }

    /// Returns the log that was read, or an error if a record that was fsynced is missing. Call this after
    /// everything has been read.
    pub(super) fn finish(self) -> Result<ReadLog, OpenError> {
        let index = self.replay.next_index();
        let end = self.end.unwrap_or(End { at: 0, offset: 0, what: "the oldest segment", vote: false });
        // A log without any record has lost data too, because the first record of the oldest segment is always
        // fsynced. Formation fsyncs it before the directory joins a cluster, and an old segment is removed only
        // after the first record of the next segment is fsynced.
        if self.records == 0 || self.proven > self.sequence {
            if end.vote {
                return Err(OpenError::VoteLost);
            }
            let (file, offset) = (self.name(end.at), end.offset);
            let what = if self.files.is_empty() { "there is no segment" } else { end.what };
            return Err(OpenError::SyncedRecordLost { file, offset, index, what });
        }
        let (number, len) = self.file(end.at);
        Ok(ReadLog {
            end: (number, end.offset, len),
            oldest: self.file(0).0,
            replay: self.replay,
            segments: self.segments,
            sequence: self.sequence,
            marked: self.marked,
            unproven: self.unproven,
            torn: self.torn,
            behind: self.behind,
        })
    }
}
