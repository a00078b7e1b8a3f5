//! The fatal errors that halt a Raft node. A node halts if its own state is inconsistent, if it cannot support
//! the cluster's version, or if a peer's message contradicts its log in a way that proves that a disk has lost
//! data. A client can never cause a halt.

use core::fmt;

use super::{LogId, LogIndex, NodeId, Version};

/// A fatal error that halts the node and needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// A leader's log contradicts an entry that this node knows to be committed. One of the disks
    /// has lost data.
    CommittedConflict {
        /// The leader that sent the conflicting entry.
        leader: NodeId,
        /// This node's committed entry.
        ours: LogId,
        /// The leader's entry at the same index.
        theirs: LogId,
    },
    /// A peer has acknowledged an index beyond the end of this leader's log.
    MatchBeyondLog {
        /// The peer that sent the acknowledgement.
        peer: NodeId,
        /// The acknowledged index.
        matched: LogIndex,
        /// This leader's last index.
        last: LogIndex,
    },
    /// The leader's commit index for this node is beyond the end of this node's log. This node has therefore
    /// lost entries that it acknowledged in the current term.
    CommitBeyondLog {
        /// The leader that sent the heartbeat.
        leader: NodeId,
        /// The commit index in the heartbeat, which never exceeds what this node has acknowledged.
        commit: LogIndex,
        /// This node's last index.
        last: LogIndex,
    },
    /// The leader's entry has the same term and index as this node's entry, but different timestamps. Two
    /// leaders must have had the same term, which means that a disk has lost its vote.
    TermUsedTwice {
        /// The leader that sent the differing entry.
        leader: NodeId,
        /// The term and index that the two entries share.
        at: LogId,
    },
    /// The log has a cluster version or a command that this build does not support. The entry was not applied.
    Outdated {
        /// The unsupported version, or `None` if this build cannot decode the entry.
        version: Option<Version>,
    },
    /// The embedder has violated the API contract, for example by reporting a write that was never issued.
    Contract(&'static str),
    /// An internal invariant is violated, which indicates a bug in this library.
    Invariant(&'static str),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CommittedConflict { leader, ours, theirs } => write!(
                f,
                "node {leader} sent entry {theirs:?} where entry {ours:?} is committed: a disk lost synced data; \
                 remove and re-add the node whose disk is at fault; keep this directory, it may hold the only copy of \
                 acknowledged writes"
            ),
            Self::TermUsedTwice { leader, at } => write!(
                f,
                "node {leader} has another entry at {at:?}: two leaders have had that term, so that a disk forgot its vote; \
                 remove and re-add the node whose disk is at fault; keep this directory, it may hold the only copy of \
                 acknowledged writes"
            ),
            Self::MatchBeyondLog { peer, matched, last } => write!(
                f,
                "node {peer} acknowledged index {matched}, past this leader's last index {last}: \
                 this node's disk lost synced data; remove and re-add this node"
            ),
            Self::CommitBeyondLog { leader, commit, last } => write!(
                f,
                "node {leader} has this node's acknowledgement of index {commit}, past this node's last index {last}: \
                 this node's disk lost synced data; remove and re-add this node"
            ),
            Self::Outdated { version: Some(version) } => write!(
                f,
                "the cluster was raised to version {version}, which this build does not support; start a newer build"
            ),
            Self::Outdated { version: None } => f.write_str(
                "the cluster uses a later version or a command that this build does not support; start a newer build",
            ),
            Self::Contract(what) => write!(f, "the embedder broke the contract: {what}"),
            Self::Invariant(what) => write!(f, "a defect in quorate: {what}; please report it"),
        }
    }
}

impl core::error::Error for Fault {}
