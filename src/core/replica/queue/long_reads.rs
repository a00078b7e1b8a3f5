//! *Long reads*: read-only scripts that take too long for a step, and heavy queries.
//!
//! They run on other threads, on a fork of the applied state, so they delay neither writes nor the short reads
//! of other clients. At most one script and one query run at a time, and further long reads wait for their
//! turn.
//!
//! The later reads of the same client wait until its long read has ended. If they were answered first and the
//! node then had to retry the long read, the earlier read would see a newer state than the later reads did.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use crate::replica::apply::Effect;
use crate::replica::pending::Waiter;
use crate::replica::redis::job::{Run, ScriptDone};
use crate::replica::{Actions, Outcome, Phase, Refused, Replica, StateKind, StateMachine};
use crate::time::Micros;

/// The long reads that are running or waiting, in arrival order. Each client has at most one, and its later
/// reads wait behind that read.
#[derive(Default)]
pub(in crate::replica) struct LongReads {
    line: VecDeque<LongRead>,
    /// The number of long reads, plus the number of reads that wait behind them.
    len: usize,
}

struct LongRead {
    /// The request of the long read. Its deadline is the earliest among this read and the reads that wait
    /// behind it.
    waiter: Waiter,
    /// The time since which the deadlines of this read and the reads behind it have been suspended. `None`
    /// while the deadlines are in force.
    paused_at: Option<Micros>,
    query: Bytes,
    is_script: bool,
    stage: Stage,
    behind: Vec<(Waiter, Bytes)>,
}

enum Stage {
    Waiting,
    Script(Run),
    /// The heavy query is running as the background task with this id.
    Task(u64),
    Ended(Effect),
}

impl LongRead {
    fn deadline(&self) -> Option<Micros> {
        self.paused_at.is_none().then_some(self.waiter.deadline)
    }
}

impl LongReads {
    #[inline]
    pub(in crate::replica) fn len(&self) -> usize {
        self.len
    }

    pub(in crate::replica) fn is_running(&self) -> bool {
        self.line.iter().any(|long| matches!(long.stage, Stage::Script(_)))
    }

    pub(in crate::replica) fn has_client(&self, client: u64) -> bool {
        self.line.iter().any(|long| long.waiter.client == client)
    }

    pub(in crate::replica) fn first_deadline(&self) -> Option<Micros> {
        self.line.iter().filter_map(LongRead::deadline).min()
    }

    pub(in crate::replica) fn waiters(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.line
            .iter_mut()
            .flat_map(|long| long.behind.iter_mut().map(|it| &mut it.0).chain([&mut long.waiter]))
    }

    /// Queues a long read. The deadline of a heavy query is suspended at once. A script keeps its deadline
    /// while it waits for its turn, because the script ahead of it may never end.
    pub(in crate::replica) fn push(&mut self, waiter: Waiter, query: Bytes, is_script: bool, now: Micros) {
        let (paused_at, stage) = ((!is_script).then_some(now), Stage::Waiting);
        self.line.push_back(LongRead { waiter, paused_at, query, is_script, stage, behind: Vec::new() });
        self.len += 1;
    }

    /// If the client of `waiter` has a long read in progress, queues `query` behind that read. Returns whether
    /// the query was queued.
    pub(in crate::replica) fn hold(&mut self, waiter: Waiter, query: &Bytes) -> bool {
        let Some(long) = self.line.iter_mut().find(|long| long.waiter.client == waiter.client) else {
            return false;
        };
        long.waiter.deadline = long.waiter.deadline.min(waiter.deadline);
        long.behind.push((waiter, query.clone()));
        self.len += 1;
        true
    }

    pub(in crate::replica) fn take_result(&mut self, done: &ScriptDone) {
        if self.line.iter().any(|long| matches!(&long.stage, Stage::Script(run) if run.has_ended_with(done)))
        {
            self.end_run(&done.reply);
        }
    }

    /// Moves `effect`, the result of the background task `task`, to the read that waits for it. Does nothing if
    /// that read has already ended.
    pub(in crate::replica) fn take_answer(&mut self, task: u64, effect: &mut Effect) {
        if let Some(long) =
            self.line.iter_mut().find(|long| matches!(long.stage, Stage::Task(it) if it == task))
        {
            long.stage = Stage::Ended(mem::replace(effect, Effect::Nothing));
        }
    }

    /// Ends the running read-only script with `reply`. Returns `false` if no such script is running.
    pub(in crate::replica) fn end_run(&mut self, reply: &Bytes) -> bool {
        let running = self.line.iter_mut().find(|long| matches!(long.stage, Stage::Script(_)));
        running
            .map(|long| long.stage = Stage::Ended(Effect::Outcome(Outcome::Reply(reply.clone()))))
            .is_some()
    }

    /// Returns the queue position of the next long script (if `is_script`) or heavy query to start. Returns
    /// `None` if none is waiting, or if an earlier read of the same kind has not been answered yet.
    pub(in crate::replica) fn next(&self, is_script: bool) -> Option<usize> {
        let first = self.line.iter().position(|long| long.is_script == is_script);
        first.filter(|at| matches!(self.line[*at].stage, Stage::Waiting))
    }
}

impl<S: StateMachine> Replica<S> {
    /// Answers the long reads that have finished or timed out, and starts the next long reads.
    ///
    /// The reads that waited behind an ended read return to the front of the normal read queue. Their deadlines
    /// are extended by the time for which they were suspended.
    pub(in crate::replica) fn tend_long_reads(&mut self, out: &mut Actions<S>) {
        let (now, is_stopping) = (self.mono, self.phase != Phase::Running);
        let has_ended = |long: &LongRead| {
            matches!(long.stage, Stage::Ended(_))
                || long.deadline().is_some_and(|at| at <= now)
                || is_stopping
        };
        while let reads = &mut self.queue.long_reads
            && let Some(at) = reads.line.iter().position(has_ended)
            && let Some(long) = reads.line.remove(at)
        {
            reads.len -= 1 + long.behind.len();
            let refused = Outcome::Refused(if is_stopping { Refused::Stopping } else { Refused::TimedOut });
            let effect =
                if let Stage::Ended(effect) = long.stage { effect } else { Effect::Outcome(refused) };
            self.reply(long.waiter.tag, self.replies.mark(), effect, out);
            let pause = long.paused_at.map_or(0, |at| now - at);
            for (waiter, query) in long.behind.into_iter().rev() {
                self.pending
                    .put_back(Waiter { deadline: waiter.deadline.saturating_add(pause), ..waiter }, query);
            }
        }
        if !self.is_state_lent() {
            self.start_long_reads(out);
        }
    }

    /// Starts the next long script and the next heavy query, each unless a read of the same kind is still
    /// running.
    fn start_long_reads(&mut self, out: &mut Actions<S>) {
        if let Some(at) = self.queue.long_reads.next(true)
            && let context = self.machine.context_of_query(self.wall)
            && let Some(fork) = StateKind::fork_of(&self.machine.state)
        {
            let paused_at = self.takes_long_requests().then_some(self.mono);
            let long = &mut self.queue.long_reads.line[at];
            long.stage = Stage::Script(Run::start((fork, context), &self.scripts.audience, &long.query, out));
            long.paused_at = paused_at;
        }
        if let Some(at) = self.queue.long_reads.next(false)
            && let Some(task) = self.start_query(self.queue.long_reads.line[at].query.clone(), out)
        {
            self.queue.long_reads.line[at].stage = Stage::Task(task);
        }
    }
}
