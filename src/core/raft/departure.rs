//! Lets a leader go without an election timeout, even if other nodes go at the same time.
//!
//! A node that is about to stop *retires*: it starts no election, and sends [`Retiring`](super::Message::Retiring) to
//! its leader. A removed leader retires too, once its node wants to halt.
//!
//! A leader *departs* if it retires, or if the loss of its vote is committed. Such a leader cannot lead on after a
//! failed transfer, so it tries each successor in turn.
//!
//! Two voters that both obey `TimeoutNow` split the vote. The leader therefore moves on only with good evidence that
//! its successor does not campaign:
//!
//! | the successor | the departing leader |
//! | --- | --- |
//! | retires in the leader's term | moves on, because a candidate would have a later term |
//! | loses its link before `TimeoutNow` was sent | moves on |
//! | loses its link afterwards, and the leader was removed | is done, because a candidate closes its links to non-members |
//! | has not taken over within an election timeout | moves on if it retires, and otherwise steps down |

use super::progress::Sending;
use super::role::State;
use super::{Actions, NodeId, Raft, TransferFailed};

impl Raft {
    /// Keeps this node from starting elections for the rest of its process. It still votes.
    pub(crate) const fn retire(&mut self) {
        self.is_retired = true;
    }

    pub(super) fn is_retiring(&self) -> bool {
        self.is_retired && !planted!("stopping-node-campaigns")
    }

    /// Returns whether the others would have to wait for an election timeout if this node stopped now, although it
    /// may soon be able to hand over: it is a candidate, a leader that has not heard from a majority yet, or a leader
    /// within a transfer.
    pub(crate) fn is_changing_leader(&self) -> bool {
        planted!("stop-abandons-a-change-of-leader" => return false);
        match &self.state {
            State::Leader(lead) => lead.handover.is_some() || self.commit < lead.first,
            State::Candidate(_) => true,
            State::Follower | State::PreCandidate(_) => false,
        }
    }

    /// Returns whether a transfer is in progress, and its successor may still need this leader.
    ///
    /// A removed leader hears nothing of the next term. The only sign of its successor's campaign is that the successor
    /// closes their link.
    pub(crate) fn awaits_successor(&self) -> bool {
        let State::Leader(lead) = &self.state else { return false };
        lead.handover
            .as_ref()
            .is_some_and(|it| !(it.was_told && !self.streams_to(it.to) && self.is_outside()))
    }

    /// Returns whether this leader may choose `id` as its successor.
    pub(super) fn can_succeed(&self, id: NodeId) -> bool {
        self.is_in_contact(id) && self.progress_of(id).is_some_and(|it| !it.is_passed_over)
    }

    /// Handles `Retiring` from `peer`. A transfer to that peer moves on, or fails if it was meant for that peer alone.
    #[cold]
    pub(super) fn on_retiring(&mut self, peer: NodeId, out: &mut Actions) {
        planted!("retiring-successor-is-awaited" => return);
        self.pass_over(peer);
        if self.transferring() == Some(peer) && !self.try_next_successor() {
            self.abort_handover(TransferFailed::Unreachable(peer), out);
        }
    }

    /// Lets a departing leader move on from a successor that it has not told yet, and has no working link to.
    pub(super) fn replace_lost_successor(&mut self) {
        planted!("lost-successor-is-awaited" => return);
        let State::Leader(lead) = &self.state else { return };
        let Some(handover) = &lead.handover else { return };
        let may_campaign = handover.was_told && !planted!("closed-link-means-a-failed-successor");
        let departs = self.is_retired || self.has_lost_its_vote();
        if departs && !may_campaign && !self.streams_to(handover.to) {
            self.try_next_successor();
        }
    }

    /// Lets a retiring leader move on from `successor`, whose time is up. Returns whether the transfer goes on.
    pub(super) fn replace_late_successor(&mut self, successor: NodeId) -> bool {
        planted!("late-successor-is-the-last" => return false);
        if !self.is_retired {
            return false;
        }
        self.pass_over(successor);
        self.awaits_successor() && self.try_next_successor()
    }

    /// Directs the transfer in progress to the best other voter with a working link. Returns `false`, and changes
    /// nothing, if there is none or if the transfer has a fixed target.
    ///
    /// The present successor must be passed over already, or lack a working link.
    fn try_next_successor(&mut self) -> bool {
        let Some(former) = self.transferring() else { return false };
        let Some(next) = self.best_successor(|id| self.streams_to(id)) else { return false };
        let deadline = self.now.mono.saturating_add(self.config.election_timeout);
        let State::Leader(lead) = &mut self.state else { return false };
        let Some(handover) = lead.handover.as_mut().filter(|it| it.takes_any) else { return false };
        handover.to = next;
        handover.deadline = deadline;
        handover.told = false;
        handover.was_told = false;
        // Each voter gets one turn, so that the search ends.
        self.pass_over(former);
        true
    }

    fn pass_over(&mut self, id: NodeId) {
        if let State::Leader(lead) = &mut self.state
            && let Some(peer) = lead.peers.get_mut(id)
        {
            peer.is_passed_over = true;
        }
    }

    /// Returns whether this leader pipelines entries to `id`. That ends when their link is lost, and begins again with
    /// the peer's next acknowledgement.
    fn streams_to(&self, id: NodeId) -> bool {
        self.progress_of(id).is_some_and(|it| matches!(it.sending, Sending::Replicate(_)))
    }
}
