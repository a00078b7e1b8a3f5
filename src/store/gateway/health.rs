//! What a write would meet, and what else is wrong with the cluster. INFO, the probes and the page all say this.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Process;
use crate::node::{Phase, Status};
use crate::raft::NodeId;
use crate::time::Micros;

/// A connected node is silent after it has missed two reports.
pub(super) const SILENT: Micros = 1_900_000;

const SLOW_SYNC: Micros = 50_000;

/// A link is slow from this round trip on, or from a fifth of the election timeout if that is less.
const SLOW_LINK: Micros = 100_000;

/// The cluster as one node sees it. The texts name no key, value or user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// Why a write that adds data would fail: one of [`REASONS`](Self::REASONS), and a sentence with the cure.
    pub refusal: Option<(&'static str, String)>,
    /// Everything else that is wrong, a sentence each.
    pub warnings: Vec<String>,
    /// The members that this node hears, with itself.
    pub heard: Vec<NodeId>,
}

impl Health {
    /// The reasons for which writes are refused.
    pub const REASONS: [&str; 3] = ["no-leader", "disk-full", "maxmemory"];

    /// Judges a node by its present state, and the others by their last [reports](crate::node::Reports).
    pub fn of(node: &Status, process: &Process) -> Self {
        let (mut health, reports) = (Self::default(), &process.reports);
        for &id in node.members.keys() {
            let silence = reports.heard_at.get(&id).map_or(0, |at| reports.made_at.saturating_sub(*at));
            if id != node.id && !node.connected.contains(&id) {
                health.warnings.push(format!("node {id} is not connected: it is down, or cut off"));
            } else if id != node.id && silence >= SILENT {
                let seconds = (silence + 500_000) / 1_000_000;
                health
                    .warnings
                    .push(format!("node {id} has been silent for {seconds} s: it is paused, or cut off"));
            } else {
                health.heard.push(id);
            }
        }
        let is_full = |id: &NodeId| match *id == node.id {
            true => process.disk_full,
            false => reports.vitals.get(id).is_some_and(|it| it.is_disk_full),
        };
        let full: Vec<_> = health.heard.iter().copied().filter(is_full).collect();
        health.warnings.extend(full.iter().map(|id| format!("the disk of node {id} is full")));
        health.warn_of_space(node.id, process, &full);
        health.warn_of_delays(process);
        health.warnings.extend(process.sharding.table.iter().flat_map(|it| it.warnings()));
        health.warnings.extend(process.stranger_warning());
        health.refusal = health.find_refusal(node, process, &full);
        health
    }

    /// Warns of disks and memory that do not refuse every write yet. The disks of `full` do.
    fn warn_of_space(&mut self, own: NodeId, process: &Process, full: &[NodeId]) {
        let lacks_segment = |id: &&NodeId| process.reports.vitals.get(id).is_some_and(|it| it.lacks_segment);
        for id in self.heard.iter().filter(lacks_segment).filter(|id| !full.contains(id)) {
            self.warnings.push(format!(
                "the disk of node {id} is full: its log cannot grow, and takes only writes that fit into its last files"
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

    fn warn_of_delays(&mut self, process: &Process) {
        let Self { heard, warnings, .. } = self;
        let slow_link = SLOW_LINK.min(process.reports.election_timeout / 5);
        for (id, it) in process.reports.vitals.iter().filter(|(id, _)| heard.contains(id)) {
            if let Some((name, time @ 500_000..)) = &it.busy_with {
                warnings.push(format!(
                    "node {id} has been running {} for {} ms: other commands wait",
                    name.escape_debug(),
                    time / 1000
                ));
            }
            if it.sync_us >= SLOW_SYNC {
                warnings
                    .push(format!("the disk of node {id} is slow: a sync takes {} ms", it.sync_us / 1000));
            }
            for other in &*heard {
                if let Some(time) =
                    it.round_trips_us.get(other).filter(|time| other > id && **time > slow_link)
                {
                    let ms = time / 1000;
                    warnings.push(format!(
                        "the link between node {id} and node {other} is slow: a round trip takes {ms} ms"
                    ));
                }
                warnings.extend(
                    it.lags.get(other).map(|lag| format!("node {other} lags: it is {lag} entries behind")),
                );
            }
        }
    }

    fn find_refusal(
        &self,
        node: &Status,
        process: &Process,
        full: &[NodeId],
    ) -> Option<(&'static str, String)> {
        let ([no_leader, disk_full, maxmemory], voters) = (Self::REASONS, &node.roster.configuration.voters);
        let heard = self.heard.iter().filter(|id| voters.contains(id)).count();
        let (own, all) = (node.id, voters.len());
        let Some(leader) = node.raft.as_ref().and_then(|raft| raft.leader) else {
            let why = match node.phase {
                Phase::Recovering => format!("node {own} is reading its disk"),
                Phase::Forming => format!("node {own} waits for the other founders, or to be added"),
                _ if process.stranded => format!("node {own} cannot reach the leader; use another node"),
                _ if 2 * heard <= all => {
                    format!("no majority: node {own} reaches {heard} of {all} voters; start the others")
                }
                _ => "an election is under way".into(),
            };
            return Some((no_leader, why));
        };
        if let Some(why) = process.shard_refusal() {
            return Some((no_leader, why.into()));
        }
        let full_voters = full.iter().filter(|id| voters.contains(id)).count();
        if full.contains(&leader) {
            Some((
                disk_full,
                format!("the disk of the leader, node {leader}, is full; free some space there"),
            ))
        } else if full_voters > 0 && 2 * (heard - full_voters) <= all {
            Some((disk_full, "too many disks are full for a majority; free some space there".into()))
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
