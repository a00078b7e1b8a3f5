//! Runs scripts at the leader, so that only their effects enter the log.
//!
//! A script need not be deterministic, so only the leader runs it. The log gets the script's *effects*: a
//! deterministic command that makes the same changes and returns the same reply.
//!
//! The term and index of an entry determine all entries before it (Log Matching, §5.3). Effects that were
//! computed from the leader's whole log, committed or not, are therefore correct wherever their entry is
//! applied. The leader makes a *fork* (a copy-on-write copy) of its state, applies the rest of its log to the
//! fork, and runs the script there. Three rules keep the fork correct:
//!
//! 1. The fork reads the core's log itself, after the core has processed every earlier event. It therefore sees
//!    the entries that the core appends on its own, it never sees a refused proposal, and the script knows the
//!    index and time of its entry.
//! 2. The fork is dropped if a script has changed it and those changes do not enter the log.
//! 3. The fork is dropped when the term changes, or once the real state has caught up with it.
//!
//! # Long scripts
//!
//! A script that takes too long for a step is aborted, and started again from the beginning on a thread of the
//! driver.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::fork::Ahead;
use super::job::{Kill, Run};
use crate::raft::{LogId, Stamp};
use crate::redis::pubsub::Audience;
use crate::replica::apply::Numbered;
use crate::replica::pending::Waiter;
use crate::replica::queue::long_write::Stage;
use crate::replica::{Actions, Context, Replica, StateMachine};

/// An interpreter for the [scripts](super) of a state machine. A runner need not be
/// deterministic, because only a script's effects are replicated.
pub trait Runner<S>: Send {
    /// Runs `script` on `fork`, a copy of the state, and appends the script's reply to `out`. A script that was
    /// sent as a query must not change the state.
    fn run(
        &mut self,
        fork: &mut S,
        context: Context,
        audience: &Audience,
        script: &Bytes,
        out: &mut Vec<u8>,
    ) -> Ran;

    /// Returns the effects of a script that does not depend on the state, which avoids creating a fork. Returns
    /// `None` if the script needs the state.
    fn run_stateless(&mut self, audience: &Audience, script: &Bytes) -> Option<Ran> {
        let _ = (audience, script);
        None
    }

    /// Returns whether the last [`run`](Self::run) was aborted only because the script takes too long for a
    /// step.
    ///
    /// The replica then emits the script as [`Action::RunScript`](crate::replica::Action::RunScript), which the driver
    /// must support. Later reads of the same client wait for that script. If the script may write, all other
    /// writes wait for it too.
    fn needs_more_time(&self) -> bool {
        false
    }

    /// Returns `Some` if `query` asks to kill a long-running script, as `SCRIPT KILL` does. If no long script
    /// is running, the query is then run like any other read-only script.
    fn kill(&self, query: &Bytes) -> Option<Kill> {
        let _ = query;
        None
    }
}

/// The result of running a script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ran {
    /// A deterministic command that changes the state in the same way as the script changed the fork, and
    /// returns the same reply.
    pub effects: Bytes,
    /// Whether the script was aborted. If so, `effects` only produces the reply, and the fork must be dropped
    /// because it may hold partial writes.
    pub is_aborted: bool,
    /// The time that the script took, roughly in nanoseconds.
    pub work: u64,
}

/// The interpreter for scripts, and the fork on which they run.
pub(in crate::replica) struct Scripts<S> {
    pub(in crate::replica) runner: Option<Box<dyn Runner<S>>>,
    /// The Pub/Sub subscriptions of the whole cluster, which a script can ask for.
    pub(in crate::replica) audience: Audience,
    pub(in crate::replica) ahead: Option<Box<Ahead<S>>>,
    /// A scratch buffer for the replies that the fork produces, which are discarded.
    pub(in crate::replica) unread: Vec<u8>,
}

impl<S> Default for Scripts<S> {
    fn default() -> Self {
        Self { runner: None, audience: Audience::default(), ahead: None, unread: Vec::new() }
    }
}

impl<S> fmt::Debug for Scripts<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scripts").finish_non_exhaustive()
    }
}

impl<S: StateMachine> Replica<S> {
    /// Removes the interpreter for scripts, so that it can be given to another replica.
    pub(crate) fn take_runner(&mut self) -> Option<Box<dyn Runner<S>>> {
        self.scripts.runner.take()
    }

    /// Installs `runner` as the interpreter for scripts. Without a runner, a script is treated like any other
    /// command.
    pub fn run_scripts(&mut self, runner: Box<dyn Runner<S>>) {
        self.scripts.runner = Some(runner);
        // Queue the first writes of a new cluster until its first commit. The initial version upgrade then
        // finds an empty state, which the store requires in order to switch to its newer key layout.
        self.queue.queues_until = 2;
    }

    /// Runs `script` on the fork as if it were the log entry `id`. Returns the result and whether the script is
    /// long, in which case it has no effects yet. Returns `None` if there is no runner, or the cluster version
    /// does not support scripts.
    ///
    /// A long script passes through here twice. The first run is aborted when it exceeds the time for a step,
    /// and the request is only marked as long. When its turn comes again, the script is started on another
    /// thread, with a fork of its own.
    pub(in crate::replica) fn run_ahead(
        &mut self,
        waiter: Waiter,
        (id, stamp): (LogId, Stamp),
        once: Option<Numbered>,
        script: &Bytes,
        actions: &mut Actions<S>,
    ) -> Option<(Ran, bool)> {
        let (Scripts { runner, ahead, audience, unread }, turns) = (&mut self.scripts, &mut self.queue.turns);
        let (runner, ahead) =
            (runner.as_mut()?, ahead.as_mut().filter(|it| it.machine.version.has_scripts())?);
        // The effects stay empty if the session rejects the command or has already run it. Every node will make
        // the same decision when it applies the entry, so the entry needs no command.
        let mut ran = Ran { effects: Bytes::new(), is_aborted: false, work: 0 };
        let (mut is_long, mut run) = (false, None);
        ahead.machine.rehearse(id, stamp, once, unread, |fork, context, out| {
            if turns.is_long(waiter)
                && let Some(own) = fork.fork_state()
            {
                run = Some(Run::start((own, context), audience, script, actions));
            } else {
                ran = runner.run(fork, context, audience, script, out);
            }
            is_long = run.is_some() || runner.needs_more_time();
        });
        unread.clear();
        ahead.work = ahead.work.saturating_add(ran.work);
        if is_long {
            turns.note_long(waiter);
            self.drop_fork(actions);
        }
        if let Some(run) = run {
            self.begin_long_write(waiter, (id, stamp), Stage::Running(run));
        }
        Some((ran, is_long))
    }
}
