//! The health report (`Vitals`) that each node sends to all other nodes once a second.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::raft::{LogIndex, NodeId, Term};
use crate::time::Micros;

/// A node's health report: its current state, and measurements since its previous report. The driver fills in
/// the fields up to [`free_disk_bytes`](Self::free_disk_bytes), and the node fills in the rest.
///
/// The report is encoded as a map keyed by the field names, so that later builds can add fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Vitals {
    /// The release version and the git commit of the node's program.
    pub build: String,
    /// The Sentinel master names under which the node's clients have asked for the leader. The other nodes then
    /// announce these names too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub master_names: Vec<String>,
    /// The node's Sentinel port, on which clients can only ask for the leader. The host is that of the node's
    /// client address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub second_port: Option<u16>,
    /// The number of client commands that the node has handled per second.
    pub requests: u64,
    /// The average latency of client commands in microseconds, not counting blocking commands.
    pub latency_us: Micros,
    /// The average duration of an fsync of the log in microseconds, or the time that the fsync in progress has
    /// taken so far if that is longer.
    pub sync_us: Micros,
    /// The CPU time that the process has used since the previous report, in microseconds.
    pub cpu_us: Micros,
    /// The physical memory that the node's process uses, in bytes.
    pub memory_bytes: u64,
    /// The free space on the file system of the node's data directory, in bytes.
    pub free_disk_bytes: u64,
    /// Whether the node's disk is too full for its log to grow.
    pub is_disk_full: bool,
    /// Whether the disk lacks the space for the next log segment. Writes still succeed as long as they fit into
    /// the existing segments.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub lacks_segment: bool,
    /// Whether the node's process has reached its memory limit, or falls behind for lack of memory.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub lacks_memory: bool,
    /// The memory in bytes that further writes may take at the node, and the size of its data, if the node has
    /// a memory limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) headroom: Option<(u64, u64)>,
    /// The length of the node's newest snapshot, and the memory that another node needs for it, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot_memory: Option<(u64, u64)>,
    /// The bytes of memory that the node has for a snapshot, if only a snapshot lets it catch up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) room_for_snapshot: Option<u64>,
    /// The cluster version, according to the log entries that the node has applied.
    pub version: u16,
    /// The feature level, according to the same entries.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) level: u64,
    /// The node's current Raft term.
    pub term: Term,
    /// The current leader, if the node knows of a leader.
    pub leader: Option<NodeId>,
    /// The index of the last entry in the node's log.
    pub last: LogIndex,
    /// The index of the last entry that the node has applied.
    pub applied: LogIndex,
    /// How long the node's process was stalled, in microseconds. Stalls shorter than an election timeout are
    /// not reported.
    pub stall_us: Micros,
    /// The name of the heavy (long-running) command that is blocking other commands, and how long it has been
    /// running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub busy_with: Option<(String, Micros)>,
    /// The round-trip time to each peer in microseconds, or 0 until it has been measured.
    pub round_trips_us: BTreeMap<NodeId, Micros>,
    /// The followers that lag behind, each with the number of entries that it lacks. Only a leader fills this
    /// in. A follower is listed if it lacks entries that were already committed at the leader's previous
    /// report.
    pub lags: BTreeMap<NodeId, u64>,
    /// Why the node could not save its last snapshot, or could not take the leader's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_trouble: Option<String>,
    /// The node's other [warnings](crate::node::Node::warnings), each as the rest of a sentence that begins with the
    /// node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The names of the node's files that are damaged and have not been replaced yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged_files: Vec<String>,
    /// The number of scrubs that the node's process has finished. See
    /// `Node::start_scrub`.
    pub scrubs: u64,
    /// The time since the node last read all its files, in a scrub or at its start, in microseconds.
    pub scrub_age_us: Micros,
    /// The repair that this node leads, or that it is waiting for itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair: Option<RepairReport>,
    /// The fault that keeps the node from working, as the rest of a sentence that begins with the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ailment: Option<String>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub(crate) is_unready: bool,
    /// Whether the node cannot get past an entry that has panicked.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub(crate) is_blocked: bool,
    /// The members that are silent or not connected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unheard: Vec<NodeId>,
    /// The name and the version of the database's engine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) engine: Option<String>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub(crate) has_damaged_database: bool,
    /// Whether the node's database is short of space.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub(crate) lacks_space: bool,
    /// The node's doors, in the order in which its program has opened them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) doors: Vec<DoorPort>,
}

/// A port at which a node serves remote clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DoorPort {
    /// The address that the port is bound to.
    pub(crate) address: SocketAddr,
    pub(crate) has_tls: bool,
    /// Whether the door has a rule for commands, and a rule for queries.
    pub(crate) allows: (bool, bool),
}

const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The progress of replacing a member that has lost its data. See
/// [`Options::self_repair`](crate::node::Options::self_repair).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RepairReport {
    /// The member that is being repaired.
    pub node: NodeId,
    /// A description of the current stage, for example `it receives the data (61 %)`.
    pub stage: String,
    /// The time for which the reporting node has known of the repair, in microseconds.
    pub age_us: Micros,
}
