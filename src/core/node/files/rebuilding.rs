//! Reports a command that has panicked, and gives the replica its state back. `replica/panics.rs` has the rules.
//! A state that is doubted is kept in a file, before a leader overwrites it.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;

use super::Files;
use super::job::Work;
use crate::node::context::Context;
use crate::node::{Action, Fault, Garbage, Member};
use crate::raft::SnapshotPoint;
use crate::replica::{self, StateMachine, View};
use crate::storage::{Backup, FileName, KeepDoubted, Rebuild, RebuildError};

impl<S: StateMachine> Files<S> {
    /// Runs after each step of a program's replica.
    #[inline]
    pub(in crate::node) fn tend_panics(&mut self, cx: &mut Context<'_, S>) {
        let Some(Member { replica, .. }) = &mut cx.member else { return };
        for text in replica.take_panic_reports() {
            cx.out.counters.panics += 1;
            cx.out.warn(text);
        }
        if replica.is_state_lost() {
            self.tend_lost_state(cx);
        }
    }

    #[cold]
    fn tend_lost_state(&mut self, cx: &mut Context<'_, S>) {
        let (Some(Member { replica, log }), Some(identity)) = (&mut cx.member, &cx.node.identity) else {
            return;
        };
        if let Some(error) = replica.failed_rollback() {
            cx.out.halt(Fault::State(format!("it could not undo a command that has panicked: {error}")));
        } else if let Some(last) = replica.begin_rebuilding() {
            let (raft, snapshot) = (replica.raft(), replica.raft().snapshot().cloned());
            let first = snapshot.as_ref().map_or(0, |it| it.id.last.index) + 1;
            let in_memory = raft.status().first_index.max(first);
            let stored = log.read_entries(first, in_memory - 1, usize::MAX);
            let job = Rebuild::new(
                cx.kind,
                identity,
                snapshot,
                stored,
                raft.entries(in_memory, last).cloned().collect(),
                last,
                cx.node.supervisor,
            );
            cx.out.start(Work::Rebuild(Box::new(job)));
        }
    }

    /// Handles the end of that job. A leader's snapshot may have replaced the state, and its files, meanwhile.
    pub(in crate::node) fn rebuilt(&mut self, job: Box<Rebuild<S>>, cx: &mut Context<'_, S>) {
        let Some(member) = cx.member.as_mut().filter(|it| it.replica.awaits_rebuilt(job.last)) else {
            return cx.out.push(Action::Discard(Garbage::Leftovers(job)));
        };
        cx.out.is_replica_due = true;
        match job.take() {
            Ok(state) => member.replica.take_rebuilt(Ok(state)),
            Err(RebuildError::Panic(panic)) => member.replica.take_rebuilt(Err(panic)),
            Err(RebuildError::Disk(error)) => cx.out.halt(Fault::Disk(error)),
            Err(RebuildError::File(file)) => {
                let file = file.map_or("the log".into(), |it| format!("{it}"));
                cx.out.halt(Fault::Directory(format!(
                    "after a command has panicked, this node could not load its state from {file}; nothing was changed; \
                     start this node again"
                )));
            }
        }
    }

    /// Starts to write the `view` of a doubted state to a file.
    #[cold]
    pub(in crate::node) fn keep_doubted(
        &mut self,
        point: &SnapshotPoint,
        view: impl View,
        cx: &mut Context<'_, S>,
    ) {
        let backup = Backup::new(cx.node.identity.and_then(|it| it.cluster).unwrap_or_default(), point, view);
        cx.out.start(Work::KeepDoubted(KeepDoubted::new(backup)));
    }

    /// Handles the end of that job. The replica has taken the view for a snapshot, and may now take another.
    pub(in crate::node) fn doubted_kept(&mut self, result: Result<(), String>, cx: &mut Context<'_, S>) {
        let (file, has_database) = (FileName::Doubted, cx.node.has_database);
        match &mut cx.member {
            Some(member) if has_database => member.replica.export_saved(None),
            _ => cx.out.inbox.push(replica::Event::SnapshotNotSaved),
        }
        cx.out.warn(match result {
            Ok(()) => format!(
                "the state that was doubted is kept as a backup in the file {file} of the data directory"
            ),
            Err(why) => format!("could not keep the state that was doubted: {why}"),
        });
    }
}
