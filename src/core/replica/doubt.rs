//! Keeps a doubted state to itself.
//!
//! A state is doubted if its replay has given other results (`recheck.rs`), or if the node has found that it differs from
//! the cluster's (`node/guards/divergence/trust.rs`). The replica goes on applying entries, so that the states can be
//! compared again. But it gives no reply, admits no reader or visit, saves no snapshot, and does not stay the leader.
//! Only an operator gets past that, in order to save the state, or to align the cluster to it.
//!
//! While the cluster is split, any state may be the wrong one. The replica then stores no fingerprint, and saves no
//! snapshot when it stops. So a corrected build replays the log, and may come to another state.

use core::mem;

use super::apply::Effect;
use super::{Outcome, Replica, StateMachine};
use crate::raft::LogIndex;
use crate::time::Micros;

#[derive(Debug, Default)]
pub(super) struct Doubt {
    /// Whether the state differs from the cluster's.
    differs: bool,
    /// Whether the node still needs a view of that state, which it keeps in a file.
    pub(super) needs_view: bool,
    /// Whether the cluster has stopped its writes, because states differ.
    pub(super) is_split: bool,
    /// The index of the last write whose reply has come from this replica's state.
    answered: LogIndex,
    /// The time until which an operator lets this node lead, even if its state is doubted.
    may_lead_until: Micros,
}

impl<S: StateMachine> Replica<S> {
    #[inline]
    pub(crate) fn is_doubted(&self) -> bool {
        self.replies.are_withheld
    }

    #[inline]
    pub(crate) const fn last_answered(&self) -> LogIndex {
        self.doubt.answered
    }

    /// Notes that a request waits for the `effect` of the entry at `index`.
    #[inline(always)]
    pub(super) fn note_answer(&mut self, index: LogIndex, effect: &Effect) {
        if planted!("only-a-leader-answers") && self.leader != Some(self.config.raft.id) {
            return;
        }
        let is_from_state =
            matches!(effect, Effect::Written | Effect::Pieces(_) | Effect::Outcome(Outcome::Reply(_)));
        if is_from_state && !self.replies.are_withheld {
            self.doubt.answered = index;
        }
    }

    /// Lets this node take the leadership and keep it for ten election timeouts, even if its state is doubted. That is
    /// long enough for an alignment to begin.
    pub(crate) fn welcome_leadership(&mut self) {
        self.doubt.may_lead_until = self.mono.saturating_add(self.patience());
        self.stalls.review();
    }

    /// Returns whether a doubt keeps this node from leading.
    pub(super) fn is_too_doubted_to_lead(&self) -> bool {
        self.is_doubted() && self.mono >= self.doubt.may_lead_until
    }

    /// Says whether the state `differs` from the cluster's, and whether the cluster `is_split`.
    pub(crate) fn set_differing(&mut self, differs: bool, is_split: bool) {
        self.doubt.is_split = is_split && !planted!("split-state-is-saved");
        if mem::replace(&mut self.doubt.differs, differs) != differs {
            self.doubt.needs_view = differs;
        }
        self.follow_doubt();
    }

    /// Acts on a change of either reason for doubt.
    pub(super) fn follow_doubt(&mut self) {
        if self.doubt.is_split {
            self.recheck.forget_state();
        }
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
