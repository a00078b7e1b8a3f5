//! The calls that make a node the leader, and give its state to all other members (`guards/divergence/overwriting.rs`).

use alloc::vec::Vec;

use super::{Action, Embedded, Stage, refusal};
use crate::clerk::CallError;
use crate::codec::letter::Order;
use crate::raft::NodeId;
use crate::replica::{Outcome, Refused, StateMachine};

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a call that replaces the state of every other member by that of this node, which must lead. It takes as long
    /// as the snapshots need. Its [`Action::Done`] returns `tag`, and [`Outcome::Applied`] or [`CallError::NotAligned`].
    pub fn align_states(&mut self, tag: T) {
        if self.stage != Stage::Serving {
            self.early.push(refusal(tag, Refused::Stopping));
        } else if self.aligning.is_some() {
            self.early.push(refusal(tag, Refused::Busy));
        } else {
            self.aligning = Some(tag);
            self.node.divergence.order_alignment(&mut lend!(self.node));
            self.is_stirred = true;
        }
    }

    /// Starts a transfer of the leadership. A doubted node accepts only a transfer that was asked of the node itself,
    /// because a leader that stops or has a failing disk must not choose it.
    pub(super) fn transfer_leadership(&mut self, tag: T, to: Option<NodeId>) {
        if to == Some(self.node.situation.id())
            && let Some(member) = &mut self.node.member
        {
            member.replica.welcome_leadership();
        }
        self.begin_order(tag, Order::Transfer(to));
    }

    /// Ends the call once the node has a result. Runs before and after the node's step.
    #[inline]
    pub(super) fn tend_aligning(&mut self, out: &mut Vec<Action<S, T>>) {
        if self.aligning.is_none() {
            return;
        } else if self.stage != Stage::Serving {
            self.node.divergence.give_up_overwriting("this node stops; start it", &mut lend!(self.node));
        }
        if let Some(result) = self.node.divergence.alignment_result() {
            let result = result.map(|()| Outcome::Applied(self.applied())).map_err(CallError::NotAligned);
            out.extend(self.aligning.take().map(|tag| Action::Done { tag, result }));
        }
    }
}
