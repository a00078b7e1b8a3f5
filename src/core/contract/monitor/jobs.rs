//! Compares what jobs were told about their writes and fsyncs with what the driver has performed.
//!
//! Jobs run at the same time, and an operation does not name its job, so the fsyncs are counted for each file. A driver
//! need not show the operations of jobs at all. It is therefore accused only for a file whose change it has shown.

use alloc::collections::BTreeMap;

use super::{Violation, require};
use crate::contract::disk::brief;
use crate::node::JobReports;
use crate::storage::{DiskOp, DiskResult, FileName};

/// What has happened to each file, and to the directory (`None`), since no job was last in progress.
#[derive(Debug, Clone, Default)]
pub(super) struct Jobs(BTreeMap<Option<FileName>, Target>);

#[derive(Debug, Clone, Default)]
struct Target {
    is_changed: bool,
    /// The successful fsyncs that no reported job has claimed yet.
    fsyncs: u64,
    /// The failed writes and fsyncs of which no reported job has been told.
    failures: u64,
}

impl Jobs {
    /// Notes an fsync, or another operation that belongs to no batch of the log.
    pub(super) fn performed(&mut self, op: &DiskOp, result: &DiskResult) {
        let (file, is_sync) = match *op {
            DiskOp::WriteAt { file, .. } | DiskOp::Zero { file, .. } => (Some(file), false),
            DiskOp::Create { .. } | DiskOp::Recycle { .. } | DiskOp::Rename { .. } => (None, false),
            DiskOp::Sync { file } => (Some(file), true),
            DiskOp::SyncDirectory => (None, true),
            _ => return,
        };
        let target = self.0.entry(file).or_default();
        target.is_changed |= !is_sync;
        target.fsyncs += u64::from(is_sync && result.is_ok());
        target.failures += u64::from(result.is_err() && (is_sync || file.is_some()));
    }

    /// Checks what the driver has told the job `name`.
    pub(super) fn done(&mut self, name: &str, reports: &JobReports) -> Result<(), Violation> {
        for (file, report) in reports {
            let Some(target) = self.0.get_mut(file).filter(|it| it.is_changed) else { continue };
            let op = || brief(&file.map_or(DiskOp::SyncDirectory, |file| DiskOp::Sync { file }));
            let is_durable = target.fsyncs >= report.fsyncs;
            target.failures = target.failures.saturating_sub(report.failures);
            // Only one job at a time writes a file, but a failure of the directory may be that of another job.
            require!(
                target.failures == 0 || file.is_none() && is_durable,
                ReportErrors,
                "the job `{name}` was not told that `{}` or a write before it failed",
                op()
            );
            require!(is_durable, DurableFirst, "the job `{name}` went on without `{}`", op());
            target.fsyncs -= report.fsyncs;
        }
        Ok(())
    }

    /// Forgets all counts, because no job is in progress.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
