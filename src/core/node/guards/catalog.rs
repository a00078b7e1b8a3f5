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

use crate::codec::letter::Content;
use crate::node::belonging::Founding;
use crate::node::context::{Context, Scene};
use crate::raft::{LogId, LogIndex, NodeId};
use crate::replica::{StateMachine, last_amendment};
use crate::storage::ClusterId;

/// Returns a sort key that orders log positions by term, then by index. An entry that never commits thus ranks
/// below the entries of the next term, so a node does not wait for it for ever.
fn rank(id: &LogId) -> (u64, u64) {
    (id.term, id.index)
}

/// The changes to the catalog that a node has heard of, and has told its peers of.
#[derive(Debug)]
pub(in crate::node) struct Amendments {
    /// The log position of the newest change that this node has heard of, from its recovered log or from a peer. The node
    /// refuses requests until it has applied that entry.
    awaited: Option<LogId>,
    /// The newest change of which this node has told its peers that it is applied.
    reported: LogId,
}

impl Amendments {
    pub(in crate::node) const fn new() -> Self {
        Self { awaited: None, reported: LogId::ZERO }
    }

    /// Takes note of the newest change that the handshake of a peer has named.
    pub(in crate::node) fn peer_connected(&mut self, id: Option<LogId>) {
        self.await_amendment(id);
        // This node may have applied a change since its own greeting.
        self.reported = LogId::ZERO;
    }

    /// Returns whether this node knows of a change to the [`Catalog`](crate::replica::Catalog) (users and
    /// settings) that it has not applied yet. The node refuses requests until it has caught up.
    #[inline]
    pub(in crate::node) fn awaits_catalog<S: StateMachine>(&self, scene: Scene<'_, S>) -> bool {
        self.awaited.is_some_and(|awaited| {
            scene.replica().is_none_or(|replica| rank(&replica.applied()) < rank(&awaited))
        })
    }

    /// Records a catalog change at log position `id` that this node must apply before it serves clients. Only
    /// the newest known change is kept.
    pub(in crate::node) fn await_amendment(&mut self, id: Option<LogId>) {
        self.awaited = self.awaited.into_iter().chain(id).max_by_key(rank);
    }

    /// Makes a new leader wait for an amendment that its predecessor may have acknowledged.
    pub(in crate::node) fn await_unapplied_amendment<S: StateMachine>(&mut self, scene: Scene<'_, S>) {
        let Some(replica) = scene.replica().filter(|_| !scene.node.is_embedded) else { return };
        let unapplied = replica.raft().entries(replica.applied().index + 1, LogIndex::MAX);
        self.await_amendment(last_amendment(unapplied));
    }

    /// Recomputes the catalog change to wait for, after this node has become a member of `cluster`.
    ///
    /// While its directory was empty, the node may have heard log positions from peers of other clusters. Those
    /// positions mean nothing in this cluster's log, so only what the members of `cluster` announced is kept.
    pub(in crate::node) fn await_amendments_of<S: StateMachine>(
        &mut self,
        cluster: ClusterId,
        founding: &Founding,
        scene: Scene<'_, S>,
    ) {
        planted!("amendment-of-another-cluster-is-awaited" => return);
        let members = scene.links.peers().filter(|peer| founding.cluster_of(*peer) == Some(cluster));
        let named = members.filter_map(|peer| scene.links.incarnation(peer)?.announcement.amendment);
        self.awaited = named.max_by_key(rank);
    }

    /// Tells the peers of an amendment that an earlier step has applied. The clients' connections have seen it since.
    #[inline]
    pub(in crate::node) fn report_amendment<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(replica) = cx.replica().filter(|_| !cx.node.is_embedded) else { return };
        let applied = replica.catalog().changed();
        if core::mem::replace(&mut self.reported, applied) != applied {
            for (_, link) in cx.links.open() {
                cx.out.send_letter(link, Content::Amended(applied));
            }
        }
    }

    /// Returns whether `peer` may have admitted its requests by outdated permissions. An embedded node has no users.
    #[inline]
    pub(in crate::node) fn has_old_catalog<S: StateMachine>(
        &self,
        peer: NodeId,
        scene: Scene<'_, S>,
    ) -> bool {
        let Some(replica) = scene.replica().filter(|_| !scene.node.is_embedded) else { return false };
        // A change that this node has awaited may never have been committed, and then no peer reports it.
        let newest =
            self.awaited.filter(|_| self.awaits_catalog(scene)).unwrap_or(replica.catalog().changed());
        let theirs = scene.links.incarnation(peer).and_then(|it| it.announcement.amendment);
        rank(&theirs.unwrap_or(LogId::ZERO)) < rank(&newest)
    }

    /// Returns the log position of the newest catalog change that this node knows of in its own cluster,
    /// whether it has applied that change or not.
    pub(in crate::node) fn newest_amendment<S: StateMachine>(&self, scene: Scene<'_, S>) -> Option<LogId> {
        let applied = Some(scene.replica()?.catalog().changed()).filter(|id| id.index > 0);
        applied.into_iter().chain(self.awaited).max_by_key(rank)
    }
}
