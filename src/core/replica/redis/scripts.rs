//! Runs scripts at the leader, so that only their effects enter the log.
//!
//! # The problem
//!
//! A [script](https://redis.io/docs/latest/commands/eval/) reads keys and decides from them what to write, as
//! one atomic operation. Quorate runs it at the leader, and appends only its *effects* to the log: the write
//! commands that the script has called, and its reply. Followers and restarts apply the effects, and never
//! run a script that writes.
//!
//! This is a [rehearsal](crate::replica::rehearsal), whose general rules are in that module. The script runs on a fork
//! of the state, to which the leader has also applied the uncommitted end of its log. Otherwise two clients could both
//! take the last item of a stock. Every data structure of the store is copy-on-write, so taking a fork needs constant
//! time.
//!
//! # Two scripts, step by step
//!
//! Node 1 leads in term 3, and has applied the log up to index 50. Entry 51, `SET stock 1`, is not committed
//! yet. Clients A and B are connected to node 3, and both send this script with the key `stock`:
//!
//! ```text
//! if tonumber(redis.call('GET', KEYS[1])) > 0 then
//!   redis.call('DECR', KEYS[1])
//!   return 'sold'
//! end
//! return 'sold out'
//! ```
//!
//! 1. Node 3 forwards both scripts to node 1.
//! 2. Node 1 forks its state at index 50, and applies entry 51 to the fork.
//! 3. A's script runs on the fork, reads 1, and decrements the key there. Node 1 appends entry 52, with the
//!    write `DECR stock` and the reply `sold`.
//! 4. B's script runs on the same fork, and reads 0. Node 1 appends entry 53, with no change to a key and the
//!    reply `sold out`.
//! 5. Entries 51 to 53 are committed, possibly in one round. Every node applies them to its real state, and
//!    the clients get their replies.
//! 6. The leader's state has caught up with the fork, so the leader drops the fork.
//!
//! ```text
//! index            50      51            52                    53
//! log              …       SET stock 1   DECR stock; "sold"    "sold out"
//! after step 4:    ▲ the real state                            ▲ the fork
//! ```
//!
//! B's reply waits for the commit although B has written nothing, because the reply depends on entries 51
//! and 52.
//!
//! Suppose instead that node 1 crashes after step 4, and only entry 51 has reached the others. Node 2 wins
//! term 4, and puts its own first entry at index 52. Nobody has seen a reply, and the fork has vanished with
//! node 1. Node 3 sends both scripts again, and node 2 runs them on a fork of its own. A script may thus run
//! several times, but only one run takes effect.
//!
//! # Further rules for scripts
//!
//! Parentheses name the other files that enforce or test a rule, and the planted bugs that remove it.
//!
//! **1. The leader drops the fork after a script that was aborted.** The next script would otherwise read writes that
//! no node will ever apply. (`replica/queue.rs`; `fork-keeps-an-aborted-script`)
//!
//! **2. Eviction for `maxmemory` happens before a script, never within it.** Otherwise a key that the script
//! has just read could disappear before the script writes it. (`src/store/script/mod.rs`;
//! `script-evicts-at-its-first-write`)
//!
//! **3. A script that meets a limit is aborted as a whole.** Redis does not have that limit, so the script's
//! author does not expect the call to fail. Returning an error to the script would leave half of its writes
//! done. (`src/store/script/calls.rs`, `src/store/kv/scripts/effects.rs`; `script-goes-on-after-a-limit`,
//! `script-grows-without-a-ceiling`)
//!
//! # Long scripts
//!
//! The time of a script cannot be estimated in advance. So the leader first runs it within a step. If it
//! takes too long there, the leader abandons the run and drops the fork. The script then starts again on a
//! thread of the driver, with a fork of its own, and reserves the next index of the log. Other writes wait,
//! while heartbeats and reads go on.
//!
//! `replica/queue/long_write.rs` has the rules for such a script. They have no planted bugs, because the
//! simulator does not run long scripts. `node/tests/scripts.rs` tests them instead.
//!
//! A script that is sent as a read, by `EVAL_RO` or `FCALL_RO`, needs no entry, except for one that stores a
//! new script text. It runs at the client's node on a fork of the applied state, and blocks no write
//! (`replica/queue/long_reads.rs`).
//!
//! # Where Lua is
//!
//! The library contains no interpreter. The replica knows only the trait `Runner`. The store's module
//! `script` implements it, and decides what a script may call. Lua itself is in `driver/src/lua/`.
//!
//! # The rejected alternatives
//!
//! **Putting the script into the log, and running it on every node,** needs no fork. But a script that hangs
//! or crashes the interpreter would do so on all nodes, and again at every restart. The interpreter's exact
//! behaviour would also become a format on disk: each later build would have to give the same results for old
//! logs.
//!
//! **Running the script on the committed state, and retrying if its keys have changed,** needs no fork that
//! runs ahead of the commits. But scripts are typically locks and rate limiters, where many clients use the
//! same key, so most runs would conflict. On the fork, each script sees the scripts before it, and a hot key
//! needs no retries.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::job::{Kill, Run};
use crate::raft::{LogId, Stamp};
use crate::redis::pubsub::Audience;
use crate::replica::apply::Numbered;
use crate::replica::pending::Waiter;
use crate::replica::queue::long_write::Stage;
use crate::replica::rehearsal::fork::Ahead;
use crate::replica::{Actions, Context, Replica, StateKind, StateMachine};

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
        let headroom = self.headroom();
        let (Scripts { runner, ahead, audience, unread }, turns) = (&mut self.scripts, &mut self.queue.turns);
        let (runner, ahead) =
            (runner.as_mut()?, ahead.as_mut().filter(|it| it.machine.version.has_scripts())?);
        // The effects stay empty if the session rejects the command or has already run it. Every node will make
        // the same decision when it applies the entry, so the entry needs no command.
        let mut ran = Ran { effects: Bytes::new(), is_aborted: false, work: 0 };
        let (mut is_long, mut run) = (false, None);
        ahead.machine.rehearse((id, stamp), (once, &[]), unread, |fork, context, out| {
            fork.hooks_mut().limit_scripts(headroom);
            if turns.is_long(waiter)
                && let Some(own) = StateKind::fork_of(fork)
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
