//! Everything that can happen to a core.

use alloc::boxed::Box;

use bytes::Bytes;

use super::action::{PersistId, ProposalId, ReadId};
use super::{Change, Message, NodeId, SnapshotId, SnapshotMeta, TransferId, Version};

/// Something that happened. Each variant says what must be true before it, and what may be lost.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// A message of `from`, whose identity the embedder has verified. Messages may be lost,
    /// duplicated, delayed, reordered or wrong: the core checks everything that it reads. One rule
    /// holds: after an id was removed and added with a new disk, no message of the old disk may
    /// arrive as one of the new disk.
    Receive {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// Append a command to the log. Answered in the same step by `Proposed` or `ProposalRefused`.
    Propose {
        /// The embedder's name for the proposal. The core only returns it.
        proposal: ProposalId,
        /// The command.
        data: Bytes,
    },
    /// Change the membership (dissertation §4). Answered in the same step by `Proposed` or
    /// `ProposalRefused`. The change takes effect immediately. It is complete when its entry is
    /// committed and, after a change of several voters, the joint configuration is left.
    Reconfigure {
        /// The embedder's name for the proposal. The core only returns it.
        proposal: ProposalId,
        /// The change.
        change: Change,
    },
    /// Raise the cluster to a later version. The embedder must know that every member supports it.
    /// Answered in the same step by `Proposed` or `ProposalRefused`. Refused during a change of the
    /// membership or another raise.
    Raise {
        /// The embedder's name for the proposal. The core only returns it.
        proposal: ProposalId,
        /// The version.
        version: Version,
    },
    /// Transfer leadership (dissertation §3.10). Answered by exactly one `TransferEnded`, at the
    /// latest after an election timeout and a heartbeat. Until then proposals are refused, and
    /// reads continue.
    Transfer {
        /// The embedder's name for the transfer. The core only returns it.
        transfer: TransferId,
        /// The target. `None` for the voter with the most complete log.
        to: Option<NodeId>,
    },
    /// Find the index at which this node can serve a linearizable read (dissertation §6.4). Works
    /// at the leader, and at followers and learners, which ask the leader. Answered by exactly one
    /// `ReadReady` or `ReadAborted`, perhaps much later.
    Read {
        /// The embedder's name for the read. The core only returns it.
        read: ReadId,
    },
    /// All writes of `Persist` actions up to `id` are durable. An older or repeated id is harmless.
    /// Never report an id before its bytes are synced: all safety depends on this.
    Persisted {
        /// The id of the last durable write.
        id: PersistId,
    },
    /// A snapshot of the embedder's state up to `snapshot.id.last.index` is durable and verified,
    /// so the log up to there can be removed. Any applied index is valid at any moment, even while
    /// an `Apply` is being performed. One at or below the current snapshot is ignored, unless that
    /// snapshot is [unreadable](Self::SnapshotUnreadable). Position, stamp and configuration of
    /// `snapshot` are those of [`Raft::snapshot_point`](super::Raft::snapshot_point).
    Snapshotted {
        /// The snapshot.
        snapshot: Box<SnapshotMeta>,
    },
    /// The bytes of a `WriteSnapshotChunk` action and all bytes before them are written. They need
    /// not be synced.
    SnapshotChunkWritten {
        /// The snapshot being received.
        snapshot: SnapshotId,
        /// Bytes below this offset are written.
        written: u64,
    },
    /// The snapshot of an `InstallSnapshot` action is verified and durable, and its state is loaded
    /// beside the running one. Answered by `SwitchSnapshot` or `DropSnapshot`.
    SnapshotInstalled {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// The snapshot of an `InstallSnapshot` action did not verify or could not be loaded, and its
    /// file is deleted. Or the bytes of a `WriteSnapshotChunk` action could not be written because
    /// the disk is full: the leader sends them again later.
    SnapshotFailed {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// All written bytes of a snapshot that is being received may be lost, because a sync found no
    /// space. Later completions of its chunks are ignored. The leader sends the snapshot again from
    /// its start, after a while.
    SnapshotLost {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// The file of a snapshot that this node saved or installed is missing or damaged. It is not
    /// sent any more. If it is the one before the log, save a new one of the current state, even at
    /// the same index, and step `Snapshotted`.
    SnapshotUnreadable {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// The connection to `peer` broke, so messages in flight are probably lost. An optimization
    /// that may be omitted, unless [leases](super::Config::lease) are used: the peer may have
    /// restarted and forgotten what it promised.
    Unreachable {
        /// The peer.
        peer: NodeId,
    },
    /// `peer` was restarted: another process uses its id. It may have lost entries that it had
    /// acknowledged and that were not committed, so the leader finds out again where the logs
    /// agree. May be omitted if disks never lose synced data.
    Restarted {
        /// The peer.
        peer: NodeId,
    },
    /// Bytes of an incomplete message arrived from `peer`, so it is alive. Without this event, a message
    /// that takes longer than an election timeout costs an election.
    Contact {
        /// The peer.
        peer: NodeId,
    },
    /// Whether the disk has space for the log. A leader without space
    /// transfers its leadership to a voter that has all entries. A node without space accepts no
    /// leadership. An optimization that may be omitted.
    DiskRoom(bool),
    /// The time of the last `WakeAt` has come. An early one is harmless. Comes last in a batch.
    Wake,
}
