//! The test oracle of the lab's Raft tests. It records the committed commands, and checks that every server
//! applies exactly those, in order and without gaps.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::tester::Tester;
use crate::internal::request_of;
use crate::raft::{LogIndex, NodeId};
use crate::replica::{Replica, Request};
use crate::sim::cluster::Committed;

/// The committed client commands, and how many of them each server has applied. Commands are numbered from 1,
/// like the lab's log indexes. A leader's no-op entry gets no number.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    commands: Vec<(LogIndex, Bytes)>,
    /// The number of committed log entries that `learn` has processed so far.
    read: usize,
    /// The number of commands that each server had applied at the last check. A crashed server keeps its last
    /// count.
    applied: BTreeMap<NodeId, usize>,
}

/// Returns the client command in a log entry's `data`, or `None` if the entry holds something else.
pub(super) fn command_of(data: &[u8]) -> Option<Bytes> {
    match request_of(data) {
        Some(Request::Write(command)) => Some(command),
        _ => None,
    }
}

impl Oracle {
    /// Records the client commands among the entries that were committed since the previous call.
    pub(super) fn learn(&mut self, committed: &[Committed]) {
        for entry in committed.iter().skip(self.read) {
            if let Some(command) = entry.command.as_deref().and_then(command_of) {
                self.commands.push((entry.id.index, command));
            }
        }
        self.read = committed.len();
    }

    /// Checks that the commands that `node` has applied match the committed commands.
    pub(super) fn check(&mut self, node: NodeId, replica: &Replica<Tester>) -> Result<(), String> {
        let (applied, upto) = (replica.state().applied(), replica.context().index);
        let looked_at = self.applied.entry(node).or_default();
        if applied.len() == *looked_at {
            return Ok(());
        }
        // If the server's list of commands has shrunk, its state was replaced by a restart or a snapshot, so
        // check it from the start.
        let from = if applied.len() < *looked_at { 0 } else { *looked_at };
        for (number, command) in (from + 1..).zip(&applied[from..]) {
            match self.commands.get(number - 1) {
                Some((_, committed)) if committed == command => {}
                Some(_) => return Err(format!("apply: another command than elsewhere at index {number}")),
                None => return Err(format!("apply: index {number} is not committed")),
            }
        }
        *looked_at = applied.len();
        // The number of applied commands must match the applied log index exactly. This also catches a snapshot
        // whose contents do not match its index.
        let due = self.count_upto(upto);
        if due == applied.len() {
            return Ok(());
        }
        Err(format!("apply: {} commands are applied at log index {upto}, where {due} are due", applied.len()))
    }

    /// Forgets how many commands `node` has applied, because it is restarting from its disk.
    pub(super) fn restarted(&mut self, node: NodeId) {
        self.applied.remove(&node);
    }

    /// Returns the number of servers that have applied command number `number`.
    pub(super) fn appliers(&self, number: usize) -> usize {
        self.applied.values().filter(|applied| **applied >= number).count()
    }

    /// Returns the number of commands that `node` has applied.
    pub(super) fn applied(&self, node: NodeId) -> usize {
        self.applied.get(&node).copied().unwrap_or(0)
    }

    /// Returns the number of committed commands whose log index is at most `index`.
    pub(super) fn count_upto(&self, index: LogIndex) -> usize {
        self.commands.partition_point(|(at, _)| *at <= index)
    }

    /// Returns committed command number `number`, counting from 1.
    pub(super) fn command(&self, number: usize) -> Option<&Bytes> {
        self.commands.get(number.checked_sub(1)?).map(|(_, command)| command)
    }

    /// Returns the number of committed commands.
    pub(super) fn count(&self) -> usize {
        self.commands.len()
    }
}
