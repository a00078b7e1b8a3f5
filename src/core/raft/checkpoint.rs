//! Log compaction for a state that keeps itself on disk, such as a database (dissertation §5.2).
//!
//! Such a state needs no snapshot to survive a restart. Once it has synced, the embedder reports a *checkpoint*,
//! and the log is compacted without a copy. The core stores a checkpoint as a snapshot of length 0, so the
//! embedder's log records it like any other snapshot.
//!
//! A follower that needs compacted entries still needs the data. The embedder then copies its state to a file,
//! and *offers* that snapshot. An offered snapshot is only sent. The log does not refer to it, so checkpoints go
//! on while the copy is made, and the file can be deleted when no follower needs it.

use alloc::boxed::Box;

use super::role::State;
use super::{Actions, Fault, LogIndex, Raft, SnapshotId, SnapshotMeta, SnapshotPoint};

impl SnapshotMeta {
    /// Returns whether this is a [checkpoint](super::Event::Checkpointed): a position at which the log was
    /// compacted without a snapshot file. Its length and its checksum are 0.
    pub const fn is_checkpoint(&self) -> bool {
        self.len == 0
    }
}

/// Returns the snapshot that a leader sends to its followers: the `offered` snapshot, or else the `latest`
/// snapshot of its log if that has a file.
pub(super) fn sendable<'a>(
    offered: Option<&'a SnapshotMeta>,
    latest: Option<&'a SnapshotMeta>,
) -> Option<&'a SnapshotMeta> {
    offered.or(latest.filter(|it| !it.is_checkpoint()))
}

impl Raft {
    /// Compacts the log up to `point`, which the embedder's state holds durably. A checkpoint may replace a
    /// snapshot at the same position, so that the snapshot's file can be deleted.
    pub(super) fn on_checkpointed(&mut self, point: &SnapshotPoint, out: &mut Actions) -> Result<(), Fault> {
        let SnapshotPoint { last, stamp, configuration } = point.clone();
        let rank = |it: &SnapshotMeta| (it.id.last.index, it.is_checkpoint());
        if self.snapshot.as_ref().map_or((0, true), rank) >= (last.index, true) {
            return Ok(());
        }
        self.check_saved_position(last)?;
        let id = SnapshotId { last, checksum: 0 };
        self.stage_switch(SnapshotMeta { id, len: 0, stamp, configuration }, true, out);
        Ok(())
    }

    /// Offers `snapshot` for the followers that [wait for one](Self::is_snapshot_awaited), in place of any earlier
    /// offer. `None` withdraws the offer, and ends the transfers of that snapshot. The next step acts on this call.
    ///
    /// This is for an embedder that compacts its log with [checkpoints](super::Event::Checkpointed). The position,
    /// stamp and configuration of `snapshot` must come from [`snapshot_point`](Self::snapshot_point). A follower
    /// also needs the entries after the snapshot. Keep them [on disk](Self::set_stored_log), or report no further
    /// checkpoint until the follower has caught up.
    pub fn offer_snapshot(&mut self, snapshot: Option<SnapshotMeta>) {
        let offered = snapshot.filter(|it| !it.is_checkpoint()).map(Box::new);
        if let Some(earlier) = core::mem::replace(&mut self.offered, offered) {
            self.restart_transfers(earlier.id);
        }
    }

    /// Returns the snapshot that is on [offer](Self::offer_snapshot). The core withdraws an offer by itself when
    /// the embedder reports the file as [unreadable](super::Event::SnapshotUnreadable).
    pub fn offered_snapshot(&self) -> Option<&SnapshotMeta> {
        self.offered.as_deref()
    }

    /// Returns, for each follower that has not acknowledged the log up to `index`, whether it answers. The
    /// iterator is empty unless this node is the leader.
    pub(crate) fn followers_before(&self, index: LogIndex) -> impl Iterator<Item = bool> + '_ {
        let peers = if let State::Leader(lead) = &self.state { Some(&lead.peers) } else { None };
        let lagging =
            peers.into_iter().flat_map(|it| it.iter()).filter(move |(_, peer)| peer.matched < index);
        lagging.map(|(_, peer)| peer.is_there(self.now.mono, &self.config))
    }

    /// Returns the last index that is durable on this node's disk.
    pub(crate) fn persisted(&self) -> LogIndex {
        self.writes.persisted()
    }

    /// Returns the encoded size in bytes of the committed entries after the index `applied`.
    pub(crate) fn committed_bytes_after(&self, applied: LogIndex) -> usize {
        self.log.bytes_between(applied + 1, self.commit)
    }
}
