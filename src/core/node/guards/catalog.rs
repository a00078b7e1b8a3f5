//! Keeps a node from serving clients while its list of users may be outdated.
//!
//! Users and passwords live in the replicated *catalog*, and each node checks permissions against its own copy.
//! But a node can forward writes long before it has applied the log. After a restart, a partition or a join,
//! its copy may lack a password that has been set, and any client could then write through this node.
//!
//! To prevent that, each handshake names the log position of the newest *amendment* (a change to the catalog)
//! that the sender knows of. A node that learns of an amendment, from a peer or from its own log, refuses
//! requests until it has applied that entry.

use crate::node::Node;
use crate::raft::LogId;
use crate::replica::StateMachine;
use crate::storage::ClusterId;

/// Returns a sort key that orders log positions by term, then by index. An entry that never commits thus ranks
/// below the entries of the next term, so a node does not wait for it for ever.
fn rank(id: &LogId) -> (u64, u64) {
    (id.term, id.index)
}

impl<S: StateMachine> Node<S> {
    /// Returns whether this node knows of a change to the [`Catalog`](crate::replica::Catalog) (users and
    /// settings) that it has not applied yet. The node refuses requests until it has caught up.
    #[inline]
    pub fn awaits_catalog(&self) -> bool {
        self.awaited_amendment.is_some_and(|awaited| {
            self.replica().is_none_or(|replica| rank(&replica.applied()) < rank(&awaited))
        })
    }

    /// Returns whether this node is joining a cluster and has not applied any entry yet. The cluster may then
    /// have users and passwords that this node does not know.
    #[inline]
    #[doc(hidden)]
    pub fn lacks_catalog(&self) -> bool {
        match self.replica() {
            Some(replica) => self.founding().is_joining() && replica.applied().index == 0,
            // An empty founder that repairs itself may turn out to be an old member, and then keeps running.
            None => self.founding().is_joining() || self.options.repairs_itself,
        }
    }

    /// Records a catalog change at log position `id` that this node must apply before it serves clients. Only
    /// the newest known change is kept.
    pub(in crate::node) fn await_amendment(&mut self, id: Option<LogId>) {
        self.awaited_amendment = self.awaited_amendment.into_iter().chain(id).max_by_key(rank);
    }

    /// Recomputes the catalog change to wait for, after this node has become a member of `cluster`.
    ///
    /// While its directory was empty, the node may have heard log positions from peers of other clusters. Those
    /// positions mean nothing in this cluster's log, so only what the members of `cluster` announced is kept.
    pub(in crate::node) fn await_amendments_of(&mut self, cluster: ClusterId) {
        planted!("amendment-of-another-cluster-is-awaited" => return);
        let members = self.links.peers().filter(|peer| self.founding().cluster_of(*peer) == Some(cluster));
        let named = members.filter_map(|peer| self.links.incarnation(peer)?.announcement.amendment);
        self.awaited_amendment = named.max_by_key(rank);
    }

    /// Returns the log position of the newest catalog change that this node knows of in its own cluster,
    /// whether it has applied that change or not.
    pub(in crate::node) fn newest_amendment(&self) -> Option<LogId> {
        let applied = Some(self.replica()?.catalog().changed()).filter(|id| id.index > 0);
        applied.into_iter().chain(self.awaited_amendment).max_by_key(rank)
    }
}
