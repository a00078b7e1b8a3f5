//! The requests that a client can send to a replica, and the outcomes with which they end.
//!
//! An outcome always tells the client which of three cases applies: the request succeeded, it was refused
//! without any effect, or it is unknown whether it took effect.

use alloc::boxed::Box;

use bytes::Bytes;

use super::Tag;
use crate::raft::{Change, ChangeRefused, LogIndex, NodeId, TransferFailed, Version};
use crate::time::Micros;

/// The id of a session: the log index of the entry that opened it.
///
/// A node takes the lowest 44 bits of that index, and adds a number below 2<sup>44</sup> that follows from its cluster's
/// id. So the id of a session in another cluster matches no session here.
pub type SessionId = u64;

/// The number of bits that a [`SessionId`] uses. A server with shards puts the number of the group above them.
pub const SESSION_ID_BITS: u32 = 45;

/// An operation that a client asks a replica or node to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Run a command that changes the state. The command runs at most once, because the replica never retries
    /// it.
    Write(Bytes),
    /// Run a command within a session. The command runs exactly once, however often the client sends it.
    Once {
        /// The session that deduplicates the command.
        session: SessionId,
        /// The command's sequence number within its session. A retry uses the same number.
        seq: u64,
        /// The client's acknowledgement: it has received the replies to all sequence numbers below `ack`, so
        /// the session may discard those replies.
        ack: u64,
        /// The command for the state machine.
        command: Bytes,
    },
    /// Open a session. A retry with the same nonce returns the same session.
    OpenSession {
        /// A unique value that the client chooses, of at most [`MAX_NONCE`](crate::replica::MAX_NONCE) bytes.
        /// An empty nonce always opens a new session.
        nonce: Bytes,
    },
    /// Close a session and discard its stored replies.
    CloseSession {
        /// The session to close.
        session: SessionId,
    },
    /// Run a linearizable query, which sees every write that was acknowledged before it.
    Read(Bytes),
    /// Run a query on this node's local state, which may be arbitrarily stale.
    ReadLocal(Bytes),
    /// Change the cluster's membership. Only the leader accepts this request.
    Reconfigure(Change),
    /// Transfer leadership to the given node, or to the best successor if `None`. Only the leader accepts this
    /// request.
    Transfer(Option<NodeId>),
    /// Upgrade the cluster to this version, or to the highest version that all members support. Only the leader
    /// accepts this request.
    Raise(Version),
    /// Change the catalog (cluster metadata such as users) by an encoded [`Amendment`](super::Amendment).
    /// Decode the reply with [`Amended::decode`](super::Amended::decode).
    Amend(Bytes),
    /// Wait until this node has applied every write that was acknowledged before the request. This is a
    /// linearizable read without a query (dissertation, section 6.4).
    Barrier,
    /// Ask the leader for a log index that covers every write that was acknowledged before the request. Unlike
    /// a [`Barrier`](Self::Barrier), this does not wait until this node has applied that index.
    ReadIndex,
    /// A write whose log entry also records the user or node that sent it. Only client connections and
    /// [nodes](crate::node::Node) create this variant, from cluster version 6 on.
    Signed(Box<Signed>),
    /// A long write that is already encoded as the data of its log entry, which saves a copy. Only nodes create
    /// this variant.
    Wrapped(Wrapped),
    /// Ask a node for the next [chunk](Outcome::Piece) of a streamed reply. Send this with the request id of
    /// the original read.
    NextPiece,
    /// Cancel the rest of a streamed reply. Send this with the request id of the original read. The reply is
    /// empty.
    DropPieces,
    /// A blocking command, such as `BLPOP`. It waits at the leader until it [is
    /// ready](super::redis), and then runs as a write. The request's timeout starts only at
    /// that point. Requires cluster version 6.
    ///
    /// An empty reply means that the command stopped waiting without running. That happens if it was unblocked,
    /// if the catalog has changed, or if it is a query that must be sent as a read. After a failover, the node
    /// sends the command to the new leader.
    Block {
        /// The blocking command for the state machine.
        command: Bytes,
        /// Whether the command only reads, like `XREAD`. Such a command is answered from the state that makes
        /// it ready. If the leader cannot do that, the reply is empty, and the caller sends the command again
        /// as an ordinary read.
        is_query: bool,
        /// How long the client has already waited, in microseconds. The command that has waited longest is
        /// served first.
        waited: Micros,
    },
    /// Ask a node to cancel a waiting [`Block`](Self::Block) request, unless its command is about to run. Send
    /// this with the request id of the blocked request. It has no outcome of its own.
    Unblock,
    /// A fragment of a long command that a follower forwards to the leader. Only nodes create this variant,
    /// from cluster version 7 on.
    Part {
        /// The byte offset of this fragment within the command.
        offset: u64,
        /// The length of the whole command, in bytes.
        len: u64,
        /// The contents of this fragment.
        bytes: Bytes,
    },
    /// Many calls at once. Only an embedded node creates this variant, and it forwards one from cluster version 12 on.
    Run(super::run::Run),
}

/// A write together with the identity of its sender: the user who owns the session, the node that forwarded the
/// write, or both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signed {
    /// The 128-bit hash of the user who owns the write's session.
    pub(crate) owner: Option<u128>,
    pub(crate) origin: Option<Origin>,
    /// The write itself.
    pub request: Request,
}

/// Identifies a forwarded write. The origin is stored in the write's log entry, so that the forwarding node can
/// recognize the write when it applies the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Origin {
    /// A number that identifies the forwarding process. No other process of any node has the same number.
    pub(crate) process: u64,
    /// The tag under which that process sent the write. Each retry gets a higher tag.
    pub(crate) tag: Tag,
}

/// A write that is already encoded as the data of its log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wrapped(pub(crate) Bytes);

impl Request {
    /// Returns whether the outcome of this request would come from the user's state.
    pub(crate) fn needs_state(&self) -> bool {
        matches!(self, Self::Read(_) | Self::ReadLocal(_) | Self::Run(_)) || self.command_within().is_some()
    }

    /// Returns the bytes that the request carries, such as its command, query or nonce. Returns an empty slice
    /// if it carries none.
    #[inline]
    pub(crate) fn payload(&self) -> &[u8] {
        match self.bare() {
            Self::Write(data) | Self::Read(data) | Self::ReadLocal(data) | Self::Amend(data) => data,
            Self::Once { command, .. } | Self::Block { command, .. } => command,
            Self::Wrapped(Wrapped(data)) | Self::Part { bytes: data, .. } => data,
            Self::OpenSession { nonce } => nonce,
            Self::Run(run) => run.data(),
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

    /// Returns the command of a `Write` or `Once` request, and `None` for any other request.
    #[inline]
    pub(crate) fn command(&self) -> Option<&Bytes> {
        if let Self::Write(command) | Self::Once { command, .. } = self.bare() { Some(command) } else { None }
    }

    /// Returns the session, the sequence number and the acknowledgement of a `Once` request.
    #[inline]
    pub(crate) const fn numbers(&self) -> Option<[u64; 3]> {
        if let Self::Once { session, seq, ack, .. } = *self.bare() { Some([session, seq, ack]) } else { None }
    }

    /// Like [`command`](Self::command), but also looks into a request that is already encoded as an entry.
    #[inline]
    pub(crate) fn command_within(&self) -> Option<&[u8]> {
        use super::envelope::Envelope;
        let Self::Wrapped(Wrapped(data)) = self.bare() else { return self.command().map(|it| &it[..]) };
        match Envelope::decode(data)? {
            Envelope::Write(command) | Envelope::Once { command, .. } => Some(command),
            _ => None,
        }
    }

    /// Returns whether the request is a command within a session, or has a key.
    pub(crate) fn has_session(&self) -> bool {
        use super::envelope::Envelope;
        match self.bare() {
            Self::Wrapped(Wrapped(data)) => matches!(Envelope::decode(data), Some(Envelope::Once { .. })),
            bare => matches!(bare, Self::Once { .. }),
        }
    }

    /// Returns a mutable reference to the command of a `Write` or `Once` request, or to the query of a `Read`
    /// or `ReadLocal` request.
    pub(crate) fn command_mut(&mut self) -> Option<&mut Bytes> {
        match self.bare_mut() {
            Self::Write(it) | Self::Once { command: it, .. } | Self::Read(it) | Self::ReadLocal(it) => {
                Some(it)
            }
            _ => None,
        }
    }

    /// A write that has no effect, because no session has the id 0. A node sends it as a marker: once the
    /// marker is applied, the node knows that the log has passed its earlier writes.
    pub(crate) const MARKER: Self = Self::CloseSession { session: 0 };

    /// Returns whether the request is carried out by appending a command entry to the log.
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
            Self::Run(run) => run.has_writes(),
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
    pub(crate) const fn is_run(&self) -> bool {
        matches!(self, Self::Run(_))
    }

    #[inline]
    pub(crate) fn is_block(&self) -> bool {
        matches!(self.bare(), Self::Block { .. })
    }

    /// Attaches `origin` to this write, so that the forwarding node can recognize the write's entry in the log.
    #[inline]
    pub(crate) fn traced(self, origin: Origin) -> Self {
        let (owner, request) = match self {
            Self::Run(run) => return Self::Run(run.traced(origin.process)),
            Self::Signed(signed) => (signed.owner, signed.request),
            request => (None, request),
        };
        Self::Signed(Box::new(Signed { owner, origin: Some(origin), request }))
    }

    /// Returns the inner request of a `Signed` request, and any other request unchanged.
    #[inline]
    pub(crate) const fn bare(&self) -> &Self {
        if let Self::Signed(signed) = self { &signed.request } else { self }
    }

    /// Returns a mutable reference to the inner request of a `Signed` request, or to `self` for any other
    /// request.
    #[inline]
    pub(crate) fn bare_mut(&mut self) -> &mut Self {
        if let Self::Signed(signed) = self { &mut signed.request } else { self }
    }

    /// Returns the [hash](Signed::owner) of the user who sent the request, if the request carries one.
    #[inline]
    pub(crate) fn owner(&self) -> Option<u128> {
        if let Self::Signed(signed) = self { signed.owner } else { None }
    }
}

/// The final result of a request. Each request gets exactly one outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The request succeeded, and this is the state machine's reply.
    Reply(Bytes),
    /// The request succeeded, and this is one chunk of its streamed reply.
    ///
    /// The first chunk, which answers the read itself, is empty. Each [`Request::NextPiece`] fetches the next
    /// chunk, and the last chunk arrives as a [`Reply`](Self::Reply). After any other outcome, the rest of the
    /// reply is lost.
    ///
    /// This outcome occurs only if the driver has called
    /// [`Options::chunked_replies`](crate::node::Options::chunked_replies), or for a write into which a client
    /// connection has packed reads.
    Piece(Bytes),
    /// The session is open, and has this id.
    SessionOpened(SessionId),
    /// The session has been closed, or did not exist.
    SessionClosed,
    /// The membership change is committed at this index. If the change entered a joint configuration, the
    /// leader leaves that configuration later.
    Reconfigured(LogIndex),
    /// The leadership transfer succeeded: this node has stopped being the leader.
    Transferred,
    /// The upgrade succeeded, and the cluster has this version.
    Raised(Version),
    /// The result of `Request::Barrier`: this node has applied the log at least up to this index.
    Applied(LogIndex),
    /// The result of `Request::ReadIndex`: every write that was acknowledged before the request is at or below
    /// this index.
    ReadIndex(LogIndex),
    /// The session refused the request. The command did not run in this attempt, although an earlier attempt
    /// may have run it.
    Session(SessionError),
    /// The request was refused, and had no effect.
    Refused(Refused),
    /// The request may or may not have taken effect. Its deadline passed, a snapshot covered its entry, or this
    /// node stopped while it was in progress. Before cluster version 6, a forwarded write also ends this way
    /// when its leader is lost.
    Undetermined,
    /// The write had no effect, because the build of the leader or of too many voters cannot read its command. The bytes
    /// are a text that names the nodes and the reason.
    Unreadable(Bytes),
}

/// The reason why a session command was refused, or why a session could not be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionError {
    /// There is no such session: it was never opened, was closed, or was idle for too long.
    Expired,
    /// The client has already acknowledged the reply to this sequence number, so the reply has been discarded.
    Stale,
    /// The sequence number is too far ahead of the last number that the client has acknowledged.
    BeyondWindow,
    /// The session cannot store more replies. The client must acknowledge some replies first.
    RepliesFull,
    /// No session can be opened, because the limit on open sessions has been reached.
    TooMany,
    /// The command has already run, but its stored reply was discarded because all sessions together exceeded
    /// their memory budget. Occurs from cluster version 6 on.
    ReplyDropped,
    /// The call's [idempotency key](crate::typed::calls::Keyed) has been used for another request.
    KeyReused,
    /// The call's idempotency key is new, and the keys of this user or of all users have used up their budget.
    KeysFull,
}

/// The reason why a request was refused. A refused request has had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum Refused {
    /// The given node is the leader, and this node does not forward requests to it.
    NotLeader(NodeId),
    /// No leader is known.
    NoLeader,
    /// Too many requests are in progress. Try again.
    Busy,
    /// The command exceeds the maximum size of a log entry.
    TooLarge,
    /// The disk has no free space for the log. Reads are still served.
    DiskFull,
    /// An earlier request of the same pipeline was refused.
    AfterRefusal,
    /// The node is stopping or has halted.
    Stopping,
    /// The deadline passed before a read was answered, or before the request was admitted.
    TimedOut,
    /// This leader is transferring leadership to another node.
    Transferring,
    /// The membership change is invalid, or cannot be made at the moment.
    Change(ChangeRefused),
    /// The leadership transfer failed, and this node remains the leader.
    Transfer(TransferFailed),
    /// The cluster version cannot be upgraded at the moment.
    Raise(RaiseRefused),
    /// The request requires a higher cluster version than this node has applied.
    NotRaised,
    /// The blocked commands at the leader have used up their memory budget, which is at most 64 MiB.
    TooManyBlocked,
    /// The state of this node differs from the cluster's, or its replay has given other results. Use another node.
    Doubted,
    /// The states of the nodes differ, and no vote may decide between them, so the cluster takes no writes. The nodes with
    /// the leader's state still serve reads, and the leader's health says what to do.
    Split,
    /// An entry of the log panics and cannot be taken back, so the cluster takes no writes. The leader's health says what to do.
    EntryPanics,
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
            Self::NoLeader => "no leader is known; are more than half of the voters up?",
            Self::Busy => "too many requests are in progress",
            Self::TooLarge => "the command is longer than a log entry may be",
            Self::DiskFull => {
                "the disk has no room for the log, or cannot be used; the health of the leader says which"
            }
            Self::AfterRefusal => "an earlier request of the same pipeline was refused",
            Self::Stopping => "the node is stopping",
            Self::TimedOut => "the read had no answer in time",
            Self::NotRaised => "the cluster was not upgraded to a version that supports this",
            Self::Transferring => "the leader is handing over",
            Self::TooManyBlocked => "too many commands are blocked, or they wait for too many keys",
            Self::Doubted => "the state of this node may be wrong, as its health explains; use another node",
            Self::EntryPanics => {
                "an entry of the log panics and cannot be taken back, so the cluster takes no writes. The health of the \
                 leader says which entry, and what to do"
            }
            Self::Split => {
                "the states of the nodes differ, and no vote may decide between them, so the cluster takes no writes. The \
                 health of the leader says which nodes differ, and what to do"
            }
        })
    }
}

/// The reason why the cluster version cannot be upgraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum RaiseRefused {
    /// The cluster already has this version, and its members support no higher version.
    Newest(Version),
    /// The given member runs an older build, which supports only the given version.
    Outdated(NodeId, Version),
    /// The given member is not connected, so the versions that it supports are unknown.
    Absent(NodeId),
    /// The state of the given member differs from the leader's. Only a leader of release 0.2.0 refuses for that
    /// reason, and only the upgrade to cluster version 11.
    Diverged(NodeId),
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
                    "node {node} supports only version {} and feature level {}; start it with a newer build, \
                     then try again",
                    version.cluster, version.machine
                )
            }
            Self::Absent(node) => write!(f, "node {node} is not connected: start it, then try again"),
            Self::Diverged(node) => write!(
                f,
                "the state of node {node} differs from the leader's: follow the warning in their health, then try again"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_of_a_forwarded_write_can_be_replaced() {
        let forwarded =
            |command: &'static str| Request::Write(command.into()).traced(Origin { process: 1, tag: 2 });
        let mut request = forwarded("a");
        *request.command_mut().unwrap() = "b".into();
        assert_eq!((request, Request::Barrier.command_mut()), (forwarded("b"), None));
    }
}
