//! Takes the rooms through a shutdown, whose rules are in `lifecycle/stop.rs`.

use crate::node::belonging::Sequel;
use crate::node::{Action, Fault, Node, Phase};
use crate::replica::{self, Refused, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Begins a graceful shutdown: cancels blocking commands, and refuses the requests that are still queued.
    /// `advance_stop` does the rest, beginning in the same step. A node that writes its deleted files again goes on
    /// with that, and its housekeeping repeats this call.
    #[cold]
    pub(in crate::node) fn stop(&mut self) {
        if self.situation.phase == Phase::Stopping
            || self.shutdown.must_wait(self.files.is_refilling(), self.situation.now.mono)
        {
            return;
        }
        self.files.interrupt_database();
        // Requests that arrived earlier in this batch were accepted before the stop, so send them on before the
        // queues are refused.
        if self.requests.has_queued() {
            self.dispatch();
        }
        self.requests.withdraw(.., &mut lend!(self));
        self.situation.phase = Phase::Stopping;
        self.readers.release();
        self.requests.refuse_queued(Refused::Stopping, &mut self.out);
        self.shutdown.begin_stop(&self.situation);
    }

    /// Advances a drain, a shutdown, or the halt of a removed leader. Runs before each step of the replica, and after the last.
    #[inline]
    pub(in crate::node) fn advance_stop(&mut self) {
        if self.shutdown.is_draining() {
            self.shutdown.advance_drain(&mut lend!(self));
        }
        if self.shutdown.is_halt_deferred() && !self.out.has_fault() && self.situation.phase != Phase::Halted
        {
            self.follow(Sequel::Removed);
        }
        if self.shutdown.is_under_way()
            && self.shutdown.advance_shutdown(self.requests.is_idle(), &mut lend!(self))
        {
            self.stop_replica();
        }
    }

    #[cold]
    fn stop_replica(&mut self) {
        self.requests.end_requests(false, &mut lend!(self));
        // Send and store the latest acknowledged state, so that a later rollback is detected. The directory of
        // a stopped node is often copied or restored next.
        self.promises.publish_promises(&mut lend!(self));
        self.divergence.store_last_results(&mut lend!(self));
        if let Some(member) = &mut self.member {
            if self.situation.program.is_some() {
                member.replica.save_at_stop();
            }
            self.out.inbox.push(replica::Event::Stop);
        }
    }

    /// Emits `Action::Stopped` once all requests are answered, all log writes have completed, the acknowledged state of the
    /// disks is stored, and a user's state is saved or synced. Other disk jobs are crash-safe, so the node does not wait for them.
    #[inline]
    pub(in crate::node) fn finish_stop(&mut self) {
        if !self.shutdown.is_flushing() {
            return;
        }
        let is_saving = self.replica().is_some_and(|it| it.is_database_busy() || it.is_saving_for_stop());
        let is_writing =
            !self.files.is_quiet() || self.promises.is_writing() || self.divergence.is_writing_results();
        if is_saving || is_writing || !self.requests.is_idle() {
            return;
        }
        self.shutdown.note_stopped();
        if !self.files.is_only_in_memory() {
            return self.out.push(Action::Stopped);
        }
        let text = "the node has stopped while its files were missing, so its next start will not find its data; move \
                    the files back if they exist; otherwise replace the node, or restore a backup if no majority is left";
        self.halt(Fault::Directory(text.into()));
    }
}
