//! The rules that keep a new session from being taken for another.
//!
//! **A member always gets a new session.** A client's nonce finds its session again, which makes a retry harmless. But a
//! node that starts twice with the same random number would find the session of its earlier start, and its writes would
//! get that start's replies. So the nonce of an embedded node names only its owner, and is never looked up. From cluster
//! version 10 on, the new session also closes the member's earlier one. Members have a reserve above `max_sessions`.
//!
//! **Each leader gives out other ids.** A client can bring its session id to another history: a cluster that was restored
//! or founded again at the same addresses, or a sole node whose directory was rolled back. If ids were plain indexes, it
//! would share a session with a client of that history, and get its replies. So each process draws a random *base*, which
//! it adds to the index while it leads. The entry carries that base.

use alloc::vec::Vec;

use super::{Limits, Sessions};
use crate::raft::NodeId;
use crate::replica::envelope::Envelope;
use crate::replica::{Replica, SESSION_ID_BITS, SessionId, StateMachine};

const MEMBER: &[u8] = b"\xffmember\xff";

/// The number of sessions above `max_sessions` that only members may open.
const RESERVE: u64 = 1024;

/// Returns the base for the process with the random number `process`. The base takes less than half of the ids, and
/// leaves the rest to the index.
pub(crate) const fn session_base(process: u64) -> SessionId {
    const LEAST: SessionId = 1 << (SESSION_ID_BITS - 2);
    LEAST + process % LEAST
}

/// Returns the bytes with which the nonces of the member `node` begin.
pub(crate) fn member_nonce(node: NodeId) -> Vec<u8> {
    [MEMBER, &node.0.to_le_bytes()].concat()
}

/// Returns the part of `nonce` that names a member, or `None` for a client's nonce.
pub(super) fn member_in(nonce: &[u8]) -> Option<&[u8]> {
    nonce.get(..MEMBER.len() + 8).filter(|it| it.starts_with(MEMBER))
}

impl Sessions {
    /// Closes the earlier sessions of the member that opens a session with `nonce`.
    pub(in crate::replica) fn close_predecessors(&mut self, nonce: &[u8]) {
        planted!("new-start-adopts-a-session" => return);
        while let Some(member) = member_in(nonce)
            && let Some((earlier, id)) = self.by_nonce.seek(|it| **it < *member)
            && earlier.starts_with(member)
        {
            self.remove(*id);
        }
    }
}

impl<S: StateMachine> Replica<S> {
    /// Returns the entry with which this leader opens a session for `nonce`.
    #[cold]
    pub(in crate::replica) fn opening<'a>(&self, nonce: &'a [u8]) -> Envelope<'a> {
        let (config, is_member) = (&self.config, member_in(nonce).is_some());
        let is_raised = self.machine.version.has_unique_sessions();
        Envelope::OpenSession {
            max_sessions: (config.max_sessions as u64).saturating_add(if is_member { RESERVE } else { 0 }),
            limits: Limits {
                window: config.session_window,
                reply_bytes: config.session_reply_bytes as u64,
                ttl_ms: config.session_ttl_ms,
            },
            base: if is_raised { self.session_base } else { 0 },
            // In every cluster version, an empty nonce opens a new session.
            nonce: if is_member && !is_raised { &[] } else { nonce },
        }
    }
}
