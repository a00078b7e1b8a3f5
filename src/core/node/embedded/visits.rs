//! Lets the program look at the state. The closures wait in the replica, which runs them within its budgets of time
//! (`replica/supervised/`).

use alloc::boxed::Box;

use super::Embedded;
use crate::node::files::reserve::Guarded;
use crate::raft::LogIndex;
use crate::replica::{Frozen, Kind, Refused, StateMachine, Visit};
use crate::storage::Backup;
use crate::time::Micros;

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
        let cluster = self.node.identity.and_then(|it| it.cluster).ok_or(Refused::NoLeader);
        let guard = self.node.backup_guard();
        self.visits.push(Visit::Freeze(Box::new(move |frozen| {
            then(frozen.and_then(|(point, frozen)| match frozen {
                Frozen::View(view) => Ok(Backup::new(cluster?, &point, view)),
                Frozen::Export(export) => Ok(Backup::new(cluster?, &point, Guarded::new(export, guard))),
            }));
        })));
    }

    /// Hands the new visits to the replica, and makes the node's next step reach the replica if any is due.
    pub(super) fn call_up_visits(&mut self) {
        let now = self.now.mono;
        for visit in self.visits.drain(..) {
            match self.node.member.as_mut().filter(|_| self.node.verdict.is_none()) {
                Some(member) => member.replica.visit(now.saturating_add(self.call_timeout), visit),
                None => visit.refuse(Refused::NoLeader),
            }
        }
        self.node.timers.is_replica_due |= self.wake_for_visits().is_some_and(|at| at <= now);
    }

    /// Returns the time at which waiting visits need a step. A node that is about to halt runs none.
    pub(super) fn wake_for_visits(&self) -> Option<Micros> {
        let node = &self.node;
        node.replica().filter(|_| node.verdict.is_none() && !node.promises.is_halting())?.wake_for_visits()
    }
}
