//! What a node tells the others about itself, once a second.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::raft::{LogIndex, NodeId, Term};
use crate::time::Micros;

/// The state of a node, and its measurements since its last report. The driver sets the fields up to
/// [`free_disk_bytes`](Self::free_disk_bytes), and the node the others.
///
/// It travels as a map by these names, so later builds can add fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Vitals {
    /// The release and the commit of its program.
    pub build: String,
    /// The names under which its clients have asked for the leader. The other nodes announce them too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub master_names: Vec<String>,
    /// Another port at the host of its client address, where clients only ask for the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub second_port: Option<u16>,
    /// Commands of its clients per second.
    pub requests: u64,
    /// How long they took on average, without those that block.
    pub latency_us: Micros,
    /// How long a sync of its log took on average, or how long the current one has taken if that is more.
    pub sync_us: Micros,
    /// The processor time that it used.
    pub cpu_us: Micros,
    /// The physical memory of its process.
    pub memory_bytes: u64,
    /// The free space for its directory.
    pub free_disk_bytes: u64,
    /// Whether its log has no space.
    pub is_disk_full: bool,
    /// Whether its disk has no space for the log's next segment. Writes succeed while they fit into the present ones.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub lacks_segment: bool,
    /// Whether its process is at its limit of memory.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub lacks_memory: bool,
    /// The version of the cluster, as far as it has applied the log.
    pub version: u16,
    /// Its term.
    pub term: Term,
    /// The leader that it knows.
    pub leader: Option<NodeId>,
    /// The last entry of its log.
    pub last: LogIndex,
    /// The last entry that it has applied.
    pub applied: LogIndex,
    /// How long its process stood still, if that was an election timeout or more.
    pub stall_us: Micros,
    /// The name of the heavy command that others wait for, and how long it has run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub busy_with: Option<(String, Micros)>,
    /// The round trip to each peer, or 0 until it is known.
    pub round_trips_us: BTreeMap<NodeId, Micros>,
    /// Of a leader: the followers that lack what was committed at its last report, and how many entries each lacks.
    pub lags: BTreeMap<NodeId, u64>,
}
