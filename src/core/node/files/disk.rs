//! Submits log writes and disk jobs to the driver, and handles their results.
//!
//! Log writes go to the driver as batches, which complete in order. A completed batch tells the Raft core that
//! its entries are durable. All other disk work runs as jobs (`job.rs`), and `job_done` passes each result to
//! the file that started the job. This file also schedules the log's *upkeep*: the jobs that create spare
//! segments and remove files that are obsolete.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;

use super::database::Copies;
use super::job::Work;
use super::stored_log::needed_index;
use crate::node::{Action, Actions, Config, Fault, Job, Member, Node, Options};
use crate::raft::{LogId, LogIndex, Persist, PersistId};
use crate::replica::{self, ReplicaView, StateMachine};
use crate::storage::{BatchId, Damage, DiskBatch, DiskError, FileName, LogWriter, SaveSnapshot};
use crate::time::Micros;

/// The time between two tries to save a state that has been unfit for a snapshot. A command may have fixed it, and
/// the warning should then end without waiting for the log to grow.
const VIEW_RETRY: Micros = 30_000_000;

/// Tracks the log writes in progress and the log's upkeep job, which creates spare segments and removes old
/// files.
#[derive(Debug, Default)]
pub(in crate::node) struct DiskWork {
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
    pub(in crate::node) free_bytes: Option<u64>,
    /// Why the last snapshot could not be saved, or `None` if it was saved.
    pub(in crate::node) save_error: Option<DiskError>,
    /// The state machine's own reason, if its view has made the last snapshot fail.
    pub(in crate::node) view_error: Option<String>,
    /// When the state is next tried after a `view_error`, and the applied index at which it was last tried.
    view_retry: (Micros, LogIndex),
    /// The snapshots that are made of a state on disk. `None` if the state is in memory.
    pub(in crate::node) copies: Option<Box<Copies>>,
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
    pub(in crate::node) fn is_quiet(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns the state for another log in the same directory, which knows of the batches that are still being
    /// written.
    pub(in crate::node) fn remains(&mut self) -> Self {
        let in_flight = core::mem::take(&mut self.in_flight);
        Self { in_flight, free_bytes: self.free_bytes, ..Self::default() }
    }

    #[inline]
    pub(in crate::node) fn submit<S: StateMachine>(
        &mut self,
        batch: DiskBatch,
        persist: Option<PersistId>,
        out: &mut Actions<S>,
    ) {
        self.in_flight.push_back((batch.id, persist));
        self.is_busy = true;
        out.push(Action::Log(batch));
    }

    /// Marks all log batches up to and including `batch` as completed. Returns the id of the newest `Persist`
    /// request of the Raft core among them.
    #[inline]
    pub(in crate::node) fn complete(&mut self, batch: BatchId) -> Option<PersistId> {
        let mut persisted = None;
        while let Some((_, persist)) = self.in_flight.front().filter(|(id, _)| *id <= batch) {
            persisted = persist.or(persisted);
            self.in_flight.pop_front();
        }
        persisted
    }

    /// Starts the log's next upkeep job (create a spare segment or remove old files), if the log needs it and
    /// no upkeep job is running.
    pub(in crate::node) fn start_upkeep<S: StateMachine>(
        &mut self,
        member: &mut Member<S>,
        config: &Config,
        options: &Options,
        out: &mut Actions<S>,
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
        out.push(Action::Job(Job::new(Work::Upkeep(upkeep))));
    }
}

impl<S: StateMachine> Node<S> {
    /// Encodes a `Persist` request of the Raft core as a log batch, and hands the batch to the driver.
    pub(in crate::node) fn persist(&mut self, persist: &Persist, out: &mut Actions<S>) {
        let Some(member) = &mut self.member else { return };
        let packed = self.packing.pack(&persist.entries);
        self.counters.log_batches += 1;
        self.counters.log_entries += persist.entries.len() as u64;
        self.counters.log_bytes += packed.len() as u64;
        let batch = member.log.persist_chunks(persist, packed);
        if persist.snapshot.is_some() {
            self.disk.offer_stored_log(member, &self.config, &self.options);
        }
        self.disk.submit(batch, Some(persist.id), out);
    }

    /// Handles the completion of a log batch, and tells the replica which entries are durable.
    ///
    /// A failed batch halts the node. It is never retried, because a later fsync could report success although
    /// the data is lost. Nothing that waited for the batch is acknowledged (disk fault test `storage_rows` 4).
    pub(in crate::node) fn disk_done(&mut self, batch: BatchId, result: Result<(), DiskError>) {
        if let Err(error) = result
            && !planted!("failed-sync-is-ignored")
        {
            self.fault = Some(Fault::Disk(error));
            return;
        }
        let persisted = self.disk.complete(batch);
        let Some(member) = &mut self.member else { return };
        member.log.done(batch);
        if let Some(id) = persisted {
            self.inbox.push(replica::Event::Persisted { id });
        }
    }

    /// Runs once a second. Allows an upkeep job that found the disk full to run again, and writes an idle mark
    /// if the log has been idle since the last call.
    ///
    /// The idle mark is a record which proves that the record before it was fsynced. With that proof, recovery
    /// can tell damage to the last record from a torn write (disk fault test `storage_rows` 3).
    pub(in crate::node) fn housekeep_disk(&mut self, out: &mut Actions<S>) {
        if self.disk.upkeep == UpkeepState::Failed {
            self.disk.upkeep = UpkeepState::Idle;
        }
        self.refresh_space();
        self.retry_view();
        let quiet = !core::mem::take(&mut self.disk.is_busy) && self.disk.is_quiet();
        let Some(Member { replica, log }) = self.member.as_mut().filter(|_| quiet) else { return };
        log.note_commit(replica.raft().promise().held);
        if let Some(batch) = log.idle_mark() {
            self.disk.submit(batch, None, out);
            self.disk.is_busy = false;
        }
    }

    /// Asks for another snapshot if the state has made the last one fail, and may have changed since.
    fn retry_view(&mut self) {
        let (at, tried) = self.disk.view_retry;
        if let Some(replica) = self.replica().filter(|it| self.disk.view_error.is_some() && it.may_save())
            && at <= self.now.mono
            && tried < replica.applied().index
        {
            self.disk.view_retry.1 = replica.applied().index;
            self.inbox.push(replica::Event::TakeSnapshot);
        }
    }

    /// Passes the result of a finished disk job to the handler for its kind of work.
    #[cold]
    pub(in crate::node) fn job_done(&mut self, job: Job<S>, out: &mut Actions<S>) {
        let Some(job) = self.job_done_while_leaving(job, out) else { return };
        match *job.work {
            Work::Recover(recovery) => {
                self.fix_settings();
                self.note_folders(recovery.damaged());
                self.recovered(recovery.take(), out);
            }
            Work::Verify { snapshot, check } => self.verified(snapshot, check.take(), out),
            Work::ReadEntries { to, from, read } => self.entries_read(to, from, read, out),
            Work::Scrub(scrub) => self.scrubbed(scrub, out),
            Work::CheckNames(mut check) => self.names_checked(&mut check, out),
            Work::RewriteIdentity(rewrite) => self.identity_rewritten(rewrite.take(), out),
            Work::SetAside(moved) => self.files_moved(moved, out),
            Work::Marker(_) | Work::StoreVerdict(_) => {}
            Work::ReadRecords(database, read) => self.records_read(database, read, out),
            Work::Batch(batch) => self.batch_done(batch, out),
            Work::Import(snapshot, load) => self.imported(snapshot, load.take(), out),
            Work::SaveCopy(save) => self.copy_saved(save, out),
            Work::Queries(queries) => self.queries_done(queries, out),
            Work::Checkup(checkup) => self.database_checked(checkup, out),
            Work::ScrubDatabase(scrub) => self.database_scrubbed(scrub, out),
            Work::Measure => {}
            Work::ReadResults(read) => self.builds.stored.found = read,
            Work::WriteResults(write) => self.results_written(write.take(), out),
            Work::KeepDoubted(job) => self.doubted_kept(job.take(), out),
            Work::Fingerprint(sample) => self.sample_hashed(&sample, out),
            Work::LoadEarly(early) => self.loaded_early(early, out),
            Work::ReadPromises(read) => self.promises_read(read.take(), out),
            Work::WritePromises(write) => self.promises_written(write.take(), out),
            Work::Form(formation) => self.formed(formation.take(), out),
            Work::Load(load) => self.loaded(load.take(), out),
            Work::Reapply(job) => self.reapplied(job, out),
            Work::Rebuild(job) => self.rebuilt(job, out),
            Work::Mend(mend) => self.repaired(mend.take(), out),
            Work::LoadWritten { reception, load } => self.written_loaded(reception, load, out),
            Work::Install { snapshot, load, raise, .. } => match raise.take() {
                Ok(()) => self.installed(snapshot, load.take(), out),
                Err(error) => self.fault = Some(Fault::Disk(error)),
            },
            Work::Save { save, .. } => self.snapshot_saved(save, out),
            Work::ReadChunk { to, term, snapshot, offset, read } => {
                self.chunk_read(to, term, snapshot, offset, read.take(), out);
            }
            Work::Check { refused_by, snapshot, check } => {
                self.snapshot_checked(refused_by, snapshot, check.take(), out);
            }
            Work::WriteChunk { snapshot, reception, write } => {
                self.chunk_write_done(snapshot, reception, write.take(), out);
            }
            Work::Remove { file, remove } => {
                if let Err(error) = remove.take() {
                    self.job_failed(&format!("could not remove {file}"), error, out);
                }
            }
            Work::Upkeep(upkeep) => {
                let Some(Member { log, .. }) = &mut self.member else { return };
                self.disk.upkeep = UpkeepState::Idle;
                let error = log.upkeep_done(upkeep);
                let had_failed =
                    core::mem::replace(&mut self.disk.has_failed, error.is_some() || log.is_starved());
                if let Some(error) = error {
                    self.disk.upkeep = UpkeepState::Failed;
                    if !(had_failed && error.is_full()) {
                        self.job_failed("could not create the log's next segment", error, out);
                    }
                } else if had_failed && !self.disk.has_failed {
                    out.push(Action::Note(crate::node::Note(
                        "the disk has space for the log's next segment again".into(),
                    )));
                }
                self.retry_waiting_writes();
            }
        }
    }

    /// Handles the result of saving a snapshot, and passes it on to the replica.
    fn snapshot_saved(&mut self, save: SaveSnapshot<ReplicaView<S>>, out: &mut Actions<S>) {
        self.disk.view_error = save.view_error().map(String::from);
        let saved = save.take();
        self.disk.save_error = saved.as_ref().err().cloned();
        let error = match saved {
            Ok(snapshot) => {
                self.counters.snapshots_saved += 1;
                self.keep_track(snapshot.id);
                self.unpin_absent();
                return self.inbox.push(replica::Event::SnapshotSaved { snapshot: Box::new(snapshot) });
            }
            Err(error) => error,
        };
        self.counters.snapshots_failed += 1;
        self.inbox.push(replica::Event::SnapshotNotSaved);
        if let Some(why) = &self.disk.view_error {
            self.disk.view_retry.0 = self.now.mono.saturating_add(VIEW_RETRY);
            return out.warn(format!(
                "could not save a snapshot: {why}; this node goes on serving, but its log grows until a snapshot \
                 succeeds; remove that value with a command, or fix its type in a new build"
            ));
        }
        if error.is_full() {
            self.unpin_older();
        }
        // A save reads the identity first, and reports the error number 0 if neither copy is intact.
        if error == DiskError::Io(Some(FileName::Identity), 0) {
            let damage = Damage { file: FileName::Identity, is_missing: false, what: "is damaged".into() };
            return self.damage_found(&damage, out);
        }
        self.job_failed("could not save a snapshot", error, out);
    }

    /// Handles the I/O error of a disk job that the node can do without.
    ///
    /// A full disk may get free space again, and a missing file was not needed, so both only log a warning. Any
    /// other error means that the disk has failed, and halts the node.
    ///
    /// If a full disk has lost data here, the data belongs to an unfinished file, which is written again from
    /// the start. Errors in writing the log, the vote and the identity do not come here.
    #[cold]
    pub(in crate::node) fn job_failed(&mut self, what: &str, error: DiskError, out: &mut Actions<S>) {
        match error {
            DiskError::NoSpace(_) | DiskError::NotSynced(_) | DiskError::NotFound(_) => {
                out.warn(format!("{what}: {}", error));
            }
            DiskError::Io(..) => self.fault = Some(Fault::Disk(error)),
        }
    }
}
