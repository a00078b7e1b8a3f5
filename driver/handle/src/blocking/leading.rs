//! Work that runs only at the leader.

use std::fmt::Display;
use std::future::ready;
use std::time::Duration;

use quorate_core::raft::{RoleChange, Term};
use quorate_core::replica::StateMachine;

use super::handle::{Handle, wait, wait_at_most};

/// One term in which a node leads. A thread cannot be cancelled, so its work must ask whether the term [lasts](Self::lasts).
#[derive(Debug)]
pub struct Leadership<'a, S: StateMachine> {
    node: &'a Handle<S>,
    role: RoleChange,
}

impl<S: StateMachine> Leadership<'_, S> {
    /// Returns the term, with which a command or another system can turn late work away.
    pub const fn term(&self) -> Term {
        self.role.term
    }

    /// Sleeps for `time`, which may be zero, and returns `true`. Returns `false` as soon as the node stops leading in this term.
    pub fn lasts(&self, time: Duration) -> bool {
        wait_at_most(time, self.node.as_async().next_role(self.role)).is_none()
    }
}

/// Calls `work` on this thread whenever `node` becomes the leader, and returns when the node has stopped. Give it a thread at
/// every node. `work` should return once its [`Leadership`] has ended.
///
/// After an error or a panic, which is logged, `work` is called again a second later. After `Ok`, it is called again
/// only in a later term. A second passes between two calls even if a new term has begun.
///
/// A leader that is cut off or paused learns late that it has been replaced, so the work of two terms can overlap. Pass the term
/// in your commands, which compare it with [`Context::term`](super::Context::term), and to other systems as a fencing token.
pub fn while_leading<S: StateMachine, E: Display>(
    node: &Handle<S>,
    mut work: impl FnMut(&Leadership<'_, S>) -> Result<(), E>,
) {
    wait(crate::leading::while_leading(
        node.as_async(),
        |role| ready(work(&Leadership { node, role })),
        |time| ready(wait_at_most(time, crate::leading::stop_of(node.as_async()))),
    ));
}
