//! Lets nodes join a test cluster, and leave it.

use alloc::vec::Vec;

use super::{Cluster, Input, addresses, disk};
use crate::clerk::{Call, CallError};
use crate::node::testing::Ticket;
use crate::node::{Addresses, Config};
use crate::raft::{Change, Member, MemberChange, NodeId};
use crate::replica::{Request, StateMachine};

/// Methods that change the members. A new node has an empty disk, and the settings of node 1.
impl<S: StateMachine> Cluster<S> {
    /// Starts another node with an empty disk. Pass the result to [`MemberChange::AddLearner`] to make it a member.
    pub fn join(&mut self, id: NodeId) -> Member {
        self.add_machine(self.config_for(id));
        let Addresses { peer, client } = addresses(id);
        Member { disk: disk(id), peer_address: peer, client_address: client }
    }

    /// Starts another node that joins by itself as a voter, but does not run the cluster. Its settings list the node
    /// itself and the given `peers`, which need not exist yet.
    ///
    /// ```
    /// use quorate_core::{node::testing::Cluster, raft::NodeId, replica::testing::Tape};
    ///
    /// let [old, new] = [1, 2].map(NodeId);
    /// let mut cluster = Cluster::<Tape>::of(1).like_drivers();
    /// cluster.join_through(new, [old]);
    /// cluster.run_until(|cluster| cluster.health(new).is_ready());
    ///
    /// cluster.leave(old)?;
    /// assert_eq!(cluster.leader(), Some(new));
    /// # Ok::<(), quorate_core::clerk::CallError>(())
    /// ```
    ///
    /// # Panics
    ///
    /// If there are no peers, or if the cluster has had a node with this id.
    pub fn join_through(&mut self, id: NodeId, peers: impl IntoIterator<Item = NodeId>) {
        let mut config = self.config_for(id);
        config.founders = peers.into_iter().chain([id]).map(|it| (it, addresses(it))).collect();
        assert!(config.founders.len() > 1, "node {id} needs a peer through which it can join");
        self.add_machine(config);
    }

    /// Lets a node [leave](crate::node::embedded::Embedded::leave), as a driver's `Handle::leave` does, and runs the
    /// cluster until that call has ended. A node that has left is down, and halts if it is started again.
    ///
    /// # Errors
    ///
    /// The node is down or crashes, is the last voter, or reaches no majority within ten simulated seconds.
    pub fn leave(&mut self, id: NodeId) -> Result<(), CallError> {
        let ticket = self.begin_leave(id);
        self.finish(ticket)
    }

    /// Begins a [`leave`](Self::leave), but does not run the cluster.
    pub fn begin_leave(&mut self, id: NodeId) -> Ticket<()> {
        self.machine_mut(id).may_leave = true;
        let removal = Request::Reconfigure(Change::one(MemberChange::Remove(id)));
        let tag = self.open_call(id, Call::Other(removal));
        self.begin_within(id, tag, Input::Leave(tag));
        Ticket::without_reply(tag)
    }

    /// Returns the ids of the nodes that have not left.
    pub(in crate::node::testing) fn remaining(&self) -> Vec<NodeId> {
        self.ids().filter(|id| !self.machine(*id).has_left).collect()
    }

    /// Finds out which calls of `leave` have taken effect, and ends those nodes. A node that has crashed meanwhile may
    /// not know of its removal. The cluster must have no faults, and no calls in progress.
    pub(in crate::node::testing) fn conclude_leaves(&mut self) {
        let leavers = Vec::from_iter(self.ids().filter(|id| self.machine(*id).may_leave));
        for id in leavers {
            self.run_until(|cluster| cluster.is_surely_member(id).is_some());
            if self.is_surely_member(id) == Some(true) {
                continue;
            }
            self.machine_mut(id).has_left = true;
            if self.is_up(id) {
                self.crash(id);
            }
            if self.callers.current == Some(id) {
                self.via(id);
            }
        }
    }

    /// Returns `None` until there is a leader without a change under way.
    fn is_surely_member(&self, id: NodeId) -> Option<bool> {
        let leader = self.node(self.leader()?);
        let is_newest = self.running().all(|node| node.role().term <= leader.role().term);
        (is_newest && leader.belonging.is_settled_leader(leader.scene()))
            .then(|| leader.network.roster().configuration.members.contains_key(&id))
    }

    fn config_for(&self, id: NodeId) -> Config {
        let mut config = self.machine(NodeId(1)).config.clone();
        config.raft.id = id;
        config.fresh_disk = disk(id);
        config
    }
}
