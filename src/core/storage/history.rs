//! Reads log entries from old segment files, for point-in-time recovery.
//!
//! Unlike crash recovery, this reader continues after a missing or damaged record. The returned entries then
//! have a gap in their indexes.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Identity;
use super::block::{BLOCK, align};
use super::record::{self, RecordHeader, SegmentHeader};
use crate::raft::{Entries, Entry, LogIndex};

/// Decodes the segments of one disk into log entries, omitting entries that a later leader has overwritten.
#[derive(Debug)]
pub struct HistoryReader {
    identity: Identity,
    /// The sequence number of the next expected record.
    next: u64,
    /// The entries that have been read but are not known to be committed yet. A later record may still replace
    /// them.
    tail: VecDeque<Entry>,
    /// The index of the last entry that has been returned as committed.
    returned: LogIndex,
}

impl HistoryReader {
    /// The number of bytes from the start of a segment that [`first_record`](Self::first_record) needs.
    pub const HEAD: usize = BLOCK;

    /// Creates a reader for the segments of the disk with the given `identity`.
    pub fn new(identity: Identity) -> Self {
        Self { identity, next: 0, tail: VecDeque::new(), returned: 0 }
    }

    /// Returns the sequence number of a segment's first record. Returns `None` if `head` is not the start of
    /// segment `number` of this disk.
    pub fn first_record(&self, number: u64, head: &[u8]) -> Option<u64> {
        self.header(number, head).map(|header| header.first)
    }

    /// Reads one segment, and returns the entries that its records show to be committed. Segments must be
    /// passed in ascending order of their numbers.
    ///
    /// `end` is the lowest [first record](Self::first_record) of all later segments. Records with that sequence
    /// number or higher are ignored, because they were discarded after a crash.
    pub fn read(&mut self, number: u64, bytes: &Bytes, end: u64) -> Vec<Entry> {
        let mut committed = Vec::new();
        let Some(mut header) = self.header(number, bytes).filter(|it| it.first < end) else {
            return committed;
        };
        if core::mem::replace(&mut self.next, header.first) != header.first {
            // Records are missing before this segment. They may have replaced the uncommitted entries, so those
            // must be dropped.
            self.tail.clear();
        }
        let mut offset = BLOCK;
        while self.next < end
            && let Some(after) = self.record(&mut header, bytes, offset, &mut committed)
        {
            (offset, self.next) = (after, self.next.saturating_add(1));
        }
        committed
    }

    /// Returns the entries that remain after the last segment and are not known to be committed.
    pub fn finish(self) -> Vec<Entry> {
        self.tail.into()
    }

    fn header(&self, number: u64, bytes: &[u8]) -> Option<SegmentHeader> {
        SegmentHeader::open(bytes)
            .ok()
            .filter(|it| it.number == number && Some(it.owner) == self.identity.owner())
    }

    /// Reads the record at `offset`, and appends newly committed entries to `out`. Returns the offset of the
    /// next record, or `None` if there is no valid record at `offset`.
    fn record(
        &mut self,
        segment: &mut SegmentHeader,
        bytes: &Bytes,
        offset: usize,
        out: &mut Vec<Entry>,
    ) -> Option<usize> {
        let (seed, start) = (segment.owner.seed(segment.number), offset.checked_add(BLOCK)?);
        let header = RecordHeader::open(bytes.get(offset..)?, seed).ok()?;
        let end = start.checked_add(header.body_len()?.try_into().ok()?)?;
        let body = bytes.get(start..end)?;
        if header.sequence != self.next
            || header.life < segment.life
            || crate::checksum::of(body, seed) != header.body
        {
            return None;
        }
        segment.life = header.life;
        let (switch, packed) = body.split_at_checked(header.switch_len.try_into().ok()?)?;
        let entries = Entries::unpack(header.first, &bytes.slice_ref(packed)).ok()?;
        if !switch.is_empty() && !record::unpack_switch(switch)?.keeps_suffix {
            self.tail.clear();
        }
        if !entries.is_empty() {
            self.tail.truncate(self.tail.partition_point(|it| it.id.index < header.first));
        }
        self.tail.extend(entries.iter().filter(|it| it.id.index > self.returned).cloned());
        out.extend(self.tail.drain(..self.tail.partition_point(|it| it.id.index <= header.commit)));
        self.returned = out.last().map_or(self.returned, |it| it.id.index);
        align(end as u64).try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{DiskId, EntryKind, LogId, NodeId, Stamp};

    const DISK: Identity =
        Identity { node: NodeId(1), disk: DiskId(2), cluster: Some(3), boots: 1, name: None };

    /// Builds a segment with one record for each `[term, index, commit]` in `records`. Each record holds a
    /// single entry.
    fn segment(number: u64, first: u64, records: &[[u64; 3]]) -> Bytes {
        let owner = DISK.owner().unwrap();
        let mut bytes =
            SegmentHeader { owner, number, life: 1, first, synced: 0, allocated: 0 }.seal().to_vec();
        for (sequence, &[term, index, commit]) in (first..).zip(records) {
            let entry = Entry {
                id: LogId::new(term, index),
                stamp: Stamp::default(),
                kind: EntryKind::NoOp,
                data: Bytes::new(),
            };
            let (mut packed, seed) = (bytes::BytesMut::new(), owner.seed(number));
            Entries::from(entry).pack(&mut packed);
            let (packed_len, body) = (packed.len() as u64, crate::checksum::of(&packed, seed));
            bytes.extend(
                RecordHeader {
                    life: 1,
                    sequence,
                    first: index,
                    commit,
                    packed_len,
                    body,
                    ..Default::default()
                }
                .seal(seed),
            );
            bytes.extend(packed);
            bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
        }
        bytes.into()
    }

    /// Reads a fixed first segment, and then a second segment with the records `second`, numbered from `first`.
    /// Returns the term and index of each resulting entry.
    fn read(first: u64, second: &[[u64; 3]]) -> Vec<[u64; 2]> {
        let mut reader = HistoryReader::new(DISK);
        let mut all = reader.read(1, &segment(1, 1, &[[1, 1, 0], [1, 2, 1], [1, 3, 1]]), first);
        all.extend(reader.read(2, &segment(2, first, second), u64::MAX));
        all.iter().chain(&reader.finish()).map(|it| [it.id.term, it.id.index]).collect()
    }

    #[test]
    fn history_omits_entries_that_were_or_may_have_been_overwritten() {
        assert_eq!(read(4, &[[2, 2, 1], [2, 3, 2]]), [[1, 1], [2, 2], [2, 3]], "by a new leader");
        assert_eq!(read(3, &[]), [[1, 1], [1, 2]], "after a crash");
        assert_eq!(read(9, &[[2, 4, 4]]), [[1, 1], [2, 4]], "in a missing segment");
    }
}
