//! Scripts that are queries: those that only read, and those that kill a long one.

use bytes::Bytes;

use crate::replica::pending::Waiter;
use crate::replica::{Replica, StateMachine};

impl<S: StateMachine> Replica<S> {
    /// Appends the reply to a query and returns `true`, or keeps it for later. Returns `None` without a runner.
    #[inline(never)]
    pub(in crate::replica) fn answer_script(&mut self, waiter: Waiter, script: &Bytes) -> Option<bool> {
        let (scripts, start) = (&mut self.scripts, self.replies.mark());
        let runner = scripts.runner.as_mut()?;
        if let Some(kill) = runner.kill(script) {
            if scripts.long_write.as_mut().is_some_and(|long| long.kill(waiter, &kill)) {
                return Some(false);
            }
            if scripts.long_reads.end_run(&kill.error) {
                self.replies.space().extend_from_slice(&kill.reply);
                return Some(true);
            }
        }
        let (context, mut fork) =
            (self.machine.context_of_query(self.wall), self.machine.state.fork_state()?);
        let ran = runner.run(&mut fork, context, &scripts.audience, script, self.replies.space());
        self.done.reading_scripts = self.done.reading_scripts.saturating_add(ran.work);
        self.done.reading.add(ran.work);
        let is_long = runner.needs_more_time();
        if is_long {
            self.replies.forget(start);
            scripts.long_reads.push(waiter, script.clone(), true, self.mono);
        }
        Some(!is_long)
    }

    /// Keeps a read until the long script of its client has ended. Returns whether there is one.
    #[inline]
    pub(in crate::replica) fn hold_behind_script(&mut self, waiter: Waiter, query: &Bytes) -> bool {
        self.scripts.long_reads.len() > 0 && self.scripts.long_reads.hold(waiter, query)
    }

    /// The number of reads that are long scripts, or wait behind one.
    #[inline]
    pub(in crate::replica) fn held_reads(&self) -> usize {
        self.scripts.long_reads.len()
    }

    /// Whether the reads of `client` wait for a long script of its own.
    pub(crate) fn has_long_read(&self, client: u64) -> bool {
        self.scripts.long_reads.has_client(client)
    }

    /// Whether `query` kills a long script, and this follower runs none.
    pub(crate) fn is_kill_for_leader(&self, query: &Bytes) -> bool {
        !self.scripts.long_reads.is_running()
            && self.scripts.runner.as_ref().is_some_and(|runner| runner.kill(query).is_some())
    }
}
