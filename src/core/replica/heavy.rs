//! Runs *heavy* entries and queries, which are too slow for a step, on another thread. The work is handed to
//! the driver as a [`Task`], and Raft keeps running meanwhile, so a slow command causes no election.
//!
//! For a heavy entry, the replica *lends* its state to the task and keeps an empty placeholder. Nothing is
//! copied, so this also works for a state machine that cannot fork. A heavy query runs on a fork if the state
//! machine supports forks, and otherwise borrows the state too. The thread on which a command runs affects
//! neither its reply nor the state, so each node decides for itself what is heavy.
//!
//! 1. While the state is lent, no entry is applied, no query is answered, and no snapshot is taken.
//! 2. If a leader's snapshot is installed meanwhile, it replaces the state, and the task's result is discarded.
//! 3. The leader's fork never applies a heavy entry. A new fork is created after the real state has applied it
//!    (`fork.rs`).
//! 4. The time for which requests are stalled by heavy work does not count toward their deadlines.
//! 5. A leader appends no further write after a heavy entry until that entry is applied (`lag.rs`).
//!
//! `heavy/task.rs` defines the task and its result.

mod task;

use alloc::boxed::Box;
use core::mem;

use bytes::Bytes;

pub(super) use self::task::Input;
pub use self::task::{Task, TaskDone};
use super::apply::Machine;
use super::lag::Lag;
use super::{Action, Actions, Garbage, Kind, Replica, StateMachine, StateSize, Usage};
use crate::raft::{Entry, EntryKind, Fault};
use crate::time::Micros;

/// The time, in microseconds, that heavy entries may add to a restart before a snapshot is requested. The
/// estimated time for saving the snapshot, at `SAVED_PER_MICROSECOND` bytes per microsecond, is added to this
/// limit.
const MOST_UNSAVED: Micros = 10_000_000;
const SAVED_PER_MICROSECOND: u64 = 50;

/// The task number of a loan that no task will end. Real tasks are numbered from 1.
const NO_TASK: u64 = 0;

/// A replica's bookkeeping for background tasks, and for the stalls that they cause.
#[derive(Debug)]
pub(super) struct Heavy<S> {
    /// The estimated nanoseconds of work from which a command or query runs as a background task. `None` if the
    /// driver does not run tasks.
    pub(super) threshold: Option<u64>,
    pub(super) lag: Lag,
    pub(super) loan: Option<Box<Loan<S>>>,
    last_task: u64,
    /// The monotonic time at which the previous step began.
    counted_at: Micros,
    /// The time for which requests have been stalled, and which has not yet been added to their deadlines.
    owed: Micros,
    /// The total time that heavy entries have taken since the last snapshot. A restart would spend this time
    /// again to replay them.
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

/// The record of a state that is lent to a background task. It caches the digest, size and usage, so that the
/// replica can still report them, and holds the task's result until the state is taken back.
#[derive(Debug)]
pub(super) struct Loan<S> {
    task: u64,
    since: Micros,
    /// The command or query that the task runs, or its first fragment. `work` is its estimated cost in
    /// nanoseconds.
    command: Bytes,
    work: u64,
    /// The kind of the work, if a supervisor measures it.
    kind: Option<Kind>,
    pub(super) digest: u128,
    pub(super) size: StateSize,
    pub(super) usage: Usage,
    done: Option<Box<TaskDone<S>>>,
}

impl<S: StateMachine> Replica<S> {
    /// Makes slow commands run in the background. An entry or query whose estimated [work](StateMachine::work)
    /// is at least `threshold` is handed to the driver as [`Action::RunTask`].
    ///
    /// The deadlines of other requests are extended by the time that they wait for such a task. Waiting writes
    /// get their timestamp only afterwards, so the wait does not shorten their TTLs.
    ///
    /// From cluster version 7 on, this also allows commands that are longer than a log entry, up to
    /// [`MAX_REQUEST`](super::MAX_REQUEST) bytes. Such a command is split across several entries.
    pub fn defer_heavy_work(&mut self, threshold: u64) {
        self.heavy.threshold = Some(threshold);
    }

    /// Returns whether a background [`Task`] currently holds the state, or a job if the state is [on
    /// disk](super::Durable). Until that is done, [`state`](Self::state) returns an empty placeholder.
    #[inline]
    pub fn is_state_lent(&self) -> bool {
        self.heavy.loan.is_some()
    }

    /// Returns whether the state is away for an unusually long time, for which other work must allow. A state on
    /// disk does not count, because it is lent for every batch.
    #[inline]
    pub(crate) fn is_state_stalled(&self) -> bool {
        self.is_state_lent() && self.on_disk.is_none()
    }

    /// Returns whether requests may be longer than a log entry, and are then sent in fragments. This requires
    /// background tasks and cluster version 7, in which a leader also reports its stalls to the followers.
    #[inline]
    pub(crate) fn takes_long_requests(&self) -> bool {
        self.heavy.threshold.is_some() && self.machine.version.has_parts()
    }

    #[inline]
    pub(super) fn is_heavy(&self, work: u64) -> bool {
        self.heavy.is_heavy(work)
    }

    /// If a background task holds the state, returns the name of its command (if known) and the time at which
    /// the task started.
    pub(crate) fn busy_with(&self) -> Option<(Option<Bytes>, Micros)> {
        self.heavy
            .loan
            .as_ref()
            .filter(|loan| loan.task != NO_TASK)
            .map(|loan| (S::words(&loan.command).into_iter().next(), loan.since))
    }

    /// Lends the state to a new background task that applies `entry`, the next entry of the log.
    #[cold]
    pub(super) fn start_entry(&mut self, entry: &Entry, is_awaited: bool, work: u64, out: &mut Actions<S>) {
        let machine = self.lend(self.machine.command_of(entry), work);
        self.start(machine, Input::Entry { entry: entry.clone(), is_awaited }, out);
    }

    /// Starts a background task for `query`, and returns the task's id. The task gets a fork of the state if
    /// possible, and otherwise borrows the state itself.
    ///
    /// Returns `None` if the state would have to be lent but was only just returned in this step. The caller
    /// tries again in a later step.
    pub(super) fn start_query(&mut self, query: Bytes, out: &mut Actions<S>) -> Option<u64> {
        let machine = match self.machine.fork() {
            Some(fork) => fork,
            None if self.done.has_regained_state => return None,
            None => self.lend(query.clone(), 0),
        };
        Some(self.start(
            machine,
            Input::Query { tag: None, query, wall: self.wall, in_chunks: self.replies_in_chunks },
            out,
        ))
    }

    /// Lends the state to a new task, whose duration will count for its `kind`.
    #[cold]
    pub(super) fn start_measured(&mut self, kind: Kind, input: Input<S>, out: &mut Actions<S>) {
        let machine = self.lend(Bytes::new(), 0);
        self.heavy.loan.iter_mut().for_each(|loan| loan.kind = Some(kind));
        self.start(machine, input, out);
    }

    /// Takes the machine out of the replica for the next task. The placeholder that is left behind has an empty
    /// application state, but the same position, sessions and catalog.
    fn lend(&mut self, command: Bytes, work: u64) -> Machine<S> {
        self.collect_journal();
        let (digest, size, usage) = (self.digest(), self.size(), self.usage());
        let (task, since) = (self.heavy.last_task + 1, self.mono);
        self.heavy.loan =
            Some(Box::new(Loan { task, since, command, work, kind: None, digest, size, usage, done: None }));
        let kept = self.supervised.as_mut().and_then(|it| it.stand_in.take());
        let stand_in = self.machine.with_state(kept.unwrap_or_else(|| S::empty(0)));
        mem::replace(&mut self.machine, stand_in)
    }

    /// Takes the state away until a snapshot replaces it, and returns everything that held the old data. If a
    /// task has borrowed the state, that task's result will be discarded.
    pub(super) fn lend_for_good(&mut self) -> impl Send + use<S> {
        let done = self.heavy.loan.as_mut().and_then(|loan| loan.done.take());
        (done, self.lend_without_task().into_restored())
    }

    /// Takes the machine out of the replica, for a purpose other than a task.
    pub(super) fn lend_without_task(&mut self) -> Machine<S> {
        let machine = self.lend(Bytes::new(), 0);
        self.heavy.loan.iter_mut().for_each(|loan| loan.task = NO_TASK);
        machine
    }

    /// Puts `machine` in the place of the stand-in that `lend` has left, and ends the loan. Returns the stand-in
    /// for `repeat_settings`, which the caller calls once it has collected the results of the lent state.
    pub(super) fn regain(&mut self, machine: Machine<S>) -> Machine<S> {
        (self.heavy.loan, self.done.has_regained_state) = (None, true);
        let stand_in = mem::replace(&mut self.machine, machine);
        self.collect_journal();
        stand_in
    }

    /// Repeats on the real state the changes of node-local settings that reached only its `stand_in`.
    pub(super) fn repeat_settings(&mut self, stand_in: &Machine<S>) {
        self.machine.see_time(stand_in.read_time);
        self.machine.listen(stand_in.listening);
        self.machine.state.keep_invalidated(self.notifications.invalidated.is_some());
        self.machine.state.keep_changes(self.blocked.is_in_use());
    }

    fn start(&mut self, machine: Machine<S>, input: Input<S>, out: &mut Actions<S>) -> u64 {
        self.heavy.last_task += 1;
        let (number, supervisor) = (self.heavy.last_task, self.supervisor());
        out.push(Action::RunTask(Box::new(Task { number, machine, input, supervisor })));
        self.heavy.last_task
    }

    /// Handles a finished task. A query's result goes to the read that waits for it. If the task borrowed the
    /// state, the task is kept until `end_loan` takes the state back. Otherwise its copy of the state is
    /// garbage.
    #[cold]
    pub(super) fn task_done(&mut self, mut done: Box<TaskDone<S>>, out: &mut Actions<S>) {
        if let (Input::Query { .. }, Ok(effect)) = (&done.task.input, &mut done.effect) {
            self.queue.long_reads.take_answer(done.task.number, effect);
        }
        match self.heavy.loan.as_mut().filter(|loan| loan.task == done.task.number) {
            Some(loan) => loan.done = Some(done),
            None => out.push(Action::Discard(Garbage::Leftovers(done))),
        }
    }

    /// Takes the state back if the task that borrowed it has finished. If the task applied an entry, also
    /// answers the request that waits for that entry.
    ///
    /// Requests a snapshot once heavy entries have taken so long in total that replaying them would make a
    /// restart slow.
    #[cold]
    pub(super) fn end_loan(&mut self, out: &mut Actions<S>) -> Result<(), Fault> {
        self.adopt_overtaken(out)?;
        let loan = self.heavy.loan.take_if(|loan| loan.done.is_some());
        let Some(Loan { work, kind, since, done: Some(done), .. }) = loan.map(|it| *it) else {
            return Ok(());
        };
        let TaskDone { task: Task { machine, input, .. }, effect, nanos } = *done;
        let stand_in = self.regain(machine);
        self.read_until = Micros::MAX;
        kind.into_iter().for_each(|kind| self.note_cost(kind, nanos));
        match input {
            Input::Entry { entry, .. } => {
                self.done.applying.begin_task();
                self.done.applying.add(work);
                self.heavy.unsaved += kind.map_or(self.mono - since, |_| nanos / 1_000);
                let most =
                    MOST_UNSAVED + self.machine.state.usage().bytes.unwrap_or(0) / SAVED_PER_MICROSECOND;
                self.snapshot_asked |= self.heavy.unsaved > most && self.config.snapshot_log_bytes.is_some();
                self.conclude(&entry, self.forwarded_for(&entry), self.replies.mark(), effect?, out);
            }
            Input::Query { tag: Some(tag), .. } if self.pending.take_ready(tag) => {
                self.reply(tag, self.replies.mark(), effect?, out);
            }
            Input::View(view) => {
                view.and_then(|it| it.downcast().ok()).into_iter().for_each(|it| self.save_snapshot(it, out));
            }
            Input::Query { .. } | Input::Visit(_) => {}
        }
        self.repeat_settings(&stand_in);
        if let Some(supervised) = &mut self.supervised {
            supervised.stand_in = Some(stand_in.state);
        }
        Ok(())
    }

    /// Gives up the lent state, because a leader's snapshot replaces it. The task's result is discarded when it
    /// arrives.
    pub(super) fn write_off_loan(&mut self, out: &mut Actions<S>) {
        if let Some(loan) = self.heavy.loan.take_if(|_| !planted!("task-outlives-a-snapshot")) {
            out.push(Action::Discard(Garbage::Leftovers(loan)));
        }
    }

    /// Returns whether requests are stalled by a background task, by a snapshot that lacks memory, or by a long write
    /// that is still making progress. Such time does not count toward their deadlines. The tasks of a supervised
    /// state do count, because they may follow each other for ever.
    #[inline]
    fn is_paused(&self) -> bool {
        (self.is_state_stalled() && self.supervised.is_none())
            || self.policy.lacks_memory()
            || (self.has_long_write() && self.is_long_write_advancing())
    }

    /// Records that requests were stalled for `time` by work outside this replica, such as a heavy entry at the
    /// leader. Their deadlines will be extended by that time.
    ///
    /// The report is ignored while this replica is stalled itself, because that time is already being counted.
    pub(crate) fn note_pause(&mut self, time: Micros) {
        if self.heavy.threshold.is_some() && !self.is_paused() {
            self.heavy.owed = self.heavy.owed.saturating_add(time);
        }
    }

    /// Adds the time since the previous step to the stall time, if requests are stalled. Once the total reaches
    /// a heartbeat interval, extends all deadlines by it and returns it.
    ///
    /// Extending deadlines visits every request, which is why it is not done at every step.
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
        let waiters = self.pending.waiters().chain(self.queue.waiters());
        waiters.for_each(|waiter| waiter.deadline = waiter.deadline.saturating_add(time));
        time
    }
}

impl<S> Heavy<S> {
    #[inline]
    fn is_heavy(&self, work: u64) -> bool {
        self.threshold.is_some_and(|least| work >= least)
    }

    /// Returns whether `entry`, whose estimated cost is `work`, must be applied by a background task.
    #[inline]
    pub(super) fn defers(&self, entry: &Entry, work: u64) -> bool {
        self.is_heavy(work) && entry.kind == EntryKind::Command
    }
}
