//! The events that a driver reports to a node: what its sockets, disks, clients and clock did.

use bytes::Bytes;

use super::files::job::Job;
use crate::codec::frame::FrameError;
use crate::raft::NodeId;
use crate::replica::{Request, ScriptDone, StateMachine, TaskDone};
use crate::storage::{BatchId, DiskError};
use crate::time::Micros;

/// Identifies a connection to a peer, whether inbound or outbound. The driver must not reuse an id while the
/// process runs.
pub type LinkId = u64;

/// Identifies a client request by its connection and a sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The id of the client's connection. Never reused while the process runs.
    pub connection: u64,
    /// The sequence number of the request, which increases with each request of the connection.
    pub number: u64,
}

/// An input to a node: something that happened on a socket, on the disk, at a client or on the clock.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event<S: StateMachine> {
    /// A log batch from `Action::Log` has completed or failed. Batches must be reported in order.
    DiskDone {
        /// The id of the batch.
        batch: BatchId,
        /// `Ok` if all operations of the batch succeeded, or else the first error.
        result: Result<(), DiskError>,
    },
    /// The disk has run out of space for the current log write (`false`), or has free space again (`true`).
    /// While the disk is full, the node refuses writes and keeps serving reads.
    ///
    /// Only a driver that retries the write until there is space sends this event. Other drivers report the
    /// error in [`DiskDone`](Self::DiskDone).
    DiskRoom(bool),
    /// Disk work has waited for a while because the process has no file descriptor left (`false`), or goes on (`true`).
    /// The node behaves as on a full disk meanwhile, and its health names the cause.
    Descriptors(bool),
    /// The number of free bytes on the disk. See
    /// [`Replica::set_free_disk_bytes`](crate::replica::Replica::set_free_disk_bytes).
    ///
    /// A driver that [lets the log grow](super::Options::entry_cost) should report this after each
    /// disk job, because only jobs allocate new disk space. So should a driver of a state [on
    /// disk](super::Node::open), whose copies may otherwise fill the disk.
    DiskFree(u64),
    /// A disk job from `Action::Job` has ended. The job holds its own result.
    JobDone(Job<S>),
    /// The script of `Action::RunScript` has ended.
    ScriptDone(alloc::boxed::Box<ScriptDone>),
    /// The task of `Action::RunTask` has ended.
    TaskDone(alloc::boxed::Box<TaskDone<S>>),
    /// A peer connection has opened, either because `Action::Dial` asked for it or because a peer connected.
    LinkOpened {
        /// The id that the driver has assigned to the new connection.
        link: LinkId,
        /// The peer that was dialled. `None` for an incoming connection.
        dialled: Option<NodeId>,
    },
    /// The connection attempt of `Action::Dial` failed. The node dials again after a backoff.
    DialFailed {
        /// The peer that could not be reached.
        peer: NodeId,
    },
    /// A complete frame has arrived from a peer, as [`frame::Decoder`](crate::codec::frame::Decoder) returns
    /// it.
    LinkFrame {
        /// The connection on which the frame arrived.
        link: LinkId,
        /// The payload of the frame. The decoder has already verified its checksum.
        frame: Bytes,
    },
    /// Bytes have arrived from a peer, and more are pending: a frame is still incomplete, or the driver has
    /// left input for its next turn.
    ///
    /// The node takes this as a sign that the peer is alive. Heartbeats queue behind the pending bytes, so
    /// without this event a slow link or a slow reader would trigger an election.
    LinkProgress {
        /// The connection on which the bytes arrived.
        link: LinkId,
    },
    /// A peer connection has closed.
    LinkClosed {
        /// The connection that has closed.
        link: LinkId,
        /// The decoding error, if the connection was closed because the peer sent an invalid frame.
        error: Option<FrameError>,
    },
    /// A client's request. The node answers with exactly one `Action::Reply`, except that [`Request::Unblock`]
    /// gets no reply.
    Request {
        /// The id of the request.
        id: RequestId,
        /// The connection's pipeline epoch, which the connection increments after it has handled a refusal.
        ///
        /// After a write is refused, all later writes with the same epoch are refused too, so that a pipeline
        /// is never applied with a gap. A new epoch lets the connection write again.
        epoch: u32,
        /// The deadline of the request, on the monotonic clock. `None` uses the configured request timeout.
        deadline: Option<Micros>,
        /// The operation that the client asks for.
        request: Request,
    },
    /// A client subscribes to a topic or unsubscribes from it. A driver that never sends this event never
    /// receives `Action::Deliver` or `Action::Dismiss`.
    Listen {
        /// The id of the client's connection.
        connection: u64,
        /// The channel or pattern.
        topic: crate::redis::pubsub::Topic,
        /// `true` to subscribe, `false` to unsubscribe.
        listens: bool,
    },
    /// Passes on an `Action::Observe` of a client connection, which says for example which keys the client
    /// caches. A driver that never sends this event never receives `Action::Invalidate`.
    Observe {
        /// The id of the connection that emitted the action.
        connection: u64,
        /// The change in what the connection wants to be notified of.
        interest: crate::redis::pubsub::Interest,
    },
    /// Publishes a message to this node's own subscribers only, without going through the log.
    Announce(alloc::boxed::Box<crate::redis::pubsub::Message>),
    /// The driver's measurements for this node's health report, which appears in the
    /// [reports](super::Node::reports) of all nodes. Send this event either once a second or never.
    Vitals(alloc::boxed::Box<super::Vitals>),
    /// A client's connection has closed. Its blocking commands are cancelled. Its other requests still run, and
    /// their replies are dropped.
    ConnectionClosed {
        /// The id of the closed connection.
        connection: u64,
    },
    /// Save a snapshot of the applied state now, unless a snapshot is already being saved.
    TakeSnapshot,
    /// Prepare for a shutdown: transfer the leadership to another node, and keep serving clients as a follower.
    /// If the leadership comes back, the node transfers it again, up to three transfers in total.
    Drain,
    /// Shut down gracefully. The node refuses new requests, finishes those in progress, and then emits
    /// `Action::Stopped`.
    Stop,
    /// The time that the last `Action::WakeAt` asked for has come. This event must be the last of its batch.
    Wake,
}

impl<S: StateMachine> Event<S> {
    /// Creates a request that is independent of all other requests and has the configured timeout. Its
    /// [`Action::Reply`] has `number` in both fields of its [`RequestId`].
    ///
    /// Give each request a higher `number` than the previous request. For a pipeline, whose writes must run in
    /// order and without gaps, use [`Event::Request`] with a single connection id instead.
    ///
    /// [`Action::Reply`]: super::Action::Reply
    pub const fn request(number: u64, request: Request) -> Self {
        Self::Request { id: RequestId { connection: number, number }, epoch: 0, deadline: None, request }
    }
}
