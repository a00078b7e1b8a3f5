//! Actions and messages in a form that a test can write down and compare.
//!
//! An [`Action`](crate::node::Action) owns disk jobs and encoded frames, so it is neither `Clone` nor
//! `PartialEq`. An [`Effect`] describes the action, and the cluster performs it.

use crate::codec::peer::PeerMessage;
use crate::node::{Fault, RequestId};
use crate::raft::{self, LogIndex, NodeId, Term};
use crate::replica::{Outcome, Request};

/// A description of one action of a node, which tests can compare with `assert_eq!`.
///
/// Timers and log messages are left out, because they change with almost every step.
/// [`Cluster::wake_at`](super::Cluster::wake_at) and [`Cluster::notes`](super::Cluster::notes) return them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// Write entries or a vote to the log, and fsync it. [`Cluster::sync`](super::Cluster::sync) completes the
    /// write.
    WriteLog,
    /// Run the disk job with this [name](crate::node::Job::name), such as `"save snapshot"`.
    RunJob(&'static str),
    /// Connect to this peer.
    Dial(NodeId),
    /// Send a message to this peer.
    Send(NodeId, Message),
    /// Close the connection to this peer.
    Close(NodeId),
    /// Answer a request.
    Reply(RequestId, Outcome),
    /// The node has finished a requested shutdown.
    Stopped,
    /// The node has halted because of this fatal fault.
    Halt(Fault),
}

/// A message between two nodes, or between a clerk and a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Message {
    /// Raft's AppendEntries, without the bytes and timestamps of its entries.
    Append {
        /// The leader's term.
        term: Term,
        /// The index of the log entry that precedes the new entries (`prevLogIndex`).
        previous: LogIndex,
        /// The number of entries.
        entries: usize,
        /// The leader's commit index.
        commit: LogIndex,
    },
    /// Any Raft message other than AppendEntries.
    Raft(raft::Message),
    /// A message between nodes that is not part of Raft, such as a handshake or forwarded requests.
    Peer(PeerMessage),
    /// The sender has closed the connection. Like a TCP FIN, this arrives after everything else that was sent
    /// on the connection.
    Hangup,
    /// A request from a clerk (a client) to a node.
    Request(Request),
    /// A node's answer to a clerk.
    Reply(Outcome),
}

impl From<PeerMessage> for Message {
    fn from(message: PeerMessage) -> Self {
        match message {
            PeerMessage::Raft(raft::Message::Append { term, previous, entries, commit }) => {
                Self::Append { term, previous: previous.index, entries: entries.len(), commit }
            }
            PeerMessage::Raft(message) => Self::Raft(message),
            other => Self::Peer(other),
        }
    }
}
