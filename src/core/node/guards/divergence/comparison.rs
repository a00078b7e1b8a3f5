//! Reads the claims about the state at one index: whose state counts, and whether a vote may settle a difference.
//!
//! Every node gets all claims, so all nodes come to the same conclusions. `trust.rs` keeps those conclusions.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::codec::letter::Claim;
use crate::raft::{Configuration, LogIndex, NodeId, Term, is_majority};

/// The claims about the state at one index, and what a node needs in order to judge them.
pub(super) struct Comparison<'a> {
    pub(super) index: LogIndex,
    pub(super) claims: &'a BTreeMap<NodeId, Claim>,
    pub(super) members: &'a Configuration,
    pub(super) own: NodeId,
    pub(super) leader: Option<NodeId>,
    pub(super) term: Term,
    /// The voters that are connected, and have not made their claim yet.
    pub(super) pending: &'a [NodeId],
}

impl Comparison<'_> {
    /// Returns whether a majority has the state of `claim`. A node whose replay has changed does not count.
    pub(super) fn is_confirmed(&self, claim: &Claim) -> bool {
        let shares = |other: &Claim| !other.has_changed && other.agrees_with(claim);
        is_majority(self.members, |id| self.claims.get(&id).is_some_and(shares))
    }

    /// Returns whether the state of `claim` can still get a majority in this comparison.
    fn may_be_confirmed(&self, claim: &Claim) -> bool {
        is_majority(self.members, |id| {
            self.claims.get(&id).map_or(self.pending.contains(&id), |other| other.agrees_with(claim))
        })
    }

    /// Returns whether the node `id` is a member without a claim.
    pub(super) fn is_missing(&self, id: NodeId) -> bool {
        self.members.members.contains_key(&id) && !self.claims.contains_key(&id)
    }

    fn of_leader(&self) -> Option<&Claim> {
        self.claims.get(&self.leader?)
    }

    /// Returns the claim of the state from which the cluster answers. Without the leader's claim, that state is unknown.
    ///
    /// The leader's state counts if the leader has answered writes from it, because reads must show those writes.
    /// A doubted leader gives way to a trusted node that has answered. Otherwise a majority can overrule the leader, which
    /// then hands over.
    pub(super) fn reference(&self) -> Option<&Claim> {
        let of_leader = self.of_leader()?;
        let trusted = (!of_leader.is_withheld()).then_some(of_leader);
        trusted
            .filter(|it| it.has_answered || self.is_confirmed(it))
            .or_else(|| {
                self.claims.values().find(|it| of_leader.is_doubted && it.has_answered && !it.is_withheld())
            })
            .or_else(|| self.claims.values().find(|it| self.is_confirmed(it)))
            .or(trusted)
    }

    /// Returns whether states differ in a way that no vote may settle.
    pub(super) fn must_stop_writes(&self) -> bool {
        let Some(basis) = self.reference().or(self.of_leader()) else { return false };
        let mut differing = self.claims.values().filter(|it| !it.agrees_with(basis));
        differing.any(|it| it.has_answered || !self.may_be_confirmed(basis))
    }

    /// Returns the nodes that have answered writes from a state that has no majority.
    pub(super) fn answered_alone(&self) -> impl Iterator<Item = NodeId> {
        self.claims.iter().filter(|(_, it)| it.has_answered && !self.is_confirmed(it)).map(|(id, _)| *id)
    }

    /// Returns the nodes, in one group for each state.
    pub(super) fn groups(&self) -> Vec<Vec<NodeId>> {
        let mut groups = Vec::<Vec<NodeId>>::new();
        for (&id, claim) in self.claims {
            match groups.iter_mut().find(|it| self.claims[&it[0]].agrees_with(claim)) {
                Some(group) => group.push(id),
                None => groups.push([id].into()),
            }
        }
        groups
    }
}
