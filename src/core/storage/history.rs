//! Reads the entries of segments that a log has left behind, for going back in time.
//!
//! Unlike recovery it goes on after a missing or damaged record. The indexes of its entries then have a gap.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Identity;
use super::block::{BLOCK, align};
use super::record::{self, RecordHeader, SegmentHeader};
use crate::raft::{Entries, Entry, LogIndex};

/// Turns the segments of one disk into entries, without those that a later leader has replaced.
#[derive(Debug)]
pub struct HistoryReader {
    identity: Identity,
    /// The number of the next record.
    next: u64,
    /// The entries that are not known to be committed.
    tail: VecDeque<Entry>,
    /// The last index that was returned.
    returned: LogIndex,
}

impl HistoryReader {
    /// The bytes at the start of a segment that [`first_record`](Self::first_record) needs.
    pub const HEAD: usize = BLOCK;

    /// For the segments of this disk.
    pub fn new(identity: Identity) -> Self {
        Self { identity, next: 0, tail: VecDeque::new(), returned: 0 }
    }

    /// The number of the first record of a segment. `None` if `head` is not the start of this disk's segment `number`.
    pub fn first_record(&self, number: u64, head: &[u8]) -> Option<u64> {
        self.header(number, head).map(|header| header.first)
    }

    /// Reads the next segment in the order of their numbers, and returns the entries that it shows to be committed.
    ///
    /// `end` is the lowest [first record](Self::first_record) of all later segments. Records from there on were cut off
    /// after a crash.
    pub fn read(&mut self, number: u64, bytes: &Bytes, end: u64) -> Vec<Entry> {
        let mut committed = Vec::new();
        let Some(mut header) = self.header(number, bytes).filter(|it| it.first < end) else {
            return committed;
        };
        if core::mem::replace(&mut self.next, header.first) != header.first {
            // The missing records may have replaced them.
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

    /// The entries after the last segment that may not be committed.
    pub fn finish(self) -> Vec<Entry> {
        self.tail.into()
    }

    fn header(&self, number: u64, bytes: &[u8]) -> Option<SegmentHeader> {
        SegmentHeader::open(bytes)
            .ok()
            .filter(|it| it.number == number && Some(it.owner) == self.identity.owner())
    }

    /// Returns where the next record begins.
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

    const DISK: Identity = Identity { node: NodeId(1), disk: DiskId(2), cluster: Some(3), boots: 1 };

    /// Each record has the term and index of one entry, and a commit index.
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

    /// The terms and indexes, if the second segment begins with this record.
    fn read(first: u64, second: &[[u64; 3]]) -> Vec<[u64; 2]> {
        let mut reader = HistoryReader::new(DISK);
        let mut all = reader.read(1, &segment(1, 1, &[[1, 1, 0], [1, 2, 1], [1, 3, 1]]), first);
        all.extend(reader.read(2, &segment(2, first, second), u64::MAX));
        all.iter().chain(&reader.finish()).map(|it| [it.id.term, it.id.index]).collect()
    }

    #[test]
    fn history_has_no_entry_that_was_replaced_or_may_have_been() {
        assert_eq!(read(4, &[[2, 2, 1], [2, 3, 2]]), [[1, 1], [2, 2], [2, 3]], "by a new leader");
        assert_eq!(read(3, &[]), [[1, 1], [1, 2]], "after a crash");
        assert_eq!(read(9, &[[2, 4, 4]]), [[1, 1], [2, 4]], "in a missing segment");
    }
}
