//! Reports a command that has panicked, and gives the replica its state back. `replica/panics.rs` has the rules.

use alloc::boxed::Box;
use alloc::format;

use super::job::Work;
use crate::node::{Action, Actions, Fault, Garbage, Job, Member, Node};
use crate::replica::StateMachine;
use crate::storage::{Rebuild, RebuildError};

impl<S: StateMachine> Node<S> {
    /// Runs after each step of a program's replica.
    #[inline]
    pub(in crate::node) fn tend_panics(&mut self, out: &mut Actions<S>) {
        let Some(Member { replica, .. }) = &mut self.member else { return };
        for text in replica.take_panic_reports() {
            self.counters.panics += 1;
            out.warn(text);
        }
        if replica.is_state_lost() {
            self.tend_lost_state(out);
        }
    }

    #[cold]
    fn tend_lost_state(&mut self, out: &mut Actions<S>) {
        let (Some(Member { replica, log }), Some(identity)) = (&mut self.member, &self.identity) else {
            return;
        };
        if let Some(error) = replica.failed_rollback() {
            self.fault =
                Some(Fault::State(format!("it could not undo a command that has panicked: {error}")));
        } else if let Some(last) = replica.begin_rebuilding() {
            let (raft, snapshot) = (replica.raft(), replica.raft().snapshot().cloned());
            let first = snapshot.as_ref().map_or(0, |it| it.id.last.index) + 1;
            let in_memory = raft.status().first_index.max(first);
            let stored = log.read_entries(first, in_memory - 1, usize::MAX);
            let job = Rebuild::new(
                identity,
                snapshot,
                stored,
                raft.entries(in_memory, last).cloned().collect(),
                last,
            );
            out.push(Action::Job(Job::new(Work::Rebuild(Box::new(job)))));
        }
    }

    /// Handles the end of that job. A leader's snapshot may have replaced the state, and its files, meanwhile.
    pub(super) fn rebuilt(&mut self, job: Box<Rebuild<S>>, out: &mut Actions<S>) {
        let Some(member) = self.member.as_mut().filter(|it| it.replica.awaits_rebuilt(job.last)) else {
            return out.push(Action::Discard(Garbage::Leftovers(job)));
        };
        self.timers.is_replica_due = true;
        match job.take() {
            Ok(state) => member.replica.take_rebuilt(state),
            Err(RebuildError::Disk(error)) => self.fault = Some(Fault::Disk(error)),
            Err(RebuildError::File(file)) => {
                let file = file.map_or("the log".into(), |it| format!("{it}"));
                self.fault = Some(Fault::Directory(format!(
                    "after a command has panicked, this node could not load its state from {file}; nothing was changed; \
                     start this node again"
                )));
            }
        }
    }
}
