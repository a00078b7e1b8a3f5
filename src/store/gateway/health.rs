//! Diagnoses the cluster: whether a write would be refused at the moment, and what else is wrong.
//!
//! INFO, the health probes and the status page all use this diagnosis, so that they agree with each other.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Process;
use crate::node::{Phase, Status};
use crate::raft::NodeId;
use crate::time::Micros;

/// The time after which a connected node counts as silent. Nodes report once a second, so this is about two
/// missed health reports.
pub(super) const SILENT: Micros = 1_900_000;

const SLOW_SYNC: Micros = 50_000;

/// The round-trip time above which a link between two nodes is reported as slow. A fifth of the election
/// timeout is used instead if that is less.
const SLOW_LINK: Micros = 100_000;

/// The time for which a write that got no memory for its reply causes a warning, in microseconds.
const STANDSTILL_SHOWN: u64 = 10_000_000;

/// The number of a node's own warnings that are shown.
const MAX_OF_NODE: usize = 16;

/// Returns at most 300 characters of a peer's `text`, without the control characters that could end a line of
/// INFO.
fn one_line(text: &str) -> String {
    text.chars().take(300).map(|it| if it.is_control() { '?' } else { it }).collect()
}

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
}

impl Health {
    /// The reasons for which writes are refused.
    pub const REASONS: [&str; 3] = ["no-leader", "disk-full", "maxmemory"];

    /// Diagnoses the cluster from this node's current status and the latest health
    /// [reports](crate::node::Reports) of the other nodes.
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
                    .push(format!("node {id} has been silent for {seconds} s: it is suspended, or cut off"));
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
        health.warn_of_damage(node, process);
        if process.lacks_replicas(&node, reports.made_at) {
            health.warnings.push(format!(
                "node {} hears fewer nodes than min-replicas-to-write, and refuses writes; start the others, \
                 or lower that setting",
                node.id
            ));
        }
        health.warnings.extend(process.sharding.table.iter().flat_map(|it| it.warnings()));
        health.warnings.extend(process.stranger_warning());
        health.refusal = health.find_refusal(node, process, &full);
        health
    }

    /// Adds warnings for disks and memory that are running out but do not refuse all writes yet. Skips the
    /// nodes in `full`, whose disks already have a warning.
    fn warn_of_space(&mut self, own: NodeId, process: &Process, full: &[NodeId]) {
        let lacks_segment = |id: &&NodeId| process.reports.vitals.get(id).is_some_and(|it| it.lacks_segment);
        for id in self.heard.iter().filter(lacks_segment).filter(|id| !full.contains(id)) {
            self.warnings.push(format!(
                "the disk of node {id} is full: its log cannot grow, and takes only writes that fit into its last files"
            ));
        }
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

    /// Adds warnings for damaged files, failed snapshots, what each node warns of itself, and a repair in progress.
    fn warn_of_damage(&mut self, node: &Status, process: &Process) {
        let is_heard = |id: &NodeId| *id == node.id || self.heard.contains(id);
        let reports = process.reports.vitals.iter().filter(|(id, _)| is_heard(id));
        let mut warnings = Vec::new();
        for (id, it) in reports.clone() {
            if !it.damaged_files.is_empty() {
                let files = one_line(&it.damaged_files.join(", "));
                warnings.push(format!(
                    "node {id} has not replaced the damaged {files} yet: keep it running, and check its disk"
                ));
            }
            let own = it.snapshot_trouble.iter().chain(it.warnings.iter().take(MAX_OF_NODE));
            warnings.extend(own.map(|text| format!("node {id} {}", one_line(text))));
        }
        // The leader knows more about a repair than the node that waits for it.
        let repairs = reports.filter_map(|(id, it)| Some((it.leader == Some(*id), it.repair.as_ref()?)));
        if let Some((_, repair)) = repairs.max_by_key(|(leads, _)| *leads) {
            let voters = &node.roster.configuration.voters;
            let sound = voters.iter().filter(|id| **id != repair.node && is_heard(id)).count();
            let risk = if sound == voters.len() / 2 + 1 { "; one more loss stops writes" } else { "" };
            warnings.push(format!(
                "node {} is being repaired: {}{risk}",
                repair.node,
                one_line(&repair.stage)
            ));
        }
        self.warnings.append(&mut warnings);
    }

    /// Adds warnings for long-running commands, slow disks, slow links and lagging followers.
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

    /// Returns why a write that adds data would be refused, and a message for the operator. `full` lists the
    /// nodes whose disks are full.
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
                Phase::Forming if process.reports.vitals.get(&own).is_some_and(|it| it.repair.is_some()) => {
                    format!("node {own} has lost its data, and waits for a leader to replace it")
                }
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
