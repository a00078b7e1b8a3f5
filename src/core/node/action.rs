//! The actions that a node asks its driver to perform: disk writes, network I/O, replies and timers.

use alloc::string::String;
use alloc::vec::Vec;

use super::Garbage;
use super::event::{LinkId, RequestId};
use super::fault::Fault;
use super::files::job::Job;
use crate::codec::frame::Frame;
use crate::raft::NodeId;
use crate::replica::{LongScript, Outcome, StateMachine};
use crate::storage::DiskBatch;
use crate::time::Micros;

/// An operation that the driver must perform for the node. The driver never has to wait for an action to
/// complete before it steps the node again.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "a batch of the log lane is in every busy turn: no allocation for it"
)]
#[non_exhaustive]
pub enum Action<S: StateMachine> {
    /// Write this batch to the log, in the order of batch ids. Step `Event::DiskDone` when it has completed.
    Log(DiskBatch),
    /// Run this disk job, independently of the log writes. Jobs may run one after the other. Step
    /// `Event::JobDone` when the job has ended.
    Job(Job<S>),
    /// [Run](LongScript::run) this long script on another thread, then step `Event::ScriptDone`. Only emitted
    /// if the script runner [asks for it](crate::replica::redis::Runner::needs_more_time).
    ///
    /// Use a second engine, made with `for_long_script`. Its interpreter should end once the script's `StopFlag` is set.
    /// The node ignores a result that comes too late. If no result comes, the node refuses the request at its deadline,
    /// unless the node defers heavy work.
    RunScript(alloc::boxed::Box<LongScript<S>>),
    /// [Run](crate::replica::Task::run) this expensive command or query on another thread, then step
    /// `Event::TaskDone`. Only emitted after a call of
    /// [`Options::heavy_work`](super::Options::heavy_work).
    ///
    /// The task may carry the state itself, so always give the task back. Meanwhile `Replica::state` is empty, and no
    /// backup can be taken. So let the gateway's driver requests that need the state wait while `Replica::is_state_lent`.
    /// A driver that defers heavy work and sets `Process::takes_orders` must also perform `DriverRequest::Encode`.
    RunTask(alloc::boxed::Box<crate::replica::Task<S>>),
    /// Connect to a peer. Then step `Event::LinkOpened` or `Event::DialFailed`.
    Dial {
        /// The node to connect to.
        peer: NodeId,
        /// The peer's address, as `host:port`.
        address: String,
    },
    /// Write a frame to a peer connection, after all frames that were sent on it earlier. Drop the frame if the
    /// connection is closed.
    Send {
        /// The connection to write to.
        link: LinkId,
        /// The encoded frame.
        frame: Frame,
    },
    /// Close a peer connection once all frames that were sent on it have been written. Then step
    /// `Event::LinkClosed`.
    CloseLink {
        /// The connection to close.
        link: LinkId,
    },
    /// Send the reply to a client's request.
    Reply {
        /// The id of the request that is answered.
        request: RequestId,
        /// The outcome of the request.
        outcome: Outcome,
    },
    /// Step `Event::Wake` at this time on the monotonic clock. Replaces every earlier `WakeAt`.
    WakeAt(Micros),
    /// Drop this value where that delays nothing, for example on another thread. Freeing it may take long.
    Discard(Garbage<S>),
    /// Write an informational line to the operator's log.
    Note(Note),
    /// Write a warning to the operator's log.
    Warn(Note),
    /// Deliver a pub/sub message by calling `Connection::deliver` on each subscriber.
    Deliver {
        /// The ids of the subscribers' connections.
        to: alloc::sync::Arc<alloc::collections::BTreeSet<u64>>,
        /// The message, with the topic that matched it.
        delivery: alloc::boxed::Box<crate::redis::pubsub::Delivery>,
    },
    /// Close a subscriber's connection, because the subscriber may otherwise miss messages without noticing.
    Dismiss {
        /// The id of the client connection to close.
        connection: u64,
    },
    /// Tell a client that uses `CLIENT TRACKING` to drop cached keys: step `Event::Invalidate` on its
    /// connection, if that is still open.
    Invalidate {
        /// The id of the client's connection.
        connection: u64,
        /// The keys that the client must drop from its cache. `None` means all keys.
        keys: Option<alloc::vec::Vec<bytes::Bytes>>,
    },
    /// The shutdown that `Event::Stop` requested is complete: all requests are answered and no log write is in
    /// progress.
    Stopped,
    /// The node has hit a fatal error and does nothing from now on. End the process with the fault's exit code.
    Halt(Fault),
}

/// A human-readable line for the operator's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note(pub String);

/// The actions that one step has produced, in order.
#[derive(Debug)]
pub struct Actions<S: StateMachine> {
    list: Vec<Action<S>>,
}

impl<S: StateMachine> IntoIterator for Actions<S> {
    type Item = Action<S>;
    type IntoIter = alloc::vec::IntoIter<Action<S>>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.into_iter()
    }
}

impl<S: StateMachine> Default for Actions<S> {
    fn default() -> Self {
        Self { list: Vec::new() }
    }
}

impl<S: StateMachine> Actions<S> {
    /// Creates an empty list of actions.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an action to the list.
    pub fn push(&mut self, action: Action<S>) {
        self.list.push(action);
    }

    /// Removes and yields all actions in order, keeping the allocation for reuse.
    pub fn drain(&mut self) -> impl Iterator<Item = Action<S>> + '_ {
        self.list.drain(..)
    }

    /// Returns an iterator over the actions, in order.
    pub fn iter(&self) -> core::slice::Iter<'_, Action<S>> {
        self.list.iter()
    }

    /// Returns `true` if the list holds no actions.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use crate::replica::testing::Tape;
    use crate::{node, raft, replica};

    /// Events and actions are moved many thousand times a second, so they must stay small. Large or rare
    /// payloads have to be boxed.
    #[test]
    fn event_and_action_enums_are_at_most_128_bytes() {
        for (name, bytes) in [
            ("node::Event", size_of::<node::Event<Tape>>()),
            ("node::Action", size_of::<node::Action<Tape>>()),
            ("replica::Event", size_of::<replica::Event<Tape>>()),
            ("replica::Action", size_of::<replica::Action<Tape>>()),
            ("raft::Event", size_of::<raft::Event>()),
            ("raft::Action", size_of::<raft::Action>()),
        ] {
            assert!(bytes <= 128, "{name} has {bytes} bytes");
        }
    }
}
