//! Takes the database back from a job, and acts on the job's result: answers the requests of a batch, undoes a batch
//! that has failed, or goes on from an imported snapshot.

use alloc::boxed::Box;
use alloc::string::ToString;
use core::mem;

use super::{BATCH_LEN, Exporting, Place};
use crate::raft::{self, SnapshotMeta};
use crate::replica::apply::Machine;
use crate::replica::durable::batch::{Batch, Ending};
use crate::replica::rehearsal::Stage;
use crate::replica::{Action, Actions, Garbage, Replica, Restored, StateMachine};
use crate::time::Micros;

/// The pause after a batch that the database could not apply: a second, and at least this many times as long as the
/// attempt.
const RETRY: Micros = 1_000_000;
const REST: u64 = 10;

impl<S: StateMachine> Replica<S> {
    /// Takes the database back from a job that has ended, and acts on the job's result.
    pub(in crate::replica) fn take_database_back(&mut self, out: &mut Actions<S>) {
        self.conclude_queries(out);
        let Some(on_disk) = &mut self.on_disk else { return };
        let awaited = on_disk.import.as_ref().map(|it| it.id);
        match mem::replace(&mut on_disk.place, Place::Home) {
            Place::AfterBatch(batch) if awaited.is_none() || planted!("batch-outlives-a-snapshot") => {
                self.conclude_batch(*batch, out);
            }
            Place::AfterBatch(batch) => {
                on_disk.place = Place::Outdated(batch.machine.state);
                out.push(Action::Discard(Garbage::Leftovers(Box::new(batch.results))));
            }
            Place::AfterImport(snapshot, imported) if awaited == Some(snapshot) => {
                (on_disk.import, on_disk.has_unsynced_commits, on_disk.retry_at) = (None, false, None);
                let stand_in = self.regain(imported.0);
                self.repeat_settings(&stand_in);
                self.report_checkpoint();
            }
            Place::AfterImport(_, imported) => on_disk.place = Place::Outdated(imported.0.state),
            place @ (Place::Home | Place::InBatch | Place::InImport | Place::Outdated(_)) => {
                on_disk.place = place
            }
        }
    }

    fn conclude_batch(&mut self, mut batch: Batch<S>, out: &mut Actions<S>) {
        let began = self.on_disk.as_ref().map_or(self.mono, |it| it.last_batch.0);
        if batch.results.panic.is_some() {
            return self.undo_batch(batch);
        } else if batch.results.obstacle.is_some() {
            return self.put_batch_off(batch);
        }
        match batch.stage.take() {
            Some(Stage::Rehearse(job)) => {
                self.regain_database(&mut batch.machine);
                return self.conclude_rehearsal(*job, batch.machine, began);
            }
            Some(Stage::RollBack) => return self.regain_database(&mut batch.machine),
            Some(Stage::Commit(_)) => self.rehearsals.committed_at = Some(self.mono),
            None if batch.entries.is_empty() => {}
            None => self.rehearsals.timers.forget(),
        }
        let Batch { machine, queries, entries, ending, readers, sample_at, results, .. } = batch;
        let stand_in = self.regain(machine);
        results.visit_costs.into_iter().for_each(|(kind, nanos)| self.note_cost(kind, nanos));
        if let Some(on_disk) = &mut self.on_disk
            && let Some(since) = on_disk.queries_since.take()
        {
            let is_slow = self.mono - since > self.config.raft.heartbeat_interval
                && !planted!("slow-queries-share-a-batch");
            on_disk.query_limit = if is_slow { 1 } else { (2 * queries.len()).min(BATCH_LEN) };
            self.read_until = self.mono;
        }
        for ((tag, _), answer) in queries.into_iter().zip(results.answers) {
            if self.pending.take_ready(tag) {
                self.reply(tag, self.replies.mark(), answer, out);
            }
        }
        let mut bytes = 0;
        for (entry, effect) in entries.iter().zip(results.effects) {
            bytes += entry.packed_len() as u64;
            self.backlog.take(1);
            self.conclude(entry, self.forwarded_for(entry), self.replies.mark(), effect, out);
        }
        self.raft.pass_trials(self.machine.applied.index);
        self.repeat_settings(&stand_in);
        if sample_at == Some(self.machine.applied.index) {
            self.samples.keep_frozen(self.machine.applied.index, results.sample);
        }
        let Some(on_disk) = &mut self.on_disk else { return };
        if readers > 0 {
            on_disk.readers.opened(self.machine.applied.index, results.readers);
        }
        on_disk.grown += bytes;
        on_disk.retry_at.take_if(|_| bytes > 0);
        on_disk.has_unsynced_commits = ending < Ending::Sync && (on_disk.has_unsynced_commits || bytes > 0);
        if let Some(exported) = results.exported
            && let Some(point) = self.raft.snapshot_point(self.machine.applied.index)
        {
            on_disk.export = Exporting::Ready(Box::new((point, exported)));
        }
        if ending >= Ending::Checkpoint {
            self.report_checkpoint();
        }
    }

    /// Goes back to the state before a `batch` that the database could not apply, and pauses before the next attempt.
    #[cold]
    fn put_batch_off(&mut self, mut batch: Batch<S>) {
        self.regain_database(&mut batch.machine);
        self.abandon_rehearsal();
        self.snapshot_asked |= batch.ending == Ending::Checkpoint;
        self.stalls.review();
        if let Some(on_disk) = &mut self.on_disk {
            let pause = RETRY.max((self.mono - on_disk.last_batch.0).saturating_mul(REST));
            (on_disk.retry_at, on_disk.queries_since) = (Some(self.mono.saturating_add(pause)), None);
        }
    }

    /// Goes back to the state before a `batch` in which a command has panicked. The next batch repeats its other work.
    #[cold]
    fn undo_batch(&mut self, batch: Batch<S>) {
        let Batch { mut machine, ending, results, .. } = batch;
        let Some((panic, rollback)) = results.panic else { return };
        machine.journal = None;
        let (index, digest) = (panic.id.index, self.digest());
        // The stand-in has the position and the sessions from before the batch.
        let mut before = self.regain(machine);
        self.fail_entry(*panic);
        mem::swap(&mut before.state, &mut self.machine.state);
        self.machine = before;
        self.journal.collect(&mut self.machine);
        self.snapshot_asked |= ending == Ending::Checkpoint;
        self.on_disk.iter_mut().for_each(|it| it.queries_since = None);
        if let Err(error) = rollback {
            // The database is of no further use, and keeps its transaction open until the node ends.
            let empty = (self.kind().empty)(0);
            let database = mem::replace(&mut self.machine.state, empty);
            self.shelve_database();
            if let Some(on_disk) = &mut self.on_disk {
                on_disk.place = Place::Outdated(database);
            }
            self.heavy.loan.iter_mut().for_each(|loan| loan.digest = digest);
            self.note_loss(index - 1, Some(error.to_string()));
        }
    }

    /// Tells the Raft core that the database has synced everything that it has applied.
    fn report_checkpoint(&mut self) {
        self.on_disk.iter_mut().for_each(|it| it.grown = 0);
        if let Some(point) = self.raft.snapshot_point(self.machine.applied.index) {
            self.notify_core(raft::Event::Checkpointed { point: Box::new(point) });
        }
    }

    /// Moves the replica to the position and the sessions of `snapshot`, which `restored` holds. The database
    /// counts as lent until it has imported the snapshot, so no entry is applied and no query runs meanwhile.
    pub(in crate::replica) fn await_import(&mut self, snapshot: SnapshotMeta, restored: Restored<S>) {
        self.forget_rehearsal();
        if !self.is_state_lent() {
            self.shelve_database();
        }
        let digest = restored.exported_digest.wrapping_add(restored.catalog.digest());
        let listening = self.machine.listening;
        self.machine = Machine::restored(restored);
        self.machine.listen(listening);
        self.heavy.loan.iter_mut().for_each(|loan| loan.digest = digest);
        if let Some(on_disk) = &mut self.on_disk {
            on_disk.import = Some(snapshot);
        }
    }
}
