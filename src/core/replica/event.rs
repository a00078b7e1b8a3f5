//! What can happen to a replica.

use alloc::boxed::Box;

use super::snapshot::Restored;
use super::{Request, ScriptDone, StateMachine, TaskDone};
use crate::raft::{Message, NodeId, PersistId, SnapshotId, SnapshotMeta};
use crate::time::Micros;

/// The embedder's name for a request. Never reused.
pub type Tag = u64;

/// Something that happened. Events that are not described here are those of the core with the same
/// name.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event<S: StateMachine> {
    /// A message of a member.
    Receive {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// Writes up to `id` are durable.
    Persisted {
        /// The id of the last durable write.
        id: PersistId,
    },
    /// A request. Answered by exactly one `Action::Reply`, at `deadline` at the latest. A write
    /// that is still in progress then is undetermined. [Heavy work](super::Replica::defer_heavy_work) moves it.
    Request {
        /// The embedder's name for it.
        tag: Tag,
        /// The client. Reads of one client are answered in order. If they are much work, reads of
        /// other clients come in between. 0 for all requests is fine.
        client: u64,
        /// The deadline on the monotonic clock.
        deadline: Micros,
        /// The request.
        request: Request,
    },
    /// The script of `Action::RunScript` has ended.
    ScriptDone(Box<ScriptDone>),
    /// The task of `Action::RunTask` has ended.
    TaskDone(Box<TaskDone<S>>),
    /// The job of `Action::SaveSnapshot` succeeded.
    SnapshotSaved {
        /// The durable file.
        snapshot: Box<SnapshotMeta>,
    },
    /// The job of `Action::SaveSnapshot` failed. The replica tries again later.
    SnapshotNotSaved,
    /// The job of `Action::InstallSnapshot` succeeded.
    SnapshotInstalled {
        /// The snapshot.
        snapshot: SnapshotId,
        /// Its state.
        restored: Box<Restored<S>>,
    },
    /// The job of `Action::InstallSnapshot` failed, or the bytes of a `WriteSnapshotChunk` could not be written.
    SnapshotFailed {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// The written bytes of a snapshot that is being received may be lost, because a sync found no
    /// space.
    SnapshotLost {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// The file of a snapshot that this node saved or installed is missing or damaged. If it is the
    /// one before the log, a new one is saved.
    SnapshotUnreadable {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// Bytes of a snapshot that is being received are written.
    SnapshotChunkWritten {
        /// The snapshot.
        snapshot: SnapshotId,
        /// All bytes below this offset are written.
        written: u64,
    },
    /// The connection to a member broke.
    Unreachable {
        /// The member.
        peer: NodeId,
    },
    /// A member was restarted.
    Restarted {
        /// The member.
        peer: NodeId,
    },
    /// Bytes of an incomplete frame arrived from a member.
    Contact {
        /// The member.
        peer: NodeId,
    },
    /// End a [`Request::Block`] with an empty reply, unless it is about to run.
    Unblock {
        /// The tag of that request.
        tag: Tag,
    },
    /// Save a snapshot of the applied state now, unless one is being saved.
    TakeSnapshot,
    /// Whether the disk has space for the log. Without space writes are refused, and reads
    /// continue.
    DiskRoom(bool),
    /// Stop: refuse new requests, and answer those in progress.
    Stop,
    /// The time of the last `WakeAt` has come. Comes last in a batch.
    Wake,
}
