//! Long scripts that only read, and heavy queries. One of each kind at a time runs beside the steps, on a fork of the
//! applied state. They delay no write, and no short read of another client.
//!
//! The later reads of the same client wait. If they were answered first and a node then asked for the long one
//! again, it would see a newer state than they did.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::job::{Run, ScriptDone};
use crate::replica::apply::Effect;
use crate::replica::pending::Waiter;
use crate::replica::{Actions, Outcome, Phase, Refused, Replica, StateMachine};
use crate::time::Micros;

/// The long reads in the order of their turns. A client has at most one.
#[derive(Default)]
pub(in crate::replica) struct LongReads {
    line: VecDeque<LongRead>,
    /// The number of them, with the reads behind them.
    len: usize,
}

struct LongRead {
    /// With the earliest deadline of all these reads.
    waiter: Waiter,
    /// Since when time has not counted for them.
    paused_at: Option<Micros>,
    query: Bytes,
    is_script: bool,
    stage: Stage,
    behind: Vec<(Waiter, Bytes)>,
}

enum Stage {
    Waiting,
    Script(Run),
    /// With the number of its task.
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
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_running(&self) -> bool {
        self.line.iter().any(|long| matches!(long.stage, Stage::Script(_)))
    }

    pub(super) fn has_client(&self, client: u64) -> bool {
        self.line.iter().any(|long| long.waiter.client == client)
    }

    pub(super) fn first_deadline(&self) -> Option<Micros> {
        self.line.iter().filter_map(LongRead::deadline).min()
    }

    pub(super) fn waiters(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.line
            .iter_mut()
            .flat_map(|long| long.behind.iter_mut().map(|it| &mut it.0).chain([&mut long.waiter]))
    }

    /// A script that waits for its turn keeps its deadline, because the one before it may be endless.
    pub(in crate::replica) fn push(&mut self, waiter: Waiter, query: Bytes, is_script: bool, now: Micros) {
        let (paused_at, stage) = ((!is_script).then_some(now), Stage::Waiting);
        self.line.push_back(LongRead { waiter, paused_at, query, is_script, stage, behind: Vec::new() });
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
        if self.line.iter().any(|long| matches!(&long.stage, Stage::Script(run) if run.has_ended_with(done)))
        {
            self.end_run(&done.reply);
        }
    }

    /// Takes the result of a task, if a read still waits for it.
    pub(in crate::replica) fn take_answer(&mut self, task: u64, effect: &mut Effect) {
        if let Some(long) =
            self.line.iter_mut().find(|long| matches!(long.stage, Stage::Task(it) if it == task))
        {
            long.stage = Stage::Ended(mem::replace(effect, Effect::Nothing));
        }
    }

    /// Gives the running script this reply. Returns whether there is one.
    pub(super) fn end_run(&mut self, reply: &Bytes) -> bool {
        let running = self.line.iter_mut().find(|long| matches!(long.stage, Stage::Script(_)));
        running
            .map(|long| long.stage = Stage::Ended(Effect::Outcome(Outcome::Reply(reply.clone()))))
            .is_some()
    }

    /// The place of the script, or of the query, whose turn has come.
    pub(super) fn next(&self, is_script: bool) -> Option<usize> {
        let first = self.line.iter().position(|long| long.is_script == is_script);
        first.filter(|at| matches!(self.line[*at].stage, Stage::Waiting))
    }
}

impl<S: StateMachine> Replica<S> {
    /// Ends the long reads that have a reply or no time left, and starts the next ones.
    pub(super) fn tend_long_reads(&mut self, out: &mut Actions<S>) {
        let (now, is_stopping) = (self.mono, self.phase != Phase::Running);
        let has_ended = |long: &LongRead| {
            matches!(long.stage, Stage::Ended(_))
                || long.deadline().is_some_and(|at| at <= now)
                || is_stopping
        };
        while let reads = &mut self.scripts.long_reads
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

    fn start_long_reads(&mut self, out: &mut Actions<S>) {
        if let Some(at) = self.scripts.long_reads.next(true)
            && let context = self.machine.context_of_query(self.wall)
            && let Some(fork) = self.machine.state.fork_state()
        {
            let paused_at = self.takes_long_requests().then_some(self.mono);
            let long = &mut self.scripts.long_reads.line[at];
            long.stage = Stage::Script(Run::start((fork, context), &self.scripts.audience, &long.query, out));
            long.paused_at = paused_at;
        }
        if let Some(at) = self.scripts.long_reads.next(false)
            && let Some(task) = self.start_query(self.scripts.long_reads.line[at].query.clone(), out)
        {
            self.scripts.long_reads.line[at].stage = Stage::Task(task);
        }
    }
}
