//! Plans the writes of the log. The `LogWriter` turns each `Persist` action of the Raft core into a batch of
//! disk operations, and tracks which batches are durable. `writer/cleanup.rs` decides from that which files can
//! be removed and when to preallocate spare segments, and `writer/damage.rs` replaces damaged files.

mod cleanup;
mod damage;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::block::{BLOCK, Owner, align};
use super::record::{self, RecordHeader, SegmentHeader};
use super::segments::{Segment, Segments, Spare};
use super::spans::ReadEntries;
use super::vote::{VoteRecord, VoteSlots};
use super::{BatchId, DiskBatch, DiskOp, FileName, Settings};
use crate::checksum;
use crate::raft::{
    HardState, LogId, LogIndex, Packed, Persist, Recovered, SnapshotId, SnapshotMeta, SnapshotSwitch,
};

/// The number of bytes of the current segment that client writes may not use when there is no spare segment.
/// The reserve is for records that bypass the space check: a new leader's no-op, a configuration change, the
/// upgrade to the floor, and the snapshot switch that frees space.
const RESERVE: u64 = 64 << 10;

/// A batch that has been planned but not reported as done, with the state that becomes durable when it is.
#[derive(Debug, Clone)]
struct Outstanding {
    batch: BatchId,
    /// The sequence number of the last record that was planned up to and including this batch.
    sequence: u64,
    /// The generation of the last vote that was planned up to and including this batch.
    vote: u64,
    /// The last entry of the snapshot to which this batch switches the log, if the batch switches snapshots.
    switch: Option<LogId>,
    /// If this batch truncates the log, the index after which all previously written entries are discarded.
    cut: Option<LogIndex>,
}

/// The state at the end of an existing log, from which a `LogWriter` continues.
#[derive(Debug)]
pub(super) struct LogEnd {
    /// The sequence number of the last record. All records are durable before the writer is used.
    pub(super) sequence: u64,
    /// Whether the log already ends with an idle mark, which states that all earlier records are fsynced.
    pub(super) marked: bool,
    /// The highest commit index that any record has stored.
    pub(super) commit: LogIndex,
    pub(super) last_index: LogIndex,
    pub(super) segments: Segments,
    pub(super) spares: VecDeque<Spare>,
    /// The file number to use for the next spare segment.
    pub(super) next_spare: u64,
    pub(super) snapshot: Option<SnapshotMeta>,
    pub(super) votes: VoteSlots,
}

/// Plans the disk operations that write the log and the vote. See the [module](super) for the invariants that
/// it maintains.
#[derive(Debug)]
pub struct LogWriter {
    owner: Owner,
    life: u64,
    segment_len: u64,
    first_segment_len: u64,
    grows_slowly: bool,
    max_record_bytes: usize,
    next_batch: BatchId,
    /// The sequence number of the last record that has been planned, whether or not it is durable yet.
    sequence: u64,
    /// The sequence number of the last record that is known to be durable.
    synced: u64,
    /// Whether the last planned record is an up-to-date idle mark, so that no further mark is needed.
    marked: bool,
    /// The highest commit index in a planned record, or a higher index that the next idle mark will store.
    commit: LogIndex,
    last_index: LogIndex,
    pub(super) segments: Segments,
    spares: VecDeque<Spare>,
    next_spare: u64,
    /// The number of segments that the log had when the last snapshot became durable. The log will probably
    /// need as many again before the next snapshot, so up to this number of old segments are recycled. Zeroing
    /// a new spare would cost as much I/O as filling it with records.
    usual_segments: usize,
    votes: VoteSlots,
    /// The latest snapshot to which the log has switched, even if that switch is not durable yet. The first
    /// record of every new segment repeats it.
    snapshot: Option<SnapshotMeta>,
    /// The last entry of the latest snapshot whose switch record is durable.
    durable_snapshot: Option<LogId>,
    /// The snapshot files that exist in the directory, each identified by its last entry.
    files: Vec<LogId>,
    pins: Vec<SnapshotId>,
    /// The segments and snapshots that a scrub has found damaged. They are removed instead of being recycled.
    damaged: Vec<FileName>,
    outstanding: VecDeque<Outstanding>,
    upkeep_busy: bool,
    /// The segment that the running maintenance task removes or recycles.
    retiring: Option<u64>,
    /// Whether the last attempt to create a spare segment failed because the disk is full.
    starved: bool,
}

impl LogWriter {
    pub(super) fn new(settings: &Settings, owner: Owner, life: u64, end: LogEnd) -> Self {
        let durable_snapshot = end.snapshot.as_ref().map(|s| s.id.last);
        let files = end.snapshot.iter().filter(|it| !it.is_checkpoint()).map(|it| it.id.last).collect();
        Self {
            owner,
            life,
            segment_len: settings.segment_len(),
            first_segment_len: settings.first_segment_len(),
            grows_slowly: settings.grows_slowly,
            max_record_bytes: settings.max_record_bytes,
            next_batch: 1,
            sequence: end.sequence,
            synced: end.sequence,
            marked: end.marked,
            commit: end.commit,
            last_index: end.last_index,
            segments: end.segments,
            spares: end.spares,
            next_spare: end.next_spare,
            usual_segments: 0,
            votes: end.votes,
            snapshot: end.snapshot,
            durable_snapshot,
            files,
            pins: Vec::new(),
            damaged: Vec::new(),
            outstanding: VecDeque::new(),
            upkeep_busy: false,
            retiring: None,
            starved: false,
        }
    }

    /// Returns the batch of disk operations that makes `persist` durable. `packed` must be `persist.entries` as
    /// encoded by [`Entries::pack`], and is not copied. Batch ids are consecutive from 1, and come from the
    /// same counter as those of [`idle_mark`](Self::idle_mark). A batch ends with the fsyncs that it needs. If
    /// `persist` changes nothing, the batch has no operations.
    ///
    /// [`Entries::pack`]: crate::raft::Entries::pack
    pub fn persist(&mut self, persist: &Persist, packed: Bytes) -> DiskBatch {
        self.persist_chunks(persist, packed.into())
    }

    /// Like [`persist`](Self::persist), but takes the encoded entries as several chunks.
    pub(crate) fn persist_chunks(&mut self, persist: &Persist, packed: Packed) -> DiskBatch {
        let mut ops = Vec::new();
        if let Some(state) = persist.vote {
            self.write_vote(state, &mut ops);
        }
        let switch = persist.snapshot.as_deref();
        let cut = self.note(persist);
        if switch.is_some() || !persist.entries.is_empty() {
            self.append(header_of(persist), switch, packed, &mut ops);
            (self.marked, self.commit) = (false, persist.commit);
        }
        self.batch(ops, switch.map(|s| s.snapshot.id.last), cut)
    }

    /// Plans to write `state` as the next generation of the vote, and to fsync it.
    fn write_vote(&mut self, state: HardState, ops: &mut Vec<DiskOp>) {
        let (generation, slot) = self.votes.plan();
        let vote = VoteRecord { state, generation, synced: self.synced };
        if planted!("vote-file-is-emptied") {
            ops.push(DiskOp::Create { file: FileName::Vote });
        }
        ops.extend(vote.writes(&self.owner, FileName::Vote, slot));
        if !planted!("vote-is-not-synced") {
            ops.push(DiskOp::Sync { file: FileName::Vote });
        }
    }

    /// Initializes a new log, and returns the content of its first segment: the segment header, and one record
    /// with the snapshot and the entries of `recovered`. Both may be absent, because a node that joins a
    /// cluster gets all entries from the leader. The caller must make these bytes and `spare` durable before it
    /// uses the writer.
    pub(super) fn found(&mut self, recovered: &Recovered, spare: Spare) -> SmallVec<[Bytes; 2]> {
        let mut packed = BytesMut::new();
        recovered.entries.pack(&mut packed);
        let (entries, commit) = (recovered.entries.clone(), recovered.commit);
        let switch =
            |snapshot: &SnapshotMeta| SnapshotSwitch { snapshot: snapshot.clone(), keeps_suffix: false };
        let snapshot = recovered.snapshot.as_ref().map(switch).map(Box::new);
        let persist = Persist { id: 0, vote: None, snapshot, entries, commit };
        self.note(&persist);
        self.durable_snapshot = persist.snapshot.as_ref().map(|switch| switch.snapshot.id.last);
        let mut ops = Vec::new();
        // `Formation` preallocates the first segment's file itself. Add a placeholder spare, so that `append`
        // treats the segment as preallocated.
        self.spares.push_front(Spare { number: 0, len: self.first_segment_len });
        // Write a record even if there are no entries, because recovery treats a log without any record as data
        // loss.
        self.append(header_of(&persist), persist.snapshot.as_deref(), packed.freeze().into(), &mut ops);
        self.synced = self.sequence;
        self.add_spare(spare);
        let data = |op| if let DiskOp::WriteAt { data, .. } = op { Some(data) } else { None };
        ops.into_iter().find_map(data).unwrap_or_default()
    }

    /// Updates the writer's last index and snapshot for `persist`. If `persist` truncates the log, returns the
    /// index after which the old entries are discarded.
    fn note(&mut self, persist: &Persist) -> Option<LogIndex> {
        let mut cut = None;
        if let Some(switch) = &persist.snapshot {
            let last = switch.snapshot.id.last;
            if !switch.keeps_suffix {
                cut = Some(last.index);
                self.last_index = last.index;
                self.segments.spans.clear();
            }
            self.last_index = self.last_index.max(last.index);
            self.snapshot = Some(switch.snapshot.clone());
            if !switch.snapshot.is_checkpoint() && !self.files.contains(&last) {
                self.files.push(last);
            }
        }
        if let Some(first) = persist.entries.first().map(|e| e.id.index) {
            if first <= self.last_index {
                let below = first.saturating_sub(1);
                cut = Some(cut.map_or(below, |c: LogIndex| c.min(below)));
            }
            self.last_index = first.saturating_add(persist.entries.len() as u64 - 1);
        }
        if let (Some(cut), Some(current)) = (cut, self.segments.current_mut()) {
            // Lowering `last_index` before the truncation is durable is safe. The truncating record is written
            // no later than the next segment's first record, and this segment is removed only after that record
            // is durable.
            current.last_index = current.last_index.min(cut);
        }
        cut
    }

    fn batch(&mut self, ops: Vec<DiskOp>, switch: Option<LogId>, cut: Option<LogIndex>) -> DiskBatch {
        let id = self.next_batch;
        self.next_batch = self.next_batch.saturating_add(1);
        let (sequence, vote) = (self.sequence, self.votes.newest());
        self.outstanding.push_back(Outstanding { batch: id, sequence, vote, switch, cut });
        DiskBatch { id, ops }
    }

    /// Plans a record at the end of the log. The record goes into the current segment if it fits, and otherwise
    /// starts a new segment.
    fn append(
        &mut self,
        header: RecordHeader,
        switch: Option<&SnapshotSwitch>,
        packed: Packed,
        ops: &mut Vec<DiskOp>,
    ) {
        let empty = self.segments.current().is_none_or(|current| current.used <= BLOCK as u64);
        let switch = match switch {
            Some(switch) => record::pack_switch(switch),
            None if empty => self.repeated_switch(),
            None => Vec::new(),
        };
        let len = (BLOCK + switch.len() + packed.len()) as u64;
        let synced = if planted!("record-vouches-for-itself") { self.sequence + 1 } else { self.synced };
        let header = RecordHeader { life: self.life, synced, vote: self.votes.newest(), ..header };
        match self.segments.current().filter(|current| fits(current, len)) {
            Some(&current) => self.append_here(current, header, &switch, packed, ops),
            None => self.append_next(header, switch, packed, ops),
        }
    }

    fn append_here(
        &mut self,
        current: Segment,
        header: RecordHeader,
        switch: &[u8],
        packed: Packed,
        ops: &mut Vec<DiskOp>,
    ) {
        let file = FileName::Segment(current.number);
        let data = self.record(current.number, None, header, switch, packed);
        ops.push(DiskOp::WriteAt { file, offset: current.used, data });
        if !planted!("log-is-not-synced") {
            ops.push(DiskOp::Sync { file });
        }
    }

    /// Starts a new segment, with this record as its first record. The record repeats the switch to the current
    /// snapshot, so that recovery finds the snapshot even after the older segments have been removed.
    fn append_next(&mut self, header: RecordHeader, switch: Vec<u8>, packed: Packed, ops: &mut Vec<DiskOp>) {
        let switch = if switch.is_empty() { self.repeated_switch() } else { switch };
        let number = self.segments.current().map_or(1, |s| next_number(s.number, self.life));
        let file = FileName::Segment(number);
        let spare = self.spares.pop_front();
        ops.push(match spare {
            Some(spare) => DiskOp::Rename { from: FileName::Spare(spare.number), to: file },
            None => DiskOp::Create { file },
        });
        let first = self.sequence.saturating_add(1);
        let (owner, life, synced) = (self.owner, self.life, self.synced);
        let allocated = spare.map_or(0, |s| s.len);
        let segment = SegmentHeader { owner, number, life, first, synced, allocated };
        let len = spare.map_or(self.segment_len, |s| s.len);
        let allocated = spare.is_some();
        self.segments.push(Segment { number, len, allocated, used: BLOCK as u64, first, last_index: 0 });
        let data = self.record(number, Some(&segment), header, &switch, packed);
        ops.push(DiskOp::WriteAt { file, offset: 0, data });
        ops.push(DiskOp::Sync { file });
        if !planted!("directory-is-not-synced") {
            ops.push(DiskOp::SyncDirectory);
        }
    }

    fn repeated_switch(&self) -> Vec<u8> {
        let repeat = |snapshot: &SnapshotMeta| {
            record::pack_switch(&SnapshotSwitch { snapshot: snapshot.clone(), keeps_suffix: true })
        };
        self.snapshot.as_ref().map(repeat).unwrap_or_default()
    }

    /// Assigns the next sequence number to a record, encodes it, and accounts for its space in the current
    /// segment, whose number is `number`. Returns the buffers to write.
    fn record(
        &mut self,
        number: u64,
        segment: Option<&SegmentHeader>,
        header: RecordHeader,
        switch: &[u8],
        packed: Packed,
    ) -> SmallVec<[Bytes; 2]> {
        self.sequence = self.sequence.saturating_add(1);
        let seed = self.owner.seed(number);
        let header = RecordHeader {
            segment: number,
            sequence: self.sequence,
            switch_len: switch.len() as u64,
            packed_len: packed.len() as u64,
            body: checksum::of_chunks(switch, packed.chunks(), seed),
            ..header
        };
        if let Some(current) = self.segments.current_mut() {
            let offset = current.used;
            let end = offset.saturating_add((BLOCK + switch.len() + packed.len()) as u64);
            current.used = align(end);
            current.len = current.len.max(end);
            if header.count > 0 {
                current.last_index = current.last_index.max(self.last_index);
            }
            self.segments.spans.add(&header, offset, end);
        }
        let head = record::head(segment, &header, seed, switch);
        packed.behind(head)
    }

    /// Tells the writer that `batch` and all earlier batches are durable.
    pub fn done(&mut self, batch: BatchId) {
        while self.outstanding.front().is_some_and(|next| next.batch <= batch) {
            let Some(next) = self.outstanding.pop_front() else { return };
            self.synced = self.synced.max(next.sequence);
            self.votes.done(next.vote);
            if next.switch.is_some() {
                // Segments that the previous snapshot covers were only kept for a follower, and say nothing
                // about how long the log gets between two snapshots.
                let covered = self.durable_snapshot.map_or(0, |it| it.index);
                let kept = self.segments.iter().skip(1).take_while(|it| it.last_index <= covered).count();
                self.durable_snapshot = next.switch;
                self.usual_segments = self.segments.count() - kept;
            }
            if let Some(index) = next.cut {
                self.segments.cut(next.sequence, index);
            }
        }
    }

    /// Returns whether there is preallocated space for a record with `bytes` bytes of encoded entries (disk
    /// fault 7 in `storage_rows`). `bytes` must include all entries that were accepted but are not persisted
    /// yet.
    ///
    /// A record that is longer than a segment gets its own segment, which grows beyond the preallocated space.
    /// Such a record is accepted if a spare segment is ready and the last attempt to create a spare did not
    /// find the disk full.
    pub fn has_room(&self, bytes: usize) -> bool {
        bytes <= self.max_record_bytes && self.room().is_some_and(|room| bytes as u64 <= room)
    }

    /// Returns the maximum number of bytes of entries that [fit on the disk](Self::has_room), ignoring the
    /// limit on the record size. Returns `None` if not even an empty record fits.
    #[inline]
    pub(crate) fn room(&self) -> Option<u64> {
        const HEADER: u64 = BLOCK as u64;
        let current = self.segments.current()?;
        if !self.spares.is_empty() && !self.starved {
            return Some(u64::MAX);
        }
        // Reserve two headers: the record's own, and an idle mark after the record.
        let here = (current.len / HEADER * HEADER).checked_sub(current.used.saturating_add(2 * HEADER));
        match self.spares.front() {
            Some(spare) => here.max(spare.len.checked_sub(self.repeated_switch_bound() + 2 * HEADER)),
            None => here.filter(|_| current.allocated)?.checked_sub(RESERVE.min(self.segment_len / 8)),
        }
    }

    /// Returns whether more space is on its way: there is no spare segment at the moment, but the disk is not
    /// known to be full.
    pub fn makes_room(&self) -> bool {
        self.spares.is_empty() && !self.starved
    }

    /// Returns whether a new spare segment is needed urgently. That is the case if there is no spare, or if
    /// there is only one and the current segment is more than a quarter full. Without a spare, writes are
    /// refused once the current segment is full.
    pub fn is_spare_pressing(&self) -> bool {
        match self.long_enough_spares() {
            0 => true,
            1 => self.segments.current().is_some_and(|current| current.used > current.len / 4),
            _ => false,
        }
    }

    /// Returns whether the last attempt to create a spare segment failed because the disk was full.
    pub fn is_starved(&self) -> bool {
        self.starved
    }

    /// Returns the last entry of the newest snapshot whose switch record is durable. After a crash, the log
    /// continues from this snapshot or a later snapshot.
    pub(crate) fn durable_snapshot(&self) -> Option<LogId> {
        self.durable_snapshot
    }

    fn repeated_switch_bound(&self) -> u64 {
        let member = |m: &crate::raft::Member| 128 + m.peer_address.len() + m.client_address.len();
        let bound = self
            .snapshot
            .as_ref()
            .map_or(0, |s| 512 + s.configuration.members.values().map(member).sum::<usize>());
        bound as u64
    }

    fn add_spare(&mut self, spare: Spare) {
        self.spares.push_back(spare);
        self.next_spare = self.next_spare.saturating_add(1);
        self.starved = false;
    }

    /// Returns a batch that writes an *idle mark*: an empty record which states that all earlier records are
    /// fsynced. Write the mark when the log becomes idle, so that recovery can tell corruption of the last
    /// record from a torn write (disk fault 3 in `storage_rows`).
    ///
    /// Returns `None` if the log is already marked, if a batch is still outstanding, or if there is no space.
    /// Every preallocated segment reserves space for the mark.
    pub fn idle_mark(&mut self) -> Option<DiskBatch> {
        if self.marked || !self.outstanding.is_empty() || self.synced != self.sequence {
            return None;
        }
        let current = *self.segments.current()?;
        let mut ops = Vec::new();
        let header = RecordHeader {
            life: self.life,
            synced: self.synced,
            vote: self.votes.newest(),
            commit: self.commit,
            ..Default::default()
        };
        // The first record of a segment must repeat the snapshot switch, so a bare mark is written only into a
        // segment that already has a record.
        let begun = current.used > BLOCK as u64;
        if begun && current.used.saturating_add(BLOCK as u64) <= current.len {
            self.append_here(current, header, &[], Packed::default(), &mut ops);
        } else if self.spares.is_empty() {
            return None;
        } else {
            self.append(header, None, Packed::default(), &mut ops);
        }
        self.marked = true;
        Some(self.batch(ops, None, None))
    }

    /// Makes the next idle mark record that the log is committed up to `index`. This matters for a node that
    /// restarts without a majority, because it can apply only the entries that its disk records as committed.
    pub(crate) fn note_commit(&mut self, index: LogIndex) {
        if index > self.commit && !planted!("idle-mark-lacks-the-commit") {
            (self.marked, self.commit) = (false, index);
        }
    }

    /// Returns the number of bytes in use in all segments, which is the amount of log that recovery would have
    /// to read.
    pub fn live_bytes(&self) -> u64 {
        self.segments.used()
    }

    /// Returns the index of the oldest entry that [`read_entries`](Self::read_entries) can read, and the lowest
    /// index from which the entries up to the latest snapshot have at most `bytes` bytes.
    pub(crate) fn stored(&self, bytes: u64) -> (LogIndex, LogIndex) {
        let spans = &self.segments.spans;
        let shorter_from =
            self.snapshot.as_ref().map_or(0, |it| spans.start_of_last(bytes, it.id.last.index));
        (spans.first().unwrap_or(self.last_index.saturating_add(1)), shorter_from)
    }

    /// Returns a job that reads about `max_bytes` of the durable entries `from..=last`.
    pub(crate) fn read_entries(&self, from: LogIndex, last: LogIndex, max_bytes: usize) -> ReadEntries {
        self.segments.spans.read(self.owner, from, last, max_bytes as u64)
    }

    /// Stops offering the entries in the segments up to `segment` for reading. Returns whether any were
    /// offered.
    pub(crate) fn stop_reading(&mut self, segment: u64) -> bool {
        self.segments.spans.forget_through(segment)
    }

    /// Returns the number of log segments and the number of spare segments.
    pub fn segments(&self) -> (usize, usize) {
        (self.segments.count(), self.spares.len())
    }
}

/// Returns a record header with the fields that describe `persist`: first index, last term, entry count and
/// commit index.
fn header_of(persist: &Persist) -> RecordHeader {
    RecordHeader {
        first: persist.entries.first().map_or(0, |e| e.id.index),
        last_term: persist.entries.last().map_or(0, |e| e.id.term),
        count: persist.entries.len() as u64,
        commit: persist.commit,
        ..RecordHeader::default()
    }
}

/// Returns the number for the segment after `number`. The upper 32 bits are at least the boot counter `life`,
/// so the number was never used by an earlier boot. This matters because a crash can undo the rename of a spare
/// that was already filled with records. Under a new segment number, those stale records fail their checksums.
fn next_number(number: u64, life: u64) -> u64 {
    number.saturating_add(1).max(life << 32)
}

/// Returns whether `segment` has space for a record of `len` bytes followed by an idle mark.
fn fits(segment: &Segment, len: u64) -> bool {
    align(segment.used.saturating_add(len)).saturating_add(BLOCK as u64) <= segment.len
}
