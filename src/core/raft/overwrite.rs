//! Makes a follower install the leader's snapshot although its log is complete, so that it gets the leader's state.
//!
//! A follower declines a snapshot whose last entry it has. So the leader withholds all further entries from that
//! follower, commits one with the others, and sends a snapshot that covers it. Raft tolerates any loss of messages, so
//! this needs no new rule for safety, and the follower may run any release. The other voters must form a majority.

use super::checkpoint::sendable;
use super::progress::Sending;
use super::role::{Leading, State};
use super::snapshot::is_followed;
use super::{LogIndex, NodeId, Raft};

#[derive(Debug, Clone, Copy)]
pub(super) struct Overwrite {
    peer: NodeId,
    /// The first entry that the peer gets only within a snapshot.
    first: LogIndex,
    /// Whether a snapshot that is taken now would cover that entry.
    is_applied: bool,
}

impl Overwrite {
    /// Returns the index that a snapshot for `peer` must reach, which is 0 unless that peer is being overwritten.
    #[inline]
    pub(super) fn floor(this: Option<Self>, peer: NodeId) -> LogIndex {
        this.filter(|it| it.peer == peer).map_or(0, |it| it.first)
    }
}

impl Raft {
    /// Starts to overwrite `peer`, or with `None` stops. The caller must then propose an entry, whose index is returned.
    /// The peer has the snapshot once it has acknowledged that index in this term.
    pub(crate) fn overwrite(&mut self, peer: Option<NodeId>) -> LogIndex {
        let first = self.log.last().index + 1;
        if let State::Leader(lead) = &mut self.state {
            // A transfer that has been given up must not keep the entries from its follower.
            if let Some(old) = lead.overwrite
                && let Some(progress) = lead.peers.get_mut(old.peer).filter(|it| it.matched < old.first)
            {
                progress.probe(old.first);
            }
            lead.overwrite = peer.map(|peer| Overwrite { peer, first, is_applied: false });
        }
        first
    }

    /// Reports the index that the state has `applied`. Returns how many bytes of the snapshot the peer has, or `None` if
    /// it could not load the snapshot.
    pub(crate) fn tend_overwrite(&mut self, applied: LogIndex) -> Option<u64> {
        let State::Leader(lead) = &mut self.state else { return Some(0) };
        let Some(overwrite) = &mut lead.overwrite else { return Some(0) };
        overwrite.is_applied = applied >= overwrite.first;
        match &lead.peers.get(overwrite.peer)?.sending {
            Sending::Snapshot(transfer) => (transfer.refusals == 0).then_some(transfer.written),
            Sending::Probe { .. } | Sending::Replicate(_) => Some(0),
        }
    }

    /// Returns whether the peer that is being overwritten waits for a new snapshot.
    #[inline]
    pub(super) fn overwrite_awaits_snapshot(&self) -> bool {
        let State::Leader(lead) = &self.state else { return false };
        let Leading { overwrite: Some(Overwrite { peer, first, is_applied: true }), peers, .. } = &**lead
        else {
            return false;
        };
        let newest = sendable(self.offered.as_deref(), self.snapshot.as_ref());
        peers.get(*peer).is_some_and(|it| it.matched < *first && !matches!(it.sending, Sending::Snapshot(_)))
            && !newest.is_some_and(|it| {
                it.id.last.index >= *first && is_followed(it, self.log.base().index, self.stored)
            })
    }
}
