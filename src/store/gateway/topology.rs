//! Helpers that read the leader, its client address and the number of replicas from a node's status, for
//! replies to clients.

use alloc::string::String;

use crate::node::Status;
use crate::raft::{NodeId, Role};

/// Gives access to a node's status. This can be the status itself, or a
/// [`LazyCell`](core::cell::LazyCell) that computes it on demand, because few commands need it.
pub type Look<'a> = dyn core::ops::Deref<Target = Status> + 'a;

/// Returns whether this node is the leader.
pub(super) fn leads(node: &Status) -> bool {
    node.raft.as_ref().is_some_and(|raft| raft.role == Role::Leader)
}

/// Returns the id of the leader, if a leader is known.
pub(super) fn leader(node: &Status) -> Option<NodeId> {
    node.raft.as_ref().and_then(|raft| raft.leader)
}

/// Returns the leader's client address, or `None` if this node is the leader or knows no leader.
pub(super) fn leader_address(node: &Status) -> Option<String> {
    let leader = leader(node).filter(|leader| *leader != node.id)?;
    node.members.get(&leader).map(|member| member.client.clone())
}

/// Returns the reply to WAIT: the number of members, besides the leader, that have stored all acknowledged
/// writes.
///
/// The result is at least a majority minus one, because a write is acknowledged only after it commits. On the
/// leader it can be higher, since the leader knows which other members have caught up since.
pub(super) fn durable_replicas(node: &Status) -> u64 {
    let majority = node.members.len() / 2;
    let count = match &node.raft {
        Some(raft) if leads(node) => {
            node.matched.iter().filter(|&(&id, &at)| id != node.id && at >= raft.commit).count()
        }
        _ => 0,
    };
    count.max(majority) as u64
}
