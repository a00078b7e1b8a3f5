//! The time at which queries evaluate expiry.
//!
//! The Raft core pairs each such time with a log index, and the time may be used only once that index is applied.

use alloc::collections::VecDeque;

use super::StateMachine;
use super::apply::Machine;
use crate::raft::{Raft, ReadTime};

/// The times of confirmed reads whose index is not applied yet, in ascending order.
#[derive(Debug, Default)]
pub(super) struct ReadTimes(VecDeque<ReadTime>);

impl ReadTimes {
    /// Keeps the time of a read that the core has just confirmed.
    #[inline]
    pub(super) fn push(&mut self, at: ReadTime) {
        if at.time > 0 && self.0.back() != Some(&at) {
            self.0.push_back(at);
        }
    }

    /// Shows `machine` the latest time whose index it has applied.
    pub(super) fn advance<S: StateMachine>(&mut self, raft: &Raft, machine: &mut Machine<S>) {
        let applied = machine.applied.index;
        while let Some(at) = self.0.front().copied().filter(|at| at.index <= applied) {
            self.0.pop_front();
            machine.see_time(at.time);
        }
        let at = raft.read_time();
        if at.index <= applied {
            machine.see_time(at.time);
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
