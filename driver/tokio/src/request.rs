//! The messages that a `Handle` sends to the task that owns the node.

use quorate_core::clerk::{Call, CallError};
use quorate_core::node::Node;
use quorate_core::raft::NodeId;
use quorate_core::replica::{Outcome, StateMachine};
use tokio::sync::oneshot;

/// Where the result of a call goes.
pub(crate) type Caller = oneshot::Sender<Result<Outcome, CallError>>;

/// Looks at the node between two steps.
pub(crate) type Look<S> = Box<dyn FnOnce(&mut Node<S>) + Send>;

/// What a handle asks of the task.
pub(crate) enum TaskRequest<S: StateMachine> {
    Call(Call, Caller),
    Look(Look<S>),
    /// Finds out whether the transport can connect to a node at an address.
    Probe(NodeId, String, oneshot::Sender<bool>),
    Stop,
}
