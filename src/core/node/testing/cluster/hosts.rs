//! Adds machines to a cluster and takes them away, for the membership changes of a scenario.

use super::{Cluster, addresses, disk};
use crate::node::Addresses;
use crate::raft::{DiskId, Member, NodeId};
use crate::replica::StateMachine;

impl<S: StateMachine> Cluster<S> {
    /// Like `join`, but the id may have been used before, and the founders may be gone.
    pub(in crate::node::testing) fn add_host(&mut self, id: NodeId) -> Member {
        let mut config = self.machines.values().next().expect("a cluster has a node").config.clone();
        config.founders = self.ids().map(|id| (id, addresses(id))).collect();
        (config.raft.id, config.fresh_disk) = (id, DiskId(disk(id).0 | u128::from(self.starts) << 64));
        let Addresses { peer, client } = addresses(id);
        let member = Member { disk: config.fresh_disk, peer_address: peer, client_address: client };
        self.add_machine(config);
        member
    }

    /// Destroys a machine with its disk. The other nodes still count it as a member.
    pub(in crate::node::testing) fn destroy_host(&mut self, id: NodeId) {
        self.crash(id);
        self.machines.remove(&id);
        self.callers.set_nodes(self.machines.keys().copied());
    }
}
