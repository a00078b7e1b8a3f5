//! Links on which one message takes longer than an election timeout. Heartbeats and their answers wait behind it, so
//! the bytes that arrive must count as a sign of life, in both directions.
//!
//! Such a link is saturated, and so loses packets. TCP then falls silent for 200 ms, and twice as long after each further
//! loss. So whoever has seen bytes in place of a heartbeat, or of its answer, bears a longer silence. The end of
//! the connection ends that patience.

use super::role::State;
use super::{Actions, Message, NodeId, Raft, Term};
use crate::time::Micros;

/// The silence that is borne on a slow link, in election timeouts.
const PATIENCE: u64 = 10;

/// A heartbeat or its answer is overdue after this many intervals.
const OVERDUE: u64 = 2;

/// What a follower knows of the link to its leader.
#[derive(Debug, Clone, Default)]
pub(super) struct SlowLink {
    /// The last known leader, and its term.
    leader: Option<(NodeId, Term)>,
    /// From then on, other bytes are answered in place of heartbeats.
    answers_at: Micros,
    /// Until then, silence does not count.
    patient_until: Micros,
    /// Whether the leader has asked for a pre-vote since its last heartbeat.
    has_stepped_down: bool,
}

impl Raft {
    /// `leader` is known to lead in this term.
    pub(super) fn note_link_to(&mut self, leader: NodeId) {
        let leader = Some((leader, self.hard.term));
        if self.slow_link.leader != leader {
            self.slow_link = SlowLink { leader, ..SlowLink::default() };
            self.note_heartbeat();
        }
    }

    /// A heartbeat has arrived.
    #[inline]
    pub(super) fn note_heartbeat(&mut self) {
        self.slow_link.has_stepped_down = false;
        self.slow_link.answers_at = self.now.mono.saturating_add(OVERDUE * self.config.heartbeat_interval);
    }

    /// `from` has asked for a pre-vote in `term`. If it is the leader of the term before, it has stepped down.
    ///
    /// A former leader goes on sending bytes, such as its refusals of forwarded requests. If those counted as
    /// heartbeats, its followers would neither vote nor campaign for as long as their clients send requests.
    pub(super) fn note_pre_vote(&mut self, from: NodeId, term: Term) {
        if term > self.hard.term && self.slow_link.leader == Some((from, self.hard.term)) {
            (self.slow_link.has_stepped_down, self.slow_link.patient_until) = (true, 0);
        }
    }

    /// Whether this follower keeps to a leader that it does not hear.
    pub(super) fn is_patient(&self) -> bool {
        self.now.mono < self.slow_link.patient_until && self.leader.is_some()
    }

    /// The connection to `peer` broke, at a node that does not lead.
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

    /// Bytes have arrived at a node that does not lead. Its leader gets an acknowledgement of nothing for them, which
    /// every release accepts.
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

    /// Bytes of a peer have arrived at a leader, or its acknowledgement of nothing.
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
