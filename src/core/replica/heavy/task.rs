//! A heavy entry or query on its way to another thread and back.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::raft::{Entry, Fault};
use crate::replica::apply::{Effect, Machine};
use crate::replica::{Outcome, StateMachine};
use crate::time::Millis;

/// An entry or a query that is [too much work for a step](crate::replica::Replica::defer_heavy_work), with the state
/// for it. The replica may be waiting for that state, so a task must not be dropped.
pub struct Task<S> {
    pub(super) number: u64,
    pub(super) machine: Machine<S>,
    pub(super) input: Input,
}

#[derive(Debug)]
pub(super) enum Input {
    Entry { entry: Entry, is_awaited: bool },
    Query { query: Bytes, wall: Millis, in_chunks: bool },
}

/// The result of a [`Task`].
pub struct TaskDone<S> {
    pub(super) task: Task<S>,
    /// Never [`Effect::Written`].
    pub(super) effect: Result<Effect, Fault>,
}

impl<S: StateMachine> Task<S> {
    /// Does the work, however long that takes.
    pub fn run(mut self) -> Box<TaskDone<S>> {
        let mut reply = Vec::new();
        let effect = match &self.input {
            Input::Entry { entry, is_awaited } => self.machine.apply_for(entry, *is_awaited, &mut reply),
            Input::Query { query, wall, in_chunks } => {
                Ok(self.machine.query(query, *wall, *in_chunks, &mut reply).into())
            }
        };
        let effect = effect.map(|effect| match effect {
            _ if matches!(self.input, Input::Entry { is_awaited: false, .. }) => Effect::Nothing,
            Effect::Written => Effect::Outcome(Outcome::Reply(reply.into())),
            other => other,
        });
        Box::new(TaskDone { task: self, effect })
    }
}

impl<S> fmt::Debug for Task<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task").field("applied", &self.machine.applied).finish_non_exhaustive()
    }
}

impl<S> fmt::Debug for TaskDone<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TaskDone").field(&self.task).finish()
    }
}
