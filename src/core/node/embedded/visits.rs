//! Lets the program look at the state. The closures wait in the replica, which runs them within its budgets of time
//! (`replica/visits.rs`).

use alloc::boxed::Box;

use super::Embedded;
use crate::raft::LogIndex;
use crate::replica::{Kind, Refused, StateMachine, Visit};
use crate::storage::Backup;

impl<S: StateMachine, T> Embedded<S, T> {
    /// Calls `look` with the state that this node has applied, within a later step or [task](super::Action::Run).
    ///
    /// `look` gets an error if the node has no state yet, or if the state stays busy for the call timeout. It is
    /// dropped without a call if the node ends first. A panic of `look` is not caught.
    pub fn inspect<F: FnOnce(Result<&S, Refused>) + Send + 'static>(&mut self, look: F) {
        self.visits.push(Visit::Look(Kind::of_type::<F>(), Box::new(|seen| look(seen.map(|it| it.0)))));
    }

    /// Like [`inspect`](Self::inspect), but `look` also gets the index of the state. All changes after that index follow
    /// as [`Action::Changed`](super::Action::Changed), and perhaps some before it.
    pub fn watch<F: FnOnce(Result<(&S, LogIndex), Refused>) + Send + 'static>(&mut self, look: F) {
        self.node.member.iter_mut().for_each(|it| it.replica.keep_journal(true));
        self.visits.push(Visit::Look(Kind::of_type::<F>(), Box::new(look)));
    }

    /// Stops recording changes, because no watcher is left.
    pub fn unwatch(&mut self) {
        self.node.member.iter_mut().for_each(|it| it.replica.keep_journal(false));
    }

    /// Like [`inspect`](Self::inspect), but calls `then` with a backup, whose bytes can be read on any thread.
    pub fn backup(&mut self, then: impl FnOnce(Result<Backup, Refused>) + Send + 'static) {
        let freeze = self.node.freeze_for_backup(|taken| then(taken.map(|(backup, ..)| backup)));
        self.visits.push(Visit::Freeze(freeze));
    }

    /// Like [`backup`](Self::backup), but also takes a state that is [doubted](Refused::Doubted). An operator saves each
    /// node's state in this way before an [alignment](Self::align_states).
    pub fn backup_even_if_doubted(&mut self, then: impl FnOnce(Result<Backup, Refused>) + Send + 'static) {
        let freeze = self.node.freeze_for_backup(|taken| then(taken.map(|(backup, ..)| backup)));
        self.visits.push(Visit::Rescue(freeze));
    }

    /// Hands the new visits to the node.
    pub(super) fn call_up_visits(&mut self) {
        for visit in self.visits.drain(..) {
            self.node.visit(self.now.mono.saturating_add(self.call_timeout), visit);
        }
    }
}
