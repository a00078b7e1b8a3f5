//! Plans and performs the repair of a data directory after recovery has checked it. The repair increments the
//! boot counter, cuts off incomplete writes, rewrites data that may not be durable, and removes leftover files.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use smallvec::smallvec;

use super::block::Owner;
use super::identity::{Identity, Stored};
use super::log_reader::ReadLog;
use super::snapshot_save::is_snapshot;
use super::vote::VoteRecord;
use super::{DiskError, DiskOp, DiskReply, DiskResult, FileName};

/// The number of bytes that are copied at once.
const CHUNK: u64 = 256 << 10;
/// The number of `cut-…` files that are kept for inspection. Older files are removed.
const MAX_CUTS: usize = 8;

#[derive(Debug)]
enum Step {
    Op(DiskOp),
    Copy { from: FileName, offset: u64, len: u64, to: FileName, at: u64 },
    Write { to: FileName, at: u64 },
}

/// A queue of repair steps, which are performed in order until the first error.
#[derive(Debug, Default)]
pub(super) struct Repair {
    steps: VecDeque<Step>,
}

impl Repair {
    pub(super) fn op(&mut self, op: DiskOp) {
        self.steps.push_back(Step::Op(op));
    }

    /// Returns the next operation, given the result of the previous operation. Returns `None` when the repair
    /// is complete.
    pub(super) fn next(&mut self, last: Option<DiskResult>) -> Result<Option<DiskOp>, DiskError> {
        let reply = last.transpose()?;
        let Some(step) = self.steps.pop_front() else { return Ok(None) };
        match (step, reply) {
            (Step::Op(op), _) => Ok(Some(op)),
            (Step::Copy { from, offset, len, to, at }, _) => {
                let chunk = len.min(CHUNK);
                if len > chunk {
                    let (offset, at) = (offset.saturating_add(chunk), at.saturating_add(chunk));
                    self.steps.push_front(Step::Copy { from, offset, len: len - chunk, to, at });
                }
                self.steps.push_front(Step::Write { to, at });
                Ok(Some(DiskOp::ReadAt { file: from, offset, len: chunk }))
            }
            (Step::Write { to, at }, Some(DiskReply::Bytes(bytes))) => {
                Ok(Some(DiskOp::WriteAt { file: to, offset: at, data: smallvec![bytes] }))
            }
            (Step::Write { to, .. }, _) => Err(DiskError::Io(Some(to), 0)),
        }
    }

    /// Plans the increment of the boot counter. This must be the first step, because every record that is
    /// written later carries the new boot number.
    pub(super) fn count_boot(&mut self, stored: &mut Stored) {
        let boots = stored.identity.boots.saturating_add(1);
        for op in stored.replace(Identity { boots, ..stored.identity }) {
            self.op(op);
        }
    }

    /// Plans to save the data after the end of the log in `cut-…` files, and then to erase it from the log
    /// (disk faults 1 and 9 in `storage_rows`).
    pub(super) fn cut(&mut self, log: &ReadLog, files: &[(FileName, u64)], notes: &mut Vec<String>) {
        let (segment, offset, len) = log.end;
        let file = FileName::Segment(segment);
        if log.torn > 0 {
            let kept = FileName::Cut { segment, offset };
            notes.push(alloc::format!(
                "{file}: cut at offset {offset}: there is no proof that the {} bytes after it were \
                 ever synced; they are kept in {kept}",
                log.torn
            ));
            // An earlier, interrupted repair may have saved the tail and then zeroed part of it. Keep the
            // existing copy if it is at least as long.
            if !files.iter().any(|&(name, len)| name == kept && len >= log.torn) {
                let to = FileName::Temporary(0);
                self.op(DiskOp::Create { file: to });
                self.steps.push_back(Step::Copy { from: file, offset, len: log.torn, to, at: 0 });
                self.op(DiskOp::Sync { file: to });
                self.op(DiskOp::Rename { from: to, to: kept });
                self.op(DiskOp::SyncDirectory);
            }
        }
        for &(number, useful) in &log.behind {
            let from = FileName::Segment(number);
            if useful {
                let to = FileName::Cut { segment: number, offset: 0 };
                notes.push(alloc::format!(
                    "{from}: there is no proof that it was ever synced; it is kept in {to}"
                ));
                self.op(DiskOp::Rename { from, to });
            } else {
                self.op(DiskOp::Remove { file: from });
            }
        }
        if !log.behind.is_empty() {
            self.op(DiskOp::SyncDirectory);
        }
        if log.torn > 0 {
            self.op(DiskOp::Zero { file, offset, len: len.saturating_sub(offset) });
            self.op(DiskOp::Sync { file });
        }
    }

    /// Plans to write and fsync again all records that are not proven to be durable. After a failed fsync,
    /// recovery may have read them from the page cache only (disk fault 5 in `storage_rows`). The same bytes go
    /// to the same offsets, so a crash during the rewrite does no harm.
    pub(super) fn rewrite(&mut self, log: &ReadLog) {
        if planted!("tail-is-not-rewritten") {
            return;
        }
        let mut written: Option<u64> = None;
        for chunk in &log.unproven {
            let file = FileName::Segment(chunk.segment);
            if let Some(before) = written.filter(|&before| before != chunk.segment) {
                self.op(DiskOp::Sync { file: FileName::Segment(before) });
            }
            written = Some(chunk.segment);
            let data = smallvec![chunk.bytes.clone()];
            self.op(DiskOp::WriteAt { file, offset: chunk.offset, data });
        }
        if let Some(segment) = written {
            self.op(DiskOp::Sync { file: FileName::Segment(segment) });
        }
        // The directory entries of these segments may not be durable either. Fsync them before the next vote
        // record states that the whole log is durable.
        self.op(DiskOp::SyncDirectory);
    }

    /// Plans to write the vote record again, to the free slot `slot`, and to fsync it.
    pub(super) fn vote(&mut self, owner: &Owner, record: &VoteRecord, slot: u64) {
        for op in record.writes(owner, FileName::Vote, slot) {
            self.op(op);
        }
        self.op(DiskOp::Sync { file: FileName::Vote });
    }

    /// Plans to remove the files that are not needed: incomplete files, snapshots that the log does not refer
    /// to, spare segments of the wrong size, and old `cut-…` files. One obsolete snapshot file is kept for the
    /// next snapshot to overwrite. Ends with an fsync of the directory.
    pub(super) fn clean(
        &mut self,
        files: &[(FileName, u64)],
        snapshot: Option<FileName>,
        settings: &super::Settings,
    ) {
        let cuts = files.iter().filter(|(file, _)| matches!(file, FileName::Cut { .. })).count();
        let mut surplus = cuts.saturating_sub(MAX_CUTS);
        let mut has_spare = files.iter().any(|&(file, _)| file == FileName::SpareSnapshot);
        for &(file, len) in files {
            let remove = match file {
                FileName::Temporary(_) | FileName::Incoming { .. } => true,
                FileName::Snapshot { .. } => Some(file) != snapshot,
                FileName::Spare(_) => !settings.suits_a_segment(len),
                FileName::Cut { .. } => {
                    let old = surplus > 0;
                    surplus = surplus.saturating_sub(1);
                    old
                }
                FileName::Identity
                | FileName::Vote
                | FileName::Promises
                | FileName::Results
                | FileName::Doubted
                | FileName::Segment(_)
                | FileName::SpareSnapshot
                | FileName::Diverged { .. }
                | FileName::Claimed { .. }
                | FileName::Damaged { .. } => false,
            };
            if remove && !has_spare && is_snapshot(file) {
                has_spare = true;
                self.op(DiskOp::Rename { from: file, to: FileName::SpareSnapshot });
            } else if remove {
                self.op(DiskOp::Remove { file });
            }
        }
        self.op(DiskOp::SyncDirectory);
    }
}
