//! What a caller asks of a clerk, and how that can fail.

use alloc::string::String;
use core::fmt;

use bytes::Bytes;

use crate::replica::{Refused, Request, SessionError};

/// What a caller wants done.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Call {
    /// A command. It runs exactly once, within the clerk's session.
    Write(Bytes),
    /// A linearizable query: it sees every write that was acknowledged before the call began.
    Read(Bytes),
    /// Any other request, such as a [barrier](Request::Barrier) or a change of the membership.
    ///
    /// The clerk sends it again after a refusal that may pass. After a lost answer it does so only if that is
    /// safe: for requests that change nothing, and for those of a session that the caller keeps.
    Other(Request),
}

impl Call {
    /// The bytes of its command or query.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Write(bytes) | Self::Read(bytes) => bytes.len(),
            Self::Other(request) => request.payload().len(),
        }
    }

    /// Whether it can change anything, so that a lost answer leaves a doubt.
    pub(super) fn has_effect(&self) -> bool {
        match self {
            Self::Write(_) => true,
            Self::Read(_) => false,
            Self::Other(Request::Reconfigure(_) | Request::Transfer(_) | Request::Raise(_)) => true,
            Self::Other(request) => request.is_write(),
        }
    }

    /// Whether running it twice is the same as running it once.
    pub(super) fn is_repeatable(&self) -> bool {
        match self {
            Self::Write(_) | Self::Other(Request::Once { .. } | Request::CloseSession { .. }) => true,
            Self::Other(Request::OpenSession { nonce }) => !nonce.is_empty(),
            Self::Read(_) | Self::Other(_) => !self.has_effect(),
        }
    }
}

/// Why a call has no reply. [`may_have_run`](Self::may_have_run) says whether it is safe to call again.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallError {
    /// Not done, for this reason. A reason that may pass, such as a missing leader, has lasted for the whole
    /// timeout.
    Refused(Refused),
    /// Not done: no node has answered within the timeout.
    TimedOut,
    /// Not done: the command or query cannot be serialized and read back. The text is serde's.
    Encoding(String),
    /// Not done: some member may run a build that lacks this command. See [`Model::level`](crate::Model::level).
    NotUpgraded {
        /// The level of the command.
        needed: u64,
        /// The level to which the cluster was raised.
        cluster: u64,
    },
    /// The rules of sessions have refused the call. A write within the clerk's own session gets this only if all
    /// sessions are in use, or if it has run and its reply was dropped for lack of memory.
    Session(SessionError),
    /// The call may have run or may still run, but at most once. Its answers were lost for the whole timeout,
    /// or the node has ended. Read the state to find out.
    Undetermined,
    /// Done, but the reply does not have the type that this build expects. The text is serde's.
    UnreadableReply(String),
}

impl CallError {
    /// Whether the call may have changed the state. If not, calling again cannot run it twice.
    pub const fn may_have_run(&self) -> bool {
        match self {
            Self::Refused(_) | Self::TimedOut | Self::Encoding(_) | Self::NotUpgraded { .. } => false,
            Self::Session(SessionError::TooMany | SessionError::BeyondWindow | SessionError::RepliesFull) => {
                false
            }
            Self::Session(SessionError::Expired | SessionError::Stale | SessionError::ReplyDropped) => true,
            Self::Undetermined | Self::UnreadableReply(_) => true,
        }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(Refused::NotLeader(leader)) => {
                write!(f, "not done: only the leader takes this request; send it to node {leader}")
            }
            Self::Refused(why) => write!(f, "not done: {why}"),
            Self::TimedOut => {
                f.write_str("not done: no answer came in time; are more than half of the members up?")
            }
            Self::Encoding(why) => write!(f, "not done: the value does not survive serialization: {why}"),
            Self::NotUpgraded { needed, cluster } => write!(
                f,
                "not done: the command needs level {needed}, and the cluster is at level {cluster}; start the new \
                 build on all members, then upgrade the cluster"
            ),
            Self::Session(why) => f.write_str(match why {
                SessionError::TooMany => "not done: all sessions are in use; close some, or raise max_sessions",
                SessionError::BeyondWindow => "not done: the number is too far above the acknowledged ones",
                SessionError::RepliesFull => "not done: the session keeps too many replies; acknowledge some",
                SessionError::Expired => {
                    "the session is closed or has expired, so it is unknown whether an earlier attempt has run; \
                     read the state to find out, and open a new session"
                }
                SessionError::Stale => "the session has passed this number, and no longer has its reply",
                SessionError::ReplyDropped => {
                    "done, but the reply was dropped because all sessions together kept too much"
                }
            }),
            Self::Undetermined => f.write_str(
                "it is unknown whether the call was done; read the state before you repeat it, or it may run twice",
            ),
            Self::UnreadableReply(why) => write!(f, "done, but the reply cannot be read: {why}"),
        }
    }
}

impl core::error::Error for CallError {}
