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

/// Splits `host:port`. An IPv6 host is returned without brackets.
pub(crate) fn split_address(address: &str) -> (&str, i64) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    // Earlier builds stored any text as an address.
    (host.split(is_separator).next().unwrap_or(host), port.parse::<u16>().map_or(0, i64::from))
}

/// Whether a character ends a field in the lines of CLUSTER NODES and INFO.
pub(crate) fn is_separator(c: char) -> bool {
    c.is_whitespace() || c.is_control() || matches!(c, ',' | '@')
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_split_at_their_last_colon() {
        assert_eq!(split_address("127.0.0.1:7101"), ("127.0.0.1", 7101));
        assert_eq!(split_address("[::1]:7101"), ("::1", 7101));
        assert_eq!(split_address("host"), ("host", 0));
        assert_eq!(split_address("host\nforged line:1"), ("host", 1));
        assert_eq!(split_address("host:99999"), ("host", 0));
    }
}
