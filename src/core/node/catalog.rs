//! Keeps a node from serving clients with an outdated list of users.
//!
//! A node forwards writes long before it has applied the log. After a restart, a partition or a
//! join, its catalog may lack a password that was set, and any client could write through it. So
//! each handshake names the newest amendment that its sender knows of. A node can learn of an
//! amendment from a peer or from its own log. It refuses requests until it has applied it.

use super::Node;
use crate::raft::LogId;
use crate::replica::StateMachine;
use crate::storage::ClusterId;

/// Orders entries as a log applies them. An entry that never commits ranks below those of the next
/// term.
fn rank(id: &LogId) -> (u64, u64) {
    (id.term, id.index)
}

impl<S: StateMachine> Node<S> {
    /// Whether this node knows that its [`Catalog`](crate::replica::Catalog) may be outdated. It refuses
    /// requests meanwhile.
    #[inline]
    pub fn awaits_catalog(&self) -> bool {
        self.awaited_amendment.is_some_and(|awaited| {
            self.replica().is_none_or(|replica| rank(&replica.applied()) < rank(&awaited))
        })
    }

    /// Whether this node waits to be added, or was added and has applied nothing. The cluster may
    /// have users that it does not know.
    #[inline]
    #[doc(hidden)]
    pub fn lacks_catalog(&self) -> bool {
        self.founding.is_joining() && self.replica().is_none_or(|replica| replica.applied().index == 0)
    }

    pub(super) fn await_amendment(&mut self, id: Option<LogId>) {
        self.awaited_amendment = self.awaited_amendment.into_iter().chain(id).max_by_key(rank);
    }

    /// This node has become a member of `cluster`. Forgets the log positions of other clusters,
    /// which it may have heard of while it was empty.
    pub(super) fn await_amendments_of(&mut self, cluster: ClusterId) {
        planted!("amendment-of-another-cluster-is-awaited" => return);
        let members = self.links.peers().filter(|peer| self.founding.cluster_of(*peer) == Some(cluster));
        let named = members.filter_map(|peer| self.links.incarnation(peer)?.announcement.amendment);
        self.awaited_amendment = named.max_by_key(rank);
    }

    /// The newest amendment of its own cluster that this node knows of, applied or not.
    pub(super) fn newest_amendment(&self) -> Option<LogId> {
        let applied = Some(self.replica()?.catalog().changed()).filter(|id| id.index > 0);
        applied.into_iter().chain(self.awaited_amendment).max_by_key(rank)
    }
}
