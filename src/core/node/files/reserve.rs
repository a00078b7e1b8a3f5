//! Keeps the copies of a database from taking the disk space that its commits need. A commit that finds the disk full
//! halts the node, and the next leader would make the same copy.
//!
//! | the copy | is given up if |
//! | --- | --- |
//! | is about to be made | its estimated length does not fit beside the reserve, or the last attempt did not |
//! | is being made, or is kept | less than the reserve is free |
//! | is being received | its rest and its import do not fit beside the reserve |
//! | is a backup | less than the reserve is free, and less than half of what was free at its start |
//!
//! An open export takes space even without a file, because the database must keep the old version of whatever
//! changes. So these rules go by the free space that the driver reports. Without such reports, they do nothing.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::sync::atomic::AtomicUsize;
use core::sync::atomic::Ordering::Relaxed;

use super::Files;
use super::job::Work;
use crate::node::Member;
use crate::node::context::{Context, Scene, Situation};
use crate::raft::SnapshotMeta;
use crate::replica::{Exported, StateError, StateMachine, View};
use crate::storage::{DiskError, DiskJob, DiskOp, DiskResult, FileName, SaveSnapshot};
use crate::time::Micros;

/// The reserve consists of this many bytes, two log segments, and one byte for every `SHARE` bytes of the copy.
const RESERVE: u64 = 8 << 20;
const SHARE: u64 = 16;

/// The number of bytes of a copy after which the node looks at the free space again.
const SLICE: u64 = 2 << 20;

/// The time after which a copy is tried again without more free space. The database or its load may have shrunk.
const RETRY: Micros = 60_000_000;

/// A job that saves a copy. It returns to the node after each slice.
#[derive(Debug)]
pub(in crate::node) struct SaveCopy {
    pub(super) save: SaveSnapshot<Exported>,
    written: u64,
    pauses_at: u64,
    /// The result with which a paused job goes on.
    pub(super) paused: Option<DiskResult>,
}

impl SaveCopy {
    pub(super) fn new(save: SaveSnapshot<Exported>) -> Self {
        Self { save, written: 0, pauses_at: SLICE, paused: None }
    }
}

impl DiskJob for SaveCopy {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if self.written >= self.pauses_at && matches!(last, Some(Ok(_))) {
            (self.paused, self.pauses_at) = (last, self.written + SLICE);
            return None;
        }
        let op = self.save.next(self.paused.take().or(last));
        if let Some(DiskOp::WriteAt { data, .. }) = &op {
            self.written += data.iter().map(|it| it.len() as u64).sum::<u64>();
        }
        op
    }
}

/// What a node knows about the space for its copies.
#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// The job that waits between two slices.
    pub(super) paused: Option<SaveCopy>,
    /// The free bytes at the start of the copy that is being made or was cut short, and otherwise 0.
    pub(super) free_before: u64,
    /// After a copy did not fit: the free bytes that the next attempt needs, and until when.
    pub(super) shortage: Option<(u64, Micros)>,
    /// The free space in KiB, for the threads that read backups.
    free_kib: Arc<AtomicUsize>,
}

impl Reserve {
    /// Takes note of the `free` bytes while no copy is being made.
    ///
    /// A copy that was cut short is charged with all space that went away while it ran. Whatever is still missing
    /// without the copy was taken by others, so the next attempt does not need it.
    pub(super) fn discount_others(&mut self, free: u64) {
        planted!("copy-is-charged-for-other-files" => return);
        if let Some((needed, _)) = &mut self.shortage {
            *needed = needed.saturating_sub(self.free_before.saturating_sub(free));
            self.free_before = self.free_before.min(free);
        }
    }

    pub(super) fn publish(&self, free_bytes: u64) {
        self.free_kib.store(usize::try_from(free_bytes >> 10).unwrap_or(usize::MAX), Relaxed);
    }
}

/// Tells any thread whether a backup may keep its export open.
#[derive(Debug)]
pub struct BackupGuard {
    free_kib: Arc<AtomicUsize>,
    least: u64,
}

impl BackupGuard {
    /// Returns an error if the backup must be dropped.
    pub fn check(&self) -> Result<(), StateError> {
        match self.least.saturating_sub((self.free_kib.load(Relaxed) as u64) << 10) {
            0 => Ok(()),
            missing => Err(format!(
                "the backup was abandoned and is incomplete, because the node's disk lacks {missing} bytes for \
                 commits; free some space, or repeat the backup to a faster target or with fewer writes"
            )
            .into()),
        }
    }
}

/// The export of a backup, which ends with an error when its guard says so.
pub(in crate::node) struct Guarded {
    export: Result<Exported, Option<StateError>>,
    guard: Option<BackupGuard>,
}

impl Guarded {
    pub(in crate::node) fn new(export: Exported, guard: Option<BackupGuard>) -> Self {
        Self { export: Ok(export), guard }
    }
}

impl View for Guarded {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        if let Some(Err(error)) = self.guard.as_ref().map(BackupGuard::check) {
            self.export = Err(Some(error));
        }
        self.export.as_mut().is_ok_and(|it| it.read(target, out))
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.export.as_mut().map_or_else(Option::take, View::take_error)
    }
}

fn lacks(missing: u64) -> String {
    format!(
        "its disk lacks at least {missing} bytes beside the space for commits; free some space or enlarge the disk"
    )
}

impl<S: StateMachine> Files<S> {
    /// Returns the number of bytes that must stay free beside a copy of `len` bytes.
    pub(super) fn reserve(&self, len: u64, node: &Situation) -> u64 {
        node.config.segment_bytes.saturating_mul(2).saturating_add(RESERVE + len / SHARE)
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.disk.free_bytes.unwrap_or(u64::MAX)
    }

    /// Returns the length below which a new copy fits, or `None` if the last attempt shows that none does.
    pub(super) fn room_for_copy(&self, node: &Situation) -> Option<u64> {
        planted!("copy-begins-without-space" => return Some(u64::MAX));
        let (free, shortage) = (self.free_bytes(), self.disk.copies.as_ref()?.reserve.shortage);
        let may_try = shortage.is_none_or(|(needed, until)| free >= needed || node.now.mono >= until);
        may_try.then(|| free.saturating_sub(self.reserve(0, node)) / (SHARE + 1) * SHARE)
    }

    /// Logs that a copy was given up, and holds back the next attempt until `needed` bytes are free.
    pub(super) fn note_shortage(&mut self, what: &str, needed: u64, free: u64, cx: &mut Context<'_, S>) {
        let Some(copies) = &mut self.disk.copies else { return };
        let needed = needed.max(free.saturating_add(SLICE));
        copies.reserve.shortage = Some((needed, cx.node.now.mono.saturating_add(RETRY)));
        cx.out.warn(format!(
            "this node {what} of its database, so a follower has to wait: {}",
            lacks(needed - free)
        ));
    }

    /// Lets a paused copy go on. Gives up that copy, or the finished copy, if the reserve is not free.
    pub(super) fn guard_reserve(&mut self, cx: &mut Context<'_, S>) {
        let Some(copies) = &mut self.disk.copies else { return };
        let (mut paused, before) = (copies.reserve.paused.take(), copies.reserve.free_before);
        let missing = self
            .reserve(paused.as_ref().map_or(0, |it| it.written), cx.node)
            .saturating_sub(self.free_bytes());
        let Some(Member { replica, .. }) = &mut cx.member else { return };
        if missing > 0 {
            let kept = replica.raft().offered_snapshot().map(|it| it.len);
            if let Some(len) = kept.filter(|_| !planted!("kept-copy-fills-the-disk")) {
                replica.withdraw_export();
                let (needed, free) =
                    (len.saturating_add(self.reserve(len, cx.node)), len.saturating_add(self.free_bytes()));
                self.note_shortage("has abandoned a copy", needed, free, cx);
            }
            let running = paused.as_mut().filter(|_| !planted!("copy-fills-the-disk"));
            if running.is_some() {
                self.note_shortage("has abandoned a copy", before.saturating_add(missing), before, cx);
            }
            // After an error, the job drops its export and removes its file. The name in the error is not used.
            running
                .into_iter()
                .for_each(|it| it.paused = Some(Err(DiskError::NoSpace(FileName::SpareSnapshot))));
        }
        paused.into_iter().for_each(|it| cx.out.start(Work::SaveCopy(it)));
    }

    /// Asks for a report of the free space while something depends on it. An idle node has no other jobs.
    pub(super) fn measure_space(&self, cx: &mut Context<'_, S>) {
        let has_backup =
            self.disk.copies.as_ref().is_some_and(|it| Arc::strong_count(&it.reserve.free_kib) > 1);
        if has_backup || self.copy_shortage(cx.scene()).is_some() {
            cx.out.start(Work::Measure);
        }
    }

    /// Describes why a follower gets no copy, as the rest of a sentence that begins with this node.
    pub(super) fn copy_shortage(&self, scene: Scene<'_, S>) -> Option<String> {
        let (needed, _) = self.disk.copies.as_ref()?.reserve.shortage?;
        let missing = needed.checked_sub(self.free_bytes())?;
        let is_awaited = scene.replica()?.raft().is_snapshot_awaited();
        is_awaited.then(|| format!("cannot copy its database for a follower: {}", lacks(missing)))
    }

    /// Returns why this node has no space for the leader's copy from `offset` on. The import is taken to need as much
    /// space as the copy, because most databases keep their old data until its end.
    pub(super) fn reception_shortage(
        &self,
        copy: &SnapshotMeta,
        offset: u64,
        node: &Situation,
    ) -> Option<String> {
        planted!("received-copy-fills-the-disk" => return None);
        let needed =
            copy.len.saturating_mul(2).saturating_sub(offset).saturating_add(self.reserve(copy.len, node));
        (node.has_database && needed > self.free_bytes()).then(|| lacks(needed - self.free_bytes()))
    }

    /// Returns the guard for a backup of a database that begins now. A backup checks its own guard at each read, so a
    /// driver needs this only to drop a backup that nobody reads.
    pub(in crate::node) fn backup_guard(&self, node: &Situation) -> Option<BackupGuard> {
        planted!("backup-fills-the-disk" => return None);
        let (reserve, free) = (&self.disk.copies.as_ref()?.reserve, self.disk.free_bytes?);
        reserve.publish(free);
        Some(BackupGuard {
            free_kib: Arc::clone(&reserve.free_kib),
            least: self.reserve(0, node).min(free / 2),
        })
    }
}
