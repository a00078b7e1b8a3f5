//! Avoids needless elections on connections where one large message takes longer than an election timeout.
//!
//! Heartbeats and their replies queue behind such a message, so the leader and the follower would each take the
//! other for dead. Instead, the arrival of any bytes (`Event::Contact`) counts as a sign of life in both
//! directions. While heartbeats are overdue, the follower also sends `AppendAccepted` with index 0 in place of
//! heartbeat replies.
//!
//! Such a connection is saturated, and so loses packets. TCP then goes silent for 200 ms, and for twice as long
//! after each further loss. A node that has received bytes in place of an overdue heartbeat or reply therefore
//! tolerates a longer silence than usual. That grace period ends when the connection breaks.

use super::role::State;
use super::{Actions, Message, NodeId, Raft, Term};
use crate::time::Micros;

/// The length of the silence that a node tolerates on a slow connection, in election timeouts.
const PATIENCE: u64 = 10;

/// The number of heartbeat intervals after which a heartbeat or its reply counts as overdue.
const OVERDUE: u64 = 2;

/// A follower's state for detecting and tolerating a slow connection to its leader.
#[derive(Debug, Clone, Default)]
pub(super) struct SlowLink {
    /// The last known leader, and its term.
    leader: Option<(NodeId, Term)>,
    /// The time from which the next heartbeat is overdue. From then on, the follower sends a sign of life when
    /// any bytes arrive from the leader.
    answers_at: Micros,
    /// The end of the grace period during which the follower starts no election, even if the leader is silent.
    patient_until: Micros,
    /// Whether the leader has requested a pre-vote since its last heartbeat, which shows that it has stepped
    /// down.
    has_stepped_down: bool,
}

impl Raft {
    /// Resets the slow-connection state if `leader` or the term is new.
    pub(super) fn note_link_to(&mut self, leader: NodeId) {
        let leader = Some((leader, self.hard.term));
        if self.slow_link.leader != leader {
            self.slow_link = SlowLink { leader, ..SlowLink::default() };
            self.note_heartbeat();
        }
    }

    /// Records the arrival of a heartbeat, and sets the time at which the next heartbeat is overdue.
    #[inline]
    pub(super) fn note_heartbeat(&mut self) {
        self.slow_link.has_stepped_down = false;
        self.slow_link.answers_at = self.now.mono.saturating_add(OVERDUE * self.config.heartbeat_interval);
    }

    /// Notes a pre-vote request from `from` for `term`. If `from` is the leader of the current term, the
    /// request shows that it has stepped down.
    ///
    /// A former leader keeps sending bytes, such as refusals of forwarded requests. If those bytes counted as
    /// heartbeats, its followers would neither vote nor campaign for as long as their clients send requests.
    pub(super) fn note_pre_vote(&mut self, from: NodeId, term: Term) {
        if term > self.hard.term && self.slow_link.leader == Some((from, self.hard.term)) {
            (self.slow_link.has_stepped_down, self.slow_link.patient_until) = (true, 0);
        }
    }

    /// Returns whether this follower is in the grace period for a slow connection, during which it keeps
    /// following a silent leader.
    pub(super) fn is_patient(&self) -> bool {
        self.now.mono < self.slow_link.patient_until && self.leader.is_some()
    }

    /// Ends the grace period for a slow connection if the broken connection to `peer` was the connection to the
    /// leader.
    pub(super) fn lose_patience(&mut self, peer: NodeId) {
        if self.leader == Some(peer) {
            self.slow_link.patient_until = 0;
        }
    }

    fn patience_ends(&self) -> Micros {
        if planted!("slow-link-gets-no-patience") {
            return 0;
        }
        self.now.mono.saturating_add(self.config.election_timeout.saturating_mul(PATIENCE))
    }

    /// Handles the arrival of part of a message at a node that is not the leader. Bytes from the leader reset
    /// the election timer.
    ///
    /// If heartbeats are overdue, the node also starts its grace period, and sends `AppendAccepted` with index
    /// 0 as a sign of life. That message is used because every released version accepts it.
    pub(super) fn on_bytes(&mut self, peer: NodeId, out: &mut Actions) {
        let (now, term) = (self.now.mono, self.hard.term);
        if peer == self.config.id
            || self.slow_link.leader != Some((peer, term))
            || self.slow_link.has_stepped_down
            || !self.hear_leader(peer, out)
        {
            return;
        }
        if now >= self.slow_link.answers_at && self.is_vote_durable() && !planted!("receiver-is-silent") {
            self.slow_link.answers_at = now.saturating_add(self.config.heartbeat_interval);
            self.slow_link.patient_until = self.patience_ends();
            self.send(peer, Message::AppendAccepted { term, matched: 0 }, out);
        }
    }

    /// Records at the leader that `peer` is alive, after part of a message or an acknowledgement of index 0 has
    /// arrived. If the peer's heartbeat reply is overdue, the connection is slow, and the peer gets a grace
    /// period in the quorum check.
    pub(super) fn on_sign_of_life(&mut self, peer: NodeId) {
        planted!("sender-is-silent" => return);
        let (now, until) = (self.now.mono, self.patience_ends());
        let State::Leader(lead) = &mut self.state else { return };
        let Some(peer) = lead.peers.get_mut(peer) else { return };
        peer.contact = now;
        if peer.timed.is_some_and(|(_, asked)| now - asked >= OVERDUE * self.config.heartbeat_interval) {
            peer.excused_until = until;
        }
    }
}
