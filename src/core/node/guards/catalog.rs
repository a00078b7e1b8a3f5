//! Keeps a node from serving clients while its list of users may be outdated.
//!
//! Users and passwords live in the replicated *catalog*, and each node checks permissions against its own copy.
//! But a node can forward writes long before it has applied the log. After a restart, a partition or a join,
//! its copy may lack a password that has been set, and any client could then write through this node.
//!
//! To prevent that, each handshake names the log position of the newest *amendment* (a change to the catalog)
//! that the sender knows of. A node that learns of an amendment, from a peer or from its own log, refuses
//! requests until it has applied that entry.
//!
//! A follower can also lag while it stays connected. Suppose that it stands still while a user is deleted, and then
//! finds that user's write in a socket before it finds the amendment. So each node tells its peers when it has applied an
//! amendment, and a leader refuses the requests of a peer that has not told it of the newest one. The peer sends its
//! writes again once it has caught up. By then, the connections of users who have lost permissions have
//! [revoked](crate::redis::pubsub::Interest::Revoked) theirs.

use alloc::vec::Vec;

use crate::codec::letter::Content;
use crate::node::{Actions, Node};
use crate::raft::{LogId, LogIndex, NodeId};
use crate::replica::{StateMachine, last_amendment};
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
            // An empty founder that repairs itself or waits for a call may turn out to be a member, and then keeps running.
            None => self.founding().is_joining() || self.options.repairs_itself || !self.options.may_found,
        }
    }

    /// Records a catalog change at log position `id` that this node must apply before it serves clients. Only
    /// the newest known change is kept.
    pub(in crate::node) fn await_amendment(&mut self, id: Option<LogId>) {
        self.awaited_amendment = self.awaited_amendment.into_iter().chain(id).max_by_key(rank);
    }

    /// Makes a new leader wait for an amendment that its predecessor may have acknowledged.
    pub(in crate::node) fn await_unapplied_amendment(&mut self) {
        let Some(replica) = self.replica().filter(|_| !self.is_embedded) else { return };
        let unapplied = replica.raft().entries(replica.applied().index + 1, LogIndex::MAX);
        self.await_amendment(last_amendment(unapplied));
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

    /// Tells the peers of an amendment that an earlier step has applied. The clients' connections have seen it since.
    #[inline]
    pub(in crate::node) fn report_amendment(&mut self, out: &mut Actions<S>) {
        let Some(replica) = self.replica().filter(|_| !self.is_embedded) else { return };
        let applied = replica.catalog().changed();
        if core::mem::replace(&mut self.reported_amendment, applied) != applied {
            for (_, link) in Vec::from_iter(self.links.open().filter(|it| self.reports_amendments(it.0))) {
                self.send_letter(link, Content::Amended(applied), out);
            }
        }
    }

    fn reports_amendments(&self, peer: NodeId) -> bool {
        self.links.incarnation(peer).is_some_and(|it| it.announcement.can_do.reports_amendments())
    }

    /// Returns whether `peer` may have admitted its requests by outdated permissions. An embedded node has no users.
    #[inline]
    pub(in crate::node) fn has_old_catalog(&self, peer: NodeId) -> bool {
        let Some(replica) = self.replica().filter(|_| !self.is_embedded) else { return false };
        // A change that this node has awaited may never have been committed, and then no peer reports it.
        let newest =
            self.awaited_amendment.filter(|_| self.awaits_catalog()).unwrap_or(replica.catalog().changed());
        let theirs = self.links.incarnation(peer).and_then(|it| it.announcement.amendment);
        rank(&theirs.unwrap_or(LogId::ZERO)) < rank(&newest) && self.reports_amendments(peer)
    }

    /// Returns the log position of the newest catalog change that this node knows of in its own cluster,
    /// whether it has applied that change or not.
    pub(in crate::node) fn newest_amendment(&self) -> Option<LogId> {
        let applied = Some(self.replica()?.catalog().changed()).filter(|id| id.index > 0);
        applied.into_iter().chain(self.awaited_amendment).max_by_key(rank)
    }
}
