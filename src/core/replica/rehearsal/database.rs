//! The replica's side of a database that rehearses: chooses its next job, appends the entries that a job has planned,
//! and answers their callers. `transaction.rs` shows the way of a request.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::{fmt, mem};

use super::job::Job;
use super::timers::Timers;
use super::transaction::{LINGER, Taken, Transaction};
use crate::raft::{self, EntryKind, LogIndex, Refusal};
use crate::replica::apply::{Effect, Machine};
use crate::replica::durable::BATCH_LEN;
use crate::replica::envelope::{Envelope, is_fragment};
use crate::replica::pending::Applied;
use crate::replica::queue::Room;
use crate::replica::{Kind, Outcome, Phase, Refused, Replica, Request, StateMachine, Wrapped};
use crate::time::{Micros, Now};

/// How far a node is with the migrations of its own build.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Migrations {
    #[default]
    Done,
    /// The node's functions may need a schema that the database lacks, so it rehearses no command of a caller.
    Due,
    /// The node also gives up its leadership.
    Failed,
}

/// What a batch does for a rehearsal.
pub(in crate::replica) enum Stage {
    Rehearse(Box<Job>),
    /// The batch's entries have run, and only their records are missing. Holds whether they have changed the catalog.
    Commit(bool),
    RollBack,
}

/// The kind of the next [`Stage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    /// Holds the number of requests, which is 0 in a job for the timers alone.
    Rehearse(usize),
    Commit,
    RollBack,
}

pub(in crate::replica) struct Rehearsals<S> {
    /// Whether the state is a database that can rehearse.
    pub(in crate::replica) are_offered: bool,
    pub(in crate::replica) migrations: Migrations,
    pub(in crate::replica) timers: Timers,
    open: Option<Box<Transaction<S>>>,
    /// The time at which the last transaction has committed.
    pub(in crate::replica) committed_at: Option<Micros>,
}

impl<S> Default for Rehearsals<S> {
    fn default() -> Self {
        let timers = Timers::default();
        Self { are_offered: false, migrations: Migrations::Done, timers, open: None, committed_at: None }
    }
}

impl<S> fmt::Debug for Rehearsals<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rehearsals")
            .field("last", &self.open.as_ref().map(|it| it.last))
            .finish_non_exhaustive()
    }
}

impl<S> Rehearsals<S> {
    /// Returns whether the database has a transaction that outlasts its jobs.
    pub(in crate::replica) const fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the number of requests that have left the queue, and have no entry yet.
    pub(in crate::replica) fn taken(&self) -> usize {
        self.open.as_ref().map_or(0, |it| it.taken.len())
    }
}

/// The methods through which the node and the jobs use a rehearsal.
impl<S: StateMachine> Replica<S> {
    /// Returns whether commands run only at the leader, so that no other build needs to read them.
    #[inline]
    pub(crate) fn rehearses(&self) -> bool {
        self.rehearsals.are_offered && self.machine.version.has_effects()
    }

    /// Returns whether the commands of callers are refused until a migration has run.
    pub(in crate::replica) fn awaits_migration(&self) -> bool {
        self.rehearses() && self.rehearsals.migrations != Migrations::Done
    }

    pub(crate) fn set_migrations(&mut self, migrations: Migrations) {
        if mem::replace(&mut self.rehearsals.migrations, migrations) != migrations {
            self.stalls.review();
            self.rehearsals.timers.forget();
        }
    }

    /// Returns the first index from which on the state can still be shown after each entry. That is the end of the log,
    /// unless the database has rehearsed further requests.
    pub(crate) fn first_open_index(&self) -> LogIndex {
        let ahead = self.rehearsals.open.as_ref().map_or(0, |it| it.planned.len().max(it.taken.len()));
        self.raft.last_id().index + ahead as u64
    }

    /// Returns the index of the last entry whose caller may have been answered before the database has committed it.
    pub(crate) fn answered_ahead(&self) -> LogIndex {
        self.rehearsals.open.as_ref().map_or(0, |it| it.last_answered_request())
    }

    /// Returns whether the database has work for a rehearsal. `must_drain` says that other work waits for a commit.
    pub(in crate::replica) fn has_stage(&self, must_drain: bool) -> bool {
        self.rehearsals.are_offered && self.choose_stage(must_drain).is_some()
    }

    /// Lends the database to the next stage of a rehearsal, if one is due. Also returns the results of the entries that
    /// a commit covers.
    pub(in crate::replica) fn begin_stage(
        &mut self,
        must_drain: bool,
    ) -> Option<(Stage, Machine<S>, Vec<Effect>)> {
        let (stage, fork, effects) = match self.choose_stage(must_drain)? {
            Next::Rehearse(count) => {
                let job = self.take_requests(count)?;
                (Stage::Rehearse(job), self.rehearsals.open.as_mut()?.fork.take(), Vec::new())
            }
            Next::Commit => {
                let (fork, effects) = self.rehearsals.open.take()?.into_results()?;
                (Stage::Commit(fork.catalog.changed() != self.machine.catalog.changed()), Some(fork), effects)
            }
            Next::RollBack => {
                self.rehearsals.open = None;
                (Stage::RollBack, None, Vec::new())
            }
        };
        let mut machine = self.lend_without_task();
        if let Some(mut fork) = fork {
            mem::swap(&mut fork.state, &mut machine.state);
            machine = fork;
        }
        Some((stage, machine, effects))
    }

    fn choose_stage(&self, must_drain: bool) -> Option<Next> {
        let Some(open) = &self.rehearsals.open else {
            let is_at_end = self.machine.applied == self.raft.last_id();
            return self.count_requests().filter(|_| is_at_end).map(Next::Rehearse);
        };
        if open.is_abandoned {
            return Some(Next::RollBack);
        } else if !open.is_idle() {
            return None;
        }
        let is_awaited = must_drain || self.pending.has_reads_after(self.machine.applied.index);
        if !is_awaited && open.has_room(self.mono) && open.last == self.raft.last_id() {
            if let Some(count) = self.count_requests() {
                return Some(Next::Rehearse(count));
            } else if self.queue.requests.is_empty() && open.lingers_until().is_some_and(|at| self.mono < at)
            {
                return None;
            }
        }
        self.can_commit(open).then_some(Next::Commit)
    }

    /// Returns whether the log is committed as far as the entries of `open`, and is on this node's disk.
    fn can_commit(&self, open: &Transaction<S>) -> bool {
        (self.backlog.len() >= open.len() || planted!("transaction-commits-before-its-entries"))
            && self.raft.persisted() >= open.last.index
    }

    /// Returns the number of queued requests that the next job may take, unless that job would have no work.
    fn count_requests(&self) -> Option<usize> {
        let is_timer_due = self.timer_at().is_some_and(|at| at <= self.mono);
        if (self.queue.requests.is_empty() && !is_timer_due)
            || !self.holds_queue_for_rehearsal()
            || self.is_database_waiting()
        {
            return None;
        }
        let most = self.most_entries();
        // Readers cannot see the earlier commands of a transaction until a slow command has ended. So it begins a new
        // one.
        let is_quick = |request: &Request| {
            request.command_within().is_none_or(|it| !self.is_slow(Kind::of_write(self.kind(), it), 0))
        };
        let fits = |request| !self.is_barred(request) && (!self.rehearsals.is_open() || is_quick(request));
        let requests = self.queue.requests.iter().take(most);
        let count = requests.take_while(|(_, request)| fits(request)).count();
        (count > 0 || (is_timer_due && most > 0)).then_some(count)
    }

    /// Returns the most entries of the next job. A view for a fingerprint can be taken only at the end of a transaction.
    fn most_entries(&self) -> usize {
        let left = self.next_sample().map_or(u64::MAX, |at| at.saturating_sub(self.raft.last_id().index));
        left.min(BATCH_LEN as u64) as usize
    }

    /// Returns whether the hooks of this build may run on the data.
    fn runs_timers(&self) -> bool {
        self.rehearsals.timers.is_used()
            && self.rehearsals.migrations == Migrations::Done
            && !self.is_doubted()
    }

    /// Returns the time of the next job for the timers alone.
    fn timer_at(&self) -> Option<Micros> {
        self.rehearsals.timers.wake_at().filter(|_| {
            self.runs_timers() && self.holds_queue_for_rehearsal() && self.may_propose_own_command()
        })
    }

    /// Returns whether `request` would run a function on data that it does not fit. Only migrations come without a
    /// session.
    fn is_barred(&self, request: &Request) -> bool {
        let lacks_schema =
            self.rehearsals.migrations != Migrations::Done && !planted!("command-precedes-its-migration");
        (self.is_doubted() && request.command_within().is_some()) || (lacks_schema && request.has_session())
    }

    fn take_requests(&mut self, count: usize) -> Option<Box<Job>> {
        let first = self.raft.next_entry()?;
        let mut taken = Vec::with_capacity(count);
        while taken.len() < count {
            let (waiter, mut request) = self.dequeue()?;
            taken.push(Taken { waiter, data: self.encode(&mut request)?, has_timed_out: false });
        }
        let requests = taken.iter().map(|it| it.data.clone()).collect();
        let mut job = Job::new(!self.rehearsals.is_open(), first, requests, &self.config.raft);
        job.most = self.most_entries();
        job.runs_timers = self.runs_timers();
        // No time passes for nodes in lockstep.
        let has_time = self.supervisor().is_some_and(|it| !it.is_lockstep());
        let is_in_stream = has_time && self.rehearsals.committed_at.is_some_and(|at| self.mono - at < LINGER);
        let last = self.raft.last_id();
        let open =
            self.rehearsals.open.get_or_insert_with(|| Box::new(Transaction::after(last, is_in_stream)));
        open.taken.extend(taken);
        self.raft.reserve_stamp(Some(first.1));
        Some(job)
    }

    /// Takes the `fork` and the results of a `job` that has begun at the time `began`.
    pub(in crate::replica) fn conclude_rehearsal(&mut self, job: Job, fork: Machine<S>, began: Micros) {
        job.costs.into_iter().for_each(|(kind, nanos)| self.note_cost(kind, nanos));
        self.panics.reports.extend(job.panics);
        let Some(open) = self.rehearsals.open.as_mut().filter(|it| !it.is_abandoned) else { return };
        let done = job.planned.iter().filter(|it| it.outcome.is_some() && !it.is_timer).count();
        if let Some(outcome) = job.refusal {
            if let Some(refused) = open.taken.remove(done).filter(|it| !it.has_timed_out) {
                self.replies.ended(refused.waiter.tag, outcome);
            }
            return self.abandon_rehearsal();
        }
        if job.runs_timers {
            self.rehearsals.timers.set(began, job.next_timer, job.planned.iter().any(|it| it.is_timer));
        }
        (open.fork, open.planned, open.is_full) = (Some(fork), job.planned.into(), job.is_last);
        let rest = open.taken.split_off(done);
        if open.is_appended() {
            self.raft.reserve_stamp(None);
        }
        self.put_back(rest);
    }

    /// Gives up the open transaction, if there is one. Its requests without an entry run again, or are refused if this
    /// node has stopped leading.
    pub(in crate::replica) fn abandon_rehearsal(&mut self) {
        let Some(open) = self.rehearsals.open.as_mut().filter(|it| !it.is_abandoned) else { return };
        let (taken, term) = (mem::take(&mut open.taken), open.last.term);
        (open.is_abandoned, open.fork) = (true, None);
        open.planned.clear();
        self.rehearsals.timers.undo(self.mono);
        self.raft.reserve_stamp(None);
        self.interrupt_rehearsal();
        self.put_back(taken);
        // The sender of a write may repeat it in a later term.
        if self.raft.next_entry().is_none_or(|(next, _)| next.term != term) {
            self.refuse_queued(self.refused(Refusal::NotLeader(self.leader)), |_| true);
        }
    }

    /// Forgets the open transaction, because an import replaces the database.
    pub(in crate::replica) fn forget_rehearsal(&mut self) {
        self.abandon_rehearsal();
        self.rehearsals.open = None;
    }

    /// Returns `requests` to the front of the queue. No client's requests go on after one that has timed out.
    fn put_back(&mut self, requests: impl IntoIterator<Item = Taken, IntoIter: DoubleEndedIterator>) {
        for Taken { waiter, data, has_timed_out } in requests.into_iter().rev() {
            if has_timed_out {
                self.refuse_queued(Refused::AfterRefusal, |later| later.client == waiter.client);
            } else {
                self.requeue(waiter, Request::Wrapped(Wrapped(data)));
            }
        }
    }
}

/// The parts of a step.
impl<S: StateMachine> Replica<S> {
    /// Returns whether only a rehearsal may take requests from the queue. Otherwise the Raft core refuses them, or the
    /// cluster version has no effects yet.
    pub(in crate::replica) fn holds_queue_for_rehearsal(&self) -> bool {
        self.rehearses()
            && self.phase == Phase::Running
            && self.raft.next_entry().is_some()
            && self.raft.transferring().is_none()
    }

    /// Passes the step's events to the Raft core, and then appends what the last job has planned.
    #[inline(never)]
    pub(in crate::replica) fn tend_rehearsal(&mut self, now: Now, core: &mut raft::Actions) {
        self.feed_core(now, core);
        if !self.rehearses() {
            // No command may follow the upgrade to effects without a rehearsal.
            let mut unapplied = self.raft.entries(self.machine.applied.index + 1, LogIndex::MAX);
            if !self.queue.requests.is_empty() && unapplied.any(|it| it.kind == EntryKind::Version) {
                drop(unapplied);
                self.hold_queue_behind_log();
            }
            return;
        }
        if self.is_doubted() || self.rehearsals.migrations != Migrations::Done {
            let barred = self.queue.requests.iter().filter(|(_, request)| self.is_barred(request));
            let tags = BTreeSet::from_iter(barred.map(|(waiter, _)| waiter.tag));
            self.refuse_queued(Refused::Busy, |it| tags.contains(&it.tag));
        }
        if self.must_abandon() {
            self.abandon_rehearsal();
        }
        self.expire_taken();
        self.append_planned(now, core);
        self.end_orphaned_fragments();
    }

    fn must_abandon(&self) -> bool {
        let Some(open) = &self.rehearsals.open else { return false };
        let next = self.raft.next_entry().map(|(next, _)| next).filter(|_| self.phase == Phase::Running);
        match next.filter(|it| it.term == open.last.term) {
            Some(next) => {
                !open.is_idle()
                    && next.index != open.last.index + 1
                    && !planted!("effects-enter-at-another-index")
            }
            None => {
                let is_final = self.can_commit(open) && self.raft.stamp_of(open.last).is_some();
                !(open.is_idle() && (is_final || planted!("rehearsal-outlives-its-term")))
            }
        }
    }

    fn expire_taken(&mut self) {
        let Some(open) = &mut self.rehearsals.open else { return };
        for taken in open.taken.iter_mut().filter(|it| !it.has_timed_out && it.waiter.deadline <= self.mono) {
            taken.has_timed_out = true;
            self.replies.ended(taken.waiter.tag, Outcome::Undetermined);
            if self.reads_await_doubts && !planted!("read-overtakes-a-rehearsal") {
                self.raft.hold_reads_for_reserved();
            }
        }
    }

    /// Returns whether the log can take the next planned entry after `staged` further bytes, or `None` if none may be
    /// sent.
    fn room_for_planned(&self, staged: usize) -> Option<Room> {
        let data = &self.rehearsals.open.as_ref()?.planned.front()?.data;
        let under_way = self.bytes_under_way() + staged;
        let window = if is_fragment(data) {
            self.fragment_window()
        } else {
            self.config.raft.max_uncommitted_bytes / 2
        };
        // A transfer may fail, and the entries then still have their place.
        let may_send =
            self.raft.transferring().is_none() && (under_way == 0 || under_way + data.len() < window);
        may_send.then(|| self.room_for(staged + data.len()))
    }

    fn append_planned(&mut self, now: Now, core: &mut raft::Actions) {
        let (mut staged, mut room) = (0, self.room_for_planned(0));
        while room == Some(Room::Free)
            && let Some((data, waiter)) = self.rehearsals.open.as_mut().and_then(|it| it.append_next())
        {
            staged += data.len() + raft::PACKED_HEADER;
            let proposal = match waiter {
                Some(waiter) => self.pending.propose(waiter),
                None => self.pending.fresh_id(),
            };
            self.inbox.push(raft::Event::Propose { proposal, data });
            room = self.room_for_planned(staged);
        }
        if staged > 0 {
            self.raft.use_reserved_stamp();
            self.feed_core(now, core);
            if self.rehearsals.open.as_ref().is_none_or(|it| it.is_appended()) {
                self.raft.reserve_stamp(None);
            }
        }
        match room {
            Some(Room::Later) => self.queue.awaits_space = true,
            Some(Room::Full) => {
                let first = self.rehearsals.open.as_mut().and_then(|it| it.taken.front().map(|it| it.waiter));
                self.abandon_rehearsal();
                if let Some(first) = first {
                    self.refuse_queued(Refused::DiskFull, |it| it.tag == first.tag);
                    self.refuse_queued(Refused::AfterRefusal, |it| it.client == first.client);
                }
            }
            Some(Room::Free) | None => {}
        }
    }

    /// Appends a tick if the log ends with fragments whose rehearsal was abandoned. No database applies fragments
    /// before the entry that follows them, so reads would wait for ever. The tick may use the reserve of a full log.
    fn end_orphaned_fragments(&mut self) {
        let last = self.raft.last_id().index;
        if self.rehearsals.open.as_ref().is_none_or(|it| it.is_appended())
            && self.holds_queue_for_rehearsal()
            && self.raft.entries(last, last).any(|it| it.kind == EntryKind::Command && is_fragment(&it.data))
        {
            let (proposal, data) = (self.pending.fresh_id(), Envelope::Tick.encode(&mut self.entries));
            self.inbox.push(raft::Event::Propose { proposal, data });
        }
    }

    /// Answers the callers whose entries are committed, unless the transaction is about to commit. Their replies then
    /// wait for that, so a lone caller finds its write in the next local read.
    pub(in crate::replica) fn answer_rehearsed(&mut self) {
        let Some(open) = self.rehearsals.open.as_ref().filter(|it| !it.is_abandoned) else { return };
        let term = open.last.term;
        let committed = if planted!("rehearsal-answers-at-once") { open.len() } else { self.backlog.len() };
        // The entries of a later leader may have taken the place of this node's.
        if self.raft.next_entry().is_none_or(|(next, _)| next.term != term)
            || open.answered_through() >= self.machine.applied.index + committed as u64
            || self.choose_stage(self.must_drain(true)) == Some(Next::Commit)
        {
            return;
        }
        while let Some((index, outcome)) =
            self.rehearsals.open.as_mut().and_then(|it| it.answer_next(committed, self.mono))
        {
            let mut outcome = outcome.cloned();
            while let Some(applied) = self.pending.applied(index, term) {
                match applied {
                    Applied::Own(tag) => {
                        let effect = outcome.take().map_or(Effect::Nothing, Effect::Outcome);
                        self.note_answer(index, &effect);
                        self.replies.ended(
                            tag,
                            if let Effect::Outcome(it) = effect { it } else { Outcome::Undetermined },
                        );
                    }
                    other => self.end_displaced(other),
                }
            }
        }
    }

    /// Returns the time at which the rehearsal needs a step.
    pub(in crate::replica) fn wake_for_rehearsal(&self) -> Option<Micros> {
        let timer = self.timer_at().filter(|at| *at > self.mono);
        let Some(open) = &self.rehearsals.open else { return timer };
        if !self.queue.awaits_space && self.room_for_planned(0).is_some() {
            return Some(self.mono);
        }
        let lingering = open.lingers_until().filter(|at| (self.mono + 1..Micros::MAX).contains(at));
        open.taken
            .iter()
            .filter(|it| !it.has_timed_out)
            .map(|it| it.waiter.deadline)
            .chain(lingering)
            .chain(timer)
            .min()
    }
}
