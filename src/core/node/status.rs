//! What a node reports about itself: its status, phase, membership and counters.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;

use super::{Addresses, Member, Node};
use crate::gather::gather;
use crate::raft::{Configuration, DiskId, LogIndex, NodeId, Version};
use crate::replica::{Saves, StateMachine, StateSize};

/// A point-in-time report of a node's state, used for status output and for redirecting clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The id of this node.
    pub id: NodeId,
    /// The node's current lifecycle phase.
    pub phase: Phase,
    /// Why the node stays in [`Phase::Forming`], if it waits to be founded or for another cluster to stop.
    pub why_waiting: Option<String>,
    /// The cluster version and the feature level that this node has applied.
    pub version: Version,
    /// The highest cluster version and feature level that this node's build supports.
    pub build_version: Version,
    /// The cluster id, or `None` until the data directory belongs to a cluster.
    pub cluster: Option<u128>,
    /// The status of the Raft core, or `None` until it has started.
    pub raft: Option<crate::raft::Status>,
    /// The match index of each peer. Empty unless this node is the leader.
    pub matched: BTreeMap<NodeId, LogIndex>,
    /// The addresses of the members in the current configuration, or of the founders if there is no
    /// configuration yet.
    pub members: BTreeMap<NodeId, Addresses>,
    /// The full configuration, and the nodes that are waiting to be added.
    pub roster: Arc<Roster>,
    /// The ids of all connected peers, plus this node's own id.
    pub connected: alloc::collections::BTreeSet<NodeId>,
    /// The [digest](crate::replica::Replica::digest) (a hash of the whole state) at the applied index.
    pub digest: u128,
    /// The size of the state machine.
    pub size: StateSize,
    /// The number of open client sessions.
    pub sessions: usize,
    /// The number of requests in progress, not counting blocking commands that wait at the leader.
    pub pending: usize,
    /// The status of snapshot saving.
    pub saves: Saves,
    /// The event counters since the process started.
    pub counters: Counters,
}

/// The members of the cluster, and the nodes that are waiting to be added to it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Roster {
    /// The current Raft configuration. Empty until this node has received or formed a configuration.
    pub configuration: Configuration,
    /// The nodes that are waiting to be added, with their disk ids. Each has connected with a disk that belongs
    /// to no cluster.
    pub applicants: BTreeMap<NodeId, DiskId>,
}

/// The lifecycle phase of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    /// The node is reading its data directory.
    Recovering,
    /// The node is waiting for all founders to form the cluster, or for an existing cluster to add it.
    Forming,
    /// The node is a member of a formed cluster.
    Running,
    /// The node is shutting down gracefully, and refuses new requests.
    Stopping,
    /// The node has halted after a fatal error.
    Halted,
}

impl Phase {
    /// Returns the name of the phase in lower case, as status reports show it.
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

/// Event counters since the process started. No counter ever decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Counters {
    /// The number of log writes that the node has handed to the driver for the Raft core.
    pub log_batches: u64,
    /// The number of entries written to the log.
    pub log_entries: u64,
    /// The number of bytes of entries written to the log.
    pub log_bytes: u64,
    /// The number of entries applied to the state machine.
    pub applied: u64,
    /// The number of malformed frames received from peers.
    pub malformed_frames: u64,
    /// The number of frames received from peers.
    pub frames_in: u64,
    /// The number of frames sent to peers.
    pub frames_out: u64,
    /// The number of snapshots that this node has saved.
    pub snapshots_saved: u64,
    /// The number of snapshots received from a leader and installed.
    pub snapshots_installed: u64,
    /// The number of snapshots that could not be saved or installed.
    pub snapshots_failed: u64,
    /// The number of elections that this node has won.
    pub elections_won: u64,
    /// The number of requests forwarded to the leader.
    pub forwarded: u64,
    /// The number of requests that were answered with an unknown outcome.
    pub undetermined: u64,
    /// The number of writes that were sent again because the leader was lost or busy.
    pub resent: u64,
    /// The number of times that this process stalled for an election timeout or longer.
    pub stalls: u64,
    /// The number of entries that this node has read from its disk for lagging followers.
    pub entries_read: u64,
    /// The number of scrubs that have ended.
    pub scrubs: u64,
    /// The number of files that were found damaged while this node ran.
    pub damaged_files: u64,
    /// The number of times that this node has asked to be replaced, because its disk had lost data.
    pub repairs: u64,
    /// The number of comparisons in which a peer's digest or replies differed from this node's.
    pub disagreements: u64,
    /// The number of commands that have panicked while this node led, and that it has taken back.
    pub panics: u64,
}

impl<S: StateMachine> Node<S> {
    /// Returns the status that `INFO`, `CLUSTER` and `quorate status` show. This makes a few small allocations,
    /// so call it once per turn of the event loop and not once per request.
    pub fn status(&self) -> Status {
        let (digest, size) = self.replica().map(|it| (it.digest(), it.size())).unwrap_or_default();
        Status { digest, size, ..self.status_without_state() }
    }

    /// Leaves out the digest and the size, for which a user's code would have to run.
    pub(super) fn status_without_state(&self) -> Status {
        let raft = self.member.as_ref().map(|member| member.replica.raft());
        let mut counters = self.out.counters;
        let (mut load, mut saves) = ((0, 0), Saves::default());
        if let Some(Member { replica, .. }) = &self.member {
            load = replica.load();
            saves = replica.saves();
            counters.applied = replica.context().index.saturating_sub(self.startup.applied_at_start());
        }
        let own = self.situation.id();
        Status {
            id: own,
            phase: self.situation.phase,
            why_waiting: self.why_waiting(),
            version: self.version(),
            build_version: self.situation.can_do(),
            cluster: self.situation.identity.and_then(|identity| identity.cluster),
            raft: self.member.as_ref().map(|member| member.replica.status()),
            matched: gather(raft.into_iter().flat_map(crate::raft::Raft::matched)),
            members: self.members(),
            roster: self.network.roster().clone(),
            connected: gather(self.network.links.open().map(|(peer, _)| peer).chain([own])),
            digest: 0,
            size: StateSize::default(),
            sessions: load.0,
            pending: self.requests.in_progress()
                + self.requests.further_calls()
                + self.replica().map_or(0, |it| it.further_calls()),
            saves,
            counters,
        }
    }

    /// Returns the members of the current configuration, or the founders if there is no configuration yet.
    pub(super) fn members(&self) -> BTreeMap<NodeId, Addresses> {
        let members = self.member.as_ref().map(|member| &member.replica.raft().configuration().members);
        let Some(members) = members.filter(|members| !members.is_empty()) else {
            return self.situation.config.founders.clone();
        };
        let addresses = |member: &crate::raft::Member| Addresses {
            peer: member.peer_address.clone(),
            client: member.client_address.clone(),
        };
        gather(members.iter().map(|(id, member)| (*id, addresses(member))))
    }
}
