//! Leadership transfer with a timeout (dissertation §3.10), and the resignation of a leader that is not a voter
//! any more (§4.2.2).
//!
//! The leader stops accepting proposals, brings the successor's log up to date, and tells the successor to
//! start an election immediately (`TimeoutNow`). Voters then vote for the successor even though they have
//! recently heard from the leader. If the successor has not taken over within an election timeout, the leader
//! gives up and accepts proposals again. A leader that stops or was removed tries the next voter instead
//! (`departure.rs`). That time does not run while the leader's state tries a command (`trial.rs`).

use super::role::State;
use super::{Action, Actions, LogIndex, Message, NodeId, Raft};
use crate::time::Micros;

/// An id that the embedder chooses for a leadership transfer.
pub type TransferId = u64;

/// The reason why a leadership transfer was refused or did not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum TransferFailed {
    /// This node is not the leader. Contains the leader, if known.
    NotLeader(Option<NodeId>),
    /// The requested target is already the leader.
    AlreadyLeads,
    /// Another transfer, to the given node, is already in progress.
    UnderWay(NodeId),
    /// The requested target is not a voter.
    NotVoter(NodeId),
    /// The leader has not heard from the requested target for an election timeout, or the target is about to stop.
    Unreachable(NodeId),
    /// The leader has not heard from any other voter within an election timeout.
    NoSuccessor,
    /// The successor did not take over within an election timeout.
    TimedOut(NodeId),
    /// The node has halted after a fatal error.
    Halted,
    /// The leader has just [woken](Raft::sleep_after), and another transfer already waits for the replies of its peers.
    AnotherWaits,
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
            Self::AnotherWaits => f.write_str("another transfer is about to start; wait for its outcome"),
        }
    }
}

impl core::error::Error for TransferFailed {}

/// The state of a leadership transfer that is in progress.
#[derive(Debug, Clone, Hash)]
pub(super) struct Handover {
    /// The node that should become the leader.
    pub(super) to: NodeId,
    /// The time at which to abort the transfer. Checked on every heartbeat tick.
    pub(super) deadline: Micros,
    /// Whether `TimeoutNow` has been sent to the successor. Reset on every heartbeat tick, so that a lost
    /// message is sent again.
    pub(super) told: bool,
    /// Whether `TimeoutNow` has ever been sent to the successor, which may therefore campaign.
    pub(super) was_told: bool,
    /// Whether the leader may choose another successor, because any voter serves the purpose.
    pub(super) takes_any: bool,
    /// The id of the embedder's request, or `None` if the leader started the transfer by itself.
    pub(super) transfer: Option<TransferId>,
}

impl Raft {
    /// Returns the target of the leadership transfer that is in progress, if any. The leader accepts no
    /// proposals until the transfer ends.
    pub(crate) fn transferring(&self) -> Option<NodeId> {
        match &self.state {
            State::Leader(lead) => lead.handover.as_ref().map(|handover| handover.to),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        }
    }

    /// Returns whether a leadership transfer could start now. Right after an election this is false, because no
    /// peer has replied to the new leader yet.
    pub(crate) fn has_successor(&self) -> bool {
        self.successor(None).is_ok()
    }

    /// Starts a leadership transfer to `to`, or to the best successor if `to` is `None`. Emits `TransferEnded`
    /// with an error if the transfer cannot start.
    pub(super) fn on_transfer(&mut self, transfer: TransferId, to: Option<NodeId>, out: &mut Actions) {
        if self.lacks_reply_of(to) {
            return self.postpone_transfer(transfer, to, out);
        }
        match self.successor(to) {
            Ok(successor) => self.begin_handover(successor, to.is_none(), Some(transfer)),
            Err(reason) => out.push(Action::TransferEnded { transfer, outcome: Err(reason) }),
        }
    }

    /// Starts a transfer to `from`, which has asked for it. Does nothing if the transfer cannot start.
    #[cold]
    pub(super) fn on_takeover(&mut self, from: NodeId) {
        // After a sleep, the request itself is the only recent sign of life.
        if self.is_unsure_of_peers() {
            self.on_sign_of_life(from);
        }
        if let Ok(to) = self.successor(Some(from)) {
            self.begin_handover(to, false, None);
        }
    }

    /// Refuses a leadership transfer because this node is not the leader.
    pub(super) fn refuse_transfer(&self, transfer: TransferId, out: &mut Actions) {
        let outcome = Err(TransferFailed::NotLeader(self.leader));
        out.push(Action::TransferEnded { transfer, outcome });
    }

    /// Validates the requested target of a transfer, or chooses a target if `to` is `None`.
    ///
    /// The target must be reachable, and must not be an outgoing voter of a joint configuration. Membership
    /// changes are refused during a transfer, so the target stays a voter (trap 18).
    fn successor(&self, to: Option<NodeId>) -> Result<NodeId, TransferFailed> {
        let State::Leader(lead) = &self.state else { return Err(TransferFailed::NotLeader(self.leader)) };
        if let Some(handover) = &lead.handover {
            return Err(TransferFailed::UnderWay(handover.to));
        }
        let Some(to) = to else { return self.best_successor(|_| true).ok_or(TransferFailed::NoSuccessor) };
        if to == self.config.id {
            Err(TransferFailed::AlreadyLeads)
        } else if !self.membership.latest().voters.contains(&to) {
            Err(TransferFailed::NotVoter(to))
        } else if !self.can_succeed(to) {
            Err(TransferFailed::Unreachable(to))
        } else {
            Ok(to)
        }
    }

    /// Returns the best reachable voter that `is_eligible`. Voters are ranked by how many committed entries they
    /// have, then by priority, then by match index. Ties go to the lowest id.
    pub(super) fn best_successor(&self, is_eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let State::Leader(lead) = &self.state else { return None };
        let matched = |id: &NodeId| lead.peers.get(*id).map_or(0, |peer| peer.matched);
        let voters = self.membership.latest().voters.iter().copied();
        let rank = |id: &NodeId| (matched(id).min(self.commit), self.priority(*id), matched(id));
        voters.filter(|&id| self.can_succeed(id) && is_eligible(id)).rev().max_by_key(rank)
    }

    pub(super) fn begin_handover(&mut self, to: NodeId, takes_any: bool, transfer: Option<TransferId>) {
        let deadline = self.now.mono.saturating_add(self.config.election_timeout);
        let State::Leader(lead) = &mut self.state else { return };
        // Disable leases for the rest of the term. `TimeoutNow` may arrive at any later time, even after the
        // transfer was aborted, and voters would then elect the successor despite the lease.
        if !planted!("lease-outlives-a-transfer") {
            lead.lease.revoke();
        }
        lead.handover = Some(Handover { to, deadline, told: false, was_told: false, takes_any, transfer });
    }

    /// Gives up leadership after this leader's removal or demotion has been committed. Starts a transfer if a
    /// successor is reachable, and otherwise steps down immediately.
    pub(super) fn resign(&mut self, out: &mut Actions) {
        let best = self.best_successor(|_| true);
        let State::Leader(lead) = &self.state else { return };
        if lead.handover.is_some() {
            return;
        }
        match best {
            Some(to) => self.begin_handover(to, true, None),
            None => self.become_follower(self.hard.term, None, out),
        }
    }

    /// Aborts a transfer that has timed out, or else allows `TimeoutNow` to be sent again in case it was lost.
    /// Called on every heartbeat tick. Returns false if this node is not the leader afterwards.
    pub(super) fn tend_handover(&mut self, out: &mut Actions) -> bool {
        let awaits_trial = self.awaits_trial();
        let State::Leader(lead) = &mut self.state else { return false };
        let Some(handover) = &mut lead.handover else { return true };
        handover.told = false;
        if awaits_trial {
            handover.deadline = self.now.mono.saturating_add(self.config.election_timeout);
        }
        if self.now.mono < handover.deadline {
            return true;
        }
        let to = handover.to;
        self.replace_late_successor(to) || self.abort_handover(TransferFailed::TimedOut(to), out)
    }

    /// Returns whether this node leads, although its removal or demotion is committed.
    pub(super) fn has_lost_its_vote(&self) -> bool {
        matches!(&self.state, State::Leader(lead) if lead.settled == Some(self.membership.latest_index()))
            && !self.membership.latest().is_voter(self.config.id)
    }

    /// Aborts the transfer in progress. If this leader's own removal or demotion is committed, it steps down
    /// anyway. Returns whether this node is still the leader.
    pub(super) fn abort_handover(&mut self, reason: TransferFailed, out: &mut Actions) -> bool {
        let State::Leader(lead) = &mut self.state else { return false };
        if let Some(transfer) = lead.handover.take().and_then(|handover| handover.transfer) {
            out.push(Action::TransferEnded { transfer, outcome: Err(reason) });
        }
        if self.has_lost_its_vote() {
            self.become_follower(self.hard.term, None, out);
            return false;
        }
        true
    }

    /// Sends `TimeoutNow` to the target of a transfer once the target has acknowledged the whole log.
    #[inline]
    pub(super) fn hand_over(&mut self, out: &mut Actions) {
        if matches!(&self.state, State::Leader(lead) if lead.handover.is_some()) {
            self.replace_lost_successor();
            self.tell_successor(out);
        }
    }

    fn tell_successor(&mut self, out: &mut Actions) {
        let (term, last): (_, LogIndex) = (self.hard.term, self.log.last().index);
        let awaits_trial = self.will_try(last);
        let State::Leader(lead) = &mut self.state else { return };
        let Some(handover) = lead.handover.as_mut().filter(|handover| !handover.told) else { return };
        if awaits_trial && !planted!("transfer-overtakes-a-trial") {
            return;
        }
        let mut has_all = lead.peers.get(handover.to).is_some_and(|peer| peer.matched == last);
        planted!("successor-lacks-entries" => has_all = true);
        if has_all {
            handover.told = true;
            handover.was_told = true;
            out.push(Action::Send { to: handover.to, message: Message::TimeoutNow { term } });
        }
    }

    /// Handles `TimeoutNow` from the leader by starting an election immediately, without a pre-vote. A node
    /// with a failing disk ignores the message, so the transfer times out.
    pub(super) fn on_timeout_now(&mut self, from: NodeId, out: &mut Actions) {
        if self.hear_leader(from, out) && self.may_campaign() && self.is_fit_to_succeed() && !self.is_retired
        {
            self.campaign(true);
        }
    }
}
