//! What a client asks of a replica, and how it ends.

use alloc::boxed::Box;

use bytes::Bytes;

use super::Tag;
use crate::raft::{Change, ChangeRefused, LogIndex, NodeId, TransferFailed, Version};
use crate::time::Micros;

/// The id of a session: the log index of the entry that opened it.
pub type SessionId = u64;

/// A request of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// A command. It runs at most once: the replica never repeats it.
    Write(Bytes),
    /// A command of a session. It runs exactly once, however often it is sent.
    Once {
        /// The session.
        session: SessionId,
        /// The number of the command in its session.
        seq: u64,
        /// The client has the replies to all lower numbers.
        ack: u64,
        /// The command.
        command: Bytes,
    },
    /// Open a session. The same nonce returns the same session.
    OpenSession {
        /// Chosen by the client, at most [`MAX_NONCE`](crate::replica::MAX_NONCE) bytes. Empty for
        /// none.
        nonce: Bytes,
    },
    /// Close a session and drop its replies.
    CloseSession {
        /// The session.
        session: SessionId,
    },
    /// A linearizable query.
    Read(Bytes),
    /// A query of this node's own state, however old it is.
    ReadLocal(Bytes),
    /// Change the membership. Only at the leader.
    Reconfigure(Change),
    /// Transfer leadership to this node, or to the best successor. Only at the leader.
    Transfer(Option<NodeId>),
    /// Raise the cluster to this version, or as far as all members support. Only at the leader.
    Raise(Version),
    /// Change the cluster's own records: an [`Amendment`](super::Amendment).
    /// [`Amended::decode`](super::Amended::decode) reads the reply.
    Amend(Bytes),
    /// Wait until this very node has applied everything that was acknowledged before the request: a
    /// linearizable read without a query (dissertation, section 6.4).
    Barrier,
    /// Ask the leader for an index that covers everything that was acknowledged before the request. Unlike
    /// a [`Barrier`](Self::Barrier), it does not wait until this node has applied that.
    ReadIndex,
    /// A write whose entry names its sender. Only connections and
    /// [nodes](crate::node::Node) make these, from cluster version 6 on.
    Signed(Box<Signed>),
    /// A long write in the form of its entry. Only nodes make these.
    Wrapped(Wrapped),
    /// Ask a node for what follows a [piece](Outcome::Piece). This request has the id of the read.
    NextPiece,
    /// Give up the rest of a reply in pieces. This request has the id of the read, and its reply is empty.
    DropPieces,
    /// A command that waits at the leader until it [is ready](super::StateMachine::is_ready), and then runs as a
    /// write. Its deadline begins only then. An empty reply says that it has stopped waiting and did not run: it was
    /// unblocked, the catalog has changed, or it is a query. A node sends it again after a failover. From cluster
    /// version 6 on.
    Block {
        /// The command.
        command: Bytes,
        /// Whether it changes nothing. It then gets its reply from the state that makes it ready, or else an empty
        /// one, after which the caller sends it as a read.
        is_query: bool,
        /// How long its client has waited already. The longest wait is served first.
        waited: Micros,
    },
    /// Ask a node to end a [`Block`](Self::Block), unless that is about to run. This request has the id of that one,
    /// and no outcome of its own.
    Unblock,
    /// A part of a long command on its way to the leader. Only nodes make these, from cluster version 7 on.
    Part {
        /// Where it begins.
        offset: u64,
        /// The length of the command.
        len: u64,
        /// Its bytes.
        bytes: Bytes,
    },
}

/// A write with its sender: a user, a node, or both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signed {
    /// The long form of the owner of its session.
    pub(crate) owner: Option<u128>,
    pub(crate) origin: Option<Origin>,
    #[doc(hidden)]
    pub request: Request,
}

/// The node that has forwarded a write. It finds the write in the log by this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Origin {
    /// A number that no other process of any node has.
    pub(crate) process: u64,
    /// The tag of the write there. Each sending has a higher one.
    pub(crate) tag: Tag,
}

/// The data of a write's entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wrapped(pub(crate) Bytes);

impl Request {
    /// The command or query in it.
    #[inline]
    pub(crate) fn payload(&self) -> &[u8] {
        match self.bare() {
            Self::Write(data) | Self::Read(data) | Self::ReadLocal(data) | Self::Amend(data) => data,
            Self::Once { command, .. } | Self::Block { command, .. } => command,
            Self::Wrapped(Wrapped(data)) | Self::Part { bytes: data, .. } => data,
            Self::OpenSession { nonce } => nonce,
            Self::CloseSession { .. }
            | Self::Reconfigure(_)
            | Self::Transfer(_)
            | Self::Raise(_)
            | Self::Barrier
            | Self::ReadIndex
            | Self::NextPiece
            | Self::DropPieces
            | Self::Unblock
            | Self::Signed(_) => &[],
        }
    }

    /// The command of a plain write, or of one in a session.
    #[inline]
    pub(crate) fn command(&self) -> Option<&Bytes> {
        if let Self::Write(command) | Self::Once { command, .. } = self.bare() { Some(command) } else { None }
    }

    /// The same or the query of a read, to change it.
    #[doc(hidden)]
    pub fn command_mut(&mut self) -> Option<&mut Bytes> {
        match self.bare_mut() {
            Self::Write(it) | Self::Once { command: it, .. } | Self::Read(it) | Self::ReadLocal(it) => {
                Some(it)
            }
            _ => None,
        }
    }

    /// A write without effect. Its outcome shows that the log has reached it.
    #[doc(hidden)]
    pub const MARKER: Self = Self::CloseSession { session: 0 };

    /// Whether it is done by an entry that the replica proposes.
    pub(crate) fn is_write(&self) -> bool {
        match self {
            Self::Write(_)
            | Self::Once { .. }
            | Self::OpenSession { .. }
            | Self::CloseSession { .. }
            | Self::Signed(_)
            | Self::Wrapped(_)
            | Self::Block { .. }
            | Self::Amend(_) => true,
            Self::Read(_)
            | Self::Barrier
            | Self::ReadIndex
            | Self::NextPiece
            | Self::DropPieces
            | Self::Unblock
            | Self::Part { .. }
            | Self::ReadLocal(_)
            | Self::Reconfigure(_)
            | Self::Transfer(_)
            | Self::Raise(_) => false,
        }
    }

    #[inline]
    pub(crate) fn is_block(&self) -> bool {
        matches!(self.bare(), Self::Block { .. })
    }

    /// Lets the entry of this write name its origin.
    #[inline]
    pub(crate) fn traced(self, origin: Origin) -> Self {
        let (owner, request) = match self {
            Self::Signed(signed) => (signed.owner, signed.request),
            request => (None, request),
        };
        Self::Signed(Box::new(Signed { owner, origin: Some(origin), request }))
    }

    /// The request without its sender.
    #[inline]
    #[doc(hidden)]
    pub fn bare(&self) -> &Self {
        if let Self::Signed(signed) = self { &signed.request } else { self }
    }

    /// The same, to change it.
    #[inline]
    #[doc(hidden)]
    pub fn bare_mut(&mut self) -> &mut Self {
        if let Self::Signed(signed) = self { &mut signed.request } else { self }
    }

    /// The [identity](Signed::owner) of its user, if it names one.
    #[inline]
    pub(crate) fn owner(&self) -> Option<u128> {
        if let Self::Signed(signed) = self { signed.owner } else { None }
    }
}

/// How a request ended. Each request gets exactly one outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// Done, with the state machine's reply.
    Reply(Bytes),
    /// Done, with a part of a long reply. The outcome of the read itself has no bytes. Each
    /// [`Request::NextPiece`] brings more, and the last part is a [`Reply`](Self::Reply). After any other
    /// outcome the rest is lost. Only after [`Node::reply_in_pieces`](crate::node::Node::reply_in_pieces), or for
    /// a write into which a connection has put reads.
    Piece(Bytes),
    /// Done: the session is open.
    SessionOpened(SessionId),
    /// Done: the session is closed, or did not exist.
    SessionClosed,
    /// Done: the change is committed at this index. If it led to a joint configuration, that one is
    /// left later.
    Reconfigured(LogIndex),
    /// Done: this node does not lead any more.
    Transferred,
    /// Done: the cluster has this version.
    Raised(Version),
    /// Done: this node has passed the barrier, and applied the log at least up to this index.
    Applied(LogIndex),
    /// Done: everything that was acknowledged before the request has this index at most.
    ReadIndex(LogIndex),
    /// The rules of sessions refused the command. It did not run this time.
    Session(SessionError),
    /// Not done.
    Refused(Refused),
    /// Unknown: the deadline passed, a snapshot covered its entry, or this node stopped while the request
    /// was in progress. Before cluster version 6 also: a forwarded write has lost its leader.
    Undetermined,
}

/// Why a session refuses a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionError {
    /// There is no such session: it was never opened, was closed, or was idle for too long.
    Expired,
    /// The client has acknowledged the reply to this number.
    Stale,
    /// The number is too far above the acknowledged ones.
    BeyondWindow,
    /// The kept replies use all the space of the session. Acknowledge some.
    RepliesFull,
    /// All sessions are in use.
    TooMany,
    /// The command has run before, and its reply was dropped because all sessions together kept too much. From
    /// cluster version 6 on.
    ReplyDropped,
}

/// Why a request was refused. Nothing was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refused {
    /// Another node leads, and this node does not forward.
    NotLeader(NodeId),
    /// No leader is known.
    NoLeader,
    /// Too many requests are in progress. Try again.
    Busy,
    /// The command is longer than an entry of the log may be.
    TooLarge,
    /// The disk has no space for the log. Reads continue.
    DiskFull,
    /// An earlier request of the same pipeline was refused.
    AfterRefusal,
    /// The node is stopping or has halted.
    Stopping,
    /// A read had no answer before its deadline.
    TimedOut,
    /// This leader transfers its leadership.
    Transferring,
    /// The change of the membership is not possible, or not now.
    Change(ChangeRefused),
    /// Leadership was not transferred. This node continues to lead.
    Transfer(TransferFailed),
    /// The cluster cannot be raised now.
    Raise(RaiseRefused),
    /// The request needs a higher cluster version than the applied log has.
    NotRaised,
    /// The blocked commands of the cluster take 64 MiB.
    TooManyBlocked,
}

impl core::fmt::Display for Refused {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::NotLeader(leader) => {
                return write!(f, "node {leader} leads, and this node does not forward");
            }
            Self::Change(why) => return why.fmt(f),
            Self::Transfer(why) => return why.fmt(f),
            Self::Raise(why) => return why.fmt(f),
            Self::NoLeader => "no leader is known; are more than half of the members up?",
            Self::Busy => "too many requests are in progress",
            Self::TooLarge => "the command is longer than a log entry may be",
            Self::DiskFull => "the disk has no room for the log",
            Self::AfterRefusal => "an earlier request of the same pipeline was refused",
            Self::Stopping => "the node is stopping",
            Self::TimedOut => "the read had no answer in time",
            Self::NotRaised => "the cluster was not upgraded to a version that supports this",
            Self::Transferring => "the leader is handing over",
            Self::TooManyBlocked => "too many commands are blocked, or they wait for too many keys",
        })
    }
}

/// Why a cluster is not raised to another version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RaiseRefused {
    /// It has this version, and no member supports a higher one.
    Newest(Version),
    /// This member supports only this version.
    Outdated(NodeId, Version),
    /// This member is not connected, so its version is unknown.
    Absent(NodeId),
}

impl core::fmt::Display for RaiseRefused {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Newest(version) => {
                write!(f, "the cluster is at version {version} already, the newest that all members support")
            }
            Self::Outdated(node, version) => {
                write!(
                    f,
                    "node {node} supports only version {version}; start it with a newer build, \
                     then try again"
                )
            }
            Self::Absent(node) => write!(f, "node {node} is not connected: start it, then try again"),
        }
    }
}
