//! The leader and the addresses of the cluster, as clients see them.

use alloc::string::String;

use crate::node::Status;
use crate::raft::{NodeId, Role};

/// Gives access to a node's status. This can be the status itself, or a
/// [`LazyCell`](core::cell::LazyCell) that computes it on demand, because few commands need it.
pub type Look<'a> = dyn core::ops::Deref<Target = Status> + 'a;

/// Whether this node is the leader.
pub(super) fn leads(node: &Status) -> bool {
    node.raft.as_ref().is_some_and(|raft| raft.role == Role::Leader)
}

/// The leader, if one is known.
pub(super) fn leader(node: &Status) -> Option<NodeId> {
    node.raft.as_ref().and_then(|raft| raft.leader)
}

/// The client address of the leader, if it is another node.
pub(super) fn leader_address(node: &Status) -> Option<String> {
    let leader = leader(node).filter(|leader| *leader != node.id)?;
    node.members.get(&leader).map(|member| member.client.clone())
}

/// On how many other members the acknowledged writes are durable, for WAIT. That is at least a majority
/// without the leader. The leader also counts members that have acknowledged them since.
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
