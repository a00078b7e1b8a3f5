//! Scripts that are sent as queries: read-only scripts, and requests to kill a long script. They run on a
//! temporary fork of the applied state, and need no log entry of their own.

use bytes::Bytes;

use crate::replica::pending::Waiter;
use crate::replica::{Replica, StateKind, StateMachine};

impl<S: StateMachine> Replica<S> {
    /// Runs a read-only script, or handles a request to kill a long script.
    ///
    /// Returns `Some(true)` if the reply was appended to the reply buffer. Returns `Some(false)` if the reply
    /// comes later, because the script needs more time or the kill must first be committed. Returns `None` if
    /// there is no runner or the state cannot be forked.
    #[inline(never)]
    pub(in crate::replica) fn answer_script(&mut self, waiter: Waiter, script: &Bytes) -> Option<bool> {
        let (scripts, queue, start) = (&mut self.scripts, &mut self.queue, self.replies.mark());
        let runner = scripts.runner.as_mut()?;
        if let Some(kill) = runner.kill(script) {
            if queue.long_write.as_mut().is_some_and(|long| long.kill(waiter, &kill)) {
                return Some(false);
            }
            if queue.long_reads.end_run(&kill.error) {
                self.replies.space().extend_from_slice(&kill.reply);
                return Some(true);
            }
        }
        let (context, mut fork) =
            (self.machine.context_of_query(self.wall), StateKind::fork_of(&self.machine.state)?);
        let ran = runner.run(&mut fork, context, &scripts.audience, script, self.replies.space());
        self.done.reading_scripts = self.done.reading_scripts.saturating_add(ran.work);
        self.done.reading.add(ran.work);
        let is_long = runner.needs_more_time();
        if is_long {
            self.replies.forget(start);
            queue.long_reads.push(waiter, script.clone(), true, self.mono);
        }
        Some(!is_long)
    }

    /// If the client of `waiter` has a long script or heavy query in progress, queues this read behind it.
    /// Returns whether the read was queued.
    #[inline]
    pub(in crate::replica) fn hold_behind_script(&mut self, waiter: Waiter, query: &Bytes) -> bool {
        self.queue.long_reads.len() > 0 && self.queue.long_reads.hold(waiter, query)
    }

    /// Returns the number of long read-only scripts and heavy queries, plus the reads that wait behind them.
    #[inline]
    pub(in crate::replica) fn held_reads(&self) -> usize {
        self.queue.long_reads.len()
    }

    /// Returns whether `client` has a long read-only script or a heavy query in progress, for which its other
    /// reads must wait.
    pub(crate) fn has_long_read(&self, client: u64) -> bool {
        self.queue.long_reads.has_client(client)
    }

    /// Returns whether a follower should forward `query` to the leader because it asks to kill a long script,
    /// and no such script is running on this node.
    pub(crate) fn is_kill_for_leader(&self, query: &Bytes) -> bool {
        !self.queue.long_reads.is_running()
            && self.scripts.runner.as_ref().is_some_and(|runner| runner.kill(query).is_some())
    }
}
