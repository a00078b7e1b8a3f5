//! The conditions under which a server refuses commands before they reach the node: options such as
//! `min-replicas-to-write`, and a lack of memory.

use core::cell::Cell;

use super::{Options, Process};
use crate::budget::{MemoryBudget, Pressure};
use crate::raft::{LogId, NodeId};
use crate::time::Micros;

/// The state that connections consult to decide whether to refuse a command.
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct Guards {
    /// The settings that may change while the node runs.
    pub(crate) options: Options,
    /// Whether any condition may refuse a command. While this is false, connections skip the checks.
    pub(crate) is_guarded: Cell<bool>,
    /// The memory that this node may use, and how close to the limit it is.
    pub(crate) memory_budget: MemoryBudget,
    /// This node, the leader or a voter that a majority needs, if it has reached its memory limit. While there is such
    /// a member, commands that add data are refused.
    pub(crate) lacks_memory: Option<NodeId>,
    /// The log id of the catalog version from which [`Process::command_limits`] was computed. The limits are
    /// recomputed when the catalog changes.
    pub(crate) command_limits_at: LogId,
}

impl Process {
    /// Replaces the options. Afterwards, step [`Event::Wake`](crate::gateway::Event::Wake) on all connections
    /// so that they apply the change, as after a change of users.
    pub fn set_options(&mut self, options: Options) {
        if core::mem::replace(&mut self.guards.options, options) != self.guards.options {
            self.access.changed();
        }
        self.update_guard();
    }

    /// Updates the memory budget of this node, whose id is `own`. While this node, the leader or a voter that a
    /// majority needs is out of memory, commands that add data get `OOM`.
    pub fn set_allowance(&mut self, own: NodeId, memory_budget: MemoryBudget) {
        let other = self.reports.lacks_memory.filter(|id| *id != own);
        self.guards.lacks_memory =
            if memory_budget.pressure == Pressure::Critical { Some(own) } else { other };
        self.guards.memory_budget = memory_budget;
        self.update_guard();
    }

    pub(super) fn update_guard(&self) {
        let is_guarded = self.guards.options.busy_after > 0
            || self.guards.options.min_replicas > 0
            || self.guards.lacks_memory.is_some()
            || self.shard_refusal().is_some();
        self.guards.is_guarded.set(is_guarded);
    }

    /// Returns whether `min-replicas-to-write` requires refusing writes. A replica counts if it is connected
    /// and its last health report, sent once a second, is within `min-replicas-max-lag`.
    pub(in crate::gateway) fn lacks_replicas(&self, node: &crate::gateway::Look<'_>, now: Micros) -> bool {
        let Options { min_replicas, max_lag_seconds, .. } = self.guards.options;
        let is_recent = |at: &Micros| now.saturating_sub(*at) / 1_000_000 <= max_lag_seconds;
        let good = || {
            node.connected
                .iter()
                .filter(|id| **id != node.id && self.reports.heard_at.get(id).is_none_or(is_recent))
        };
        min_replicas > 0 && max_lag_seconds > 0 && good().count() < min_replicas
    }
}
