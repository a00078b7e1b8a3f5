//! Finds entries in the log's files, and reads them for a follower that needs more than memory holds.
//!
//! A record does not say where the next index is, and an index can be in several records, of which the last one
//! counts. The writer therefore keeps a sparse index in memory. A *span* is a series of records in one segment
//! whose entries follow each other. A new span begins with each segment, with each record that truncates the
//! log, and after 256 KiB. A truncation shortens the earlier spans, so that the spans always describe the log as
//! it is. For example, records with the entries 1 to 5, 6 to 9 and then 8 to 12 make the spans 1 to 7 and 8
//! to 12.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::block::{BLOCK, Owner, align};
use super::record::RecordHeader;
use super::{DiskJob, DiskOp, DiskReply, DiskResult, FileName};
use crate::checksum;
use crate::raft::{Entries, Entry, LogIndex};

/// The length in bytes from which a span takes no further record. A read that starts within a span reads up to
/// this much in vain, and each span takes 56 bytes of memory.
const SPAN_BYTES: u64 = 256 << 10;

/// A series of records that holds the entries `first..=last`, in the bytes `offset..end` of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Span {
    first: LogIndex,
    last: LogIndex,
    segment: u64,
    offset: u64,
    end: u64,
    /// The encoded size of the entries in all earlier spans, including spans that have been removed.
    before: u64,
    /// The encoded size of this span's entries.
    bytes: u64,
}

/// The spans of the log, oldest first. Their indexes follow each other without a gap.
#[derive(Debug, Clone, Default)]
pub(super) struct Spans(VecDeque<Span>);

impl Spans {
    /// Adds the record with `header`, which takes the bytes `offset..end` of its segment.
    #[inline]
    pub(super) fn add(&mut self, header: &RecordHeader, offset: u64, end: u64) {
        let Some(more) = header.count.checked_sub(1) else { return };
        let (first, last, bytes) = (header.first, header.first.saturating_add(more), header.packed_len);
        match self.0.back_mut() {
            Some(span)
                if span.last.saturating_add(1) == first
                    && span.segment == header.segment
                    && span.end - span.offset < SPAN_BYTES =>
            {
                (span.last, span.end, span.bytes) = (last, end, span.bytes + bytes);
            }
            _ => self.begin(Span { first, last, segment: header.segment, offset, end, before: 0, bytes }),
        }
    }

    fn begin(&mut self, mut span: Span) {
        while self.0.back().is_some_and(|it| it.first >= span.first) {
            self.0.pop_back();
        }
        match self.0.back_mut() {
            Some(previous) if previous.last.saturating_add(1) >= span.first => {
                if !planted!("overwritten-entries-are-read") {
                    previous.last = span.first - 1;
                }
                span.before = previous.before + previous.bytes;
            }
            _ => self.0.clear(),
        }
        self.0.push_back(span);
    }

    /// Forgets all entries, because a snapshot has replaced the whole log.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Forgets the entries in the segments up to `segment`, because these are removed or cannot be read.
    /// Returns whether there were any such entries.
    pub(super) fn forget_through(&mut self, segment: u64) -> bool {
        self.0.drain(..self.0.partition_point(|span| span.segment <= segment)).count() > 0
    }

    /// Returns the index of the oldest entry, or `None` if there is no entry.
    pub(super) fn first(&self) -> Option<LogIndex> {
        self.0.front().map(|span| span.first)
    }

    /// Estimates the encoded size in bytes of the entries `from..=to`, as far as they are in the spans. The
    /// entries within one span are taken to be equally long.
    pub(super) fn bytes_between(&self, from: LogIndex, to: LogIndex) -> u64 {
        self.bytes_before(to.saturating_add(1)).saturating_sub(self.bytes_before(from))
    }

    fn bytes_before(&self, index: LogIndex) -> u64 {
        let Some(span) = self.0.get(self.place_of(index)).or(self.0.back()) else { return 0 };
        let count = (span.last - span.first).saturating_add(1);
        let earlier = u128::from(index.saturating_sub(span.first).min(count));
        span.before + (u128::from(span.bytes) * earlier / u128::from(count)) as u64
    }

    /// Returns the lowest index from which the entries up to `to` have at most `bytes` bytes.
    pub(super) fn start_of_last(&self, bytes: u64, to: LogIndex) -> LogIndex {
        let (mut low, mut high) = (0, to.saturating_add(1));
        while low < high {
            let middle = low + (high - low) / 2;
            (low, high) =
                if self.bytes_between(middle, to) <= bytes { (low, middle) } else { (middle + 1, high) };
        }
        low
    }

    /// Returns the position in the list of the span that holds `index`, or else of the next later span.
    fn place_of(&self, index: LogIndex) -> usize {
        self.0.partition_point(|span| span.last < index)
    }

    /// Plans to read the entries from `from` up to at most `last`. The job takes whole spans until it has
    /// `max_bytes`.
    pub(super) fn read(&self, owner: Owner, from: LogIndex, last: LogIndex, max_bytes: u64) -> ReadEntries {
        let (mut spans, mut bytes) = (VecDeque::new(), 0);
        for span in self.0.range(self.place_of(from)..).take_while(|span| span.first <= last) {
            spans.push_back(*span);
            bytes += span.end - span.offset;
            if bytes >= max_bytes {
                break;
            }
        }
        ReadEntries { owner, spans, next: from, last, entries: Vec::new(), unreadable: None }
    }
}

/// A disk job that reads and verifies consecutive entries of the log. The job writes nothing.
#[derive(Debug)]
pub(crate) struct ReadEntries {
    owner: Owner,
    /// The spans that remain to be read.
    spans: VecDeque<Span>,
    next: LogIndex,
    last: LogIndex,
    entries: Vec<Entry>,
    unreadable: Option<u64>,
}

impl ReadEntries {
    /// Returns the entries that were read. If the job could not go on, also returns the number of the segment
    /// at which it stopped. That segment is damaged, or was removed while the job waited.
    pub(crate) fn take(self) -> (Entries, Option<u64>) {
        (self.entries.into(), self.unreadable)
    }

    /// Removes the entries that were read so far.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Entry> {
        self.entries.drain(..)
    }

    /// Takes the wanted entries out of the `bytes` of `span`. Returns `None` if a record is not intact.
    fn parse(&mut self, span: &Span, bytes: &Bytes) -> Option<()> {
        let (seed, last, mut at) = (self.owner.seed(span.segment), self.last.min(span.last), 0);
        // Stop at the last wanted entry. The records after it may not have been written yet.
        while self.next <= last {
            let header = RecordHeader::open(bytes.get(at..)?, seed).ok()?;
            let start = at.checked_add(BLOCK)?;
            let body = bytes.get(start..)?.get(..header.body_len()?.try_into().ok()?)?;
            at = align((start + body.len()) as u64).try_into().ok()?;
            if header.count == 0 || header.first.saturating_add(header.count) <= self.next {
                continue;
            }
            let is_intact = checksum::of(body, seed) == header.body || planted!("damaged-entries-are-sent");
            let packed = body.get(header.switch_len.try_into().ok()?..).filter(|_| is_intact)?;
            let entries = Entries::unpack(header.first, &bytes.slice_ref(packed)).ok()?;
            let wanted = entries.get(self.next.checked_sub(header.first)?.try_into().ok()?..)?;
            for entry in wanted.iter().take_while(|entry| entry.id.index <= last) {
                self.entries.push(entry.clone());
                self.next += 1;
            }
        }
        Some(())
    }
}

impl DiskJob for ReadEntries {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if let Some(result) = last {
            let span = self.spans.pop_front()?;
            if !matches!(result, Ok(DiskReply::Bytes(bytes)) if self.parse(&span, &bytes).is_some()) {
                self.unreadable = Some(span.segment);
                return None;
            }
        }
        let Span { segment, offset, end, .. } = *self.spans.front()?;
        Some(DiskOp::ReadAt { file: FileName::Segment(segment), offset, len: end - offset })
    }
}
