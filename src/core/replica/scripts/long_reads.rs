//! Long scripts that only read. One at a time runs beside the steps, on a fork of the applied state. They delay
//! no write, and no read of another client.
//!
//! The later reads of the same client wait. If they were answered first and a node then asked for the script
//! again, it would see a newer state than they did.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::job::{Run, ScriptDone};
use crate::replica::pending::Waiter;
use crate::replica::{Actions, Outcome, Phase, Refused, Replica, StateMachine};
use crate::time::Micros;

/// The long reads in the order of their turns. A client has at most one.
#[derive(Default)]
pub(super) struct LongReads {
    line: VecDeque<LongRead>,
    /// The run of the first one.
    run: Option<Run>,
    /// The number of them, with the reads behind them.
    len: usize,
}

struct LongRead {
    /// With the earliest deadline of all these reads.
    waiter: Waiter,
    script: Bytes,
    reply: Option<Bytes>,
    behind: Vec<(Waiter, Bytes)>,
}

impl LongReads {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_running(&self) -> bool {
        self.run.is_some()
    }

    pub(super) fn has_client(&self, client: u64) -> bool {
        self.line.iter().any(|long| long.waiter.client == client)
    }

    pub(super) fn first_deadline(&self) -> Option<Micros> {
        self.line.iter().map(|long| long.waiter.deadline).min()
    }

    pub(super) fn push(&mut self, waiter: Waiter, script: Bytes) {
        self.line.push_back(LongRead { waiter, script, reply: None, behind: Vec::new() });
        self.len += 1;
    }

    /// Keeps a read if its client has a long one. Returns whether it did.
    pub(super) fn hold(&mut self, waiter: Waiter, query: &Bytes) -> bool {
        let Some(long) = self.line.iter_mut().find(|long| long.waiter.client == waiter.client) else {
            return false;
        };
        long.waiter.deadline = long.waiter.deadline.min(waiter.deadline);
        long.behind.push((waiter, query.clone()));
        self.len += 1;
        true
    }

    pub(super) fn take_result(&mut self, done: &ScriptDone) {
        if self.run.as_ref().is_some_and(|run| run.has_ended_with(done)) {
            self.end_run(&done.reply);
        }
    }

    /// Gives the running script this reply. Returns whether there is one.
    pub(super) fn end_run(&mut self, reply: &Bytes) -> bool {
        self.run.take().and(self.line.front_mut()).map(|long| long.reply = Some(reply.clone())).is_some()
    }
}

impl<S: StateMachine> Replica<S> {
    /// Ends the long reads that have a reply or no time left, and starts the next one.
    pub(super) fn tend_long_reads(&mut self, out: &mut Actions<S>) {
        let (reads, is_stopping) = (&mut self.scripts.long_reads, self.phase != Phase::Running);
        let has_ended =
            |long: &LongRead| long.reply.is_some() || long.waiter.deadline <= self.mono || is_stopping;
        while let Some(at) = reads.line.iter().position(has_ended)
            && let Some(long) = reads.line.remove(at)
        {
            reads.run.take_if(|_| at == 0);
            reads.len -= 1 + long.behind.len();
            let refused = Outcome::Refused(if is_stopping { Refused::Stopping } else { Refused::TimedOut });
            self.replies.ended(long.waiter.tag, long.reply.map_or(refused, Outcome::Reply));
            long.behind.into_iter().rev().for_each(|(waiter, query)| self.pending.put_back(waiter, query));
        }
        if let Some(first) = reads.line.front().filter(|_| reads.run.is_none()) {
            let context = self.machine.context_of_query(self.wall);
            let start = |fork| Run::start((fork, context), &self.scripts.audience, &first.script, out);
            reads.run = self.machine.state.fork_state().map(start);
        }
    }
}
