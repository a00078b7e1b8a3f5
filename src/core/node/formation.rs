//! The formation of a cluster. All founders learn each other's disks before anyone votes, and each
//! campaigns only when all have stored that. A pure data structure without side effects.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use xxhash_rust::xxh3::xxh3_128;

use super::Addresses;
use crate::raft::{Configuration, DiskId, MAX_MEMBERS, Member, NodeId};
use crate::storage::ClusterId;

/// The most nodes whose disk and cluster a joining node remembers.
const MAX_KNOWN_NODES: usize = MAX_MEMBERS;

/// What is known of the founders.
#[derive(Debug)]
pub(super) struct Founding {
    /// Whether this node is not a founder. It then waits to be added by any member of the cluster.
    is_joining: bool,
    founders: BTreeMap<NodeId, Addresses>,
    hash: u128,
    disks: BTreeMap<NodeId, DiskId>,
    formed: BTreeMap<NodeId, ClusterId>,
    /// Whether all founders are known to be formed, so that the core may campaign.
    pub(super) is_complete: bool,
}

impl Founding {
    pub(super) fn new(own: NodeId, founders: &BTreeMap<NodeId, Addresses>) -> Self {
        let is_joining = !founders.contains_key(&own);
        let mut input = Vec::new();
        for (id, addresses) in founders {
            push_founder(&mut input, *id, addresses);
        }
        let (disks, formed) = (BTreeMap::new(), BTreeMap::new());
        Self {
            is_joining,
            founders: founders.clone(),
            hash: xxh3_128(&input),
            disks,
            formed,
            is_complete: false,
        }
    }

    /// A hash of ids and addresses. Founders that were started with different lists must not found
    /// one cluster.
    pub(super) fn hash(&self) -> u128 {
        self.hash
    }

    /// Whether this node is not a founder, and has to be added.
    pub(super) fn is_joining(&self) -> bool {
        self.is_joining
    }

    /// The cluster was founded without this node.
    pub(super) fn wait_to_be_added(&mut self) {
        self.is_joining = true;
    }

    /// Records a founder's disk and the cluster that it belongs to. A joining node records those of
    /// all peers.
    pub(super) fn learn(&mut self, node: NodeId, disk: DiskId, cluster: Option<ClusterId>) {
        let is_known = self.founders.contains_key(&node) || self.disks.contains_key(&node);
        let has_room = self.is_joining && self.disks.len() < MAX_KNOWN_NODES;
        if !is_known && !has_room {
            return;
        }
        self.disks.insert(node, disk);
        match cluster {
            Some(cluster) => self.formed.insert(node, cluster),
            None => self.formed.remove(&node),
        };
    }

    /// A founder says that its disk is formed.
    pub(super) fn formed(&mut self, node: NodeId, cluster: ClusterId) {
        if self.disks.contains_key(&node) {
            self.formed.insert(node, cluster);
        }
    }

    /// The cluster that a founder's disk is known to belong to.
    pub(super) fn cluster_of(&self, node: NodeId) -> Option<ClusterId> {
        self.formed.get(&node).copied()
    }

    /// The cluster id and the first configuration, once every founder's disk is known. `None` also
    /// if a founder already belongs to a cluster with another id.
    pub(super) fn first_configuration(&self) -> Option<(ClusterId, Configuration)> {
        let mut input = Vec::from(*b"quorate");
        let mut members = BTreeMap::new();
        for (id, addresses) in &self.founders {
            let disk = *self.disks.get(id)?;
            push_founder(&mut input, *id, addresses);
            input.extend_from_slice(&disk.0.to_le_bytes());
            let Addresses { peer: peer_address, client: client_address } = addresses.clone();
            members.insert(*id, Member { disk, peer_address, client_address });
        }
        let cluster = xxh3_128(&input);
        let alike = |formed: &ClusterId| *formed == cluster || planted!("founding-ignores-another-cluster");
        let agreed = self.formed.values().all(alike);
        (agreed && !members.is_empty()).then(|| (cluster, Configuration::of_voters(members)))
    }

    /// Whether every founder has said that its disk is formed into `cluster`.
    pub(super) fn all_formed(&self, cluster: ClusterId) -> bool {
        let is_formed = |id: &NodeId| {
            self.formed.get(id) == Some(&cluster) || planted!("unformed-founder-counts-as-formed")
        };
        !self.founders.is_empty() && self.founders.keys().all(is_formed)
    }

    /// The founders that have not connected yet.
    pub(super) fn missing(&self) -> Vec<NodeId> {
        self.founders.keys().filter(|id| !self.disks.contains_key(id)).copied().collect()
    }
}

/// Appends one founder to the input of a hash. Length prefixes keep the addresses apart.
fn push_founder(input: &mut Vec<u8>, id: NodeId, addresses: &Addresses) {
    input.extend_from_slice(&id.0.to_le_bytes());
    for address in [&addresses.peer, &addresses.client] {
        input.extend_from_slice(&(address.len() as u64).to_le_bytes());
        input.extend_from_slice(address.as_bytes());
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

    #[test]
    fn every_founder_draws_the_same_charter_in_whatever_order_it_learns() {
        let (mut a, mut b) = (Founding::new(NodeId(1), &founders(3)), Founding::new(NodeId(1), &founders(3)));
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
    fn another_disk_or_address_is_another_cluster() {
        let charter = |n: &BTreeMap<NodeId, Addresses>, last: u128| {
            let mut f = Founding::new(NodeId(1), n);
            (1..=3).for_each(|i| f.learn(NodeId(i), DiskId(if i == 3 { last } else { 1 }), None));
            f.first_configuration().map(|(cluster, _)| cluster)
        };
        let mut moved = founders(3);
        moved.get_mut(&NodeId(2)).expect("it is there").peer = "h:9".into();
        assert_ne!(charter(&founders(3), 5), charter(&founders(3), 6));
        assert_ne!(charter(&founders(3), 5), charter(&moved, 5));
        assert_ne!(Founding::new(NodeId(1), &founders(3)).hash(), Founding::new(NodeId(1), &moved).hash());
    }

    /// trap 25: a founder that was formed with other disks stops a second founding.
    #[test]
    fn trap_25_a_disk_that_forgot_founds_nothing() {
        let mut f = Founding::new(NodeId(1), &founders(3));
        f.learn(NodeId(1), DiskId(1), Some(99));
        f.learn(NodeId(2), DiskId(2), None);
        f.learn(NodeId(3), DiskId(3), None);
        assert_eq!(f.first_configuration(), None);
    }

    #[test]
    fn complete_only_when_every_founder_is_formed_alike() {
        let mut f = Founding::new(NodeId(1), &founders(2));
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
    fn trap_25_tests_fail_without_their_guards() {
        let founds: fn() = trap_25_a_disk_that_forgot_founds_nothing;
        let campaigns: fn() = super::super::tests::trap_25_nobody_campaigns_before_every_founder_is_formed;
        for (guard, test) in
            [("founding-ignores-another-cluster", founds), ("unformed-founder-counts-as-formed", campaigns)]
        {
            crate::planted::assert_fails(guard, test);
        }
    }
}
