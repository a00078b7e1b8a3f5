//! Submits log writes and disk jobs to the driver, and handles their results.
//!
//! Log writes go to the driver as batches, which complete in order. A completed batch tells the Raft core that
//! its entries are durable. All other disk work runs as jobs (`job.rs`), whose results arrive through
//! `wiring/jobs.rs`. This file also schedules the log's *upkeep*: the jobs that create spare
//! segments and remove files that are obsolete.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;

use super::Files;
use super::database::Copies;
use super::job::Work;
use super::stored_log::needed_index;
use crate::node::context::Context;
use crate::node::outbox::Outbox;
use crate::node::{Action, Config, Fault, Member, Options};
use crate::raft::{LogId, LogIndex, Persist, PersistId, SnapshotPoint, Version};
use crate::replica::{self, ReplicaView, StateMachine};
use crate::storage::{
    BatchId, Damage, DiskBatch, DiskError, FileName, LogWriter, RaiseIdentity, SaveSnapshot, Upkeep,
};
use crate::time::Micros;

/// The time between two tries to save a state that has been unfit for a snapshot. A command may have fixed it, and
/// the warning should then end without waiting for the log to grow.
const VIEW_RETRY: Micros = 30_000_000;

/// Tracks the log writes in progress and the log's upkeep job, which creates spare segments and removes old
/// files.
#[derive(Debug, Default)]
pub(super) struct DiskWork {
    /// The log batches that the driver has not reported as done, oldest first. Each comes with the id of the
    /// Raft core's `Persist` request that it carries, if any.
    in_flight: VecDeque<(BatchId, Option<PersistId>)>,
    /// Whether a log batch was submitted since the last once-a-second housekeeping.
    is_busy: bool,
    upkeep: UpkeepState,
    /// The newest durable snapshot at the time when the last upkeep job began. A failed upkeep is retried as
    /// soon as a newer snapshot is durable.
    upkeep_snapshot: Option<LogId>,
    /// Whether the last upkeep job failed or found the disk full. Used to log a full disk once, and not at
    /// every retry.
    has_failed: bool,
    /// The free space on the disk in bytes, if the driver has reported it.
    pub(super) free_bytes: Option<u64>,
    /// Why the last snapshot could not be saved, or `None` if it was saved.
    pub(super) save_error: Option<DiskError>,
    /// The state machine's own reason, if its view has made the last snapshot fail.
    pub(super) view_error: Option<String>,
    /// When the state is next tried after a `view_error`, and the applied index at which it was last tried.
    view_retry: (Micros, LogIndex),
    /// The snapshots that are made of a state on disk. `None` if the state is in memory.
    pub(super) copies: Option<Box<Copies>>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum UpkeepState {
    #[default]
    Idle,
    InProgress,
    /// The last upkeep job failed because the disk was full. It is retried at the next once-a-second
    /// housekeeping, or when a newer snapshot frees space.
    Failed,
}

impl DiskWork {
    /// Returns whether all submitted log batches have completed.
    pub(super) fn is_quiet(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns the state for another log in the same directory, which knows of the batches that are still being
    /// written.
    pub(super) fn remains(&mut self) -> Self {
        let in_flight = core::mem::take(&mut self.in_flight);
        Self {
            in_flight,
            free_bytes: self.free_bytes,
            copies: self.copies.take().map(|_| Box::default()),
            ..Self::default()
        }
    }

    #[inline]
    pub(super) fn submit<S: StateMachine>(
        &mut self,
        batch: DiskBatch,
        persist: Option<PersistId>,
        out: &mut Outbox<S>,
    ) {
        self.in_flight.push_back((batch.id, persist));
        self.is_busy = true;
        out.push(Action::Log(batch));
    }

    /// Marks all log batches up to and including `batch` as completed. Returns the id of the newest `Persist`
    /// request of the Raft core among them.
    #[inline]
    pub(super) fn complete(&mut self, batch: BatchId) -> Option<PersistId> {
        let mut persisted = None;
        while let Some((_, persist)) = self.in_flight.front().filter(|(id, _)| *id <= batch) {
            persisted = persist.or(persisted);
            self.in_flight.pop_front();
        }
        persisted
    }

    /// Starts the log's next upkeep job (create a spare segment or remove old files), if the log needs it and
    /// no upkeep job is running.
    pub(super) fn start_upkeep<S: StateMachine>(
        &mut self,
        member: &mut Member<S>,
        config: &Config,
        options: &Options,
        out: &mut Outbox<S>,
    ) {
        let Member { replica, log } = member;
        let may_begin = match self.upkeep {
            UpkeepState::Idle => true,
            UpkeepState::InProgress => false,
            UpkeepState::Failed => log.durable_snapshot() != self.upkeep_snapshot,
        };
        let needed = |log: &LogWriter| {
            let is_full = self.save_error.as_ref().is_some_and(DiskError::is_full);
            let free_bytes = if is_full { 0 } else { self.free_bytes.unwrap_or(u64::MAX) };
            needed_index(log, replica.raft(), config, free_bytes, self.copies.as_deref())
        };
        let Some(upkeep) = may_begin.then(|| log.next_upkeep(!options.keeps_segments, needed)).flatten()
        else {
            return;
        };
        (self.upkeep, self.upkeep_snapshot) = (UpkeepState::InProgress, log.durable_snapshot());
        self.offer_stored_log(member, config, options);
        out.start(Work::Upkeep(upkeep));
    }
}

impl<S: StateMachine> Files<S> {
    /// Encodes a `Persist` request of the Raft core as a log batch, and hands the batch to the driver.
    pub(in crate::node) fn persist(&mut self, persist: &Persist, cx: &mut Context<'_, S>) {
        let Some(member) = &mut cx.member else { return };
        let packed = cx.out.packing.pack(&persist.entries);
        cx.out.counters.log_batches += 1;
        cx.out.counters.log_entries += persist.entries.len() as u64;
        cx.out.counters.log_bytes += packed.len() as u64;
        let batch = member.log.persist_chunks(persist, packed);
        if persist.snapshot.is_some() {
            self.disk.offer_stored_log(member, &cx.node.config, &cx.node.options);
        }
        self.disk.submit(batch, Some(persist.id), cx.out);
    }

    /// Handles the completion of a log batch, and tells the replica which entries are durable.
    ///
    /// A failed batch halts the node. It is never retried, because a later fsync could report success although
    /// the data is lost. Nothing that waited for the batch is acknowledged (disk fault test `storage_rows` 4).
    pub(in crate::node) fn disk_done(
        &mut self,
        batch: BatchId,
        result: Result<(), DiskError>,
        cx: &mut Context<'_, S>,
    ) {
        if let Err(error) = result
            && !planted!("failed-sync-is-ignored")
        {
            cx.out.halt(Fault::Disk(error));
            return;
        }
        let persisted = self.disk.complete(batch);
        let Some(member) = &mut cx.member else { return };
        member.log.done(batch);
        if let Some(id) = persisted {
            cx.out.inbox.push(replica::Event::Persisted { id });
        }
    }

    /// Runs once a second. Allows an upkeep job that found the disk full to run again, and writes an idle mark
    /// if the log has been idle since the last call.
    ///
    /// The idle mark is a record which proves that the record before it was fsynced. With that proof, recovery
    /// can tell damage to the last record from a torn write (disk fault test `storage_rows` 3).
    pub(in crate::node) fn housekeep_disk(&mut self, cx: &mut Context<'_, S>) {
        if self.disk.upkeep == UpkeepState::Failed {
            self.disk.upkeep = UpkeepState::Idle;
        }
        self.refresh_space(cx);
        self.retry_view(cx);
        let quiet = !core::mem::take(&mut self.disk.is_busy) && self.disk.is_quiet();
        let Some(Member { replica, log }) = cx.member.as_mut().filter(|_| quiet) else { return };
        log.note_commit(replica.raft().promise().held);
        if let Some(batch) = log.idle_mark() {
            self.disk.submit(batch, None, cx.out);
            self.disk.is_busy = false;
        }
    }

    /// Asks for another snapshot if the state has made the last one fail, and may have changed since.
    fn retry_view(&mut self, cx: &mut Context<'_, S>) {
        let (at, tried) = self.disk.view_retry;
        if let Some(replica) = cx.replica().filter(|it| self.disk.view_error.is_some() && it.may_save())
            && at <= cx.node.now.mono
            && tried < replica.applied().index
        {
            self.disk.view_retry.1 = replica.applied().index;
            cx.out.inbox.push(replica::Event::TakeSnapshot);
        }
    }

    /// Handles the result of saving a snapshot, and passes it on to the replica.
    pub(in crate::node) fn snapshot_saved(
        &mut self,
        save: SaveSnapshot<ReplicaView<S>>,
        cx: &mut Context<'_, S>,
    ) {
        self.disk.view_error = save.view_error().map(String::from);
        let saved = save.take();
        self.disk.save_error = saved.as_ref().err().cloned();
        let error = match saved {
            Ok(snapshot) => {
                cx.out.counters.snapshots_saved += 1;
                self.keep_track(snapshot.id, cx);
                self.unpin_absent(cx);
                return cx.out.inbox.push(replica::Event::SnapshotSaved { snapshot: Box::new(snapshot) });
            }
            Err(error) => error,
        };
        cx.out.counters.snapshots_failed += 1;
        cx.out.inbox.push(replica::Event::SnapshotNotSaved);
        if let Some(why) = &self.disk.view_error {
            self.disk.view_retry.0 = cx.node.now.mono.saturating_add(VIEW_RETRY);
            return cx.out.warn(format!(
                "could not save a snapshot: {why}; this node goes on serving, but its log grows until a snapshot \
                 succeeds; remove that value with a command, or fix its type in a new build"
            ));
        }
        if error.is_full() {
            self.unpin_older(cx);
        }
        // A save reads the identity first, and reports the error number 0 if neither copy is intact.
        if error == DiskError::Io(Some(FileName::Identity), 0) {
            let damage = Damage { file: FileName::Identity, is_missing: false, what: "is damaged".into() };
            return self.damage_found(&damage, cx);
        }
        self.job_failed("could not save a snapshot", error, cx.out);
    }

    /// Handles the I/O error of a disk job that the node can do without.
    ///
    /// A full disk may get free space again, and a missing file was not needed, so both only log a warning. Any
    /// other error means that the disk has failed, and halts the node.
    ///
    /// If a full disk has lost data here, the data belongs to an unfinished file, which is written again from
    /// the start. Errors in writing the log, the vote and the identity do not come here.
    #[cold]
    pub(in crate::node) fn job_failed(&mut self, what: &str, error: DiskError, out: &mut Outbox<S>) {
        match error {
            DiskError::NoSpace(_) | DiskError::NotSynced(_) | DiskError::NotFound(_) => {
                out.warn(format!("{what}: {}", error));
            }
            DiskError::Io(..) => out.halt(Fault::Disk(error)),
        }
    }

    /// Handles the end of an upkeep job. Writes that have waited for space may fit afterwards.
    pub(in crate::node) fn upkeep_done(&mut self, upkeep: Upkeep, cx: &mut Context<'_, S>) {
        let Some(Member { log, .. }) = &mut cx.member else { return };
        self.disk.upkeep = UpkeepState::Idle;
        let error = log.upkeep_done(upkeep);
        let had_failed = core::mem::replace(&mut self.disk.has_failed, error.is_some() || log.is_starved());
        if let Some(error) = error {
            self.disk.upkeep = UpkeepState::Failed;
            if !(had_failed && error.is_full()) {
                self.job_failed("could not create the log's next segment", error, cx.out);
            }
        } else if had_failed && !self.disk.has_failed {
            cx.out.note("the disk has space for the log's next segment again".into());
        }
    }

    /// Starts the jobs that are due at the end of a step.
    #[inline]
    pub(in crate::node) fn tend_log(&mut self, cx: &mut Context<'_, S>) {
        // The log before the last snapshot stays until the next start, so that a new build can be verified against it.
        let is_kept = |it: &Member<S>| cx.node.program.is_some() && it.replica.has_begun_last_snapshot();
        if let Some(member) = cx.member.as_mut().filter(|it| !is_kept(it)) {
            self.disk.start_upkeep(member, &cx.node.config, &cx.node.options, cx.out);
        }
    }

    /// Starts to save a snapshot of `view`, or to keep that state in a file of its own if it is doubted.
    #[cold]
    pub(in crate::node) fn save_snapshot(
        &mut self,
        point: SnapshotPoint,
        view: ReplicaView<S>,
        cx: &mut Context<'_, S>,
    ) {
        if cx.scene().is_doubted() {
            return self.keep_doubted(&point, view, cx);
        }
        let Some(identity) = &cx.node.identity else { return };
        // In an upgraded cluster, mark the directory before saving the snapshot. The snapshot lets the
        // upgrade entry be compacted away, and an older build must still refuse to open the directory.
        let raise = (view.version() != Version::FIRST).then(RaiseIdentity::new);
        cx.out.start(Work::Save { raise, save: SaveSnapshot::new(identity, point, view) });
    }
}
