//! Runs single operations on the model for the linearizability search, and counts each run against the search's
//! budget.

use std::hash::Hash;

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::super::model::Model;
use super::NOWHERE;
use super::objects::Call;

/// The operations of one object, and the count of model steps that the search has spent on them.
pub(super) struct Rules<'a, M: Model> {
    calls: &'a [Call<M>],
    /// For each operation of unknown outcome, the index of the latest earlier identical operation whose outcome
    /// is unknown too.
    twins: Vec<Option<usize>>,
    steps: u64,
    budget: u64,
}

impl<'a, M: Model + Clone + Hash> Rules<'a, M> {
    pub(super) fn new(calls: &'a [Call<M>], budget: u64) -> Self {
        let is_unknown = |call: &&usize| calls[**call].returned.is_none();
        let unknown: Vec<usize> = (0..calls.len()).filter(|call| is_unknown(&call)).collect();
        let mut twins = vec![None; calls.len()];
        for (at, &call) in unknown.iter().enumerate() {
            let twin = unknown[..at].iter().rev().find(|&&other| calls[other].op == calls[call].op);
            twins[call] = twin.copied();
        }
        Self { calls, twins, steps: 0, budget }
    }

    pub(super) fn call(&self, call: usize) -> &'a Call<M> {
        &self.calls[call]
    }

    pub(super) fn twin(&self, call: usize) -> Option<usize> {
        self.twins[call]
    }

    pub(super) const fn steps(&self) -> u64 {
        self.steps
    }

    /// Returns whether the search has used up its budget of steps.
    pub(super) const fn is_tired(&self) -> bool {
        self.steps >= self.budget
    }

    /// Returns whether `call` is a read whose recorded reply is correct in `state`.
    pub(super) fn read_fits(&mut self, state: &mut M, call: usize) -> bool {
        let Call { op, is_read: true, reply, .. } = &self.calls[call] else { return false };
        self.steps += 1;
        let expected = state.step(NOWHERE, op);
        reply.as_ref().is_none_or(|reply| M::admits(op, &expected, reply))
    }

    /// Applies the write `call` to a copy of `state`, and returns the new state with its fingerprint. Returns
    /// `None` if `call` is a read, or if its recorded reply is not correct in `state`.
    pub(super) fn write(&mut self, state: &M, call: usize) -> Option<(M, u128)> {
        let Call { op, is_read: false, reply, .. } = &self.calls[call] else { return None };
        self.steps += 1;
        let mut state = state.clone();
        let expected = state.step(NOWHERE, op);
        let fits = reply.as_ref().is_none_or(|reply| M::admits(op, &expected, reply));
        fits.then(|| {
            let print = fingerprint(&state);
            (state, print)
        })
    }

    /// Returns the hash of an operation's index. The fingerprint of a set of placed operations is the XOR of
    /// these hashes.
    pub(super) fn print_of(call: usize) -> u128 {
        xxh3_128(&(call as u64).to_le_bytes())
    }
}

/// Returns a 128-bit hash of `state`, by which the search recognizes states that it has visited.
pub(super) fn fingerprint(state: &impl Hash) -> u128 {
    let mut hasher = Xxh3::new();
    state.hash(&mut hasher);
    hasher.digest128()
}
