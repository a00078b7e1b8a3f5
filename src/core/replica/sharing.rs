//! Lets other threads of a program read the state between two entries.
//!
//! The driver owns a [`Gate`] with whatever locks it needs, and the replica decides when that gate is open:
//!
//! 1. It opens the gate when it has applied the entries of a step. The gate stays open while a task only reads the
//!    state, as for a snapshot.
//! 2. It *claims* the state before the next entry, which closes the gate. If a reader is still inside, the replica lends
//!    the state to a task that waits for that reader (`heavy.rs`). Heartbeats go on meanwhile.
//! 3. It opens the gate again only after that entry, so that readers cannot starve the writes.
//!
//! Slow commands could starve the readers instead, because the gate would be open only between two steps. The node can
//! therefore call a *recess*, during which the replica applies nothing.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::any::Any;
use core::fmt;

use super::heavy::Input;
use super::{Actions, Context, Replica, StateMachine};
use crate::raft::LogIndex;
use crate::time::Micros;

/// A closure that blocks until the last reader has left.
pub type Eviction = Box<dyn FnOnce() + Send>;

/// The way by which other threads reach the state `S`. No method may block for long.
pub trait Gate<S>: Any + Send + Sync {
    /// Lets readers see `state`, whose last entry has the given `context`.
    fn open(&self, state: &mut S, context: Context);

    /// Turns new readers away. Returns `None` if the others have left.
    fn claim(&self) -> Option<Eviction>;

    /// Turns new readers away from a state that will never change again, so that nobody needs to wait for the others.
    fn close(&self);
}

pub(super) struct Sharing<S> {
    gate: Arc<dyn Gate<S>>,
    is_open: bool,
    /// The index that was applied when the state was last claimed.
    claimed_at: Option<LogIndex>,
    /// The end of the recess. There is at most one each time that the gate opens.
    recess_until: Option<Micros>,
}

impl<S> fmt::Debug for Sharing<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sharing").field("is_open", &self.is_open).finish_non_exhaustive()
    }
}

impl<S: StateMachine> Replica<S> {
    /// Begins to share the state through `gate`, unless the replica has a gate already.
    pub(crate) fn share(&mut self, gate: &Arc<dyn Gate<S>>) {
        if self.sharing.is_none() {
            let gate = Arc::clone(gate);
            self.sharing = Some(Sharing { gate, is_open: false, claimed_at: None, recess_until: None });
            self.open_gate();
        }
    }

    #[inline]
    pub(crate) fn is_gate_open(&self) -> bool {
        self.kind().program.is_some() && self.sharing.as_ref().is_some_and(|it| it.is_open)
    }

    /// Opens the gate, unless the state is away or has been claimed for an entry that is yet to be applied.
    pub(super) fn open_gate(&mut self) {
        let (context, is_lent) = (self.machine.context(), self.is_state_lent());
        if let Some(sharing) = &mut self.sharing
            && !sharing.is_open
            && !is_lent
            && !self.replies.are_withheld
            && sharing.claimed_at != Some(context.index)
        {
            sharing.gate.open(&mut self.machine.state, context);
            sharing.is_open = true;
            sharing.recess_until = None;
        }
    }

    /// Closes the gate because the state is given up.
    pub(crate) fn close_gate(&mut self) {
        planted!("replaced-state-stays-shared" => return);
        if let Some(sharing) = &mut self.sharing {
            sharing.gate.close();
            sharing.is_open = false;
            sharing.claimed_at = None;
        }
    }

    /// Makes sure that nobody reads the state. Returns `false` if a task has to wait for that, and has taken the state.
    #[inline]
    pub(super) fn claim_state(&mut self, out: &mut Actions<S>) -> bool {
        !self.is_gate_open() || self.claim_from_readers(out)
    }

    #[inline(never)]
    fn claim_from_readers(&mut self, out: &mut Actions<S>) -> bool {
        let Some(sharing) = &mut self.sharing else { return true };
        sharing.is_open = false;
        sharing.claimed_at = Some(self.machine.applied.index);
        let Some(eviction) = sharing.gate.claim() else { return true };
        planted!("reader-is-not-awaited" => return true);
        self.start_loan(None, Input::Visit(Some(Box::new(|_| eviction()))), 0, out);
        false
    }

    /// Keeps the gate open until the time `until`, unless it has had a recess since it opened.
    pub(crate) fn call_recess(&mut self, until: Micros) {
        planted!("readers-get-no-recess" => return);
        if let Some(sharing) = &mut self.sharing {
            sharing.recess_until.get_or_insert(until);
        }
    }

    /// Returns the end of the recess, if the replica is in one.
    #[inline]
    pub(super) fn recess_until(&self) -> Option<Micros> {
        self.sharing.as_ref().filter(|_| self.is_gate_open())?.recess_until.filter(|until| self.mono < *until)
    }
}
