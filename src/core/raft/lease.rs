//! Read leases (dissertation §6.4.1): voters promise a leader to elect nobody else for a while.
//! With the promises of a majority, the leader answers reads without asking again.
//!
//! A voter promises only what its own election timeout covers, because settings may differ between
//! nodes while they are being changed.
//!
//! This is the only feature whose safety depends on clocks. It is off by default
//! ([`Config::lease`](super::Config::lease)).

use alloc::collections::{BTreeMap, VecDeque};

use super::role::State;
use super::{Action, Actions, Message, NodeId, Raft, Round, quorum};
use crate::time::Micros;

/// The most unanswered rounds that are remembered. Later rounds do not extend the lease.
const ROUNDS: usize = 64;

/// Until when nobody can replace the leader.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Lease {
    /// Rounds that no majority has granted yet, with the times at which they were sent. A
    /// follower's promise begins later than that.
    pub(super) departed: VecDeque<(Round, Micros)>,
    /// The last round that each voter has granted.
    pub(super) granted: BTreeMap<NodeId, Round>,
    pub(super) until: Micros,
    /// Whether this leader has asked a node to replace it.
    pub(super) revoked: bool,
}

impl Lease {
    /// A round is sent.
    pub(super) fn depart(&mut self, round: Round, now: Micros) {
        if self.departed.len() < ROUNDS {
            self.departed.push_back((round, now));
        }
    }

    /// A majority has granted `round` and all earlier ones. Nobody else is elected for `length`,
    /// counted from when the round was sent.
    pub(super) fn confirm(&mut self, round: Round, length: Micros) {
        while let Some((_, left)) = self.departed.front().copied().filter(|(departed, _)| *departed <= round)
        {
            self.departed.pop_front();
            self.until = self.until.max(left.saturating_add(length));
        }
    }

    /// Whether a read may be answered now.
    pub(super) fn holds(&self, now: Micros) -> bool {
        now < self.until && !self.revoked
    }

    /// The configuration changed, so the new majority has to promise again.
    pub(super) fn lose(&mut self) {
        self.until = 0;
    }

    /// The promise of a voter may not hold any more.
    pub(super) fn forget(&mut self, voter: NodeId) {
        if self.granted.remove(&voter).is_some() {
            self.lose();
        }
    }

    /// No lease holds for the rest of this leader's term.
    pub(super) fn revoke(&mut self) {
        self.revoked = true;
    }
}

impl Raft {
    /// Called after each regular round of heartbeats.
    #[cold]
    pub(super) fn ask_for_lease(&mut self, out: &mut Actions) {
        let (Some(length), State::Leader(lead)) = (self.config.lease, &mut self.state) else { return };
        lead.lease.depart(lead.round, self.now.mono);
        let message = Message::Lease { term: self.hard.term, round: lead.round, length };
        let latest = self.membership.latest();
        for (to, _) in lead.peers.iter().filter(|(id, _)| latest.is_voter(*id)) {
            out.push(Action::Send { to, message: message.clone() });
        }
    }

    /// The leader asks for a lease. This node is loyal for its own election timeout, and promises
    /// nothing longer. It promises nothing before the term is durable, because a restart would
    /// forget it.
    #[cold]
    pub(super) fn on_lease(&mut self, from: NodeId, round: Round, length: Micros, out: &mut Actions) {
        let mut is_covered = length < self.config.election_timeout;
        planted!("lease-outlasts-a-timeout" => is_covered = true);
        if self.hear_leader(from, out) && self.config.check_quorum && is_covered && self.is_vote_durable() {
            self.send(from, Message::LeaseGranted { term: self.hard.term, round }, out);
        }
    }

    /// A voter granted the lease of `round`.
    #[cold]
    pub(super) fn on_lease_granted(&mut self, from: NodeId, round: Round) {
        let (me, latest) = (self.config.id, self.membership.latest());
        let (Some(length), State::Leader(lead)) = (self.config.lease, &mut self.state) else { return };
        // A round that was never sent cannot be answered.
        if round > lead.round || !lead.peers.contains(from) {
            return;
        }
        let last = lead.lease.granted.entry(from).or_default();
        *last = round.max(*last);
        let (own, granted) = (lead.round, &lead.lease.granted);
        let of = |id: NodeId| if id == me { own } else { granted.get(&id).copied().unwrap_or(0) };
        lead.lease.confirm(quorum::agreed(latest, of), length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_from_when_the_round_left() {
        let mut lease = Lease::default();
        lease.depart(1, 100);
        lease.depart(2, 150);
        assert!(!lease.holds(101));
        lease.confirm(1, 50);
        assert!(lease.holds(149) && !lease.holds(150));
        lease.confirm(2, 50);
        assert!(lease.holds(199) && !lease.holds(200));
        lease.lose();
        assert!(!lease.holds(151));
    }

    #[test]
    fn a_revoked_lease_never_comes_back() {
        let mut lease = Lease::default();
        lease.revoke();
        lease.depart(1, 100);
        lease.confirm(1, 50);
        assert!(!lease.holds(101));
    }

    #[test]
    fn memory_is_bounded() {
        let mut lease = Lease::default();
        (1..1000).for_each(|round| lease.depart(round, round));
        assert_eq!(lease.departed.len(), ROUNDS);
        lease.confirm(999, 50);
        assert!(lease.holds(ROUNDS as u64) && lease.departed.is_empty());
    }
}
