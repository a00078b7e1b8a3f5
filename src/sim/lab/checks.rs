//! The assertions that the lab's Raft tests make about leaders, terms and applied commands.

use std::collections::BTreeMap;

use super::servers::{MS, Servers};
use crate::raft::{NodeId, Term};
use crate::sim::cluster::Checked;

impl Servers {
    /// Returns each connected, running server with its term and whether it considers itself the leader.
    fn roles(&self) -> Vec<(NodeId, Term, bool)> {
        let connected = self.all().into_iter().filter(|&node| self.is_connected(node));
        let role = |node| self.role(node).map(|(term, leads)| (node, term, leads));
        connected.filter_map(role).collect()
    }

    /// Waits up to about five seconds for a leader among the connected servers, and returns the leader of the
    /// highest term. Fails the test if there is none, or if one term has two leaders.
    pub(super) fn leader_check(&mut self) -> Checked<NodeId> {
        for _ in 0..10 {
            let pause = (450 + self.rng.below(100)) * MS;
            self.sleep(pause)?;
            let mut leaders = BTreeMap::new();
            for (node, term, _) in self.roles().into_iter().filter(|(.., leads)| *leads) {
                let first = *leaders.entry(term).or_insert(node);
                self.require(first == node, || format!("{first:?} and {node:?} both lead term {term}"))?;
            }
            if let Some((_, leader)) = leaders.pop_last() {
                return Ok(leader);
            }
        }
        Err(self.violation("no leader, although enough servers are connected".into()))
    }

    /// Fails the test if any connected server considers itself the leader.
    pub(super) fn no_leader_check(&self) -> Checked<()> {
        let leader = self.roles().into_iter().find(|(.., leads)| *leads);
        self.require(leader.is_none(), || format!("a leader without a majority: {leader:?}"))
    }

    /// Returns the current term, and fails the test unless all connected servers agree on it.
    pub(super) fn term_check(&self) -> Checked<Term> {
        let mut terms: Vec<Term> = self.roles().into_iter().map(|(_, term, _)| term).collect();
        terms.dedup();
        self.require(terms.len() == 1, || format!("connected servers disagree about the term: {terms:?}"))?;
        Ok(terms[0])
    }

    /// Waits, with exponential backoff, until at least `servers` servers have applied command number `number`.
    /// Returns `false` early if `term` is given and some server has moved to a later term.
    pub(super) fn wait_for(&mut self, number: usize, servers: usize, term: Option<Term>) -> Checked<bool> {
        let mut pause = 10 * MS;
        for _ in 0..30 {
            if self.oracle.appliers(number) >= servers {
                break;
            }
            self.sleep(pause)?;
            pause = (2 * pause).min(1_280 * MS);
            let moved =
                |term| self.all().into_iter().any(|node| self.role(node).is_some_and(|(now, _)| now > term));
            if term.is_some_and(moved) {
                return Ok(false);
            }
        }
        let applied = self.oracle.appliers(number);
        self.require(applied >= servers, || {
            format!("only {applied} of {servers} servers applied number {number}")
        })?;
        Ok(true)
    }

    /// Fails the test if any server has applied command number `number`.
    pub(super) fn none_applied(&self, number: usize) -> Checked<()> {
        let applied = self.oracle.appliers(number);
        self.require(applied == 0, || format!("{applied} servers applied number {number} too early"))
    }
}
