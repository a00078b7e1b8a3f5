//! Carries out what `trust.rs` has decided: refuses requests, keeps the doubted state in a file, and tells the operator.

use alloc::format;
use alloc::string::String;

use crate::node::files::job::Work;
use crate::node::{Action, Actions, Job, Node, Note};
use crate::raft::SnapshotPoint;
use crate::replica::{self, Replica, Request, StateMachine, View};
use crate::storage::{Backup, FileName, KeepDoubted};

impl<S: StateMachine> Node<S> {
    /// Returns whether this node must not answer from its state.
    #[inline]
    pub(in crate::node) fn is_doubted(&self) -> bool {
        S::PROGRAM.is_some() && self.replica().is_some_and(Replica::is_doubted)
    }

    /// Returns whether the replay has yet to be compared with the state from before the restart.
    #[inline]
    pub(in crate::node) fn is_unchecked(&self) -> bool {
        S::PROGRAM.is_some() && self.replica().is_some_and(|it| it.recheck.awaited_state().is_some())
    }

    /// Returns whether the outcome of `request` would come from the user's state.
    pub(in crate::node) fn needs_state(request: &Request) -> bool {
        matches!(request, Request::Read(_) | Request::ReadLocal(_) | Request::Batch(_))
            || request.command_within().is_some()
    }

    /// Passes the conclusions of a comparison on to the replica and to the disk.
    pub(in crate::node) fn follow_trust(&mut self, out: &mut Actions<S>) {
        let Some(member) = &mut self.member else { return };
        let was_doubted = member.replica.is_doubted();
        member.replica.set_differing(self.divergence.trust.doubted_at().is_some());
        if was_doubted != member.replica.is_doubted() {
            self.timers.is_replica_due = true;
            match self.why_doubted() {
                Some(why) => out.warn(format!("this node does not serve: {why}")),
                None => out.push(Action::Note(Note("this node trusts its state again".into()))),
            }
        }
        if let Some(text) = self.describe_split() {
            self.notices.warn_once(format!("this node {text}"), out);
        }
        self.store_results(out);
    }

    /// Notices that a leader's snapshot has replaced the state. Runs after a step that has changed the applied index.
    #[inline]
    pub(super) fn follow_replacement(&mut self, out: &mut Actions<S>) {
        let Some(member) = &self.member else { return };
        let (replica, it) = (&member.replica, &mut self.divergence);
        if replica.switches() == it.switches {
            it.had_changed = replica.recheck.changed().is_some();
            return;
        }
        // A database imports the snapshot some time after the switch.
        let index = replica.status().snapshot.map_or(0, |it| it.last.index);
        if replica.applied().index >= index {
            it.switches = replica.switches();
            it.replaced_at = index;
            it.trust.note_replaced(index, core::mem::take(&mut it.had_changed));
            self.follow_trust(out);
        }
    }

    /// Takes this node's state as right, because an operator has chosen it.
    pub(super) fn accept_own_state(&mut self, out: &mut Actions<S>) {
        let Some(member) = &mut self.member else { return };
        member.replica.accept_state();
        self.divergence.trust.start_at(member.replica.applied().index + 1);
        self.follow_trust(out);
    }

    /// Says why this node's state is doubted, as a reason for a readiness probe.
    pub(in crate::node) fn why_doubted(&self) -> Option<String> {
        if let Some(text) = self.changed_replay() {
            return Some(format!("it {text}"));
        }
        let index = self.divergence.trust.doubted_at()?;
        let next = if self.divergence.trust.was_repaired() {
            "It was repaired once already, so check that it runs the same build as the others, and restart it"
        } else {
            "The leader replaces that state if a majority of the other voters is up"
        };
        Some(format!("its state differs from the cluster's at index {index}. {next}"))
    }

    /// Describes a split, as the rest of a sentence that begins with this node.
    pub(super) fn describe_split(&self) -> Option<String> {
        self.divergence
            .trust
            .is_split()
            .then(|| format!("takes no writes, because {}", replica::Refused::Split))
    }

    /// Starts to write the `view` of a doubted state to a file.
    #[cold]
    pub(in crate::node) fn keep_doubted(
        &mut self,
        point: &SnapshotPoint,
        view: impl View,
        out: &mut Actions<S>,
    ) {
        let backup = Backup::new(self.identity.and_then(|it| it.cluster).unwrap_or_default(), point, view);
        out.push(Action::Job(Job::new(Work::KeepDoubted(KeepDoubted::new(backup)))));
    }

    /// Handles the end of that job. The replica has taken the view for a snapshot, and may now take another.
    pub(in crate::node) fn doubted_kept(&mut self, result: Result<(), String>, out: &mut Actions<S>) {
        let (file, has_database) = (FileName::Doubted, self.has_database());
        match &mut self.member {
            Some(member) if has_database => member.replica.export_saved(None),
            _ => self.inbox.push(replica::Event::SnapshotNotSaved),
        }
        out.warn(match result {
            Ok(()) => format!(
                "the state that was doubted is kept as a backup in the file {file} of the data directory"
            ),
            Err(why) => format!("could not keep the state that was doubted: {why}"),
        });
    }
}
