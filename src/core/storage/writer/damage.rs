//! The writer's part in scrubbing: says what a scrub must find on the disk, and gets rid of damaged files.
//!
//! A damaged record is never cut off or overwritten, because its entries may have been acknowledged. The node
//! saves a snapshot that covers the whole segment instead, after which the segment is removed like any other.

use alloc::vec::Vec;

use super::LogWriter;
use crate::raft::{HardState, LogIndex};
use crate::storage::scrub::{Scrub, SegmentPlan};
use crate::storage::vote::VOTE_LEN;
use crate::storage::{DiskBatch, DiskOp, FileName, Identity};

impl LogWriter {
    /// Plans a scrub of everything that a restart would read, as far as it is durable at this moment.
    pub(crate) fn scrub(&self, identity: Identity) -> Scrub {
        let ends = self.segments.iter().skip(1).map(|next| next.first - 1).chain([self.sequence]);
        let plans = self.segments.iter().zip(ends).map(|(segment, last)| SegmentPlan {
            number: segment.number,
            first: segment.first,
            last: if planted!("scrub-reads-unsynced-records") { last } else { last.min(self.synced) },
            used: segment.used,
        });
        let plans = plans.filter(|plan| plan.first <= plan.last).collect();
        Scrub::new(
            identity,
            self.owner,
            self.votes.durable(),
            self.snapshot.clone().filter(|it| !it.is_checkpoint()),
            self.spares.iter().copied(),
            plans,
        )
    }

    /// Returns whether a restart would still read `file` as `scrub` has read it. If not, a fault in the file
    /// means nothing: for example, a recycled segment looks damaged.
    pub(crate) fn still_counts(&self, file: FileName, scrub: &Scrub) -> bool {
        planted!("scrub-judges-obsolete-files" => return true);
        match file {
            FileName::Segment(number) => self.needs_segment(number),
            FileName::Snapshot { .. } => self.snapshot.as_ref().map(|it| it.id) == scrub.snapshot(),
            FileName::Spare(number) => self.spares.iter().any(|it| it.number == number),
            FileName::Vote => self.votes.durable() == scrub.vote(),
            _ => true,
        }
    }

    /// Returns whether a restart would read the segment `number`.
    pub(crate) fn needs_segment(&self, number: u64) -> bool {
        self.segments.iter().any(|it| it.number == number) && self.retiring != Some(number)
    }

    /// Marks the segment or snapshot `file` as damaged, so that it is removed once it is obsolete. A follower's
    /// need does not delay the removal of a damaged segment.
    pub(crate) fn condemn(&mut self, file: FileName) {
        if !self.damaged.contains(&file) {
            self.damaged.push(file);
        }
    }

    /// Stops using the spare segment `number`. The next upkeep creates another.
    pub(crate) fn drop_spare(&mut self, number: u64) {
        self.spares.retain(|it| it.number != number || planted!("damaged-spare-is-used"));
    }

    pub(super) fn has_damaged_segment(&self) -> bool {
        self.damaged.iter().any(|file| matches!(file, FileName::Segment(_)))
    }

    /// Makes progress in removing the damaged segment `number`. Returns the index that a snapshot must cover for
    /// that, or `None` if the segment is gone.
    ///
    /// The current segment would outlive any snapshot, so it is closed: the next record, or the next [idle
    /// mark](Self::idle_mark), starts a new segment. That waits for a spare, because on a full disk the rest of
    /// this segment is all the space that the log has. Until then, the result is `LogIndex::MAX`.
    pub(crate) fn abandon_segment(&mut self, number: u64) -> Option<LogIndex> {
        let is_current = self.segments.current().is_some_and(|it| it.number == number);
        let segment = self.segments.get_mut(number)?;
        if is_current && (self.spares.is_empty() || planted!("damaged-segment-stays-open")) {
            return Some(LogIndex::MAX);
        }
        if is_current {
            (segment.len, self.marked) = (segment.used, false);
        }
        // Segments are removed oldest first, so the snapshot must cover the older segments too.
        self.segments.iter().take_while(|it| it.number <= number).map(|it| it.last_index).max()
    }

    /// Returns the batch that writes the current term and vote, `state`, again. `is_missing` says that the file
    /// must be created first.
    pub(crate) fn rewrite_vote(&mut self, state: HardState, is_missing: bool) -> DiskBatch {
        let (file, mut ops) = (FileName::Vote, Vec::new());
        if is_missing {
            ops.extend([DiskOp::Create { file }, DiskOp::Zero { file, offset: 0, len: VOTE_LEN }]);
        }
        self.write_vote(state, &mut ops);
        ops.extend(is_missing.then_some(DiskOp::SyncDirectory));
        self.batch(ops, None, None)
    }

    /// Returns whether all votes and all switches to a snapshot that have been planned are durable.
    pub(crate) fn is_settled(&self) -> bool {
        self.votes.durable() == self.votes.newest() && self.outstanding.iter().all(|it| it.switch.is_none())
    }
}
