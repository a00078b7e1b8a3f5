//! Runs the jobs of a state that is on disk, and manages the snapshot file that a leader makes of it for a
//! follower. `replica/durable/` has the rules.
//!
//! Such a snapshot is called a *copy* here. A node has at most one copy. It is made when a follower needs entries
//! that the log does not have any more, and deleted when no follower needs it.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::ToString;

use super::checkups::Checkups;
use super::job::Work;
use super::reserve::{Reserve, SaveCopy};
use crate::node::{Action, Actions, Config, Fault, Garbage, Job, Member, Node, Note};
use crate::raft::{self, ConfigError, LogIndex, SnapshotId};
use crate::replica::{Batch, Durable, Failure, Handed, Home, Imported, Queries, StateError, StateMachine};
use crate::storage::{DiskError, FileName, Identity, LoadError, LoadSnapshot, RemoveFile, SaveSnapshot};
use crate::time::{Micros, Now};

/// The time for which a copy is kept while the only followers that need it do not answer: one minute. A follower
/// that restarts can then go on with the same file.
const COPY_PATIENCE: Micros = 60_000_000;

/// What a node with a state on disk knows about its copy.
#[derive(Debug, Default)]
pub(in crate::node) struct Copies {
    /// The index at which a job is making a copy.
    pub(in crate::node) making: Option<LogIndex>,
    /// The finished copy, whose file is pinned.
    pub(in crate::node) offered: Option<SnapshotId>,
    /// The length in bytes of the last copy, and of the log that was written while it was made. A follower needs both.
    pub(in crate::node) len: u64,
    /// The last time at which a follower that needs the copy has answered.
    used_at: Micros,
    /// The index from which the log stays on disk although a checkpoint covers it (`stored_log.rs`).
    pub(in crate::node) kept_from: LogIndex,
    pub(super) reserve: Reserve,
}

/// Returns the identity of a member's directory in the form that its database stores.
pub(in crate::node) fn home(identity: &Identity) -> Home {
    Home { cluster: identity.cluster.unwrap_or(0), node: identity.node, disk: identity.disk }
}

impl<S: StateMachine + Durable> Node<S> {
    /// Creates a node like [`new`](Self::new), but with a `state` that keeps itself on disk. The node goes on from
    /// the state's own position, and all work on the state runs in jobs of the class [`Pace::State`].
    ///
    /// The state and the data directory belong together. If they do not fit, for example because the database was
    /// deleted after the log was cut, the node halts with [`Fault::Directory`] and changes neither.
    ///
    /// [`Config::snapshot_log_bytes`] is then the length of log that stays on disk for lagging followers. The
    /// state is synced after each eighth of that length. The node ignores
    /// [`heavy_work`](crate::node::Options::heavy_work).
    ///
    /// # Errors
    ///
    /// Returns an error if a setting in `config` is invalid.
    ///
    /// [`Pace::State`]: crate::node::Pace::State
    pub fn open(config: Config, state: S, now: Now, out: &mut Actions<S>) -> Result<Self, ConfigError> {
        config.validate()?;
        let mut node = Self::blank(config, now);
        node.disk.copies = Some(Box::default());
        node.checkups = state.shared_database().map(Checkups::of);
        out.push(Action::Job(Job::new(Work::ReadRecords(Handed::new(state), Ok(())))));
        Ok(node)
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns whether the node's state is on disk.
    #[inline]
    #[doc(hidden)]
    pub fn has_database(&self) -> bool {
        self.disk.copies.is_some()
    }

    /// Handles the end of the job that reads the database's records, and goes on with the data directory.
    pub(in crate::node) fn records_read(
        &mut self,
        database: Handed<S>,
        read: Result<(), StateError>,
        out: &mut Actions<S>,
    ) {
        match read {
            Err(error) => self.fault = Some(Fault::State(error.to_string())),
            Ok(()) if database.is_too_new() => {
                self.fault = Some(Fault::Raft(raft::Fault::Outdated { version: None }));
            }
            Ok(()) => self.open_directory(out),
        }
        self.startup.database = Some(Box::new(database));
    }

    /// Starts the jobs for which the database is due. Called at the end of each step.
    pub(in crate::node) fn tend_database(&mut self, out: &mut Actions<S>) {
        self.guard_reserve(out);
        self.begin_copy(out);
        let room = self.room_for_copy();
        let (Some(Member { replica, log }), Some(identity), Some(copies)) =
            (&mut self.member, &self.identity, &mut self.disk.copies)
        else {
            return;
        };
        let offered = replica.raft().offered_snapshot().map(|it| it.id);
        if let Some(withdrawn) = copies.offered.take_if(|it| Some(*it) != offered) {
            log.unpin(withdrawn);
            self.transfers.unpin(log, |_, sent| sent == withdrawn);
        }
        while let Some(queries) = replica.next_queries() {
            out.push(Action::Job(Job::new(Work::Queries(queries))));
        }
        replica.take_idle_readers().into_iter().for_each(|it| out.push(Action::Discard(it)));
        if let Some((snapshot, importer)) =
            replica.next_import(|it| log.durable_snapshot() == Some(it.id.last))
        {
            // A newer snapshot may arrive during the import, and would make this file obsolete.
            log.pin(snapshot.id);
            let (id, file) = (snapshot.id, FileName::snapshot(snapshot.id.last));
            out.push(Action::Job(Job::new(Work::Import(
                id,
                LoadSnapshot::new(identity, snapshot, file, importer),
            ))));
        }
        // A copy at the position of an imported snapshot has the same file name, so it waits until a restart would
        // not read that file.
        if let Some(batch) = replica.next_batch(room.filter(|_| !log.needs_file())) {
            out.push(Action::Job(Job::new(Work::Batch(batch))));
        }
    }

    /// Starts to save the export that the last batch has made, or logs that the batch has found no space for it.
    fn begin_copy(&mut self, out: &mut Actions<S>) {
        let Some((point, export)) = self.member.as_mut().and_then(|it| it.replica.take_export()) else {
            return;
        };
        let (free, is_doubted) = (self.free_bytes(), self.is_doubted());
        let (Some(identity), Some(copies)) = (&self.identity, &mut self.disk.copies) else { return };
        match export {
            Ok(view) if is_doubted => {
                let view = super::reserve::Guarded::new(view, self.backup_guard());
                self.keep_doubted(&point, view, out);
            }
            Ok(view) => {
                let text = format!(
                    "copying the database at {:?} for a follower that lags behind the log",
                    point.last
                );
                out.push(Action::Note(Note(text)));
                copies.making = Some(point.last.index);
                (copies.reserve.free_before, copies.reserve.shortage) = (free, None);
                let copy = SaveCopy::new(SaveSnapshot::new(identity, point, view));
                out.push(Action::Job(Job::new(Work::SaveCopy(copy))));
            }
            Err(len) => {
                copies.reserve.free_before = 0;
                // The batch has used an earlier report of the free space. An idle node gets no reports, so the
                // shortage may have ended long ago.
                let needed = len.saturating_add(self.reserve(len));
                let fits_now = self.room_for_copy().is_some_and(|room| len < room);
                if !fits_now || planted!("old-shortage-holds-back-a-copy") {
                    self.counters.snapshots_failed += 1;
                    self.note_shortage("makes no copy", needed, free, out);
                }
            }
        }
    }

    /// Handles the end of a job with queries. After a failure the node halts, as it does for a batch.
    pub(in crate::node) fn queries_done(&mut self, mut queries: Queries, out: &mut Actions<S>) {
        match (queries.error.take(), &mut self.member) {
            (None, Some(member)) => {
                self.timers.is_replica_due = true;
                return member.replica.queries_done(queries);
            }
            (None, None) => {}
            (Some(error), _) => self.database_failed(error),
        }
        out.push(Action::Discard(Garbage::Leftovers(Box::new(queries))));
    }

    /// Handles the end of a batch. After a failure the node halts, and no reply of the batch leaves.
    pub(in crate::node) fn batch_done(&mut self, mut batch: Box<Batch<S>>, out: &mut Actions<S>) {
        match (batch.take_failure(), &mut self.member) {
            (None, Some(member)) => {
                self.timers.is_replica_due = true;
                return member.replica.batch_done(batch);
            }
            (None, None) => {}
            (Some(Failure::State(error)), _) => {
                if let Some(index) = batch.interrupted_entry() {
                    out.warn(format!("the database has failed in the log entry at index {index}"));
                }
                self.database_failed(error);
                if self.rejoining.has_damaged_database {
                    return self.keep_database(batch.into_database());
                }
            }
            (Some(Failure::Entry(fault)), _) => self.halt_at_entry(fault, batch.refused_entry(), out),
        }
        out.push(Action::Discard(Garbage::Leftovers(batch)));
    }

    /// Handles the end of the import of `snapshot`. After a failure the node halts, because the database may hold
    /// a part of the snapshot. The next start verifies the file, and imports it again.
    pub(in crate::node) fn imported(
        &mut self,
        snapshot: SnapshotId,
        outcome: Result<Result<Imported<S>, StateError>, LoadError>,
        out: &mut Actions<S>,
    ) {
        let Some(Member { replica, log }) = &mut self.member else { return };
        log.unpin(snapshot);
        match outcome {
            Ok(Ok(imported)) => {
                replica.import_done(snapshot, imported);
                self.timers.is_replica_due = true;
                out.push(Action::Note(Note(format!(
                    "the database has imported the snapshot up to {:?}",
                    snapshot.last
                ))));
                self.remove_spare_snapshot(out);
            }
            Ok(Err(error)) => self.fault = Some(Fault::State(error.to_string())),
            Err(LoadError::Disk(error @ DiskError::Io(..))) => self.fault = Some(Fault::Disk(error)),
            Err(error) => {
                let text =
                    format!("the database could not import a snapshot: {error}; start this node again");
                self.fault = Some(Fault::Directory(text));
            }
        }
    }

    /// Removes the file that the storage keeps for the next snapshot to overwrite. It can be as long as the
    /// database, and no further snapshot may ever be made.
    pub(in crate::node) fn remove_spare_snapshot(&self, out: &mut Actions<S>) {
        let file = FileName::SpareSnapshot;
        out.push(Action::Job(Job::new(Work::Remove { file, remove: RemoveFile::new(file) })));
    }

    /// Handles the end of the job that saves a copy, and offers the copy to the followers.
    pub(in crate::node) fn copy_saved(&mut self, copy: SaveCopy, out: &mut Actions<S>) {
        let (Some(Member { replica, log }), Some(copies)) = (&mut self.member, &mut self.disk.copies) else {
            return;
        };
        if copy.paused.is_some() {
            copies.reserve.paused = Some(copy);
            return;
        }
        let save = copy.save;
        let export_error = save.view_error().map(ToString::to_string);
        let saved = save.take();
        (copies.making, self.timers.is_replica_due) = (None, true);
        replica.export_saved(saved.as_ref().ok().cloned());
        match (saved, export_error) {
            (Ok(snapshot), _) => {
                self.counters.snapshots_saved += 1;
                copies.reserve.free_before = 0;
                log.keep_track(snapshot.id);
                log.pin(snapshot.id);
                copies.offered.replace(snapshot.id).into_iter().for_each(|older| log.unpin(older));
                let meanwhile = log.covered_bytes(snapshot.id.last.index + 1).unwrap_or(0);
                (copies.len, copies.used_at) = (snapshot.len.saturating_add(meanwhile), self.now.mono);
            }
            (Err(_), Some(error)) => {
                self.counters.snapshots_failed += 1;
                out.warn(format!(
                    "could not export the database for a follower, and will try again: {error}"
                ));
            }
            // The node has abandoned the copy, and has logged why.
            (Err(DiskError::NoSpace(_)), None) if copies.reserve.shortage.is_some() => {
                self.counters.snapshots_failed += 1
            }
            (Err(error), None) => {
                self.counters.snapshots_failed += 1;
                self.job_failed("could not copy the database for a follower", error, out);
            }
        }
    }

    /// Runs once a second, and looks after the free space and the copy.
    pub(in crate::node) fn housekeep_database(&mut self, out: &mut Actions<S>) {
        if self.has_database() {
            self.measure_space(out);
            self.housekeep_copy();
        }
    }

    /// Gives up the copy if no follower needs it, or only followers that have long been silent.
    fn housekeep_copy(&mut self) {
        let (Some(Member { replica, .. }), Some(copies)) = (&mut self.member, &mut self.disk.copies) else {
            return;
        };
        let Some(copy) = copies.offered.filter(|_| !planted!("copy-is-kept-for-ever")) else { return };
        let is_answered = replica.raft().followers_before(copy.last.index).max();
        if is_answered == Some(true) {
            copies.used_at = self.now.mono;
        }
        if is_answered.is_none() || self.now.mono - copies.used_at >= COPY_PATIENCE {
            replica.withdraw_export();
        }
    }
}
