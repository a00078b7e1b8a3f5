//! Tracks the formation of a new cluster. This is part of the node's side (`standing.rs`).
//!
//! Raft is only safe if a voter never forgets its vote, so a member is identified by its node id together with
//! its disk id. Before any node votes, the founders (the initial members) therefore learn each other's disk ids
//! from their handshakes. Each founder derives the same cluster id and first configuration from those ids, and
//! stores them. A founder campaigns only when it knows that all founders have done so.
//!
//! One founder must be asked to found. It stores the first configuration, and then names the new cluster to the others.
//! That id is a hash of their own disk ids, so it proves to each of them that this very founding was asked for. The
//! request therefore needs no message of its own, and survives a crash.
//!
//! No founder is special. Because each waits for all the others, a node that has lost its disk cannot help to
//! found a second cluster while another founder has its data. `standing.rs` protects a cluster that has
//! members beyond its founders.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use xxhash_rust::xxh3::xxh3_128;

use super::settings::{Settings, push_founder};
use crate::node::Addresses;
use crate::raft::{Configuration, DiskId, MAX_MEMBERS, Member, NodeId};
use crate::storage::ClusterId;

/// The maximum number of nodes whose disk id and cluster id an empty node remembers.
const MAX_KNOWN_NODES: usize = MAX_MEMBERS;

/// The answer of [`Node::found`](crate::node::Node::found).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Founded {
    /// The node belongs to a cluster, which may be older than the call.
    Yes,
    /// The founding has begun, and ends by itself once all founders run.
    Begun,
    /// Nothing was done, and nothing happens without another call. The text says what the founding needs.
    NotYet(String),
    /// Nothing was done, and this node founds no cluster, for the given reason.
    Refused(String),
}

/// What this node knows about the founders (the initial members): their addresses, their disk ids, and which
/// cluster each disk already belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::node) struct Founding {
    /// Whether this node joins an existing cluster instead of founding it. A joining node waits until any
    /// member of the cluster adds it.
    is_joining: bool,
    founders: BTreeMap<NodeId, Addresses>,
    hash: u128,
    disks: BTreeMap<NodeId, DiskId>,
    formed: BTreeMap<NodeId, ClusterId>,
    /// Whether all founders are known to have stored the first configuration. Only then may the Raft core
    /// campaign.
    pub(in crate::node) is_complete: bool,
}

impl Founding {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            is_joining: !settings.founders.contains_key(&settings.id),
            founders: settings.founders.clone(),
            hash: settings.hash(),
            disks: BTreeMap::new(),
            formed: BTreeMap::new(),
            is_complete: false,
        }
    }

    /// Returns a hash of the founders' ids and addresses. Handshakes compare it, because nodes that were
    /// started with different founder lists must not form a cluster together.
    pub(in crate::node) fn hash(&self) -> u128 {
        self.hash
    }

    /// Returns whether this node is not a founder, and so has to be added to an existing cluster.
    pub(in crate::node) fn is_joining(&self) -> bool {
        self.is_joining
    }

    /// Turns this node from a founder into a joining node. Its hash changes, so that the other founders do not
    /// found a cluster with its disk.
    pub(super) fn wait_to_be_added(&mut self) {
        if !core::mem::replace(&mut self.is_joining, true) {
            self.hash = !self.hash;
        }
    }

    /// Records the disk id of `node`, and the cluster that the disk belongs to, if any. Other nodes than the
    /// founders are recorded up to `MAX_KNOWN_NODES`, because any member may be the one that adds this node.
    pub(in crate::node) fn learn(&mut self, node: NodeId, disk: DiskId, cluster: Option<ClusterId>) {
        let is_known = self.founders.contains_key(&node) || self.disks.contains_key(&node);
        if !is_known && self.disks.len() >= MAX_KNOWN_NODES {
            return;
        }
        self.disks.insert(node, disk);
        match cluster {
            Some(cluster) => self.formed.insert(node, cluster),
            None => self.formed.remove(&node),
        };
    }

    /// Records that `node` has reported that its disk belongs to `cluster`. Ignored if the disk id of `node` is
    /// unknown.
    pub(in crate::node) fn formed(&mut self, node: NodeId, cluster: ClusterId) {
        if self.disks.contains_key(&node) {
            self.formed.insert(node, cluster);
        }
    }

    /// Returns the cluster that the disk of `node` is known to belong to.
    pub(in crate::node) fn cluster_of(&self, node: NodeId) -> Option<ClusterId> {
        self.formed.get(&node).copied()
    }

    /// Returns the cluster id and the first configuration, or `None` until the disk id of every founder is
    /// known.
    ///
    /// The cluster id is a hash of all founders' ids, addresses and disk ids, so every founder computes the
    /// same value. The result is also `None` if a founder already belongs to a cluster with a different id.
    /// This check keeps a founder with a wiped disk from founding a second cluster.
    pub(in crate::node) fn first_configuration(&self) -> Option<(ClusterId, Configuration)> {
        let mut input = Vec::from(*b"quorate");
        let mut members = BTreeMap::new();
        for (id, addresses) in &self.founders {
            let Some(&disk) = self.disks.get(id) else {
                planted!("founders-do-not-wait-for-each-other" => continue);
                return None;
            };
            push_founder(&mut input, *id, addresses);
            input.extend_from_slice(&disk.0.to_le_bytes());
            let Addresses { peer: peer_address, client: client_address } = addresses.clone();
            members.insert(*id, Member { disk, peer_address, client_address });
        }
        let cluster = xxh3_128(&input);
        let alike = |formed: &ClusterId| *formed == cluster || planted!("founding-ignores-another-cluster");
        let agreed = self.founders.keys().filter_map(|id| self.formed.get(id)).all(alike);
        (agreed && !members.is_empty()).then(|| (cluster, Configuration::of_voters(members)))
    }

    /// Returns whether any founder has reported that its disk belongs to `cluster`.
    pub(super) fn has_begun(&self, cluster: ClusterId) -> bool {
        self.founders.keys().any(|id| self.formed.get(id) == Some(&cluster))
    }

    /// Returns whether every founder has reported that its disk belongs to `cluster`.
    pub(in crate::node) fn all_formed(&self, cluster: ClusterId) -> bool {
        let is_formed = |id: &NodeId| {
            self.formed.get(id) == Some(&cluster) || planted!("unformed-founder-counts-as-formed")
        };
        !self.founders.is_empty() && self.founders.keys().all(is_formed)
    }

    /// Returns the founders that have not connected yet.
    pub(in crate::node) fn missing(&self) -> Vec<NodeId> {
        self.founders.keys().filter(|id| !self.disks.contains_key(id)).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founders(n: u64) -> BTreeMap<NodeId, Addresses> {
        (1..=n)
            .map(|i| {
                let (peer, client) = (format!("h:{}", 7200 + i), format!("h:{}", 7100 + i));
                (NodeId(i), Addresses { peer, client })
            })
            .collect()
    }

    fn first_of(founders: &BTreeMap<NodeId, Addresses>) -> Founding {
        Founding::new(&Settings::of(NodeId(1), founders.clone()))
    }

    #[test]
    fn initial_members_derive_the_same_cluster_id_in_any_handshake_order() {
        let (mut a, mut b) = (first_of(&founders(3)), first_of(&founders(3)));
        for i in [1, 2, 3] {
            assert_eq!(a.first_configuration(), None);
            a.learn(NodeId(i), DiskId(u128::from(i) * 7), None);
            b.learn(NodeId(4 - i), DiskId(u128::from(4 - i) * 7), None);
        }
        assert!(a.first_configuration().is_some());
        assert_eq!(a.first_configuration(), b.first_configuration());
        assert_eq!(a.hash(), b.hash());
    }

    #[test]
    fn cluster_id_depends_on_the_disks_and_addresses_of_initial_members() {
        let charter = |n: &BTreeMap<NodeId, Addresses>, last: u128| {
            let mut f = first_of(n);
            (1..=3).for_each(|i| f.learn(NodeId(i), DiskId(if i == 3 { last } else { 1 }), None));
            f.first_configuration().map(|(cluster, _)| cluster)
        };
        let mut moved = founders(3);
        moved.get_mut(&NodeId(2)).expect("it is there").peer = "h:9".into();
        assert_ne!(charter(&founders(3), 5), charter(&founders(3), 6));
        assert_ne!(charter(&founders(3), 5), charter(&moved, 5));
        assert_ne!(first_of(&founders(3)).hash(), first_of(&moved).hash());
    }

    /// If one founder already belongs to a cluster that was formed with other disk ids, the founders must not
    /// form a second cluster (trap 25).
    #[test]
    fn trap_25_bootstrap_stops_if_a_node_belongs_to_another_cluster() {
        let mut f = first_of(&founders(3));
        f.learn(NodeId(1), DiskId(1), Some(99));
        f.learn(NodeId(2), DiskId(2), None);
        f.learn(NodeId(3), DiskId(3), None);
        assert_eq!(f.first_configuration(), None);
    }

    #[test]
    fn bootstrap_completes_only_when_all_nodes_report_the_same_cluster() {
        let mut f = first_of(&founders(2));
        f.learn(NodeId(1), DiskId(1), None);
        f.learn(NodeId(2), DiskId(2), None);
        let (cluster, _) = f.first_configuration().expect("all are known");
        f.learn(NodeId(1), DiskId(1), Some(cluster));
        assert!(!f.all_formed(cluster));
        f.learn(NodeId(2), DiskId(2), Some(cluster));
        assert!(f.all_formed(cluster));
        assert_eq!(f.missing(), []);
    }

    #[test]
    fn trap_25_tests_detect_planted_bugs_in_cluster_bootstrap() {
        let founds: fn() = trap_25_bootstrap_stops_if_a_node_belongs_to_another_cluster;
        let campaigns: fn() =
            crate::node::tests::formation::trap_25_first_election_waits_until_all_nodes_persist_their_identity;
        for (guard, test) in
            [("founding-ignores-another-cluster", founds), ("unformed-founder-counts-as-formed", campaigns)]
        {
            crate::planted::assert_fails(guard, test);
        }
    }
}
