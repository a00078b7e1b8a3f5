//! The kinds of calls that a clerk accepts (`Call`), and the errors with which they can fail (`CallError`).

use alloc::string::String;
use core::fmt;
use core::time::Duration;

use bytes::Bytes;

use crate::raft::LogIndex;
use crate::replica::{Refused, Request, SessionError};

/// An operation that a caller asks a clerk to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Call {
    /// A command that may change the state. The clerk sends it within its session, so that it runs exactly
    /// once.
    Write(Bytes),
    /// A linearizable query: it sees every write that was acknowledged before the call began.
    Read(Bytes),
    /// Any other request, such as a [barrier](Request::Barrier) or a membership change.
    ///
    /// The clerk retries the request after a temporary refusal. After a lost answer, it retries only if that is
    /// safe: if the request changes nothing, or belongs to a session that the caller manages itself.
    Other(Request),
    /// Like [`Write`](Self::Write), but a write that may have run is retried beyond the timeout, until its outcome is
    /// known. It ends as [`CallError::Undetermined`] only if the clerk is closed, or if the session expires or is full.
    WriteUntilKnown(Bytes),
}

impl Call {
    /// Returns the length of the call's command or query, in bytes.
    #[allow(clippy::len_without_is_empty)]
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.payload().len()
    }

    #[inline]
    pub(crate) fn payload(&self) -> &[u8] {
        match self {
            Self::Write(bytes) | Self::WriteUntilKnown(bytes) | Self::Read(bytes) => bytes,
            Self::Other(request) => request.payload(),
        }
    }

    /// Returns whether the call has a command for the state machine.
    #[inline]
    pub(crate) const fn is_command(&self) -> bool {
        match self {
            Self::Write(_) | Self::WriteUntilKnown(_) => true,
            Self::Read(_) => false,
            Self::Other(request) => matches!(request.bare(), Request::Write(_) | Request::Once { .. }),
        }
    }

    /// Returns whether the call is a linearizable read or a barrier.
    #[inline]
    pub(crate) const fn is_read(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Other(Request::Read(_) | Request::Barrier))
    }

    /// Returns whether the call can change the cluster's state. If the answer to such a call is lost, its
    /// outcome is unknown.
    pub(super) fn has_effect(&self) -> bool {
        match self {
            Self::Write(_) | Self::WriteUntilKnown(_) => true,
            Self::Read(_) => false,
            Self::Other(Request::Reconfigure(_) | Request::Transfer(_) | Request::Raise(_)) => true,
            Self::Other(request) => request.is_write(),
        }
    }

    /// Returns whether the call is idempotent, so that it is safe to send again after a lost answer.
    pub(super) fn is_repeatable(&self) -> bool {
        match self {
            Self::Write(_) | Self::WriteUntilKnown(_) | Self::Read(_) => true,
            Self::Other(request) => match request.bare() {
                Request::Once { .. } | Request::CloseSession { .. } => true,
                Request::OpenSession { nonce } => !nonce.is_empty(),
                _ => !self.has_effect(),
            },
        }
    }
}

/// How stale the state of a local read may be. The read waits until this node's state is fresh enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Freshness {
    /// Any state, even the empty state of a node that has just been added. This needs no other node.
    Any,
    /// A state with every write that was acknowledged at least this long before the call. A node that is cut off
    /// answers for this long, less at most a second.
    MaxAge(Duration),
    /// A state that has applied the log at least up to this index. A command can return its
    /// [index](crate::replica::Context::index) in its reply.
    MinIndex(LogIndex),
}

/// The reason why a call failed. [`may_have_run`](Self::may_have_run) tells whether it is safe to make the call
/// again, and [`is_retryable`](Self::is_retryable) whether that is also worth it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallError {
    /// The call did not run, because a node refused it for the given reason. If the reason is temporary, such
    /// as a missing leader, it has lasted for the whole call timeout. But [`Refused::Busy`] usually comes at
    /// once, when more calls wait than the cluster can run in time.
    Refused(Refused),
    /// The call did not run: no node answered within the timeout, or until too little of it was left for a write.
    TimedOut,
    /// The call did not run: its command or query cannot be serialized and deserialized again. Holds serde's
    /// error message.
    Encoding(String),
    /// The call did not run: some member may be running a build that does not support this command. See
    /// [`Model::level`](crate::Model::level).
    NotUpgraded {
        /// The feature level that the command requires.
        needed: u64,
        /// The feature level to which the cluster has been upgraded.
        cluster: u64,
    },
    /// The upgrade of a database is in the log, but not all members have reported that they have applied it. The call can
    /// be repeated. Holds those members.
    UpgradeUnfinished(String),
    /// The call did not run: a migration of this node's build is still running, or has failed for the given reason.
    NotMigrated(String),
    /// The call failed with a session error. A write in the clerk's own session gets this error in two cases
    /// only: all sessions are in use, or the write has run and its stored reply was dropped for lack of memory.
    /// A [keyed](crate::typed::calls::Keyed) call gets the errors of keys.
    Session(SessionError),
    /// The outcome is unknown: the call may have run or may still run, but at most once. Either all answers
    /// were lost until the timeout, or the node has stopped. A later linearizable read through the same clerk
    /// or node waits until a write has run or can no longer run, and so tells its final outcome.
    Undetermined,
    /// The call has run, but its reply cannot be deserialized into the type that this build expects. Holds
    /// serde's error message.
    UnreadableReply(String),
    /// The command or the query has panicked, and has changed nothing. The cluster goes on. Holds the panic's message,
    /// except at a remote client.
    Panicked(String),
    /// The snapshot that was asked for has failed. The node keeps its log, and goes on. Holds the reason.
    NotSaved(String),
    /// No cluster was founded. The text says why, and what to do.
    NotFounded(String),
    /// The write did not run: the leader or too many voters run a build that cannot read its command. Holds the nodes, and
    /// the field or the variant.
    UnreadableCommand(String),
    /// Not all nodes have taken the leader's state. The call can be repeated. Holds what was done, and the reason.
    NotAligned(String),
    /// The command that an operator wanted to skip was not skipped. Holds the reason.
    NotSkipped(String),
    /// A remote client's call did not run: the node's [`Access`](crate::remote::Access) does not know the token, or does not
    /// allow the call. Holds the reason.
    Denied(String),
    /// A remote client's call did not run: no address has given it a connection. Holds each address with its last failure.
    Unreachable(String),
    /// A remote client's call did not run: the nodes that answer belong to a cluster with another name, or to another
    /// cluster than before. Holds an address and the reason.
    OtherCluster(String),
    /// The query that a `Follower` follows has returned this error in place of a page.
    QueryFailed(String),
    /// The call did not run: the hosts have no [group](crate::groups) with that name and kind. Holds the reason.
    NoGroup(String),
    /// The hosts have refused to create or to change a group, and nothing has changed. Holds the reason.
    NotChanged(String),
    /// The hosts have recorded a change of their groups, and go on with it. Repeat the call to wait for its end. Holds what is
    /// missing.
    Unfinished(String),
}

impl CallError {
    /// Returns whether the call may have changed the state. If `false`, the call can be made again without the
    /// risk of running twice.
    pub const fn may_have_run(&self) -> bool {
        match self {
            Self::Refused(_)
            | Self::TimedOut
            | Self::Encoding(_)
            | Self::NotUpgraded { .. }
            | Self::NotSaved(_)
            | Self::NotMigrated(_)
            | Self::NotFounded(_)
            | Self::UnreadableCommand(_)
            | Self::NotAligned(_)
            | Self::NotSkipped(_)
            | Self::Denied(_)
            | Self::Unreachable(_)
            | Self::OtherCluster(_)
            | Self::QueryFailed(_)
            | Self::NoGroup(_)
            | Self::NotChanged(_)
            | Self::Panicked(_) => false,
            Self::Session(
                SessionError::TooMany
                | SessionError::BeyondWindow
                | SessionError::RepliesFull
                | SessionError::KeyReused
                | SessionError::KeysFull,
            ) => false,
            Self::Session(SessionError::Expired | SessionError::Stale | SessionError::ReplyDropped) => true,
            Self::Undetermined
            | Self::UnreadableReply(_)
            | Self::UpgradeUnfinished(_)
            | Self::Unfinished(_) => true,
        }
    }

    /// Returns whether the same call may succeed later or at another node, and can be repeated without running twice.
    /// An HTTP service answers such an error with 503. Pause before you call again, because the call has usually been
    /// retried for its whole timeout.
    ///
    /// The result is `false` for an [unknown outcome](Self::Undetermined). Such a call is safe to repeat only under an
    /// [idempotency key](crate::typed::calls::Keyed).
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Refused(why) => !matches!(why, Refused::TooLarge | Refused::Change(_) | Refused::Raise(_)),
            Self::Session(why) => {
                matches!(why, SessionError::TooMany | SessionError::RepliesFull | SessionError::KeysFull)
            }
            Self::TimedOut
            | Self::NotUpgraded { .. }
            | Self::UpgradeUnfinished(_)
            | Self::Unfinished(_)
            | Self::NotMigrated(_)
            | Self::NotSaved(_)
            | Self::NotAligned(_)
            | Self::NotSkipped(_)
            | Self::UnreadableCommand(_)
            | Self::Unreachable(_) => true,
            Self::Encoding(_)
            | Self::Undetermined
            | Self::UnreadableReply(_)
            | Self::Panicked(_)
            | Self::NotFounded(_)
            | Self::Denied(_)
            | Self::OtherCluster(_)
            | Self::NoGroup(_)
            | Self::NotChanged(_)
            | Self::QueryFailed(_) => false,
        }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(Refused::NotLeader(leader)) => {
                write!(f, "not done: only the leader takes this request; send it to node {leader}")
            }
            Self::Refused(Refused::Busy) => {
                f.write_str("not done: too many requests are in progress; call again after a pause")
            }
            Self::Panicked(message) => write!(f, "not done: the call has panicked: {message}"),
            Self::NotMigrated(why) => write!(f, "not done, because this node's database is not migrated: {why}"),
            Self::QueryFailed(why) => write!(f, "the query has returned an error: {why}"),
            Self::NotFounded(why) => write!(f, "no cluster was founded: {why}"),
            Self::NotSaved(why) => write!(f, "not done, and the log is kept: the node {why}"),
            Self::UnreadableCommand(why) => write!(
                f,
                "not done: {why}; call again when all nodes run a build that knows this call"
            ),
            Self::UpgradeUnfinished(members) => write!(
                f,
                "the upgrade is in the log, but it is not known to be applied at {members}; keep this build on all \
                 nodes, let them run and catch up, then repeat the upgrade"
            ),
            Self::NotAligned(why) => write!(f, "{why}, then align the states again"),
            Self::Denied(why) | Self::OtherCluster(why) | Self::NotSkipped(why) | Self::NoGroup(why) | Self::NotChanged(why) => {
                write!(f, "not done: {why}")
            }
            Self::Unfinished(why) => write!(f, "begun, but not finished: {why}; the hosts go on, so repeat the call to wait"),
            Self::Unreachable(why) => write!(f, "not done: no node can be reached: {why}"),
            Self::Refused(why) => write!(f, "not done: {why}"),
            Self::TimedOut => {
                f.write_str("not done: no answer came in time; are more than half of the voters up, and is the call quick enough?")
            }
            Self::Encoding(why) => write!(f, "not done: the value does not survive serialization: {why}"),
            Self::NotUpgraded { needed, cluster } => write!(
                f,
                "not done: the command needs level {needed}, and the cluster is at level {cluster}; start the new \
                 build on all members, then upgrade the cluster"
            ),
            Self::Session(why) => f.write_str(match why {
                SessionError::TooMany => {
"not done: all sessions are in use; call again in a minute, let clients close theirs before they \
                     exit, or raise max_sessions"
}
                SessionError::BeyondWindow => "not done: the number is too far above the acknowledged ones",
                SessionError::RepliesFull => "not done: the session keeps too many replies; acknowledge some",
                SessionError::Expired => {
                    "the session is closed or has expired, so it is unknown whether an earlier attempt has run; \
                     read the state to find out, and open a new session"
                }
                SessionError::KeyReused => {
                    "not done: this key has been used for another command; if this call repeats that request, it has run \
                     already, and Keyed::matching lets later repetitions get their reply; only another request needs a new key"
                }
                SessionError::KeysFull => {
                    "not done: too many keys are kept; call again when some have expired, and raise max_key_bytes or keep \
                     keys for a shorter time"
                }
                SessionError::Stale => "the session has passed this number, and no longer has its reply",
                SessionError::ReplyDropped => {
                    "done, but the reply was dropped because all sessions together kept too much"
                }
            }),
            Self::Undetermined => f.write_str(
                "it is unknown whether the call was done; repeat it under its key if it has one, and otherwise only \
                 after a read through the same node or client has succeeded and shows that it was not",
            ),
            Self::UnreadableReply(why) => write!(f, "done, but the reply cannot be read: {why}"),
        }
    }
}

impl core::error::Error for CallError {}
