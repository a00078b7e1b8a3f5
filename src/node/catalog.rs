//! Keeps a node from serving by outdated users.
//!
//! A node forwards writes long before it has applied the log. After a restart, a partition or a join, its
//! catalog may lack a password that was set, and anybody could write through it. So each handshake names
//! the newest amendment that its sender knows of. A node that learns of one that it has not applied, from a
//! peer or from its own log, refuses requests until it has.

use super::Node;
use crate::raft::LogId;
use crate::replica::StateMachine;
use crate::storage::ClusterId;

/// Orders entries as a log applies them. One that never commits is passed by the next term.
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
    pub(crate) fn lacks_catalog(&self) -> bool {
        self.founding.joins() && self.replica().is_none_or(|replica| replica.applied().index == 0)
    }

    pub(super) fn await_amendment(&mut self, id: Option<LogId>) {
        self.awaited_amendment = self.awaited_amendment.into_iter().chain(id).max_by_key(rank);
    }

    /// This node has become a member of `cluster`. Positions in the log of another cluster, which it
    /// may have met while it was empty, mean nothing here.
    pub(super) fn await_amendments_of(&mut self, cluster: ClusterId) {
        planted!("amendment-of-another-cluster-is-awaited" => return);
        let members = self.links.peers().filter(|peer| self.founding.cluster_of(*peer) == Some(cluster));
        let named = members.filter_map(|peer| self.links.speaker(peer)?.said.amendment);
        self.awaited_amendment = named.max_by_key(rank);
    }

    /// The newest amendment of its own cluster that this node knows of, applied or not.
    pub(super) fn newest_amendment(&self) -> Option<LogId> {
        let applied = Some(self.replica()?.catalog().changed()).filter(|id| id.index > 0);
        applied.into_iter().chain(self.awaited_amendment).max_by_key(rank)
    }
}
