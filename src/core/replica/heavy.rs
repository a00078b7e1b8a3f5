//! Work that is too long for a step. It leaves as a [`Task`], and Raft goes on meanwhile.
//!
//! The replica *lends* its state to the task of a heavy entry, so nothing is copied, and a state needs no forks. A heavy
//! query gets a fork if there is one. Where something runs changes no reply and no digest, so each node decides alone.
//!
//! 1. While the state is lent, no entry is applied, no query is answered, and no snapshot is taken.
//! 2. A leader's snapshot that arrives meanwhile wins, and the result is dropped.
//! 3. The leader's fork runs no heavy entry. It is taken anew behind that (`fork.rs`).
//! 4. The time of such a *pause* does not count for the deadlines of requests.
//! 5. A leader appends no write behind a heavy entry until that is applied (`lag.rs`).

mod task;

use alloc::boxed::Box;
use core::mem;

use bytes::Bytes;

use self::task::Input;
pub use self::task::{Task, TaskDone};
use super::apply::Machine;
use super::lag::Lag;
use super::{Action, Actions, Garbage, Replica, StateMachine, StateSize, Usage};
use crate::raft::{Entry, EntryKind, Fault};
use crate::time::Micros;

/// A snapshot is due when heavy entries have taken this much longer than a snapshot of so many bytes a microsecond.
const MOST_UNSAVED: Micros = 10_000_000;
const SAVED_PER_MICROSECOND: u64 = 50;

#[derive(Debug)]
pub(super) struct Heavy<S> {
    /// The least work of a task. `None` if the embedder runs none.
    pub(super) threshold: Option<u64>,
    pub(super) lag: Lag,
    pub(super) loan: Option<Box<Loan<S>>>,
    last_task: u64,
    /// When the last step began.
    counted_at: Micros,
    /// The time of pauses that deadlines have not been moved by yet.
    owed: Micros,
    /// The time that heavy entries have taken since the last snapshot. A restart takes it again.
    pub(super) unsaved: Micros,
}

impl<S> Default for Heavy<S> {
    fn default() -> Self {
        Self {
            threshold: None,
            lag: Lag::default(),
            loan: None,
            last_task: 0,
            counted_at: 0,
            owed: 0,
            unsaved: 0,
        }
    }
}

/// What a replica knows of its state while a task has it.
#[derive(Debug)]
pub(super) struct Loan<S> {
    task: u64,
    since: Micros,
    /// The command or query, or its beginning, and its work.
    command: Bytes,
    work: u64,
    pub(super) digest: u128,
    pub(super) size: StateSize,
    pub(super) usage: Usage,
    done: Option<Box<TaskDone<S>>>,
}

impl<S: StateMachine> Replica<S> {
    /// From now on an entry or a query with at least `threshold` of [work](StateMachine::work) leaves as
    /// [`Action::RunTask`], and deadlines move by the time that requests wait for it. Writes that wait get their log
    /// time afterwards. From cluster version 7 on, a command may also be longer than an entry, up to
    /// [`MAX_REQUEST`](super::MAX_REQUEST).
    pub fn defer_heavy_work(&mut self, threshold: u64) {
        self.heavy.threshold = Some(threshold);
    }

    /// Whether a [`Task`] has the state. [`state`](Self::state) is empty until it is done.
    #[inline]
    pub fn is_state_lent(&self) -> bool {
        self.heavy.loan.is_some()
    }

    /// Whether long requests travel in parts, and followers hear of this node's pauses.
    #[inline]
    pub(crate) fn takes_long_requests(&self) -> bool {
        self.heavy.threshold.is_some() && self.machine.version.has_parts()
    }

    #[inline]
    pub(super) fn is_heavy(&self, work: u64) -> bool {
        self.heavy.is_heavy(work)
    }

    /// The name of the command that has the state, and since when.
    pub(crate) fn busy_with(&self) -> Option<(Option<Bytes>, Micros)> {
        self.heavy.loan.as_ref().map(|loan| (S::words(&loan.command).into_iter().next(), loan.since))
    }

    /// Starts the task for the next entry.
    #[cold]
    pub(super) fn start_entry(&mut self, entry: &Entry, is_awaited: bool, work: u64, out: &mut Actions<S>) {
        let machine = self.lend(self.machine.command_of(entry), work);
        self.start(machine, Input::Entry { entry: entry.clone(), is_awaited }, out);
    }

    /// Starts the task for a query, and returns its number.
    pub(super) fn start_query(&mut self, query: Bytes, out: &mut Actions<S>) -> Option<u64> {
        let machine = match self.machine.fork() {
            Some(fork) => fork,
            None if self.done.has_regained_state => return None,
            None => self.lend(query.clone(), 0),
        };
        Some(self.start(
            machine,
            Input::Query { query, wall: self.wall, in_chunks: self.replies_in_chunks },
            out,
        ))
    }

    fn lend(&mut self, command: Bytes, work: u64) -> Machine<S> {
        let (digest, size, usage) = (self.digest(), self.size(), self.usage());
        let (task, since) = (self.heavy.last_task + 1, self.mono);
        self.heavy.loan =
            Some(Box::new(Loan { task, since, command, work, digest, size, usage, done: None }));
        let stand_in = self.machine.with_state(S::empty(0));
        mem::replace(&mut self.machine, stand_in)
    }

    fn start(&mut self, machine: Machine<S>, input: Input, out: &mut Actions<S>) -> u64 {
        self.heavy.last_task += 1;
        out.push(Action::RunTask(Box::new(Task { number: self.heavy.last_task, machine, input })));
        self.heavy.last_task
    }

    #[cold]
    pub(super) fn task_done(&mut self, mut done: Box<TaskDone<S>>, out: &mut Actions<S>) {
        if let (Input::Query { .. }, Ok(effect)) = (&done.task.input, &mut done.effect) {
            self.scripts.long_reads.take_answer(done.task.number, effect);
        }
        match self.heavy.loan.as_mut().filter(|loan| loan.task == done.task.number) {
            Some(loan) => loan.done = Some(done),
            None => out.push(Action::Discard(Garbage::Leftovers(done))),
        }
    }

    /// Takes the state back if its task is done, and answers the request of its entry.
    #[cold]
    pub(super) fn end_loan(&mut self, out: &mut Actions<S>) -> Result<(), Fault> {
        let loan = self.heavy.loan.take_if(|loan| loan.done.is_some());
        let Some((work, since, done)) = loan.and_then(|loan| Some((loan.work, loan.since, loan.done?)))
        else {
            return Ok(());
        };
        let TaskDone { task: Task { machine, input, .. }, effect } = *done;
        let stand_in = mem::replace(&mut self.machine, machine);
        (self.done.has_regained_state, self.read_until) = (true, Micros::MAX);
        if let Input::Entry { entry, .. } = &input {
            self.done.applying.begin_task();
            self.done.applying.add(work);
            self.heavy.unsaved += self.mono - since;
            let most = MOST_UNSAVED + self.machine.state.usage().bytes.unwrap_or(0) / SAVED_PER_MICROSECOND;
            self.snapshot_asked |= self.heavy.unsaved > most && self.config.snapshot_log_bytes.is_some();
            self.conclude(entry, self.forwarded_for(entry), self.replies.mark(), effect?, out);
        }
        // Meanwhile the stand-in has had these calls.
        self.machine.see_time(stand_in.read_time);
        self.machine.listen(stand_in.has_subscribers);
        self.machine.state.keep_invalidated(self.scripts.invalidated.is_some());
        self.machine.state.keep_changes(self.blocked.is_in_use());
        Ok(())
    }

    /// Forgets the lent state, because a snapshot replaces it.
    pub(super) fn write_off_loan(&mut self, out: &mut Actions<S>) {
        if let Some(loan) = self.heavy.loan.take_if(|_| !planted!("task-outlives-a-snapshot")) {
            out.push(Action::Discard(Garbage::Leftovers(loan)));
        }
    }

    /// Whether requests wait for long work that makes progress.
    #[inline]
    fn is_paused(&self) -> bool {
        self.is_state_lent() || (self.has_long_write() && self.is_long_write_advancing())
    }

    /// Requests have waited for so long behind work elsewhere.
    pub(crate) fn note_pause(&mut self, time: Micros) {
        if self.heavy.threshold.is_some() && !self.is_paused() {
            self.heavy.owed = self.heavy.owed.saturating_add(time);
        }
    }

    /// Moves all deadlines once pauses add up to a heartbeat interval, and returns by how much.
    #[inline]
    pub(super) fn count_pause(&mut self, now: Micros) -> Option<Micros> {
        let since = mem::replace(&mut self.heavy.counted_at, now);
        if self.is_paused() && !planted!("pause-counts-for-deadlines") {
            self.heavy.owed = self.heavy.owed.saturating_add(now.saturating_sub(since));
        }
        (self.heavy.owed >= self.config.raft.heartbeat_interval).then(|| self.postpone_deadlines())
    }

    #[cold]
    fn postpone_deadlines(&mut self) -> Micros {
        let time = mem::take(&mut self.heavy.owed);
        let waiters = self.pending.waiters().chain(self.scripts.waiters());
        waiters.for_each(|waiter| waiter.deadline = waiter.deadline.saturating_add(time));
        time
    }
}

impl<S> Heavy<S> {
    #[inline]
    fn is_heavy(&self, work: u64) -> bool {
        self.threshold.is_some_and(|least| work >= least)
    }

    /// Whether an entry with this work is applied by a task.
    #[inline]
    pub(super) fn defers(&self, entry: &Entry, work: u64) -> bool {
        self.is_heavy(work) && entry.kind == EntryKind::Command
    }
}
