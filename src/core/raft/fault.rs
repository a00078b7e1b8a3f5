//! Why a core halts: its own state is broken, or a peer's message contradicts this node's log, so
//! that a disk must have lost data. A client can never cause a halt.

use core::fmt;

use super::{LogId, LogIndex, NodeId, Version};

/// A reason to stop that needs a person.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// A leader's log contradicts an entry that this node knows to be committed. One of the disks
    /// has lost data.
    CommittedConflict {
        /// The leader.
        leader: NodeId,
        /// This node's committed entry.
        ours: LogId,
        /// The leader's entry at that index.
        theirs: LogId,
    },
    /// A member acknowledges entries that this leader never had.
    MatchBeyondLog {
        /// The member.
        peer: NodeId,
        /// The acknowledged index.
        matched: LogIndex,
        /// This leader's last index.
        last: LogIndex,
    },
    /// The leader relies on entries that this node has acknowledged in this term, and does not
    /// have.
    CommitBeyondLog {
        /// The leader.
        leader: NodeId,
        /// The index up to which the leader relies on this node.
        commit: LogIndex,
        /// This node's last index.
        last: LogIndex,
    },
    /// A leader's entry at this position has other clocks than this node's. Two leaders had the
    /// same term, so a disk has forgotten its vote.
    TermUsedTwice {
        /// The leader.
        leader: NodeId,
        /// The position.
        at: LogId,
    },
    /// The log has a cluster version or a command that this build does not support. The entry was not applied.
    Outdated {
        /// The version. `None` if this build cannot read the entry.
        version: Option<Version>,
    },
    /// The embedder did not keep the contract.
    Contract(&'static str),
    /// An invariant of the core is broken: a defect of this library.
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
