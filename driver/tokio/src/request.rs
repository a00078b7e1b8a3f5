//! The messages that a `Handle` sends to the task that owns the node.

use quorate_core::clerk::{Call, CallError};
use quorate_core::node::Node;
use quorate_core::raft::NodeId;
use quorate_core::replica::{Outcome, StateMachine};
use tokio::sync::oneshot;

/// The channel on which the result of a call is sent back to its caller.
pub(crate) type Caller = oneshot::Sender<Result<Outcome, CallError>>;

/// A closure that the node's task runs on the node between two steps.
pub(crate) type Look<S> = Box<dyn FnOnce(&mut Node<S>) + Send>;

/// A request from a `Handle` to the task that owns the node.
pub(crate) enum TaskRequest<S: StateMachine> {
    Call(Call, Caller),
    Look(Look<S>),
    /// Like `Look`, but waits until no job has the state. The closure is dropped after the call timeout.
    LookAtState(Look<S>),
    /// Checks whether the transport can connect to the given node at the given address.
    Probe(NodeId, String, oneshot::Sender<bool>),
    Stop,
}
