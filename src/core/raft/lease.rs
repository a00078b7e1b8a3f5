//! Read leases (dissertation §6.4.1), which let a leader answer reads without a round of heartbeats.
//!
//! After each regular heartbeat, the leader asks the voters for a lease. A voter that grants the lease will not
//! elect another leader for the requested time. Once a majority has granted it, the leader knows that it cannot
//! be replaced during that time.
//!
//! A voter needs no extra state for this: after hearing from the leader, it refuses to vote for one election
//! timeout anyway. It therefore grants only leases that are shorter than its own election timeout, which may
//! differ from the leader's while settings are being changed.
//!
//! This is the only feature whose safety depends on clocks. It is off by default
//! ([`Config::lease`](super::Config::lease)).

use alloc::collections::{BTreeMap, VecDeque};

use super::role::State;
use super::{Action, Actions, Message, NodeId, Raft, Round, quorum};
use crate::time::Micros;

/// The maximum number of unconfirmed lease requests whose send times are stored. Requests beyond this limit do
/// not extend the lease.
const ROUNDS: usize = 64;

/// A leader's read lease, which tracks the time until which no other leader can be elected.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Lease {
    /// The round and send time of each lease request that a majority has not granted yet. The lease is counted
    /// from the send time, which is safe because a follower starts counting later, on arrival.
    pub(super) departed: VecDeque<(Round, Micros)>,
    /// The last round that each voter has granted.
    pub(super) granted: BTreeMap<NodeId, Round>,
    pub(super) until: Micros,
    /// Whether leases are disabled for the rest of the term, because this leader has started a leadership
    /// transfer.
    pub(super) revoked: bool,
}

impl Lease {
    /// Records that the lease request for `round` was sent at `now`.
    pub(super) fn depart(&mut self, round: Round, now: Micros) {
        if self.departed.len() < ROUNDS {
            self.departed.push_back((round, now));
        }
    }

    /// Extends the lease after a majority has granted `round`, and with it all earlier rounds. The lease then
    /// lasts for `length` from the time at which the request was sent.
    pub(super) fn confirm(&mut self, round: Round, length: Micros) {
        while let Some((_, left)) = self.departed.front().copied().filter(|(departed, _)| *departed <= round)
        {
            self.departed.pop_front();
            self.until = self.until.max(left.saturating_add(length));
        }
    }

    /// Returns whether the lease is valid at `now`, so that a read needs no confirmation from peers.
    pub(super) fn holds(&self, now: Micros) -> bool {
        now < self.until && !self.revoked
    }

    /// Ends the current lease, for example after a configuration change. A majority can grant a new lease
    /// afterwards.
    pub(super) fn lose(&mut self) {
        self.until = 0;
    }

    /// Discards the grant of `voter`, which may have restarted and forgotten it. If the voter had granted a
    /// lease, the current lease ends.
    pub(super) fn forget(&mut self, voter: NodeId) {
        if self.granted.remove(&voter).is_some() {
            self.lose();
        }
    }

    /// Ends the lease, and disables leases for the rest of this leader's term.
    pub(super) fn revoke(&mut self) {
        self.revoked = true;
    }
}

impl Raft {
    /// Sends a lease request to every voter, if leases are enabled. Called after each regular round of
    /// heartbeats.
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

    /// Handles the leader's request for a lease.
    ///
    /// After hearing from the leader, this node refuses to vote for one election timeout, so it grants only
    /// leases that are shorter than that. It grants nothing until the current term is durable, because a
    /// restart would otherwise forget the term.
    #[cold]
    pub(super) fn on_lease(&mut self, from: NodeId, round: Round, length: Micros, out: &mut Actions) {
        let mut is_covered = length < self.config.election_timeout;
        planted!("lease-outlasts-a-timeout" => is_covered = true);
        if self.hear_leader(from, out) && self.config.check_quorum && is_covered && self.is_vote_durable() {
            self.send(from, Message::LeaseGranted { term: self.hard.term, round }, out);
        }
    }

    /// Records that `from` has granted the lease for `round`, and extends the lease if a majority has now done
    /// so.
    #[cold]
    pub(super) fn on_lease_granted(&mut self, from: NodeId, round: Round) {
        let (me, latest) = (self.config.id, self.membership.latest());
        let (Some(length), State::Leader(lead)) = (self.config.lease, &mut self.state) else { return };
        // Ignore a grant for a round that was never sent, or from a node that is not a peer.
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
    fn lease_duration_counts_from_when_the_request_was_sent() {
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
    fn revoked_lease_is_not_renewed_by_later_grants() {
        let mut lease = Lease::default();
        lease.revoke();
        lease.depart(1, 100);
        lease.confirm(1, 50);
        assert!(!lease.holds(101));
    }

    #[test]
    fn read_lease_tracks_a_bounded_number_of_unanswered_heartbeats() {
        let mut lease = Lease::default();
        (1..1000).for_each(|round| lease.depart(round, round));
        assert_eq!(lease.departed.len(), ROUNDS);
        lease.confirm(999, 50);
        assert!(lease.holds(ROUNDS as u64) && lease.departed.is_empty());
    }
}
