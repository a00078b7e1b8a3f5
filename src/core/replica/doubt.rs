//! Keeps a doubted state to itself.
//!
//! A state is doubted if its replay has given other results (`recheck.rs`), or if the node has found that it differs from
//! the cluster's (`node/guards/divergence/trust.rs`). The replica goes on applying entries, so that the states can be
//! compared again. But it gives no reply, admits no reader or visit, saves no snapshot, and does not stay the leader.

use core::mem;

use super::{Replica, StateMachine};

#[derive(Debug, Default)]
pub(super) struct Doubt {
    /// Whether the state differs from the cluster's.
    differs: bool,
    /// Whether the node still needs a view of that state, which it keeps in a file.
    pub(super) needs_view: bool,
}

impl<S: StateMachine> Replica<S> {
    #[inline]
    pub(crate) fn is_doubted(&self) -> bool {
        self.replies.are_withheld
    }

    /// Says whether the state `differs` from the cluster's.
    pub(crate) fn set_differing(&mut self, differs: bool) {
        if mem::replace(&mut self.doubt.differs, differs) != differs {
            self.doubt.needs_view = differs;
        }
        self.follow_doubt();
    }

    /// Acts on a change of either reason for doubt.
    pub(super) fn follow_doubt(&mut self) {
        let is_doubted = self.doubt.differs || self.recheck.changed().is_some();
        if is_doubted == self.replies.are_withheld
            || self.kind().program.is_none()
            || planted!("doubted-state-answers")
        {
            return;
        }
        self.replies.are_withheld = is_doubted;
        self.stalls.review();
        self.journal.note_gap(&mut self.machine);
        if is_doubted {
            self.close_gate();
            self.visits.refuse_all(super::Refused::Doubted);
        } else {
            self.open_gate();
        }
    }
}
