//! A long script on its way to another thread and back.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::Runner;
use crate::pubsub::Audience;
use crate::replica::{Action, Actions, Context, StateMachine};

/// A script that [needs more time](Runner::needs_more_time) than a step has, with its own fork of the state.
pub struct LongScript<S> {
    fork: S,
    context: Context,
    audience: Audience,
    script: Bytes,
    stop: StopFlag,
}

impl<S> LongScript<S> {
    /// Tells the runner when nobody waits for the script any more.
    pub fn stop_flag(&self) -> StopFlag {
        self.stop.clone()
    }

    /// The script as it was sent.
    pub fn command(&self) -> &Bytes {
        &self.script
    }

    /// Runs it from its beginning, and drops the fork. `runner` has the limits of long scripts.
    pub fn run(mut self, runner: &mut dyn Runner<S>) -> Box<ScriptDone> {
        let mut reply = Vec::new();
        let ran = runner.run(&mut self.fork, self.context, &self.audience, &self.script, &mut reply);
        Box::new(ScriptDone { stop: self.stop, effects: ran.effects, reply: reply.into() })
    }
}

impl<S> fmt::Debug for LongScript<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LongScript").field("context", &self.context).finish_non_exhaustive()
    }
}

/// The result of a [`LongScript`].
#[derive(Debug)]
pub struct ScriptDone {
    stop: StopFlag,
    pub(super) effects: Bytes,
    pub(super) reply: Bytes,
}

/// Set once the result of a long script will be ignored. To stop then only saves time.
#[derive(Debug, Clone, Default)]
pub struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    /// Whether the script should end.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// What follows from a [query that kills](Runner::kill) a long script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kill {
    /// The reply to that query.
    pub reply: Bytes,
    /// The reply to the script.
    pub error: Bytes,
    /// A command that changes nothing, and has `error` as its reply.
    pub effects: Bytes,
}

/// The replica's hold on a running script. To drop it stops the script.
pub(super) struct Run(StopFlag);

impl Run {
    pub(super) fn start<S: StateMachine>(
        (fork, context): (S, Context),
        audience: &Audience,
        script: &Bytes,
        out: &mut Actions<S>,
    ) -> Self {
        let (audience, script, stop) = (audience.clone(), script.clone(), StopFlag::default());
        out.push(Action::RunScript(Box::new(LongScript {
            fork,
            context,
            audience,
            script,
            stop: stop.clone(),
        })));
        Self(stop)
    }

    /// Whether this is its result, and not that of a run which was given up.
    pub(super) fn has_ended_with(&self, done: &ScriptDone) -> bool {
        Arc::ptr_eq(&self.0.0, &done.stop.0)
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}
