//! Log writes and disk jobs: what is submitted, what is done, and whether there is free space.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;

use super::job::Work;
use super::{Action, Actions, Fault, Job, Member, Node};
use crate::raft::{LogId, Persist, PersistId};
use crate::replica::{self, StateMachine};
use crate::storage::{BatchId, DiskBatch, DiskError};

/// What is under way at the disk.
#[derive(Debug, Default)]
pub(super) struct Lane {
    /// Batches that were not reported done, with the write of the core that each is.
    in_flight: VecDeque<(BatchId, Option<PersistId>)>,
    /// Whether a batch went out since the last look.
    busy: bool,
    upkeep: Upkeeping,
    /// The durable snapshot when the last upkeep began.
    upkept_at: Option<LogId>,
    /// The driver waits for room.
    pub(super) waits: bool,
    /// What the replica was told about room for the log.
    pub(super) full: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Upkeeping {
    #[default]
    Idle,
    UnderWay,
    /// The disk was full. Tried again at the next housekeeping, or when a newer snapshot frees space.
    Failed,
}

impl Lane {
    /// Whether every batch is done.
    pub(super) fn is_quiet(&self) -> bool {
        self.in_flight.is_empty()
    }
}

impl<S: StateMachine> Node<S> {
    /// Hands a write of the core to the log lane.
    pub(super) fn persist(&mut self, persist: &Persist, out: &mut Actions<S>) {
        let Some(member) = &mut self.member else { return };
        let packed = self.packing.pack(&persist.entries);
        self.counters.log_batches += 1;
        self.counters.log_entries += persist.entries.len() as u64;
        self.counters.log_bytes += packed.len() as u64;
        let batch = member.log.persist_pieces(persist, packed);
        self.write(batch, Some(persist.id), out);
    }

    fn write(&mut self, batch: DiskBatch, persist: Option<PersistId>, out: &mut Actions<S>) {
        self.lane.in_flight.push_back((batch.id, persist));
        self.lane.busy = true;
        out.push(Action::Log(batch));
    }

    /// A batch of the log lane is done. A failed one is never tried again (`storage_rows` 4): what waited on it is not
    /// acknowledged.
    pub(super) fn disk_done(&mut self, batch: BatchId, result: Result<(), DiskError>) {
        if let Err(error) = result
            && !planted!("failed-sync-is-ignored")
        {
            self.fault = Some(Fault::Disk(error));
            return;
        }
        let Some(member) = &mut self.member else { return };
        let mut persisted = None;
        while let Some((_, persist)) = self.lane.in_flight.front().filter(|(id, _)| *id <= batch) {
            persisted = persist.or(persisted);
            self.lane.in_flight.pop_front();
        }
        member.log.done(batch);
        if let Some(id) = persisted {
            self.inbox.push(replica::Event::Persisted { id });
        }
    }

    /// Starts the next upkeep, if one is due.
    pub(super) fn tend(&mut self, out: &mut Actions<S>) {
        let Some(Member { log, .. }) = &mut self.member else { return };
        let may_begin = match self.lane.upkeep {
            Upkeeping::Idle => true,
            Upkeeping::UnderWay => false,
            Upkeeping::Failed => log.durable_snapshot() != self.lane.upkept_at,
        };
        let Some(upkeep) = may_begin.then(|| log.upkeep()).flatten() else { return };
        (self.lane.upkeep, self.lane.upkept_at) = (Upkeeping::UnderWay, log.durable_snapshot());
        out.push(Action::Job(Job::new(Work::Upkeep(upkeep))));
    }

    /// A quiet tail is marked as synced (`storage_rows` 3); what failed for want of space is tried again.
    pub(super) fn housekeep_disk(&mut self, out: &mut Actions<S>) {
        if self.lane.upkeep == Upkeeping::Failed {
            self.lane.upkeep = Upkeeping::Idle;
        }
        self.look_at_room();
        let quiet = !core::mem::take(&mut self.lane.busy) && self.lane.is_quiet();
        let Some(Member { replica, log }) = self.member.as_mut().filter(|_| quiet) else { return };
        log.note_commit(replica.raft().promise().held);
        if let Some(batch) = log.idle_mark() {
            self.write(batch, None, out);
            self.lane.busy = false;
        }
    }

    /// A job came to its end.
    #[cold]
    pub(super) fn job_done(&mut self, job: Job<S>, out: &mut Actions<S>) {
        match *job.work {
            Work::Recover(recovery) => self.recovered(recovery.take(), out),
            Work::LoadEarly(early) => self.loaded_early(early, out),
            Work::ReadPromises(read) => self.promises_read(read.take(), out),
            Work::WritePromises(write) => self.promises_written(write.take(), out),
            Work::Form(formation) => self.formed(formation.take(), out),
            Work::Load(load) => self.loaded(load.take(), out),
            Work::Mend(mend) => self.mended(mend.take(), out),
            Work::LoadOn { reception, load } => self.loaded_on(reception, load, out),
            Work::Install { snapshot, load, raise } => match raise.take() {
                Ok(()) => self.installed(snapshot, load.take(), out),
                Err(error) => self.fault = Some(Fault::Disk(error)),
            },
            Work::Save { save, .. } => match save.take() {
                Ok(snapshot) => {
                    self.counters.snapshots_saved += 1;
                    self.keep_track(snapshot.id);
                    self.unpin_absent();
                    self.inbox.push(replica::Event::SnapshotSaved { snapshot: Box::new(snapshot) });
                }
                Err(error) => {
                    self.counters.snapshots_failed += 1;
                    self.inbox.push(replica::Event::SnapshotNotSaved);
                    if error.is_full() {
                        self.unpin_older();
                    }
                    self.disk_trouble("could not save a snapshot", error, out);
                }
            },
            Work::ReadChunk { to, term, snapshot, offset, read } => {
                self.chunk_read(to, term, snapshot, offset, read.take(), out);
            }
            Work::Check { refused_by, snapshot, check } => {
                self.snapshot_checked(refused_by, snapshot, check.take(), out);
            }
            Work::WriteChunk { snapshot, reception, write } => {
                self.piece_done(snapshot, reception, write.take(), out);
            }
            Work::Remove { file, remove } => {
                if let Err(error) = remove.take() {
                    self.disk_trouble(&format!("could not remove {file}"), error, out);
                }
            }
            Work::Upkeep(upkeep) => {
                let Some(Member { log, .. }) = &mut self.member else { return };
                self.lane.upkeep = Upkeeping::Idle;
                if let Some(error) = log.upkeep_done(upkeep) {
                    self.lane.upkeep = Upkeeping::Failed;
                    self.disk_trouble("could not create the log's next segment", error, out);
                }
                self.look_for_room();
            }
        }
    }

    /// A full disk may get room again, a missing file was not needed: a line for people. Anything else is a failed disk. What a full
    /// disk has lost is here always of a file that is worth nothing yet, and is begun anew: the log, the vote and the identity are
    /// others' business.
    #[cold]
    pub(super) fn disk_trouble(&mut self, what: &str, error: DiskError, out: &mut Actions<S>) {
        match error {
            DiskError::NoSpace(_) | DiskError::NotSynced(_) | DiskError::NotFound(_) => {
                out.warn(format!("{what}: {}", error));
            }
            DiskError::Io(..) => self.fault = Some(Fault::Disk(error)),
        }
    }
}
