//! Leadership transfer (dissertation §3.10) with a deadline, and the end of a leader that lost its
//! vote (§4.2.2).
//!
//! The leader accepts no more proposals, sends its whole log to the successor, and tells it to
//! campaign immediately (`TimeoutNow`). Voters then vote for the successor although they hear the
//! leader.

use super::role::State;
use super::{Action, Actions, LogIndex, Message, NodeId, Raft};
use crate::time::Micros;

/// The embedder's name for a transfer.
pub type TransferId = u64;

/// Why leadership was not transferred. This node continues to lead, or did not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransferFailed {
    /// This node does not lead. Contains the leader, if known.
    NotLeader(Option<NodeId>),
    /// This node leads already.
    AlreadyLeads,
    /// A transfer to this node is under way.
    UnderWay(NodeId),
    /// This node has no vote.
    NotVoter(NodeId),
    /// This node was not heard for an election timeout.
    Unreachable(NodeId),
    /// No other voter was heard within an election timeout.
    NoSuccessor,
    /// The successor did not take over within an election timeout.
    TimedOut(NodeId),
    /// The core has halted.
    Halted,
}

impl core::fmt::Display for TransferFailed {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::NotLeader(Some(leader)) => write!(f, "node {leader} leads"),
            Self::NotLeader(None) => f.write_str("no leader is known"),
            Self::AlreadyLeads => f.write_str("this node leads already"),
            Self::UnderWay(to) => write!(f, "a transfer to node {to} is under way"),
            Self::NotVoter(to) => write!(f, "node {to} has no vote"),
            Self::Unreachable(to) => write!(f, "node {to} cannot be reached"),
            Self::NoSuccessor => f.write_str("no other voter can be reached"),
            Self::TimedOut(to) => write!(f, "node {to} did not take over in time; try again"),
            Self::Halted => f.write_str("the node has halted"),
        }
    }
}

impl core::error::Error for TransferFailed {}

/// A transfer in progress at a leader.
#[derive(Debug, Clone, Hash)]
pub(super) struct Handover {
    /// The successor.
    pub(super) to: NodeId,
    /// When to give up. Checked with each heartbeat.
    pub(super) deadline: Micros,
    /// Whether the successor was told to campaign, and that message was not lost as far as known.
    pub(super) told: bool,
    /// The request. `None` if the leader began it by itself.
    pub(super) transfer: Option<TransferId>,
}

impl Raft {
    /// The successor, while a transfer is in progress. Until it ends, the leader accepts no
    /// proposals.
    pub fn transferring(&self) -> Option<NodeId> {
        match &self.state {
            State::Leader(lead) => lead.handover.as_ref().map(|handover| handover.to),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        }
    }

    /// Whether a transfer can begin. A new leader has heard nobody yet.
    pub(crate) fn has_successor(&self) -> bool {
        self.successor(None).is_ok()
    }

    /// A request to transfer leadership to `to`, or to the best successor.
    pub(super) fn on_transfer(&mut self, transfer: TransferId, to: Option<NodeId>, out: &mut Actions) {
        match self.successor(to) {
            Ok(to) => self.begin_handover(to, Some(transfer)),
            Err(reason) => out.push(Action::TransferEnded { transfer, outcome: Err(reason) }),
        }
    }

    /// A request to transfer at a node that does not lead.
    pub(super) fn refuse_transfer(&self, transfer: TransferId, out: &mut Actions) {
        let outcome = Err(TransferFailed::NotLeader(self.leader));
        out.push(Action::TransferEnded { transfer, outcome });
    }

    /// Chooses the next leader: a node that has a vote and keeps it. The membership does not change
    /// during a transfer, so this stays true (trap 18).
    fn successor(&self, to: Option<NodeId>) -> Result<NodeId, TransferFailed> {
        let State::Leader(lead) = &self.state else { return Err(TransferFailed::NotLeader(self.leader)) };
        if let Some(handover) = &lead.handover {
            return Err(TransferFailed::UnderWay(handover.to));
        }
        let Some(to) = to else { return self.best_successor().ok_or(TransferFailed::NoSuccessor) };
        if to == self.config.id {
            Err(TransferFailed::AlreadyLeads)
        } else if !self.membership.latest().voters.contains(&to) {
            Err(TransferFailed::NotVoter(to))
        } else if !self.is_in_contact(to) {
            Err(TransferFailed::Unreachable(to))
        } else {
            Ok(to)
        }
    }

    /// The reachable voter that has all committed entries, then the highest priority, then the most complete
    /// log. Of equal ones, the first.
    fn best_successor(&self) -> Option<NodeId> {
        let State::Leader(lead) = &self.state else { return None };
        let matched = |id: &NodeId| lead.peers.get(*id).map_or(0, |peer| peer.matched);
        let voters = self.membership.latest().voters.iter().copied();
        let rank = |id: &NodeId| (matched(id).min(self.commit), self.priority(*id), matched(id));
        voters.filter(|&id| self.is_in_contact(id)).rev().max_by_key(rank)
    }

    pub(super) fn begin_handover(&mut self, to: NodeId, transfer: Option<TransferId>) {
        let deadline = self.now.mono.saturating_add(self.config.election_timeout);
        let State::Leader(lead) = &mut self.state else { return };
        // The message that tells the successor to campaign may arrive at any time in this term,
        // even after the transfer was given up. Then nobody is loyal to this leader, so no lease
        // may hold any more.
        if !planted!("lease-outlives-a-transfer") {
            lead.lease.revoke();
        }
        lead.handover = Some(Handover { to, deadline, told: false, transfer });
    }

    /// The removal of this leader, or the loss of its vote, is committed. It transfers its
    /// leadership if there is a successor, and becomes a follower.
    pub(super) fn resign(&mut self, out: &mut Actions) {
        let best = self.best_successor();
        let State::Leader(lead) = &self.state else { return };
        if lead.handover.is_some() {
            return;
        }
        match best {
            Some(to) => self.begin_handover(to, None),
            None => self.become_follower(self.hard.term, None, out),
        }
    }

    /// Called with each heartbeat. Gives up a transfer that takes too long, and repeats a message
    /// that may be lost. Returns false if this node does not lead any more.
    pub(super) fn tend_handover(&mut self, out: &mut Actions) -> bool {
        let State::Leader(lead) = &mut self.state else { return false };
        let Some(handover) = &mut lead.handover else { return true };
        handover.told = false;
        if self.now.mono < handover.deadline {
            return true;
        }
        let to = handover.to;
        self.abort_handover(TransferFailed::TimedOut(to), out)
    }

    /// Gives up a transfer. A leader without a vote must then become a follower: returns false.
    fn abort_handover(&mut self, reason: TransferFailed, out: &mut Actions) -> bool {
        let votes = self.membership.latest().is_voter(self.config.id);
        let State::Leader(lead) = &mut self.state else { return false };
        if let Some(transfer) = lead.handover.take().and_then(|handover| handover.transfer) {
            out.push(Action::TransferEnded { transfer, outcome: Err(reason) });
        }
        if !votes && lead.settled == Some(self.membership.latest_index()) {
            self.become_follower(self.hard.term, None, out);
            return false;
        }
        true
    }

    /// Tells the successor to campaign once it has the whole log.
    #[inline]
    pub(super) fn hand_over(&mut self, out: &mut Actions) {
        if matches!(&self.state, State::Leader(lead) if lead.handover.is_some()) {
            self.tell_successor(out);
        }
    }

    fn tell_successor(&mut self, out: &mut Actions) {
        let (term, last): (_, LogIndex) = (self.hard.term, self.log.last().index);
        let State::Leader(lead) = &mut self.state else { return };
        let Some(handover) = lead.handover.as_mut().filter(|handover| !handover.told) else { return };
        let mut has_all = lead.peers.get(handover.to).is_some_and(|peer| peer.matched == last);
        planted!("successor-lacks-entries" => has_all = true);
        if has_all {
            handover.told = true;
            out.push(Action::Send { to: handover.to, message: Message::TimeoutNow { term } });
        }
    }

    /// The leader transfers its leadership to this node: campaign immediately, without a pre-vote.
    /// A node with a failing disk does not, and its leader continues.
    pub(super) fn on_timeout_now(&mut self, from: NodeId, out: &mut Actions) {
        if self.hear_leader(from, out) && self.may_campaign() && self.is_fit_to_succeed() {
            self.campaign(true);
        }
    }
}
