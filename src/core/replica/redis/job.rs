//! The job that runs a long script on another thread, its result, and the flag that cancels it.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::scripts::Runner;
use crate::redis::pubsub::Audience;
use crate::replica::{Action, Actions, Context, StateMachine};

/// A script that [needs more time](Runner::needs_more_time) than a step allows, together with its own copy of
/// the state. The driver runs it on another thread.
pub struct LongScript<S> {
    fork: S,
    context: Context,
    audience: Audience,
    script: Bytes,
    stop: StopFlag,
}

impl<S> LongScript<S> {
    /// Returns a flag that is set when the script's result is not needed any more. The runner can poll it to
    /// stop early.
    pub fn stop_flag(&self) -> StopFlag {
        self.stop.clone()
    }

    /// Returns the script command as the client sent it.
    pub fn command(&self) -> &Bytes {
        &self.script
    }

    /// Runs the script from its beginning, and then drops its copy of the state. `runner` should be configured
    /// with the limits for long scripts, not those for a step.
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

/// The result of a [`LongScript`], which the driver passes back in `Event::ScriptDone`.
#[derive(Debug)]
pub struct ScriptDone {
    stop: StopFlag,
    pub(in crate::replica) effects: Bytes,
    pub(in crate::replica) reply: Bytes,
}

/// A cancellation flag for a long script. It is set once the replica will ignore the script's result. Stopping
/// the script then saves time, but is not needed for correctness.
#[derive(Debug, Clone, Default)]
pub struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    /// Returns whether the script has been cancelled and should stop.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The replies and the log entry that result when a [query kills](Runner::kill) a long script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kill {
    /// The reply to the query that killed the script.
    pub reply: Bytes,
    /// The error reply for the client whose script was killed.
    pub error: Bytes,
    /// The command that is logged in place of the killed script's effects. It changes nothing, and replies with
    /// `error`.
    pub effects: Bytes,
}

/// The replica's handle to a script that runs on another thread. Dropping the handle sets the script's
/// cancellation flag.
pub(in crate::replica) struct Run(StopFlag);

impl Run {
    pub(in crate::replica) fn start<S: StateMachine>(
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

    /// Returns whether `done` is the result of this run, and not of an earlier run that was cancelled. A run is
    /// identified by the address of its cancellation flag.
    pub(in crate::replica) fn has_ended_with(&self, done: &ScriptDone) -> bool {
        Arc::ptr_eq(&self.0.0, &done.stop.0)
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}
