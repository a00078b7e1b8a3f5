//! Passes the result of each disk job to its room.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::ToString;

use crate::node::files::job::Work;
use crate::node::{Action, Diagnosis, Fault, Garbage, Job, Node};
use crate::replica::{Batch, Failure, Queries, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Passes the result of a finished disk job to the room that has started it.
    #[cold]
    pub(in crate::node) fn job_done(&mut self, job: Job<S>) {
        if self.rejoining.ignores(&job.work) {
            return match *job.work {
                Work::Batch(_) | Work::Import(..) => self.startup.take_database_back(job),
                _ => self.out.push(Action::Discard(Garbage::Leftovers(Box::new(job)))),
            };
        }
        match *job.work {
            Work::Recover(recovery) => {
                self.belonging.fix_settings(&self.situation);
                self.rejoining.note_folders(recovery.damaged());
                self.belonging.remember_folders(recovery.damaged());
                self.recovered(recovery.take());
            }
            Work::Verify { snapshot, check } => self.files.verified(snapshot, check.take(), &mut lend!(self)),
            Work::ReadEntries { to, from, read } => self.files.entries_read(to, from, read, &mut lend!(self)),
            Work::Scrub(scrub) => self.files.scrubbed(scrub, &mut lend!(self)),
            Work::CheckNames(mut check) => self.files.names_checked(&mut check, &mut lend!(self)),
            Work::RewriteIdentity(rewrite) => self.files.identity_rewritten(rewrite.take(), &mut lend!(self)),
            Work::SetAside(moved) => match moved.take() {
                Ok(_) if self.situation.has_database => self.startup.reopen_database(&mut self.out),
                Ok(_) => self.startup.open_directory(&mut lend!(self)),
                Err(error) => self.out.halt(Fault::Disk(error)),
            },
            Work::Marker(_) | Work::StoreVerdict(_) => {}
            Work::ReadRecords(database, read) => self.startup.records_read(database, read, &mut lend!(self)),
            Work::Batch(batch) => self.batch_done(batch),
            Work::Import(snapshot, load) => self.files.imported(snapshot, load.take(), &mut lend!(self)),
            Work::SaveCopy(save) => self.files.copy_saved(save, &mut lend!(self)),
            Work::Queries(queries) => self.queries_done(queries),
            Work::Checkup(checkup) => {
                let damage = self.files.database_checked(checkup, &mut lend!(self));
                if let Some(damage) = damage.filter(|_| self.may_replace_damaged_database()) {
                    self.rejoining.database_failed(Box::new(damage), &mut lend!(self));
                }
            }
            Work::ScrubDatabase(scrub) => self.files.database_scrubbed(scrub, &mut lend!(self)),
            Work::Measure => {}
            Work::ReadResults(read) => self.divergence.results_read(read),
            Work::WriteResults(write) => self.divergence.results_written(write.take(), &mut lend!(self)),
            Work::KeepDoubted(job) => self.files.doubted_kept(job.take(), &mut lend!(self)),
            Work::Fingerprint(sample) => self.divergence.sample_hashed(&sample, &mut lend!(self)),
            Work::LoadEarly(early) => self.startup.loaded_early(
                early,
                |log| self.divergence.begin_recheck(log, &self.situation),
                &mut lend!(self),
            ),
            Work::ReadPromises(read) => {
                self.promises.promises_read(read.take(), &mut self.out);
                if self.promises.open_promises(&mut lend!(self)) {
                    self.network.links.redial_now(self.situation.now.mono);
                }
            }
            Work::WritePromises(write) => self.promises.promises_written(write.take(), &mut self.out),
            Work::Form(formation) => self.formed(formation.take()),
            Work::Load(load) => self.startup.loaded(
                load.take(),
                |log| self.divergence.begin_recheck(log, &self.situation),
                &mut lend!(self),
            ),
            Work::Reapply(job) => {
                if let Some(error) = self.startup.reapplied(job, &mut self.out) {
                    self.recovered(Err(error));
                }
            }
            Work::Rebuild(job) => self.files.rebuilt(job, &mut lend!(self)),
            Work::RepairLog(repair_log) => match (self.startup.take_repaired(), repair_log.take()) {
                (Some((recovered, state)), Ok(log)) => self.start_replica(recovered, state, log),
                (Some(_), Err(error)) => self.out.halt(Fault::Disk(error)),
                (None, _) => {}
            },
            Work::LoadWritten { reception, load } => {
                self.files.written_loaded(reception, load, &mut lend!(self))
            }
            Work::Install { snapshot, load, raise, .. } => match raise.take() {
                Ok(()) => self.files.installed(snapshot, load.take(), &mut lend!(self)),
                Err(error) => self.out.halt(Fault::Disk(error)),
            },
            Work::Save { save, .. } => self.files.snapshot_saved(save, &mut lend!(self)),
            Work::ReadChunk { to, term, snapshot, offset, read } => {
                self.files.chunk_read(to, term, snapshot, offset, read.take(), &mut lend!(self));
            }
            Work::Check { refused_by, snapshot, check } => {
                self.files.snapshot_checked(refused_by, snapshot, check.take(), &mut lend!(self));
            }
            Work::WriteChunk { snapshot, reception, write } => {
                self.files.chunk_write_done(snapshot, reception, write.take(), &mut lend!(self));
            }
            Work::Remove { file, remove } => {
                if let Err(error) = remove.take() {
                    self.files.job_failed(&format!("could not remove {file}"), error, &mut self.out);
                }
            }
            Work::Upkeep(upkeep) => {
                self.files.upkeep_done(upkeep, &mut lend!(self));
                self.held.retry(&mut lend!(self));
            }
        }
        for file in self.files.take_new_damage() {
            self.watch.note_damage(self.situation.id(), file.to_string());
        }
    }

    /// Handles the end of a job with queries. After a failure the node halts, as it does for a batch.
    fn queries_done(&mut self, mut queries: Queries) {
        match (queries.error.take(), &mut self.member) {
            (None, Some(member)) => {
                self.out.is_replica_due = true;
                return member.replica.queries_done(queries);
            }
            (None, None) => {}
            (Some(error), _) => self.rejoining.database_failed(error, &mut lend!(self)),
        }
        self.out.push(Action::Discard(Garbage::Leftovers(Box::new(queries))));
    }

    /// Handles the end of a batch. After a failure the node halts, and no reply of the batch leaves.
    fn batch_done(&mut self, mut batch: Box<Batch<S>>) {
        match (batch.take_failure(), &mut self.member) {
            (None, Some(member)) => {
                self.out.is_replica_due = true;
                return member.replica.batch_done(batch);
            }
            (None, None) => {}
            (Some(Failure::State(error)), _) => {
                if let Some(index) = batch.interrupted_entry() {
                    self.out.warn(format!("the database has failed in the log entry at index {index}"));
                }
                self.rejoining.database_failed(error, &mut lend!(self));
                if self.rejoining.has_damaged_database() {
                    return self.startup.keep_database(batch.into_database());
                }
            }
            (Some(Failure::Entry(fault)), _) => self.out.halt_at_entry(fault, batch.refused_entry()),
        }
        self.out.push(Action::Discard(Garbage::Leftovers(batch)));
    }

    /// Returns whether the cluster can spare this node while it replaces its damaged database (`files/checkups.rs`).
    fn may_replace_damaged_database(&self) -> bool {
        let (own, reports, status) = (self.situation.id(), self.reports(), self.status_without_state());
        let is_damaged = |id| reports.vitals.get(&id).is_some_and(|it| it.has_damaged_database);
        let can_wait =
            Diagnosis::new(&status, reports, self.files.looks_full(self.scene())).why_needed().is_some()
                || self.situation.leader.is_none_or(|it| it == own || is_damaged(it))
                || status.connected.iter().any(|it| *it < own && is_damaged(*it));
        self.situation.options.repairs_itself
            && (!can_wait || planted!("damaged-database-costs-the-majority"))
    }
}
