//! Follows each write of the log from its action, through the disk, to its report.
//!
//! The layers have different rules. `Persisted` covers all earlier writes and may be repeated, whereas `DiskDone` must
//! come once for each batch, in order. A driver may put an fsync off to share it between batches, so an fsync counts
//! for every `Sync` of its file whose earlier writes have been performed.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::{Violation, require};
use crate::contract::disk::brief;
use crate::raft::PersistId;
use crate::storage::{BatchId, DiskOp, DiskResult};
use crate::time::Micros;

#[derive(Debug, Clone, Default)]
pub(super) struct Log {
    /// Whether the driver says what its disk does.
    pub(super) is_watched: bool,
    /// The writes that have not been reported, oldest first.
    writes: VecDeque<Write>,
    issued: PersistId,
    written: PersistId,
    synced: PersistId,
}

#[derive(Debug, Clone)]
struct Write {
    id: u64,
    since: Option<Micros>,
    /// The operations of a batch, if the disk is watched.
    ops: Vec<(DiskOp, Progress)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Waiting,
    /// Performed, but no fsync of its file has followed.
    Performed,
    Synced,
    /// Must be performed again: the operation has failed, or an fsync has found no space for its data.
    Failed,
    /// An fsync that has failed for good.
    Fatal,
}

const fn is_sync(op: &DiskOp) -> bool {
    matches!(op, DiskOp::Sync { .. } | DiskOp::SyncDirectory)
}

/// Returns whether `op` writes data to the file of `sync`.
fn covers(sync: &DiskOp, op: &DiskOp) -> bool {
    matches!(*op, DiskOp::WriteAt { file, .. } | DiskOp::Zero { file, .. } if *sync == DiskOp::Sync { file })
}

impl Log {
    pub(super) fn issue(&mut self, id: u64, ops: &[DiskOp], since: Option<Micros>) {
        let ops = ops.iter().filter(|_| self.is_watched).map(|op| (op.clone(), Progress::Waiting)).collect();
        self.writes.push_back(Write { id, since, ops });
        self.issued = id;
    }

    pub(super) fn oldest(&self) -> Option<(u64, Option<Micros>)> {
        self.writes.front().map(|it| (it.id, it.since))
    }

    pub(super) fn written(&mut self, id: PersistId) -> Result<(), Violation> {
        let next = self.written + 1;
        require!(id <= next, LogOrder, "write {id} was performed before write {next}");
        // After a full disk, a store writes everything again that no fsync has covered.
        require!(id > self.synced, LogOrder, "write {id} was performed again after it had become durable");
        self.written = id;
        Ok(())
    }

    pub(super) const fn synced(&mut self) {
        self.synced = self.written;
    }

    pub(super) fn persisted(&mut self, id: PersistId) -> Result<(), Violation> {
        require!(id <= self.issued, ReportOnce, "write {id} was reported, but was never asked for");
        if self.is_watched {
            require!(id <= self.written, DurableFirst, "write {id} was reported before it was written");
            require!(id <= self.synced, DurableFirst, "write {id} was reported before its fsync");
        }
        self.writes.retain(|it| it.id > id);
        Ok(())
    }

    /// Returns whether `op` belongs to a batch. An fsync may serve a job as well, so it never does.
    pub(super) fn performed(&mut self, op: &DiskOp, result: &DiskResult) -> Result<bool, Violation> {
        if is_sync(op) {
            self.sync_ended(op, result);
            return Ok(false);
        }
        let mut skipped = None;
        for write in &mut self.writes {
            for (due, progress) in &mut write.ops {
                if is_sync(due) || matches!(progress, Progress::Performed | Progress::Synced) {
                    continue;
                }
                if due != op {
                    skipped.get_or_insert((write.id, &*due, *progress));
                    continue;
                }
                if let Some((earlier, due, progress)) = skipped {
                    let (id, op, due) = (write.id, brief(op), brief(due));
                    require!(
                        progress == Progress::Waiting,
                        ReportErrors,
                        "the log went on after `{due}` had failed"
                    );
                    let what = alloc::format!("`{op}` of batch {id} came before `{due}` of batch {earlier}");
                    return Err(super::Rule::LogOrder.broken(what));
                }
                *progress = if result.is_ok() { Progress::Performed } else { Progress::Failed };
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn sync_ended(&mut self, sync: &DiskOp, result: &DiskResult) {
        for (op, progress) in self.writes.iter_mut().flat_map(|it| &mut it.ops) {
            let is_open = matches!(progress, Progress::Waiting | Progress::Failed);
            if is_open && !is_sync(op) {
                return;
            }
            if (is_open && op == sync) || (*progress == Progress::Performed && covers(sync, op)) {
                *progress = match result {
                    Ok(_) => Progress::Synced,
                    Err(error) if error.is_full() || !is_sync(op) => Progress::Failed,
                    Err(_) => Progress::Fatal,
                };
            }
        }
    }

    /// Checks the report that a batch has succeeded. Ids start again after a self-repair, so only the queue tells the
    /// order.
    pub(super) fn batch_done(&mut self, id: BatchId) -> Result<(), Violation> {
        let is_due = self.writes.iter().any(|it| it.id == id);
        require!(is_due, ReportOnce, "batch {id} was reported twice, or was never asked for");
        let Some(Write { id: oldest, ops, .. }) = self.writes.pop_front() else { return Ok(()) };
        require!(oldest == id, LogOrder, "batch {id} was reported, but the earlier batch {oldest} was not");
        for (op, progress) in &ops {
            let has_failed = matches!(progress, Progress::Failed | Progress::Fatal);
            require!(
                !has_failed,
                ReportErrors,
                "batch {id} was reported as done, but an error has hit `{}`",
                brief(op)
            );
            require!(
                *progress != Progress::Waiting,
                DurableFirst,
                "batch {id} was reported before `{}`",
                brief(op)
            );
        }
        Ok(())
    }
}
