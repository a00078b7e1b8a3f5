//! The input of a step: the events that the embedder reports to the Raft core.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::action::{PersistId, ProposalId, ReadId};
use super::{Change, Entries, LogIndex, Message, NodeId, SnapshotId, SnapshotMeta, TransferId, Version};

/// An input to the Raft core. Each variant documents its preconditions, and whether it may be omitted.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// A message has arrived from `from`, whose identity the embedder has verified.
    ///
    /// Messages may be lost, duplicated, delayed, reordered or invalid, because the core checks everything that
    /// it reads. The embedder must guarantee one thing: if a node id was removed and added again with a new
    /// disk, a message from the old node must never be delivered as a message from the new node.
    Receive {
        /// The node that sent the message.
        from: NodeId,
        /// The received message.
        message: Message,
    },
    /// Append a command to the log. Answered in the same step by `Proposed` or `ProposalRefused`.
    Propose {
        /// An id chosen by the embedder. The core only echoes it in the answer.
        proposal: ProposalId,
        /// The command to append, as opaque bytes.
        data: Bytes,
    },
    /// Append one or more commands at consecutive indexes, or none of them. Answered in the same step by one `Proposed`,
    /// which has the first index, or by `ProposalRefused`.
    ProposeAll {
        /// An id chosen by the embedder. The core only echoes it in the answer.
        proposal: ProposalId,
        /// The commands to append, as opaque bytes. An empty list counts as one empty command.
        commands: Vec<Bytes>,
    },
    /// Change the membership (dissertation §4). Answered in the same step by `Proposed` or `ProposalRefused`.
    ///
    /// The change takes effect as soon as it is appended. It is complete once its entry is committed and, if
    /// several voters change, the joint configuration has ended.
    ///
    /// A leader that has [slept](super::Raft::sleep_after) must first find out which peers still answer. Until then
    /// it refuses the change as [`TooEarly`](super::ChangeRefused::TooEarly). A `Replica` waits for that by itself.
    Reconfigure {
        /// An id chosen by the embedder. The core only echoes it in the answer.
        proposal: ProposalId,
        /// The membership change to make.
        change: Change,
    },
    /// Upgrade the cluster to a later version. The embedder must first make sure that every member supports
    /// that version. Answered in the same step by `Proposed` or `ProposalRefused`. Refused while a membership
    /// change or another upgrade is in progress.
    Raise {
        /// An id chosen by the embedder. The core only echoes it in the answer.
        proposal: ProposalId,
        /// The version to upgrade to.
        version: Version,
    },
    /// Transfer leadership to another node (dissertation §3.10). Answered by exactly one `TransferEnded`,
    /// within one election timeout plus one heartbeat interval. During the transfer, proposals are refused but
    /// reads are still served. A leader that has [slept](super::Raft::sleep_after) may wait for another election
    /// timeout, to find out which peers still answer.
    Transfer {
        /// An id chosen by the embedder. The core only echoes it in `TransferEnded`.
        transfer: TransferId,
        /// The node that should become the leader. With `None`, the leader chooses a reachable voter by the
        /// completeness of its log and by its priority.
        to: Option<NodeId>,
    },
    /// Find the index at which this node can serve a linearizable read (dissertation §6.4). Works
    /// at the leader, and at followers and learners, which ask the leader. Answered by exactly one
    /// `ReadReady` or `ReadAborted`, perhaps much later.
    Read {
        /// An id chosen by the embedder. The core only echoes it in the answer.
        read: ReadId,
    },
    /// All `Persist` actions up to and including `id` are durable. Reporting an older or repeated id is
    /// harmless. Never report an id before its data has been fsynced: all of Raft's safety depends on this.
    Persisted {
        /// The id of the last durable write.
        id: PersistId,
    },
    /// The embedder has saved and verified a durable snapshot of its state up to `snapshot.id.last.index`, so
    /// the log can be compacted up to that index.
    ///
    /// Any applied index is valid at any moment, even while an `Apply` is being performed. A snapshot that is
    /// not newer than the current snapshot is ignored, unless it replaces an
    /// [unreadable](Self::SnapshotUnreadable) snapshot at the same position. The position, stamp and
    /// configuration in `snapshot` must come from [`Raft::snapshot_point`](super::Raft::snapshot_point).
    Snapshotted {
        /// The metadata of the saved snapshot.
        snapshot: Box<SnapshotMeta>,
    },
    /// The embedder's state is on disk, and has synced everything up to `point`. The log can be compacted up to
    /// there without a snapshot.
    ///
    /// The next `Persist` records this as a [snapshot without a file](SnapshotMeta::is_checkpoint). Start again
    /// with [`Raft::resume`](super::Raft::resume), and [offer](super::Raft::offer_snapshot) a snapshot when a
    /// follower needs one. A checkpoint before the current snapshot or checkpoint is ignored.
    Checkpointed {
        /// The position of the state, from [`Raft::snapshot_point`](super::Raft::snapshot_point).
        point: Box<super::SnapshotPoint>,
    },
    /// The chunk of a `WriteSnapshotChunk` action and all earlier chunks have been written. The chunks need not
    /// be fsynced yet.
    SnapshotChunkWritten {
        /// The snapshot being received.
        snapshot: SnapshotId,
        /// The number of bytes written so far, counted from the start of the file.
        written: u64,
    },
    /// The snapshot of an `InstallSnapshot` action is verified and durable, and its state is loaded but not yet
    /// in use. Answered by `SwitchSnapshot` or `DropSnapshot`.
    SnapshotInstalled {
        /// The id of the snapshot that was loaded.
        snapshot: SnapshotId,
    },
    /// Receiving a snapshot has failed, in one of two ways:
    ///
    /// * After `InstallSnapshot`: the snapshot failed verification or could not be loaded, and the embedder has
    ///   deleted its file.
    /// * After `WriteSnapshotChunk`: the chunk could not be written because the disk is full. The leader sends
    ///   the chunk again later.
    SnapshotFailed {
        /// The id of the snapshot that failed.
        snapshot: SnapshotId,
    },
    /// The chunks written so far for an incoming snapshot may be lost, because an fsync failed for lack of
    /// space. Completions that are still outstanding for these chunks are ignored. After a delay, the leader
    /// sends the snapshot again from the start.
    SnapshotLost {
        /// The id of the snapshot whose chunks may be lost.
        snapshot: SnapshotId,
    },
    /// The file of a snapshot that this node saved or installed is missing or damaged, so the core stops
    /// sending that snapshot to peers.
    ///
    /// If it is the latest snapshot, the embedder should save a new snapshot of the current state, even at the
    /// same index, and step `Snapshotted`.
    SnapshotUnreadable {
        /// The id of the snapshot whose file cannot be read.
        snapshot: SnapshotId,
    },
    /// The result of an [`Action::ReadEntries`](super::Action::ReadEntries).
    EntriesRead {
        /// The follower for which the entries were read.
        to: NodeId,
        /// The first index that the action asked for.
        from: LogIndex,
        /// The consecutive entries from that index on. Empty if they cannot be read. The core then regards
        /// all entries that have left its memory as deleted, until the next
        /// [`set_stored_log`](super::Raft::set_stored_log).
        entries: Entries,
    },
    /// The connection to `peer` broke, so messages in flight are probably lost.
    ///
    /// This event is an optional optimization, unless [leases](super::Config::lease) are used. With leases it
    /// is required, because the peer may have restarted and forgotten the lease that it granted. In a group that
    /// [sleeps](super::Raft::sleep_after), it takes the place of missing heartbeats.
    Unreachable {
        /// The peer whose connection broke.
        peer: NodeId,
    },
    /// The process of `peer` has restarted. The peer may have lost uncommitted entries that it had
    /// acknowledged, so the leader probes again for the point at which the logs match. This event may be
    /// omitted if disks never lose fsynced data, unless the group [sleeps](super::Raft::sleep_after).
    Restarted {
        /// The peer that has restarted.
        peer: NodeId,
    },
    /// Part of a message has arrived from `peer`, which shows that the peer is alive. Without this event, a
    /// large message that takes longer than an election timeout to transmit triggers an election.
    Contact {
        /// The peer from which bytes have arrived.
        peer: NodeId,
    },
    /// Reports whether the disk has free space for the log. A leader with a full disk transfers its leadership
    /// to a voter that has all entries, and a node with a full disk declines such a transfer. This event is an
    /// optional optimization.
    DiskRoom(bool),
    /// Asks this node to become the leader, for example to spread the leaders of many groups over their hosts.
    ///
    /// A follower asks its leader for a [transfer](Self::Transfer). A node that knows no leader starts an election
    /// as soon as no lease forbids that, which in a new group is at once. The attempt is not repeated and has no
    /// answer, so watch for [`RoleChanged`](super::Action::RoleChanged). A learner ignores this event.
    Campaign,
    /// The time requested by the last `WakeAt` has come. Waking early is harmless. This event should be the
    /// last in its batch.
    Wake,
}
