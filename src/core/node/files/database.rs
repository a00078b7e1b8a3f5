//! Runs the jobs of a state that is on disk, and manages the snapshot file that a leader makes of it for a
//! follower. `replica/durable/` has the rules.
//!
//! Such a snapshot is called a *copy* here. A node has at most one copy. It is made when a follower needs entries
//! that the log does not have any more, and deleted when no follower needs it.

use alloc::format;
use alloc::string::ToString;

use super::Files;
use super::job::Work;
use super::reserve::{Reserve, SaveCopy};
use crate::node::context::Context;
use crate::node::outbox::Outbox;
use crate::node::{Action, Fault, Member};
use crate::raft::{LogIndex, SnapshotId};
use crate::replica::{Home, Imported, StateError, StateMachine};
use crate::storage::{DiskError, FileName, Identity, LoadError, LoadSnapshot, RemoveFile, SaveSnapshot};
use crate::time::Micros;

/// The time for which a copy is kept while the only followers that need it do not answer: one minute. A follower
/// that restarts can then go on with the same file.
const COPY_PATIENCE: Micros = 60_000_000;

/// What a node with a state on disk knows about its copy.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The index at which a job is making a copy.
    pub(super) making: Option<LogIndex>,
    /// The finished copy, whose file is pinned.
    pub(super) offered: Option<SnapshotId>,
    /// The length in bytes of the last copy, and of the log that was written while it was made. A follower needs both.
    pub(super) len: u64,
    /// The last time at which a follower that needs the copy has answered.
    used_at: Micros,
    /// The index from which the log stays on disk although a checkpoint covers it (`stored_log.rs`).
    pub(super) kept_from: LogIndex,
    pub(super) reserve: Reserve,
}

/// Returns the identity of a member's directory in the form that its database stores.
pub(in crate::node) fn home(identity: &Identity) -> Home {
    Home { cluster: identity.cluster.unwrap_or(0), node: identity.node, disk: identity.disk }
}

impl<S: StateMachine> Files<S> {
    /// Starts the jobs for which the database is due. Called at the end of each step.
    pub(in crate::node) fn tend_database(&mut self, cx: &mut Context<'_, S>) {
        self.guard_reserve(cx);
        self.begin_copy(cx);
        let room = self.room_for_copy(cx.node);
        let (Some(Member { replica, log }), Some(identity), Some(copies)) =
            (&mut cx.member, &cx.node.identity, &mut self.disk.copies)
        else {
            return;
        };
        let offered = replica.raft().offered_snapshot().map(|it| it.id);
        if let Some(withdrawn) = copies.offered.take_if(|it| Some(*it) != offered) {
            log.unpin(withdrawn);
            self.transfers.unpin(log, |_, sent| sent == withdrawn);
        }
        while let Some(queries) = replica.next_queries() {
            cx.out.start(Work::Queries(queries));
        }
        replica.take_idle_readers().into_iter().for_each(|it| cx.out.push(Action::Discard(it)));
        if let Some((snapshot, importer)) =
            replica.next_import(|it| log.durable_snapshot() == Some(it.id.last))
        {
            // A newer snapshot may arrive during the import, and would make this file obsolete.
            log.pin(snapshot.id);
            let (id, file) = (snapshot.id, FileName::snapshot(snapshot.id.last));
            cx.out.start(Work::Import(id, LoadSnapshot::new(identity, snapshot, file, importer)));
        }
        // A copy at the position of an imported snapshot has the same file name, so it waits until a restart would
        // not read that file.
        if let Some(batch) = replica.next_batch(room.filter(|_| !log.needs_file())) {
            cx.out.start(Work::Batch(batch));
        }
    }

    /// Starts to save the export that the last batch has made, or logs that the batch has found no space for it.
    fn begin_copy(&mut self, cx: &mut Context<'_, S>) {
        let Some((point, export)) = cx.member.as_mut().and_then(|it| it.replica.take_export()) else {
            return;
        };
        let (free, is_doubted) = (self.free_bytes(), cx.scene().is_doubted());
        let (Some(identity), Some(copies)) = (&cx.node.identity, &mut self.disk.copies) else { return };
        match export {
            Ok(view) if is_doubted => {
                let view = super::reserve::Guarded::new(view, self.backup_guard(cx.node));
                self.keep_doubted(&point, view, cx);
            }
            Ok(view) => {
                let text = format!(
                    "copying the database at {:?} for a follower that lags behind the log",
                    point.last
                );
                cx.out.note(text);
                copies.making = Some(point.last.index);
                (copies.reserve.free_before, copies.reserve.shortage) = (free, None);
                let copy = SaveCopy::new(SaveSnapshot::new(identity, point, view));
                cx.out.start(Work::SaveCopy(copy));
            }
            Err(len) => {
                copies.reserve.free_before = 0;
                // The batch has used an earlier report of the free space. An idle node gets no reports, so the
                // shortage may have ended long ago.
                let needed = len.saturating_add(self.reserve(len, cx.node));
                let fits_now = self.room_for_copy(cx.node).is_some_and(|room| len < room);
                if !fits_now || planted!("old-shortage-holds-back-a-copy") {
                    cx.out.counters.snapshots_failed += 1;
                    self.note_shortage("makes no copy", needed, free, cx);
                }
            }
        }
    }

    /// Handles the end of the import of `snapshot`. After a failure the node halts, because the database may hold
    /// a part of the snapshot. The next start verifies the file, and imports it again.
    pub(in crate::node) fn imported(
        &mut self,
        snapshot: SnapshotId,
        outcome: Result<Result<Imported<S>, StateError>, LoadError>,
        cx: &mut Context<'_, S>,
    ) {
        let Some(Member { replica, log }) = &mut cx.member else { return };
        log.unpin(snapshot);
        match outcome {
            Ok(Ok(imported)) => {
                replica.import_done(snapshot, imported);
                cx.out.is_replica_due = true;
                cx.out.note(format!("the database has imported the snapshot up to {:?}", snapshot.last));
                self.remove_spare_snapshot(cx.out);
            }
            Ok(Err(error)) => cx.out.halt(Fault::State(error.to_string())),
            Err(LoadError::Disk(error @ DiskError::Io(..))) => cx.out.halt(Fault::Disk(error)),
            Err(error) => {
                let text =
                    format!("the database could not import a snapshot: {error}; start this node again");
                cx.out.halt(Fault::Directory(text));
            }
        }
    }

    /// Removes the file that the storage keeps for the next snapshot to overwrite. It can be as long as the
    /// database, and no further snapshot may ever be made.
    pub(in crate::node) fn remove_spare_snapshot(&self, out: &mut Outbox<S>) {
        let file = FileName::SpareSnapshot;
        out.start(Work::Remove { file, remove: RemoveFile::new(file) });
    }

    /// Handles the end of the job that saves a copy, and offers the copy to the followers.
    pub(in crate::node) fn copy_saved(&mut self, copy: SaveCopy, cx: &mut Context<'_, S>) {
        let (Some(Member { replica, log }), Some(copies)) = (&mut cx.member, &mut self.disk.copies) else {
            return;
        };
        if copy.paused.is_some() {
            copies.reserve.paused = Some(copy);
            return;
        }
        let save = copy.save;
        let export_error = save.view_error().map(ToString::to_string);
        let saved = save.take();
        (copies.making, cx.out.is_replica_due) = (None, true);
        replica.export_saved(saved.as_ref().ok().cloned());
        match (saved, export_error) {
            (Ok(snapshot), _) => {
                cx.out.counters.snapshots_saved += 1;
                copies.reserve.free_before = 0;
                log.keep_track(snapshot.id);
                log.pin(snapshot.id);
                copies.offered.replace(snapshot.id).into_iter().for_each(|older| log.unpin(older));
                let meanwhile = log.covered_bytes(snapshot.id.last.index + 1).unwrap_or(0);
                (copies.len, copies.used_at) = (snapshot.len.saturating_add(meanwhile), cx.node.now.mono);
            }
            (Err(_), Some(error)) => {
                cx.out.counters.snapshots_failed += 1;
                cx.out.warn(format!(
                    "could not export the database for a follower, and will try again: {error}"
                ));
            }
            // The node has abandoned the copy, and has logged why.
            (Err(DiskError::NoSpace(_)), None) if copies.reserve.shortage.is_some() => {
                cx.out.counters.snapshots_failed += 1
            }
            (Err(error), None) => {
                cx.out.counters.snapshots_failed += 1;
                self.job_failed("could not copy the database for a follower", error, cx.out);
            }
        }
    }

    /// Runs once a second, and looks after the free space and the copy.
    pub(in crate::node) fn housekeep_database(&mut self, cx: &mut Context<'_, S>) {
        if cx.node.has_database {
            self.measure_space(cx);
            self.housekeep_copy(cx);
        }
    }

    /// Gives up the copy if no follower needs it, or only followers that have long been silent.
    fn housekeep_copy(&mut self, cx: &mut Context<'_, S>) {
        let (Some(Member { replica, .. }), Some(copies)) = (&mut cx.member, &mut self.disk.copies) else {
            return;
        };
        let Some(copy) = copies.offered.filter(|_| !planted!("copy-is-kept-for-ever")) else { return };
        let is_answered = replica.raft().followers_before(copy.last.index).max();
        if is_answered == Some(true) {
            copies.used_at = cx.node.now.mono;
        }
        if is_answered.is_none() || cx.node.now.mono - copies.used_at >= COPY_PATIENCE {
            replica.withdraw_export();
        }
    }
}
