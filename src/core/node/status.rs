//! What a node reports about itself.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use super::Addresses;
use crate::raft::{Configuration, DiskId, LogIndex, NodeId};
use crate::replica::{Saves, StateSize};

/// The state of a node, for people and for redirects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// This node.
    pub id: NodeId,
    /// Its phase.
    pub phase: Phase,
    /// The cluster, once it is formed.
    pub cluster: Option<u128>,
    /// The status of the core, once it runs.
    pub raft: Option<crate::raft::Status>,
    /// For a leader: the match index of each peer.
    pub matched: BTreeMap<NodeId, LogIndex>,
    /// The members by the current configuration. The founders, before there is one.
    pub members: BTreeMap<NodeId, Addresses>,
    /// The members in full, and the nodes that wait to be added.
    pub roster: Arc<Roster>,
    /// The members with a working connection, including this node.
    pub connected: alloc::collections::BTreeSet<NodeId>,
    /// The [digest](crate::replica::Replica::digest) at the applied index.
    pub digest: u128,
    /// The size of the state machine.
    pub size: StateSize,
    /// Open sessions.
    pub sessions: usize,
    /// Requests in progress.
    pub pending: usize,
    /// The state of saving snapshots.
    pub saves: Saves,
    /// Counters since the start of the process.
    pub counters: Counters,
}

/// The members, and the nodes that wait to be added.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Roster {
    /// The current configuration. Empty before there is one.
    pub configuration: Configuration,
    /// Nodes that wait to be added: their disks belong to no cluster.
    pub applicants: BTreeMap<NodeId, DiskId>,
}

/// The phase of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    /// It reads its disk.
    Recovering,
    /// It waits for all founders.
    Forming,
    /// It is a member.
    Running,
    /// It is stopping.
    Stopping,
    /// It has halted.
    Halted,
}

impl Phase {
    /// Its name in lower case, as reports show it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Recovering => "recovering",
            Self::Forming => "forming",
            Self::Running => "running",
            Self::Stopping => "stopping",
            Self::Halted => "halted",
        }
    }
}

/// Counters since the start of the process. None of them ever falls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Counters {
    /// Log writes that were synced.
    pub log_batches: u64,
    /// Entries written to the log.
    pub log_entries: u64,
    /// Bytes written to the log.
    pub log_bytes: u64,
    /// Entries applied.
    pub applied: u64,
    /// Malformed frames from peers.
    pub malformed_frames: u64,
    /// Frames received from peers.
    pub frames_in: u64,
    /// Frames sent to peers.
    pub frames_out: u64,
    /// Snapshots saved.
    pub snapshots_saved: u64,
    /// Snapshots installed from a leader.
    pub snapshots_installed: u64,
    /// Snapshots that could not be saved or installed.
    pub snapshots_failed: u64,
    /// Elections that this node won.
    pub elections_won: u64,
    /// Requests forwarded to the leader.
    pub forwarded: u64,
    /// Requests whose outcome is unknown.
    pub undetermined: u64,
    /// Writes that were sent again, because their leader was lost or busy.
    pub resent: u64,
    /// Times that this process stood still for an election timeout or longer.
    pub stalls: u64,
}
