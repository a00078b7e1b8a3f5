//! Runs *heavy* entries and queries on another thread, so that a command of several seconds causes no
//! election and makes no other request time out.
//!
//! # The problem
//!
//! One thread runs both Raft and the state machine, in short *steps*. While a step applies `SUNIONSTORE` to
//! millions of members, the node sends no heartbeat. The followers then elect another leader. That does not
//! help, because the entry is committed: every node has to apply it, so the new leader falls silent in the
//! same way.
//!
//! Quorate therefore asks the state machine to estimate the work of each command before it runs. An entry
//! whose estimate reaches a threshold is *heavy*. The replica does not apply a heavy entry in the step. It
//! hands the entry and the whole state to the driver as a [`Task`] (`heavy/task.rs`), and the driver runs the
//! task on another thread. The code calls this *lending* the state. Raft needs only the log, so heartbeats,
//! votes and replication go on. Other commands wait, as they do behind a slow command in Redis.
//!
//! Where a command runs changes neither its reply nor the state. So each node decides alone, and the decision
//! is not in the log. A driver opts in with `Options::heavy_work`. The server sets the threshold to the
//! work of three steps.
//!
//! # A heavy write, step by step
//!
//! Node 1 leads in term 7, and has applied the log up to index 199. The request timeout is 5 s. In this
//! example the union takes 8 s.
//!
//! 1. At 0 s, a client sends `SUNIONSTORE all a b c`. Node 1 estimates it as heavy, appends it as entry 200,
//!    and from then on keeps later writes in a queue outside the log.
//! 2. A few milliseconds later, entry 200 is committed. Each node lends its state to a task. Node 1 goes on
//!    sending heartbeats, so the term stays 7.
//! 3. At 1 s, a client of node 2 sends `SET lock ann NX PX 1000`. Node 2 forwards it, and it waits in the
//!    leader's queue. Its deadline is at 6 s.
//! 4. While the task runs, node 1 keeps postponing the deadlines of all waiting requests by the time that has
//!    passed. It reports that time to the followers, so node 2 does not give up at 6 s either.
//! 5. At 8 s, the task returns the state. Node 1 replies to `SUNIONSTORE`, and appends the `SET` as entry
//!    201, with the time 8 s.
//! 6. Entry 201 is committed and applied. The client gets `OK`, and holds the lock until 9 s.
//!
//! Had node 1 appended the `SET` in step 3, the entry would carry the time 1 s. At 8 s the client would get
//! `OK` for a lock that expired at 2 s. A second client that had asked at 3 s would get `OK` too, at the same
//! moment.
//!
//! # The rules
//!
//! Parentheses name the other files that enforce or test a rule, and the planted bugs that remove it.
//!
//! **1. While the state is lent, the node applies no entry, answers no read from its state, and takes no
//! snapshot.** The replica holds only an empty stand-in for the state meanwhile. An entry that was applied to
//! the stand-in would be lost, and a read or a snapshot would find no keys. (`replica/work.rs`,
//! `replica/step.rs`, `replica/compaction.rs`; `entry-overtakes-a-task`, `read-overtakes-a-task`,
//! `snapshot-of-a-lent-state`)
//!
//! **2. A snapshot from the leader wins over a running task.** The snapshot is newer than the task's entry,
//! so the task's result would take the state back in time. The replica drops the result.
//! (`task-outlives-a-snapshot`)
//!
//! **3. The leader's fork never runs a heavy entry.** The leader applies uncommitted entries to a fork of its
//! state for scripts and blocking commands. It does so within a step, so a heavy entry would stop the
//! heartbeats after all. The leader drops the fork, and takes a new one when the entry is applied.
//! (`replica/rehearsal/fork.rs`; `fork-runs-a-heavy-entry`)
//!
//! **4. The time behind a task does not count toward the request timeout.** Otherwise one slow command would
//! turn the waiting commands of all other clients into errors. The replica moves the deadlines each time that
//! the waiting adds up to a heartbeat interval. (`pause-counts-for-deadlines`)
//!
//! **5. The leader reports that time to its followers,** from cluster version 7 on. A forwarded write waits
//! at the leader, but its follower keeps a deadline too, and the leader's task may take longer than the
//! follower's. (`node/requests/pauses.rs`; `leader-hides-its-pause`)
//!
//! **6. A follower keeps its reads while a task runs.** A follower normally forwards reads to the leader when
//! it is slow to answer them. Here that would gain nothing, because the leader has to apply the same entry.
//! (`replica/work.rs`; `paused-follower-forwards-its-reads`)
//!
//! **7. A leader appends no write behind slow work that it has not applied yet.** An entry gets its time when
//! it is appended, and TTLs count from that time, as the lock above shows. Writes therefore wait outside the
//! log. (`replica/lag.rs`, `replica/tests/lag.rs`)
//!
//! **8. Heavy entries make a snapshot due.** A restart applies the log since the last snapshot again, and a
//! heavy entry may have only a few bytes, so the size of the log says too little. A snapshot is due when
//! heavy entries have taken about 10 s longer than saving one would. (`replica/replay_time.rs`)
//!
//! # Heavy reads
//!
//! A heavy read also runs as a task, but it gets a fork of the state, so writes and short reads go on. A
//! state machine that cannot fork lends its state, as for a write. The code is in
//! `replica/queue/long_reads.rs`.
//!
//! The task first weighs the read against the node's free memory, and refuses it if it might not fit. A step
//! could not do that, because weighing looks up every key that the read names.
//!
//! # The rejected alternatives
//!
//! **A second thread for heartbeats** would keep the leader in office while the main thread is busy. But two
//! threads would then share Raft's state, which brings back the locks and races that the pure core avoids. A
//! task shares nothing: it owns the state until it returns it in an ordinary event.
//!
//! **Refusing every command that does not fit into a step** keeps the node responsive, but breaks programs
//! that work with Redis. Deleting many keys at once, or clearing a queue with a backlog, are ordinary
//! operations.
//!
//! **Giving a heavy write a fork instead of the state** would require every state machine to support forks,
//! and the fork would have to copy whatever the write changes. Lending copies nothing, and works for any
//! state machine.

mod task;

use alloc::boxed::Box;
use core::mem;

use bytes::Bytes;

pub(super) use self::task::Input;
pub use self::task::{Task, TaskDone};
use super::apply::Machine;
use super::lag::Lag;
use super::stalls::Purpose;
use super::{Action, Actions, Garbage, Kind, Replica, StateMachine, StateSize, Usage};
use crate::raft::{Entry, EntryKind, Fault};
use crate::time::Micros;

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
}

impl<S> Default for Heavy<S> {
    fn default() -> Self {
        Self { threshold: None, lag: Lag::default(), loan: None, last_task: 0, counted_at: 0, owed: 0 }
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

    /// Returns the time since which a task or a job has the state.
    #[inline]
    pub(super) fn lent_since(&self) -> Option<Micros> {
        self.heavy.loan.as_ref().map(|loan| loan.since)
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
            .map(|loan| ((self.kind().words)(&loan.command).into_iter().next(), loan.since))
    }

    /// Starts a background task for `query`, and returns the task's id. The task gets a fork of the state if
    /// possible, and otherwise borrows the state itself.
    ///
    /// Returns `None` if the state would have to be lent but was only just returned in this step. The caller
    /// tries again in a later step.
    pub(super) fn start_query(&mut self, query: Bytes, out: &mut Actions<S>) -> Option<u64> {
        let (in_chunks, headroom) = (self.replies_in_chunks, self.policy.memory_budget.headroom());
        let input = Input::Query { tag: None, query, wall: self.wall, in_chunks, headroom };
        match self.machine.fork() {
            Some(fork) => Some(self.start(fork, input, out)),
            None if self.done.has_regained_state => None,
            None => Some(self.start_loan(None, input, 0, out)),
        }
    }

    /// Lends the state to a new task, whose estimated cost is `work`, and whose duration will count for its `kind`.
    #[cold]
    pub(super) fn start_loan(
        &mut self,
        kind: Option<Kind>,
        input: Input<S>,
        work: u64,
        out: &mut Actions<S>,
    ) -> u64 {
        let (purpose, command) = match &input {
            Input::Entry { entry, .. } => (Purpose::Entries, self.machine.command_of(entry)),
            Input::Query { query, .. } => (Purpose::Reading, query.clone()),
            Input::View(_) if self.raft.is_snapshot_awaited() => (Purpose::Export, Bytes::new()),
            // All nodes take a sample at the same entry.
            Input::Sample(_) => (Purpose::Entries, Bytes::new()),
            Input::View(_) | Input::Visit(_) => (Purpose::Reading, Bytes::new()),
        };
        self.stalls.begin(purpose, self.mono);
        let machine = self.lend(command, work, kind);
        self.start(machine, input, out)
    }

    /// Takes the machine out of the replica for the next task. The placeholder that is left behind has an empty
    /// application state, but the same position, sessions and catalog.
    fn lend(&mut self, command: Bytes, work: u64, kind: Option<Kind>) -> Machine<S> {
        self.journal.collect(&mut self.machine);
        let (digest, size, usage) = (self.digest(), self.size(), self.usage());
        let (task, since) = (self.heavy.last_task + 1, self.mono);
        self.heavy.loan =
            Some(Box::new(Loan { task, since, command, work, kind, digest, size, usage, done: None }));
        let kept = self.supervised.as_mut().and_then(|it| it.stand_in.take());
        let stand_in = self.machine.with_state(kept.unwrap_or_else(|| (self.kind().empty)(0)));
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
        let machine = self.lend(Bytes::new(), 0, None);
        self.heavy.loan.iter_mut().for_each(|loan| loan.task = NO_TASK);
        machine
    }

    /// Puts `machine` in the place of the stand-in that `lend` has left, and ends the loan. Returns the stand-in
    /// for `repeat_settings`, which the caller calls once it has collected the results of the lent state.
    pub(super) fn regain(&mut self, machine: Machine<S>) -> Machine<S> {
        (self.heavy.loan, self.done.has_regained_state) = (None, true);
        let stand_in = mem::replace(&mut self.machine, machine);
        self.journal.collect(&mut self.machine);
        stand_in
    }

    /// Ends the loan, and takes only the database of `machine` back. The replica keeps the position and the sessions
    /// from before the loan, because the database has committed nothing.
    pub(super) fn regain_database(&mut self, machine: &mut Machine<S>) {
        (self.heavy.loan, self.done.has_regained_state) = (None, true);
        mem::swap(&mut self.machine.state, &mut machine.state);
        self.journal.collect(&mut self.machine);
    }

    /// Repeats on the real state the changes of node-local settings that reached only its `stand_in`.
    pub(super) fn repeat_settings(&mut self, stand_in: &Machine<S>) {
        self.machine.see_time(stand_in.read_time);
        self.machine.listen(stand_in.listening);
        self.machine.state.hooks_mut().keep_invalidated(self.notifications.invalidated.is_some());
        self.machine.state.hooks_mut().keep_changes(self.blocked.is_in_use());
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
        if done.task.number == self.heavy.last_task {
            self.stalls.end();
        }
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
        let TaskDone { task: Task { machine, input, .. }, effect, panic, nanos } = *done;
        let stand_in = self.regain(machine);
        if let Some(panic) = panic {
            self.machine.listening = stand_in.listening;
            self.lose_state(*panic, out);
            return Ok(());
        }
        self.read_until = Micros::MAX;
        kind.into_iter().for_each(|kind| self.note_cost(kind, nanos));
        match input {
            Input::Entry { entry, .. } => {
                self.done.applying.begin_task();
                self.done.applying.add(work);
                self.replay_time.add(kind.map_or((self.mono - since).saturating_mul(1_000), |_| nanos));
                if self.supervised.is_none() && self.config.snapshot_log_bytes.is_some() {
                    let bytes = self.machine.state.hooks().usage().bytes.unwrap_or(0);
                    self.snapshot_asked |= self.replay_time.is_heavy(bytes);
                }
                self.conclude(&entry, self.forwarded_for(&entry), self.replies.mark(), effect?, out);
            }
            Input::Query { tag: Some(tag), .. } if self.pending.take_ready(tag) => {
                self.reply(tag, self.replies.mark(), effect?, out);
            }
            Input::View(view) => {
                view.and_then(|it| it.downcast().ok()).into_iter().for_each(|it| self.save_snapshot(it, out));
            }
            Input::Sample(view) => self.samples.keep(self.machine.applied.index, view, nanos),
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

    /// Returns whether requests are stalled by a background task, by a lack of memory, or by a long write that is still
    /// making progress. Such time does not count toward their deadlines. The tasks of an embedded node do count,
    /// because they may follow each other for ever.
    #[inline]
    fn is_paused(&self) -> bool {
        (self.is_state_stalled() && (self.heavy.threshold.is_some() || !self.is_paced()))
            || self.policy.lacks_memory()
            || self.policy.memory_budget.is_paused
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
