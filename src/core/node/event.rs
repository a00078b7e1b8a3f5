//! What sockets, disks, clients and the clock did.

use bytes::Bytes;

use super::job::Job;
use crate::codec::frame::FrameError;
use crate::raft::NodeId;
use crate::replica::{Request, ScriptDone, StateMachine, TaskDone};
use crate::storage::{BatchId, DiskError};
use crate::time::Micros;

/// Identifies a connection to a peer, in either direction. The driver never reuses it while the
/// process runs.
pub type LinkId = u64;

/// Identifies a request by its connection and a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The client's connection. Never reused while the process runs.
    pub connection: u64,
    /// Grows with each request of that connection.
    pub number: u64,
}

/// Something that happened to a node.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event<S: StateMachine> {
    /// A batch of the log lane is done, or failed. Batches are reported in order.
    DiskDone {
        /// The batch.
        batch: BatchId,
        /// The result, or the first error of its operations.
        result: Result<(), DiskError>,
    },
    /// The disk has no space for what the log is writing (`false`), or has space again. For drivers
    /// that retry until there is space; others report the error by [`DiskDone`](Self::DiskDone).
    /// Meanwhile writes are refused, and reads continue.
    DiskRoom(bool),
    /// The disk has so many free bytes: see
    /// [`Replica::set_free_disk_bytes`](crate::replica::Replica::set_free_disk_bytes). A driver that
    /// [lets the log grow](super::Node::measure_log_by_restart) reports this after its jobs, which take
    /// all new space.
    DiskFree(u64),
    /// A job has ended. It contains its result.
    JobDone(Job<S>),
    /// The script of `Action::RunScript` has ended.
    ScriptDone(alloc::boxed::Box<ScriptDone>),
    /// The task of `Action::RunTask` has ended.
    TaskDone(alloc::boxed::Box<TaskDone<S>>),
    /// A connection is open: one that `Action::Dial` asked for, or one from a peer.
    LinkOpened {
        /// The connection.
        link: LinkId,
        /// The peer that was dialled. `None` for an incoming connection.
        dialled: Option<NodeId>,
    },
    /// Dialling failed. The node tries again later.
    DialFailed {
        /// The peer.
        peer: NodeId,
    },
    /// A complete frame, as [`frame::Decoder`](crate::codec::frame::Decoder) returns it.
    LinkFrame {
        /// The connection.
        link: LinkId,
        /// The payload. Its checksum is verified.
        frame: Bytes,
    },
    /// Bytes arrived, and more are to come: a frame is incomplete, or the driver has left input for its next turn.
    /// Heartbeats wait behind them, so without this event a slow link or a slow reader costs an election.
    LinkProgress {
        /// The connection.
        link: LinkId,
    },
    /// A connection ended.
    LinkClosed {
        /// The connection.
        link: LinkId,
        /// The error, if the decoder rejected the peer's bytes.
        error: Option<FrameError>,
    },
    /// A client's request. Answered by exactly one `Action::Reply`, except for [`Request::Unblock`].
    Request {
        /// The id of the request.
        id: RequestId,
        /// Increases when the connection has handled a refusal. After a refused write, all later
        /// writes of the same epoch are refused too, so that no pipeline is applied with a gap.
        epoch: u32,
        /// The deadline on the monotonic clock. `None` for the configured timeout.
        deadline: Option<Micros>,
        /// The request.
        request: Request,
    },
    /// A client subscribes or unsubscribes. Only after this event does a node emit `Action::Deliver` and
    /// `Action::Dismiss`.
    Listen {
        /// The client's connection.
        connection: u64,
        /// The topic.
        topic: crate::pubsub::Topic,
        /// Whether it subscribes.
        listens: bool,
    },
    /// What a connection has emitted as `Action::Observe`. Only after this does a node emit `Action::Invalidate`.
    Observe {
        /// The client's connection.
        connection: u64,
        /// What it wants to hear of.
        interest: crate::pubsub::Interest,
    },
    /// A message for this node's own subscribers, which is in no log.
    Announce(alloc::boxed::Box<crate::pubsub::Message>),
    /// The driver's measurements for the [reports](super::Node::reports) of all nodes. Send it once a second, or never.
    Vitals(alloc::boxed::Box<super::Vitals>),
    /// A client's connection is gone. Its requests continue unless they are blocked, and their replies are dropped.
    ConnectionClosed {
        /// The connection.
        connection: u64,
    },
    /// Save a snapshot of the applied state now, unless one is being saved.
    TakeSnapshot,
    /// Prepare for a stop: give the leadership away, and twice more if it returns, and serve on as a follower.
    Drain,
    /// Stop cleanly: refuse new requests, then answer with `Action::Stopped`.
    Stop,
    /// The time of the last `WakeAt` has come. Comes last in a batch.
    Wake,
}

impl<S: StateMachine> Event<S> {
    /// A request that is independent of all others, with the configured timeout. Its [`Action::Reply`]
    /// has `number` in both fields of its [`RequestId`].
    ///
    /// Give each request a higher number than the one before. For a pipeline, whose writes must run in order
    /// and without gaps, use [`Event::Request`] with one connection instead.
    ///
    /// [`Action::Reply`]: super::Action::Reply
    pub const fn request(number: u64, request: Request) -> Self {
        Self::Request { id: RequestId { connection: number, number }, epoch: 0, deadline: None, request }
    }
}
