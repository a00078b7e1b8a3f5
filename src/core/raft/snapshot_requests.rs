//! Gives a snapshot to a follower whose log is complete, but whose state cannot get past a committed entry (`trial.rs`).
//!
//! The follower repeats its request after each reply to a heartbeat, and the leader forgets a request at each such reply.
//! A request therefore needs no message that withdraws it, and survives lost messages and changes of leader.
//!
//! The transfer is an ordinary one (`snapshot.rs`), with two differences. The follower accepts a snapshot although it has
//! committed all its entries, and keeps its log and its commit index. And acknowledgements of entries do not end the transfer.

use alloc::vec::Vec;

use super::checkpoint::sendable;
use super::progress::Sending;
use super::role::State;
use super::snapshot::is_followed;
use super::{LogIndex, NodeId, Raft, SnapshotMeta};

/// The followers that ask for a snapshot, each with the index that it must reach.
#[derive(Debug, Default, Clone)]
pub(super) struct SnapshotRequests(pub(super) Vec<(NodeId, LogIndex)>);

impl SnapshotRequests {
    #[inline]
    pub(super) fn has(&self, peer: NodeId) -> bool {
        self.0.iter().any(|it| it.0 == peer)
    }

    #[inline]
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.0.retain(|it| it.0 != peer);
    }
}

impl Raft {
    /// Asks each leader for a snapshot that reaches `index`, or with `None` stops asking. The embedder's state must be before
    /// that index, and must stay there until this node stops asking or switches to a snapshot.
    pub(crate) const fn request_snapshot(&mut self, index: Option<LogIndex>) {
        self.requested = index;
    }

    pub(crate) const fn is_receiving_snapshot(&self) -> bool {
        self.incoming.is_some()
    }

    /// Returns whether a snapshot that ends at `last` would bring this node forward.
    #[inline]
    pub(super) fn can_use_snapshot(&self, last: LogIndex) -> bool {
        last > self.commit || self.requested.is_some_and(|index| last >= index)
    }

    #[cold]
    pub(super) fn on_snapshot_request(&mut self, from: NodeId, index: LogIndex) {
        let snapshot = self.snapshot_reaching(index).cloned();
        let State::Leader(lead) = &mut self.state else { return };
        let Some(peer) = lead.peers.get_mut(from) else { return };
        lead.snapshot_requests.forget(from);
        lead.snapshot_requests.0.push((from, index));
        if let Some(snapshot) = snapshot.filter(|_| !matches!(peer.sending, Sending::Snapshot(_))) {
            peer.snapshot(snapshot, self.now.mono, &self.config);
        }
    }

    /// Returns whether a request waits for a snapshot that the embedder could take now.
    #[inline]
    pub(super) fn request_awaits_snapshot(&self) -> bool {
        let State::Leader(lead) = &self.state else { return false };
        lead.snapshot_requests.0.iter().any(|&(id, index)| {
            let is_waiting = lead.peers.get(id).is_some_and(|it| {
                it.is_there(self.now.mono, &self.config) && !matches!(it.sending, Sending::Snapshot(_))
            });
            is_waiting && index <= self.trials.ran && self.snapshot_reaching(index).is_none()
        })
    }

    fn snapshot_reaching(&self, index: LogIndex) -> Option<&SnapshotMeta> {
        sendable(self.offered.as_deref(), self.snapshot.as_ref())
            .filter(|it| it.id.last.index >= index && is_followed(it, self.log.base().index, self.stored))
    }
}
