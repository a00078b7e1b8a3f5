//! Detects that nodes which should form one cluster belong to several clusters (a split brain).
//!
//! `recover` and `snapshot restore` create a new cluster. If a majority of the old nodes starts again, they
//! continue as the old cluster, and each of the two clusters sees itself as healthy. Only a command that
//! queries nodes of both can detect this, by comparing their cluster ids.

use std::collections::BTreeMap;

use super::printable;
use crate::tools::node_info::NodeInfo;

const ADVICE: &str = "\
If --connect mixes clusters that are meant to be separate, give the addresses of one. Otherwise each may
have writes that the other lacks, so delete nothing. Stop the nodes of the old cluster, and keep their
directories. 'quorate recover' or 'quorate snapshot restore' has printed the id of the new one.
The manual has the steps under \"Old nodes return\". For groups of a sharded cluster, give one address of
each to 'quorate shard repair --dry-run'.";

/// Returns whether two clusters are different groups of one sharded cluster, which is not a split brain.
///
/// Groups that still serve must also list each other. If a repair has made one group forget the other, both
/// serve the same slots.
fn are_partners(one: &NodeInfo, other: &NodeInfo) -> bool {
    let Some((first, second)) = one.number("shard_group").zip(other.number("shard_group")) else {
        return false;
    };
    let knows = |info: &NodeInfo, id| info.text(&format!("group{id}")).is_some();
    let is_same_table =
        one.text("shard_id").zip(other.text("shard_id")).is_none_or(|(one, other)| one == other);
    let has_left = one.is_outside_its_cluster() || other.is_outside_its_cluster();
    first != second && is_same_table && (has_left || (knows(one, second) && knows(other, first)))
}

/// Returns an error message that lists the nodes of each cluster, if `nodes` belong to more than one. Groups of
/// the same sharded cluster do not count as a split. Each item of `nodes` is an address and that node's INFO.
pub(super) fn describe_split<'a>(nodes: impl Iterator<Item = (&'a str, &'a NodeInfo)>) -> Option<String> {
    let mut clusters = BTreeMap::<u128, Vec<_>>::new();
    for (address, info) in nodes {
        // A node with an empty directory has no cluster yet.
        if let Some(cluster) = info.cluster() {
            clusters.entry(cluster).or_default().push((address, info));
        }
    }
    let infos: Vec<_> = clusters
        .values()
        .filter_map(|nodes| nodes.iter().map(|it| it.1).max_by_key(|it| it.leads()))
        .collect();
    if infos.iter().enumerate().all(|(at, one)| infos[..at].iter().all(|other| are_partners(one, other))) {
        return None;
    }
    let count = if clusters.len() == 2 { "two".into() } else { clusters.len().to_string() };
    let mut text = format!("these nodes belong to {count} clusters\n");
    for (cluster, nodes) in &mut clusters {
        nodes.sort_by_key(|(_, info)| info.number("node_id"));
        let name = |(address, info): &(&str, &NodeInfo)| {
            let role = if info.leads() { " (leader)" } else { "" };
            printable(&format!("node {} at {address}{role}", info.text("node_id").unwrap_or("?")))
        };
        let names: Vec<_> = nodes.iter().map(name).collect();
        text += &format!("  cluster {cluster:032x}: {}\n", names.join(", "));
    }
    Some(text + ADVICE)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls `describe_split` on fake nodes, each given as its node id, its cluster id and extra INFO lines.
    fn split(nodes: &[(u64, &str, &str)]) -> Option<String> {
        let parse = |&(id, cluster, more): &(u64, &str, &str)| {
            (format!("db{id}"), NodeInfo::parse(&format!("node_id:{id}\ncluster_id:{cluster}\n{more}")))
        };
        let nodes: Vec<_> = nodes.iter().map(parse).collect();
        describe_split(nodes.iter().map(|(address, info)| (address.as_str(), info)))
    }

    #[test]
    fn old_nodes_and_a_recovered_node_are_reported_as_two_clusters() {
        let text =
            split(&[(2, "a", ""), (1, "a", "raft_role:leader"), (3, "b", "raft_role:leader")]).unwrap();
        let expected = format!(
            "these nodes belong to two clusters\n  cluster {:032x}: node 1 at db1 (leader), node 2 at db2\n  \
             cluster {:032x}: node 3 at db3 (leader)\n",
            0xa, 0xb
        );
        assert!(text.starts_with(&expected), "{text}");
    }

    #[test]
    fn empty_nodes_and_other_shards_are_not_reported_as_a_second_cluster() {
        assert_eq!(split(&[(1, "a", ""), (2, "00", "")]), None);
        let first = (1, "a", "shard_group:0\ngroup0:\ngroup1:");
        assert_eq!(split(&[first, (1, "b", "shard_group:1\ngroup0:\ngroup1:")]), None);
        assert!(split(&[first, (1, "b", "shard_group:1\ngroup1:")]).is_some(), "it has given group 0 up");
        assert!(split(&[(1, "a", "shard_group:1"), (1, "b", "shard_group:1")]).is_some());
        assert!(split(&[(1, "a", "shard_group:1"), (1, "b", "")]).is_some());
    }
}
