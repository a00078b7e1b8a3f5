//! Actions and messages in a form that a test can write down and compare.
//!
//! An [`Action`](crate::node::Action) owns disk jobs and encoded frames, so it is neither `Clone` nor
//! `PartialEq`. An [`Effect`] describes the action, and the cluster performs it.

use crate::codec::peer::PeerMessage;
use crate::node::{Fault, RequestId};
use crate::raft::{self, LogIndex, NodeId, Term};
use crate::replica::{Outcome, Request};

/// An action of a node.
///
/// Timers and lines for the log change with almost every step, so they are left out.
/// [`Cluster::wake_at`](super::Cluster::wake_at) and [`Cluster::notes`](super::Cluster::notes) have them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// Write entries or a vote to the log, and fsync. [`Cluster::sync`](super::Cluster::sync) completes it.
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
    /// The node has stopped, as it was asked to.
    Stopped,
    /// The node has halted.
    Halt(Fault),
}

/// What travels between two nodes, or between a clerk and a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Message {
    /// Raft's AppendEntries, without the bytes and timestamps of its entries.
    Append {
        /// The leader's term.
        term: Term,
        /// The index before the first entry.
        previous: LogIndex,
        /// The number of entries.
        entries: usize,
        /// The leader's commit index.
        commit: LogIndex,
    },
    /// Any other message of Raft.
    Raft(raft::Message),
    /// Any other message between nodes, such as a handshake or forwarded requests.
    Peer(PeerMessage),
    /// The end of a connection between nodes. It follows all that was sent on the connection.
    Hangup,
    /// A clerk's request.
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
