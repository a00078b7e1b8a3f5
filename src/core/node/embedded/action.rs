//! What an embedded node asks its driver to do.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

#[cfg(doc)]
use super::Embedded;
use crate::clerk::CallError;
use crate::node::{self, Fault, LinkId};
use crate::raft::NodeId;
use crate::replica::{Journaled, Outcome, StateMachine, Task};

/// An output of a [step](Embedded::step). The driver never waits for an action to complete, and needs no timeout.
#[derive(Debug)]
#[non_exhaustive]
pub enum Action<S: StateMachine, T = u64> {
    /// A call has ended.
    Done {
        /// The tag with which the call was made.
        tag: T,
        /// The successful outcome, or the reason why the call has failed.
        result: Result<Outcome, CallError>,
    },
    /// Work for the disk: a `Log`, a `Job` or a `Discard`. Give it to `quorate_files::Lanes`, and
    /// [report](Embedded::report) their events. The reply to a request that the driver has reported comes this way too.
    Node(node::Action<S>),
    /// [Run](Task::run) this task on another thread, and [report](Embedded::report) its result as
    /// [`TaskDone`](node::Event::TaskDone). The task has the state. If it panics, [abort](Embedded::abort) the node.
    Run(Box<Task<S>>),
    /// The node has read its disk, and [accepts](Embedded::accept) connections from now on.
    Listen,
    /// Open a connection, and report it as [`connected`](Embedded::connected) or [`closed`](Embedded::closed).
    ///
    /// Attempts overlap if they take long. If `address` is a name with several IP addresses, begin each attempt at the
    /// next of them, so that a silent address does not hide the others.
    Connect {
        /// The id of the new link.
        link: LinkId,
        /// The node to connect to, or 0 for a seed, whose id is unknown.
        peer: NodeId,
        /// The address from the settings or from the membership.
        address: String,
    },
    /// The [`output`](Embedded::output) of a link has grown by one frame. A driver that writes the output of all links
    /// after each step can ignore this.
    Write {
        /// The link to write to.
        link: LinkId,
        /// The length of the frame, in bytes.
        len: usize,
    },
    /// Drop the socket of this link, or the attempt to open it. The machine has forgotten the link.
    Close(LinkId),
    /// The state has changed in these ways, in this order. This comes only after [`watch`](Embedded::watch).
    Changed(Vec<Journaled>),
    /// Write an informational line to the operator's log.
    Note(String),
    /// Write a warning to the operator's log.
    Warn(String),
    /// The node has [stopped](Embedded::stop), or has halted with a fault. All calls have ended. Write the links'
    /// output one last time, and drop the sockets.
    Ended(Result<(), Fault>),
}
