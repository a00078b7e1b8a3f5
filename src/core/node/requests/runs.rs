//! Carries the outcome of each call in a [run](crate::replica::run) to its clerk, which is at this node or at a follower.
//!
//! A follower forwards a run as one write, which keeps its place in the order of that node's writes. But its entries name no
//! origin, so the follower cannot find their outcomes in its log. It therefore never concludes that a run has not happened. Where
//! it would send another write again, the run ends as undetermined, and the clerk repeats the calls under their numbers.
//!
//! The leader answers each call under the id that the follower's clerk has given it, with the bit [`CALL`]. It answers the run
//! itself last.

use alloc::vec::Vec;

use super::Requests;
use super::forward::is_foreign_reply;
use crate::node::Counters;
use crate::node::context::Situation;
use crate::replica::Outcome;
use crate::replica::run::{CALL, EndedCall};

impl Requests {
    /// Passes on the outcomes of the calls that have `ended` in this node's replica.
    #[inline(never)]
    pub(in crate::node) fn end_calls(&mut self, ended: &mut Vec<EndedCall>, counters: &mut Counters) {
        for EndedCall { run, id, outcome } in ended.drain(..) {
            if let Some(delegated) = self.delegated.get(run).copied() {
                let outcome = self.limit_reply(&delegated, outcome);
                self.answer_peer(delegated.link, CALL | id, outcome);
            } else {
                counters.undetermined += u64::from(matches!(outcome, Outcome::Undetermined));
                self.for_clerk.push((id, outcome));
            }
        }
    }

    /// Handles the leader's answer to the call `id` in a run that this node has forwarded.
    pub(super) fn call_answered(&mut self, id: u64, outcome: Outcome, node: &Situation) {
        // The next attempt goes alone, and then gets the reply that this node's own build has written.
        let outcome = if is_foreign_reply(&outcome, node) { Outcome::Undetermined } else { outcome };
        self.for_clerk.push((id & !CALL, outcome));
    }
}
