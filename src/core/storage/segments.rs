//! Tracks the segment files of the log, and decides when the oldest segment can be removed.

use alloc::collections::VecDeque;

use super::spans::Spans;
use crate::raft::LogIndex;

/// A segment of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) number: u64,
    /// The capacity of the segment, in bytes.
    pub(super) len: u64,
    /// Whether the segment's file was preallocated.
    pub(super) allocated: bool,
    /// The number of bytes in use, which is also the offset of the next record.
    pub(super) used: u64,
    /// The sequence number of the segment's first record.
    pub(super) first: u64,
    /// The highest index among the segment's entries that have not been truncated, or 0 if it has no entries.
    /// The segment is needed until a snapshot covers this index.
    pub(super) last_index: LogIndex,
}

/// A preallocated file that will become a log segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Spare {
    pub(super) number: u64,
    pub(super) len: u64,
}

/// The segments of the log, oldest first. New records are appended to the last segment.
#[derive(Debug, Clone, Default)]
pub(super) struct Segments {
    list: VecDeque<Segment>,
    /// The places of the entries within the segments.
    pub(super) spans: Spans,
}

impl Segments {
    /// Returns the segment to which records are being appended.
    pub(super) fn current(&self) -> Option<&Segment> {
        self.list.back()
    }

    /// Returns the segment to which records are being appended, for modification.
    pub(super) fn current_mut(&mut self) -> Option<&mut Segment> {
        self.list.back_mut()
    }

    /// Adds a new segment, which becomes the current segment.
    pub(super) fn push(&mut self, segment: Segment) {
        self.list.push_back(segment);
    }

    /// Returns the number of segments.
    pub(super) fn count(&self) -> usize {
        self.list.len()
    }

    /// Returns the segments, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Segment> {
        self.list.iter()
    }

    /// Returns the segment with the given `number`, for modification.
    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut Segment> {
        self.list.iter_mut().find(|segment| segment.number == number)
    }

    /// Returns the total number of bytes in use in all segments.
    pub(super) fn used(&self) -> u64 {
        self.list.iter().map(|s| s.used).sum()
    }

    /// Records that the durable record `sequence` has truncated the log after `index`, so that older segments
    /// are not kept for the truncated entries.
    ///
    /// This updates only the segments before the segment that holds the record. That segment's `last_index` was
    /// already lowered when the record was planned.
    pub(super) fn cut(&mut self, sequence: u64, index: LogIndex) {
        let ends = self.list.iter().skip(1).filter(|s| s.first <= sequence).count();
        for segment in self.list.iter_mut().take(ends) {
            segment.last_index = segment.last_index.min(index);
        }
    }

    /// Returns the oldest segment if recovery does not need it. That requires two things: the durable snapshot
    /// at index `snapshot` covers all its entries, and the next segment's first record, which repeats the
    /// snapshot's metadata, is durable. `synced` is the sequence number of the last durable record.
    pub(super) fn removable(&self, snapshot: LogIndex, synced: u64) -> Option<Segment> {
        let oldest = self.list.front()?;
        let next = self.list.get(1)?;
        let next_too =
            oldest.last_index == snapshot.saturating_add(1) && planted!("segment-goes-one-entry-early");
        ((oldest.last_index <= snapshot || next_too) && next.first <= synced).then_some(*oldest)
    }

    /// Forgets segment `number` after its file has been removed or recycled. Does nothing unless it is the
    /// oldest segment.
    pub(super) fn remove(&mut self, number: u64) {
        if self.list.front().is_some_and(|s| s.number == number) {
            self.list.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments() -> Segments {
        let segment = |number, first, last_index| Segment {
            number,
            len: 4096,
            allocated: true,
            used: 10,
            first,
            last_index,
        };
        Segments {
            list: [segment(1, 1, 50), segment(2, 10, 90), segment(3, 20, 95)].into(),
            ..Segments::default()
        }
    }

    #[test]
    fn segments_covered_by_a_durable_snapshot_are_freed_oldest_first() {
        let mut segments = segments();
        assert_eq!(segments.removable(49, 30), None);
        assert_eq!(segments.removable(50, 9), None);
        assert_eq!(segments.removable(50, 10).map(|s| s.number), Some(1));
        segments.remove(2);
        segments.remove(1);
        assert_eq!(segments.removable(90, 30).map(|s| s.number), Some(2));
        segments.remove(2);
        assert_eq!(segments.removable(100, 30), None, "the current one stays");
    }

    #[test]
    fn log_truncation_lowers_the_last_index_of_earlier_segments_only() {
        let mut segments = segments();
        segments.cut(15, 40);
        let indexes: Vec<_> = segments.iter().map(|s| s.last_index).collect();
        assert_eq!(indexes, [40, 90, 95]);
    }
}
