//! Lets a leader go without an election timeout, even if other nodes go at the same time.
//!
//! A leader *departs* if it is about to stop, or has lost its vote. It cannot lead on after a failed transfer, so it
//! tries each successor in turn. A node that is about to stop *retires*: it never campaigns, and declines to succeed.
//!
//! For example, an operator stops the nodes 1 and 2 of five, and node 1 leads. Node 1 asks node 2, which declines
//! or has closed its connection. Node 1 then asks node 3, so writes wait for one more round trip.
//!
//! A node declines with a refused vote, which the leader of an older build ignores. If a leader mistakes a late
//! refusal from its own election for that, it only chooses another successor.

use super::role::State;
use super::transfer::Handover;
use super::{Actions, Message, NodeId, Raft, TransferFailed};

impl Raft {
    /// Keeps this node from campaigning for the rest of its process. It still votes.
    pub(crate) fn retire(&mut self) {
        self.is_retiring = !planted!("stopping-node-campaigns");
    }

    pub(super) fn departs(&self) -> bool {
        self.is_retiring || !self.membership.latest().is_voter(self.config.id)
    }

    pub(super) fn decline_succession(&mut self, leader: NodeId, out: &mut Actions) {
        self.send(
            leader,
            Message::VoteReply { term: self.hard.term, granted: false, wall: self.now.wall },
            out,
        );
    }

    /// Handles a `peer` that has declined, or has lost its connection.
    #[cold]
    pub(super) fn lose_successor(&mut self, peer: NodeId, out: &mut Actions) {
        if self.departs() && self.transferring() == Some(peer) && !self.try_next_successor() {
            self.abort_handover(TransferFailed::NoSuccessor, out);
        }
    }

    /// Directs the transfer in progress to the best voter that has not been tried. Returns `false` if none is left.
    pub(super) fn try_next_successor(&mut self) -> bool {
        planted!("only-one-successor-is-tried" => return false);
        let deadline = self.now.mono.saturating_add(self.config.election_timeout);
        let Some(handover) = self.handover() else { return false };
        handover.passed_over.push(handover.to);
        let Some((next, handover)) = self.best_successor().zip(self.handover()) else { return false };
        handover.to = next;
        handover.deadline = deadline;
        handover.told = false;
        true
    }

    fn handover(&mut self) -> Option<&mut Handover> {
        match &mut self.state {
            State::Leader(lead) => lead.handover.as_mut(),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        }
    }
}
