//! Adds what only the store knows, such as `maxmemory` and the shards, to the core's diagnosis of the cluster.
//!
//! INFO, the health probes and the status page all use this diagnosis, so that they agree with each other.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Process;
use crate::internal::{Diagnosis, Obstacle};
use crate::node::Status;
use crate::raft::NodeId;

/// The time for which a write that got no memory for its reply causes a warning, in microseconds.
const STANDSTILL_SHOWN: u64 = 10_000_000;

/// The health of the cluster as one node sees it. The messages never contain a key, a value or a user name of the
/// store. Only the path to a value that an [`App`](crate::app::App) cannot save may contain the keys of its maps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// Why a write that adds data would fail: one of [`REASONS`](Self::REASONS), and a sentence that describes
    /// the cause and the fix. `None` if writes are accepted.
    pub refusal: Option<(&'static str, String)>,
    /// All other problems of the cluster, one sentence per problem.
    pub warnings: Vec<String>,
    /// The members that are connected and not silent, including this node.
    pub heard: Vec<NodeId>,
    /// The reason why this node must not stop at the moment, or `None` if a ready majority would remain.
    pub needed: Option<String>,
}

impl Health {
    /// The reasons for which writes are refused.
    pub const REASONS: [&str; 3] = ["no-leader", "disk-full", "maxmemory"];

    /// Diagnoses the cluster from this node's current status and the latest health
    /// [reports](crate::node::Reports) of the other nodes.
    pub fn of(node: &Status, process: &Process) -> Self {
        let reports = &process.reports;
        let diagnosis = Diagnosis::new(node, reports, process.disk_full);
        let mut health = Self {
            refusal: Self::find_refusal(&diagnosis, process),
            warnings: [diagnosis.warnings(), diagnosis.relayed_warnings()].concat(),
            needed: diagnosis.why_needed(),
            heard: diagnosis.heard,
        };
        health.warn_of_memory(node.id, process);
        if process.lacks_replicas(&node, reports.made_at) {
            health.warnings.push(format!(
                "node {} hears fewer nodes than min-replicas-to-write, and refuses writes; start the others, \
                 or lower that setting",
                node.id
            ));
        }
        health.warnings.extend(process.sharding.table.iter().flat_map(|it| it.warnings()));
        health.warnings.extend(process.stranger_warning());
        health
    }

    /// Adds warnings for memory that is running out, but does not refuse all writes yet.
    fn warn_of_memory(&mut self, own: NodeId, process: &Process) {
        if process
            .counters
            .standstill_at
            .get()
            .is_some_and(|at| process.reports.made_at < at + STANDSTILL_SHOWN)
        {
            self.warnings.push(format!(
                "the memory for unread replies at node {own} is full, and writes that return data get TRYAGAIN; \
                 CLIENT LIST shows the clients that do not read"
            ));
        }
        let (needed, machine) = (process.guards.memory_budget.needed() >> 20, process.system_memory >> 20);
        if process.guards.memory_budget.maxmemory > 0 && (1..needed).contains(&machine) {
            self.warnings.push(format!(
                "maxmemory needs up to {needed} MiB, and the machine of node {own} has {machine}: lower it, or \
                 add memory"
            ));
        }
    }

    /// Returns why a write that adds data would be refused, and a message for the operator.
    fn find_refusal(diagnosis: &Diagnosis<'_>, process: &Process) -> Option<(&'static str, String)> {
        let ([no_leader, disk_full, maxmemory], general) =
            (Self::REASONS, diagnosis.refusal(process.stranded));
        if let Some((Obstacle::NoLeader, why)) = general {
            Some((no_leader, why))
        } else if let Some(why) = process.shard_refusal() {
            Some((no_leader, why.into()))
        } else if let Some((Obstacle::NoStorage, why)) = general {
            Some((disk_full, why))
        } else if let Some(id) = process.guards.lacks_memory {
            Some((
                maxmemory,
                format!("node {id} is at its limit of memory; delete keys, lower maxmemory, or give it more"),
            ))
        } else if process.usage.is_full {
            let limit = process.access.catalog().memory_limit().bytes;
            Some((maxmemory, format!("the data is above maxmemory, {limit} bytes; delete keys, or raise it")))
        } else {
            None
        }
    }
}
