//! Finds out which peers of a woken leader still answer.
//!
//! A member can halt while its group sleeps and its host lives, so that nobody reports it. A membership change that
//! counted on such a member could never commit, and the group would have no leader. So only a reply after the sleep
//! counts, and a change or a transfer waits for the replies that it needs, for at most an election timeout.

use crate::raft::role::State;
use crate::raft::{Action, Actions, Change, ChangeRefused, NodeId, Raft, TransferFailed, TransferId};
use crate::time::Micros;

/// The number of election timeouts for which a leader stays awake after it has refused a change for lack of replies.
/// A retry would otherwise find the group asleep again, and be refused for the same reason.
const AWAITS_RETRY: u64 = 50;

impl Raft {
    /// Wakes this node at the time `now` if it is a sleeping leader. It sends heartbeats at the end of the step.
    pub(crate) fn call_the_roll(&mut self, now: Micros) {
        let (Some(sleep), State::Leader(_)) = (&mut self.sleep, &self.state) else { return };
        self.now.mono = self.now.mono.max(now);
        sleep.busy_at = self.now.mono;
        if sleep.is_asleep {
            sleep.calls = true;
            self.wake_up();
        }
    }

    /// Returns whether this leader has woken a moment ago, and still waits for the reply of a peer.
    pub(crate) fn is_unsure_of_peers(&self) -> bool {
        let (Some(sleep), State::Leader(lead)) = (&self.sleep, &self.state) else { return false };
        self.now.mono < sleep.unsure_until && lead.peers.iter().any(|(id, _)| !self.is_in_contact(id))
    }

    /// Returns whether this leader would refuse `change` now, but may accept it when more peers have replied.
    pub(crate) fn lacks_replies_for(&self, change: &Change) -> bool {
        self.is_unsure_of_peers() && matches!(self.check_change(change), Err(ChangeRefused::TooEarly))
    }

    /// Keeps this leader awake for the retry of `change`, if it is about to refuse that for lack of replies.
    pub(super) fn await_retry(&mut self, change: &Change) {
        let patience = self.config.election_timeout.saturating_mul(AWAITS_RETRY);
        let until = if self.lacks_replies_for(change) { self.now.mono.saturating_add(patience) } else { 0 };
        self.sleep.iter_mut().for_each(|it| it.awake_until = until);
    }

    /// Returns whether a transfer must wait for the reply of `to`. Without a target, it waits for all peers that are not
    /// reported as unreachable, so that the best of them is chosen.
    pub(in crate::raft) fn lacks_reply_of(&self, to: Option<NodeId>) -> bool {
        let (Some(sleep), State::Leader(lead)) = (&self.sleep, &self.state) else { return false };
        let is_wanted = |id| to.map_or(!sleep.missing.contains(&id), |to| to == id);
        self.is_unsure_of_peers() && lead.peers.iter().any(|(id, _)| is_wanted(id) && !self.is_in_contact(id))
    }

    /// Keeps a transfer until this leader is sure of its peers, or refuses it if another transfer already waits.
    pub(in crate::raft) fn postpone_transfer(
        &mut self,
        transfer: TransferId,
        to: Option<NodeId>,
        out: &mut Actions,
    ) {
        match self.sleep.as_mut().filter(|it| it.transfer.is_none()) {
            Some(sleep) => sleep.transfer = Some((transfer, to)),
            None => out.push(Action::TransferEnded { transfer, outcome: Err(TransferFailed::AnotherWaits) }),
        }
    }

    /// Starts or refuses the waiting transfer if it need not wait any more. Runs at the end of each step.
    pub(in crate::raft) fn resume_transfer(&mut self, out: &mut Actions) {
        if let Some((transfer, to)) = self.sleep.as_mut().and_then(|it| it.transfer.take()) {
            self.on_transfer(transfer, to, out);
        }
    }
}
