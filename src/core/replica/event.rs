//! The input of a replica's step: client requests, messages from peers, completed I/O and timers.

use alloc::boxed::Box;

use super::snapshot::Restored;
use super::{Request, ScriptDone, StateMachine, TaskDone};
use crate::raft::{Entries, LogIndex, Message, NodeId, PersistId, SnapshotId, SnapshotMeta};
use crate::time::Micros;

/// An id that the driver chooses for a request, and that comes back with the reply. A tag must never be reused.
pub type Tag = u64;

/// An input to a replica's step. Where a variant has the same name as an event of the Raft core, see that event
/// for details.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event<S: StateMachine> {
    /// A Raft message has arrived from another member.
    Receive {
        /// The member that sent the message.
        from: NodeId,
        /// The Raft message that was received.
        message: Message,
    },
    /// All disk writes up to and including `id` are durable.
    Persisted {
        /// The id of the last durable write.
        id: PersistId,
    },
    /// A client request. The replica answers it exactly once, with `Action::Reply`, by `deadline` at the
    /// latest. A write that is still in progress at its deadline ends as undetermined.
    ///
    /// The deadline is extended by the time that the request waits for [heavy
    /// work](super::Replica::defer_heavy_work).
    Request {
        /// The driver's id for the request, which comes back with the reply.
        tag: Tag,
        /// The id of the client. The reads of one client are answered in order, but if they are expensive, the
        /// reads of other clients are served in between. A driver that does not need this fairness can always
        /// pass 0.
        client: u64,
        /// The time on the monotonic clock by which the request must end.
        deadline: Micros,
        /// The operation that the client asks for.
        request: Request,
    },
    /// A script that was started by `Action::RunScript` has finished.
    ScriptDone(Box<ScriptDone>),
    /// A task that was started by `Action::RunTask` has finished.
    TaskDone(Box<TaskDone<S>>),
    /// The snapshot requested by `Action::SaveSnapshot` has been saved.
    SnapshotSaved {
        /// The metadata of the snapshot file, which is durable.
        snapshot: Box<SnapshotMeta>,
    },
    /// The snapshot requested by `Action::SaveSnapshot` could not be saved. The replica tries again later.
    SnapshotNotSaved,
    /// The snapshot named in `Action::InstallSnapshot` has been verified, made durable and loaded.
    SnapshotInstalled {
        /// The snapshot that was installed.
        snapshot: SnapshotId,
        /// The state that was restored from the snapshot.
        restored: Box<Restored<S>>,
    },
    /// `Action::InstallSnapshot` has failed, or the data of an `Action::WriteSnapshotChunk` could not be
    /// written.
    SnapshotFailed {
        /// The snapshot that could not be written or installed.
        snapshot: SnapshotId,
    },
    /// Chunks of an incoming snapshot that were reported as written may be lost, because an fsync failed for
    /// lack of disk space.
    SnapshotLost {
        /// The snapshot whose chunks may be lost.
        snapshot: SnapshotId,
    },
    /// The file of a snapshot that this node saved or installed is missing or damaged. If the log starts from
    /// that snapshot, the replica saves a new snapshot.
    SnapshotUnreadable {
        /// The snapshot whose file cannot be read.
        snapshot: SnapshotId,
    },
    /// A chunk of an incoming snapshot has been written to its file.
    SnapshotChunkWritten {
        /// The snapshot that is being received.
        snapshot: SnapshotId,
        /// The file offset up to which all bytes have been written.
        written: u64,
    },
    /// The result of an `Action::ReadEntries`.
    EntriesRead {
        /// The follower for which the entries were read.
        to: NodeId,
        /// The first index that the action asked for.
        from: LogIndex,
        /// The consecutive entries from that index on, or no entries if they cannot be read.
        entries: Entries,
    },
    /// The connection to a member broke.
    Unreachable {
        /// The member that cannot be reached.
        peer: NodeId,
    },
    /// Asks this member to become the leader. See [`raft::Event::Campaign`](crate::raft::Event::Campaign).
    Campaign,
    /// Another member has restarted.
    Restarted {
        /// The member that has restarted.
        peer: NodeId,
    },
    /// Some bytes of a long message have arrived from a member. The message is still incomplete, but the member
    /// is evidently alive.
    Contact {
        /// The member that sent the bytes.
        peer: NodeId,
    },
    /// Cancel a waiting [`Request::Block`], which then ends with an empty reply. Has no effect if the command
    /// has already been proposed.
    Unblock {
        /// The tag of the blocked request.
        tag: Tag,
    },
    /// Save a snapshot of the applied state immediately, unless a snapshot is already being saved.
    TakeSnapshot,
    /// Reports whether the disk has free space for the log. While it has none, writes are refused, but reads
    /// continue.
    DiskRoom(bool),
    /// Begin shutting down: refuse new requests, and end those in progress.
    Stop,
    /// The time requested by the last `Action::WakeAt` has come. This event must be the last of its batch.
    Wake,
}
