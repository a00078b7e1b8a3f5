//! The two queues (*lanes*) of a driver's disk work: one for log writes and one for jobs such as snapshots.
//! Each queue runs one operation at a time, so a crash can happen during any operation or between any two.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::node::Job;
use crate::replica::StateMachine;
use crate::rng::Rng;
use crate::storage::{BatchId, DiskBatch, DiskError, DiskJob, DiskOp, DiskResult};

/// The queue of log writes. Batches run in order, and several waiting batches are sometimes merged to share an
/// fsync, as a real driver may do.
#[derive(Debug, Default)]
pub struct LogLane {
    waiting: VecDeque<DiskBatch>,
    ops: VecDeque<DiskOp>,
    /// The ids of the batches in progress, which complete when all of `ops` have completed.
    group: Vec<BatchId>,
    /// Whether an operation has failed. After a failure, the queue performs no further operations.
    failed: bool,
}

impl LogLane {
    pub fn push(&mut self, batch: DiskBatch) {
        if !self.failed {
            self.waiting.push_back(batch);
        }
    }

    /// Returns the disk operation in progress, if any.
    pub fn op(&self) -> Option<&DiskOp> {
        self.ops.front()
    }

    /// Starts one or all of the waiting batches, unless batches are already in progress. Returns whether there
    /// is an operation to perform.
    pub fn start(&mut self, rng: &mut Rng) -> bool {
        if self.group.is_empty() {
            let join = if rng.chance(1, 2) { self.waiting.len() } else { self.waiting.len().min(1) };
            let mut syncs: Vec<DiskOp> = Vec::new();
            for batch in self.waiting.drain(..join) {
                self.group.push(batch.id);
                let trailing =
                    batch.ops.iter().rev().take_while(|op| matches!(op, DiskOp::Sync { .. })).count();
                let first = batch.ops.len() - trailing;
                let mut ops = batch.ops.into_iter();
                self.ops.extend(ops.by_ref().take(first));
                for sync in ops {
                    // Merged batches share their trailing fsyncs, so each file is synced once.
                    if !syncs.contains(&sync) {
                        syncs.push(sync);
                    }
                }
            }
            self.ops.extend(syncs);
        }
        !self.group.is_empty()
    }

    /// Completes the current operation with `result`. Returns the batch results that must be reported to the
    /// node, in order.
    pub fn ended(&mut self, result: DiskResult) -> Vec<(BatchId, Result<(), DiskError>)> {
        self.ops.pop_front();
        match result {
            Err(error) => {
                self.failed = true;
                self.ops.clear();
                self.waiting.clear();
                self.group.drain(..).take(1).map(|id| (id, Err(error.clone()))).collect()
            }
            Ok(_) if self.ops.is_empty() => self.group.drain(..).map(|id| (id, Ok(()))).collect(),
            Ok(_) => Vec::new(),
        }
    }
}

/// The queue of background disk jobs, which run one after the other.
#[derive(Debug)]
pub struct JobLane<S: StateMachine> {
    waiting: VecDeque<Job<S>>,
    job: Option<Job<S>>,
    op: Option<DiskOp>,
}

impl<S: StateMachine> Default for JobLane<S> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), job: None, op: None }
    }
}

impl<S: StateMachine> JobLane<S> {
    pub fn push(&mut self, job: Job<S>) {
        self.waiting.push_back(job);
    }

    /// Returns the disk operation in progress, if any.
    pub fn op(&self) -> Option<&DiskOp> {
        self.op.as_ref()
    }

    /// Passes `last`, the result of the previous operation, to the current job, and advances to the next disk
    /// operation. Appends jobs that finish to `done`. Returns `false` if no job is left.
    pub fn advance(&mut self, mut last: Option<DiskResult>, done: &mut Vec<Job<S>>) -> bool {
        self.op = None;
        loop {
            let Some(mut job) = self.job.take().or_else(|| self.waiting.pop_front()) else { return false };
            match job.next(last.take()) {
                Some(op) => {
                    self.op = Some(op);
                    self.job = Some(job);
                    return true;
                }
                None => done.push(job),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{DiskReply, FileName};

    const SYNC: DiskOp = DiskOp::Sync { file: FileName::Vote };

    fn batch(id: BatchId) -> DiskBatch {
        DiskBatch { id, ops: vec![DiskOp::Create { file: FileName::Segment(id) }, SYNC] }
    }

    /// Runs three batches through a log queue. Returns the operations in order, and each completed batch with
    /// the number of operations performed when it was reported.
    fn run(seed: u64) -> (Vec<DiskOp>, Vec<(usize, BatchId)>) {
        let mut lane = LogLane::default();
        (1..=3).for_each(|id| lane.push(batch(id)));
        let (mut ops, mut reports) = (Vec::new(), Vec::new());
        let mut rng = Rng::new(seed);
        while lane.start(&mut rng) {
            ops.push(lane.op().expect("under way").clone());
            let ended = lane.ended(Ok(DiskReply::Done));
            reports.extend(ended.into_iter().map(|(id, result)| {
                assert_eq!(result, Ok(()));
                (ops.len(), id)
            }));
        }
        (ops, reports)
    }

    #[test]
    fn merged_log_batches_share_one_fsync_and_complete_after_it() {
        let runs: Vec<_> = (0..20).map(run).collect();
        assert!(runs.iter().any(|(ops, _)| ops.len() == 6), "one by one");
        let joined = runs.iter().find(|(ops, _)| ops.len() == 4).expect("joined");
        assert_eq!(joined.0[3], SYNC);
        assert_eq!(joined.1, [(4, 1), (4, 2), (4, 3)]);
        assert!(runs.iter().all(|(_, reports)| reports.iter().map(|r| r.1).eq(1..=3)));
    }

    #[test]
    fn log_writer_stops_after_the_first_disk_error() {
        let mut lane = LogLane::default();
        lane.push(batch(1));
        lane.push(batch(2));
        assert!(lane.start(&mut Rng::new(0)));
        let error = DiskError::Io(None, 5);
        assert_eq!(lane.ended(Err(error.clone())), [(1, Err(error))]);
        lane.push(batch(3));
        assert!(!lane.start(&mut Rng::new(0)) && lane.op().is_none());
    }
}
