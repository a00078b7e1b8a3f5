//! A host's copy of the directory, and the proof that the copy is recent.

use core::cell::Cell;

use crate::groups::directory::Directory;
use crate::node::embedded::Embedded;
use crate::raft::LogIndex;
use crate::replica::erased::Erased;
use crate::time::Micros;
use crate::typed::Typed;

/// A copy, because the node lends its state to tasks and gives it up in a repair.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) directory: Directory,
    index: LogIndex,
    /// A time before which every change of the directory is in the copy.
    confirmed_at: Option<Micros>,
    /// Whether somebody waits for a later confirmation, and whether the node has yet to hear of that.
    is_confirmation_wanted: Cell<bool>,
    is_barrier_due: Cell<bool>,
}

impl View {
    /// Returns whether `node` has a state that is later than the copy.
    pub(super) fn is_behind<T>(&self, node: &Embedded<Erased, T>) -> bool {
        node.trusted_state().is_some_and(|(_, index)| index > self.index)
            || ((self.is_confirmation_wanted.get() || !self.is_confirmed())
                && node.confirmation().map(|it| it.at) > self.confirmed_at)
    }

    /// Brings the copy up to the state of `node`. Returns whether it has changed.
    pub(super) fn follow<T>(&mut self, node: &Embedded<Erased, T>) -> bool {
        let later = node.trusted_state().filter(|(_, index)| *index > self.index);
        if let Some((state, index)) = later {
            self.directory.clone_from(state.get::<Typed<Directory>>());
            self.index = index;
        }
        let confirmed_at = node.confirmation().filter(|it| it.index <= self.index).map(|it| it.at);
        self.confirmed_at = self.confirmed_at.max(confirmed_at);
        self.is_confirmation_wanted.set(false);
        later.is_some()
    }

    /// Returns whether the copy has every change up to `time`. If not, a barrier [is wanted](Self::take_wish_for_barrier).
    pub(super) fn is_confirmed_since(&self, time: Micros) -> bool {
        let is_confirmed = self.confirmed_at.is_some_and(|at| at > time);
        if !is_confirmed && !self.is_confirmation_wanted.replace(true) {
            self.is_barrier_due.set(true);
        }
        is_confirmed
    }

    /// Returns whether the copy has every change up to the start of this process.
    pub(super) const fn is_confirmed(&self) -> bool {
        self.confirmed_at.is_some()
    }

    pub(super) fn take_wish_for_barrier(&self) -> bool {
        self.is_barrier_due.take()
    }
}
