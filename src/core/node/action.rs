//! What a driver has to perform.

use alloc::string::String;

use smallvec::SmallVec;

use super::Garbage;
use super::event::{LinkId, RequestId};
use super::fault::Fault;
use super::job::Job;
use crate::codec::frame::Frame;
use crate::raft::NodeId;
use crate::replica::{LongScript, Outcome, StateMachine};
use crate::storage::DiskBatch;
use crate::time::Micros;

/// Something to perform. A driver need not wait for any of it.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "a batch of the log lane is in every busy turn: no allocation for it"
)]
#[non_exhaustive]
pub enum Action<S: StateMachine> {
    /// Perform this on the log lane, in the order of ids. Then step `Event::DiskDone`.
    Log(DiskBatch),
    /// Run this beside the log lane, one job after the other. Then step `Event::JobDone`.
    Job(Job<S>),
    /// [Run](LongScript::run) this on another thread, then step `Event::ScriptDone`. Only for a runner that
    /// [asks for it](crate::replica::Runner::needs_more_time).
    RunScript(alloc::boxed::Box<LongScript<S>>),
    /// [Run](crate::replica::Task::run) this on another thread, then step `Event::TaskDone`. Only after
    /// [`Node::defer_heavy_work`](super::Node::defer_heavy_work).
    RunTask(alloc::boxed::Box<crate::replica::Task<S>>),
    /// Connect to a peer. Then step `Event::LinkOpened` or `Event::DialFailed`.
    Dial {
        /// The peer.
        peer: NodeId,
        /// Its address, `host:port`.
        address: String,
    },
    /// Write a frame to a connection, after earlier ones. Drop it if the connection is gone.
    Send {
        /// The connection.
        link: LinkId,
        /// The frame.
        frame: Frame,
    },
    /// Close a connection after everything that was sent on it is written. Then step
    /// `Event::LinkClosed`.
    CloseLink {
        /// The connection.
        link: LinkId,
    },
    /// Answer a client.
    Reply {
        /// The request.
        request: RequestId,
        /// Its outcome.
        outcome: Outcome,
    },
    /// Step `Event::Wake` at this time. Replaces every earlier `WakeAt`.
    WakeAt(Micros),
    /// Drop this when that delays nothing.
    Discard(Garbage<S>),
    /// A line for the log that people read.
    Note(Note),
    /// The same, about something that is wrong. Only in [`Actions::with_warnings`].
    Warn(Note),
    /// Give a message to its subscribers: `Connection::deliver`.
    Deliver {
        /// Their connections.
        to: alloc::sync::Arc<alloc::collections::BTreeSet<u64>>,
        /// The message.
        delivery: alloc::boxed::Box<crate::pubsub::Delivery>,
    },
    /// Close the connection of a subscriber, because it may miss messages.
    Dismiss {
        /// The connection.
        connection: u64,
    },
    /// Step `Event::Invalidate` on a connection, if it is still there.
    Invalidate {
        /// The connection.
        connection: u64,
        /// The keys that its client must drop from its cache. `None` for all.
        keys: Option<alloc::vec::Vec<bytes::Bytes>>,
    },
    /// The answer to `Event::Stop`: nothing is in progress.
    Stopped,
    /// The node does nothing from now on. End the process with the fault's exit code.
    Halt(Fault),
}

/// A line for the log that people read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note(pub String);

/// The actions of one step, in order.
#[derive(Debug)]
pub struct Actions<S: StateMachine> {
    list: SmallVec<[Action<S>; 8]>,
    has_warnings: bool,
}

impl<S: StateMachine> IntoIterator for Actions<S> {
    type Item = Action<S>;
    type IntoIter = smallvec::IntoIter<[Action<S>; 8]>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.into_iter()
    }
}

impl<S: StateMachine> Default for Actions<S> {
    fn default() -> Self {
        Self { list: SmallVec::new(), has_warnings: false }
    }
}

impl<S: StateMachine> Actions<S> {
    /// No actions yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// For a driver that knows [`Action::Warn`]. Others get warnings as [`Action::Note`].
    pub fn with_warnings() -> Self {
        Self { has_warnings: true, ..Self::default() }
    }

    pub(super) fn warn(&mut self, text: String) {
        self.push(if self.has_warnings { Action::Warn(Note(text)) } else { Action::Note(Note(text)) });
    }

    /// Adds an action at the end.
    pub fn push(&mut self, action: Action<S>) {
        self.list.push(action);
    }

    /// Takes all actions in order, and keeps the memory.
    pub fn drain(&mut self) -> impl Iterator<Item = Action<S>> + '_ {
        self.list.drain(..)
    }

    /// All actions in order.
    pub fn iter(&self) -> core::slice::Iter<'_, Action<S>> {
        self.list.iter()
    }

    /// Whether there are no actions.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use crate::replica::testing::Tape;
    use crate::{node, raft, replica};

    /// Requests are moved through these types many thousand times a second, so large and rare
    /// contents are boxed.
    #[test]
    fn events_and_actions_are_small() {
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
