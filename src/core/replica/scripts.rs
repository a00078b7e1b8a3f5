//! Scripts: commands that only the leader runs. The log gets their effects.
//!
//! Term and index of an entry fix all entries before it (Log Matching, §5.3). So effects that are computed
//! from the leader's whole log, committed or not, are right wherever their entry is applied. The leader
//! forks its state, applies the rest of its log to the fork, and runs the script there. Three rules hold:
//!
//! 1. The fork follows the log itself, after the core has taken every earlier event. So it sees entries of
//!    the core's own and no refused proposal, and the script knows its index and time.
//! 2. A fork is dropped if what a script did to it does not enter the log.
//! 3. A fork is dropped if the log does not continue it: in another term, or once the state has passed it.
//!
//! Scripts wait in a queue, because a step has time for only so many. Later writes wait behind them.
//! Effects may be much longer than their request, so the log's space is checked when the queue is left.
//!
//! A script that is too long for a step is abandoned, and begun again on a thread of the embedder.
//!
//! | file | job |
//! | --- | --- |
//! | `job` | what that thread gets and returns |
//! | `long_write`, `long_reads` | what waits meanwhile, and what becomes of the result |
//! | `queries` | scripts that only read, and those that kill a long one |
//! | `sending` | appends what is longer than an entry |
//! | `turns` | the order of clients in the queue |

mod job;
mod long_reads;
mod long_write;
mod queries;
mod sending;
mod turns;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::{fmt, mem};

use bytes::Bytes;

use self::job::Run;
pub use self::job::{Kill, LongScript, ScriptDone, StopFlag};
use self::long_reads::LongReads;
use self::long_write::{LongWrite, Stage};
use self::turns::Turns;
use super::apply::Numbered;
use super::envelope::join;
use super::fork::Ahead;
use super::parts::{is_long, part_len};
use super::pending::Waiter;
use super::work::AHEAD;
use super::{Actions, Context, ENTRY_OVERHEAD, Outcome, Phase, Refused, Replica, Request, StateMachine};
use crate::pubsub::{Audience, Message};
use crate::raft::{self, LogId, LogIndex, Stamp};
use crate::time::{Micros, Now};

/// Runs the [scripts](StateMachine::is_script) of a state machine. It need not be deterministic.
pub trait Runner<S>: Send {
    /// Runs `script` on `fork`, and appends its reply to `out`. A script that is a query changes nothing.
    fn run(
        &mut self,
        fork: &mut S,
        context: Context,
        audience: &Audience,
        script: &Bytes,
        out: &mut Vec<u8>,
    ) -> Ran;

    /// The effects of a script that does not look at the state, which saves the fork.
    fn run_stateless(&mut self, audience: &Audience, script: &Bytes) -> Option<Ran> {
        let _ = (audience, script);
        None
    }

    /// Whether the last [`run`](Self::run) was aborted only because a step is too short for it. The script then
    /// comes back as [`Action::RunScript`](super::Action::RunScript), which the embedder must know. The later
    /// reads of its client wait for it, and if it may write, all writes do.
    fn needs_more_time(&self) -> bool {
        false
    }

    /// `Some` if `query` asks to kill a long script. While none runs, it is a query like any other.
    fn kill(&self, query: &Bytes) -> Option<Kill> {
        let _ = query;
        None
    }
}

/// The result of a script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ran {
    /// A command that changes the state as the script has changed the fork, and has the same reply.
    pub effects: Bytes,
    /// Whether the script was aborted. `effects` then only replies, and the fork is spoilt.
    pub is_aborted: bool,
    /// How long it took, roughly in nanoseconds.
    pub work: u64,
}

/// The space that the log has on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogSpace {
    /// For the entries of one step.
    pub(crate) bytes: u64,
    /// Whether more is being allocated. Otherwise the disk is full when these are used.
    pub(crate) grows: bool,
}

pub(super) struct Scripts<S> {
    runner: Option<Box<dyn Runner<S>>>,
    audience: Audience,
    /// The messages of the entries that were applied since the embedder last took them.
    pub(super) messages: Vec<(LogIndex, Vec<Message>)>,
    /// The same for keys that clients may have cached, each with the request that has written it.
    pub(super) invalidated: Option<Vec<(Option<Bytes>, Option<super::Tag>)>>,
    pub(super) queue: VecDeque<(Waiter, Request)>,
    queued_bytes: usize,
    space: LogSpace,
    /// Whether the first of the queue waits until the log's space has grown.
    awaits_space: bool,
    pub(super) ahead: Option<Box<Ahead<S>>>,
    turns: Turns,
    long_write: Option<LongWrite>,
    pub(super) long_reads: LongReads,
    /// The queue waits until this entry is applied: a heavy one, behind which a new fork is taken, or one at which
    /// the log is [too far ahead](super::lag) of the state.
    pub(super) awaits_entry: LogId,
    /// All writes pass the queue until this index is applied.
    queues_until: LogIndex,
    /// Replies of the fork, which are discarded.
    pub(super) unread: Vec<u8>,
}

impl<S> Default for Scripts<S> {
    fn default() -> Self {
        Self {
            runner: None,
            audience: Audience::default(),
            messages: Vec::new(),
            invalidated: None,
            queue: VecDeque::new(),
            queued_bytes: 0,
            space: LogSpace { bytes: u64::MAX, grows: false },
            awaits_space: false,
            ahead: None,
            turns: Turns::default(),
            long_write: None,
            long_reads: LongReads::default(),
            awaits_entry: LogId::ZERO,
            queues_until: 0,
            unread: Vec::new(),
        }
    }
}

impl<S> Scripts<S> {
    pub(super) fn waiters(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.queue.iter_mut().map(|(waiter, _)| waiter).chain(self.long_reads.waiters())
    }
}

impl<S> fmt::Debug for Scripts<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scripts").field("queued", &self.queue.len()).finish_non_exhaustive()
    }
}

fn command_of(request: &Request) -> &[u8] {
    request.command().map_or(&[], |command| command)
}

/// What a request counts in the queue. A node sends only one long request at a time, and that must not displace others.
fn counted(request: &Request, config: &raft::Config) -> usize {
    let len = command_of(request).len();
    if is_long(len, config) { part_len(config) } else { len }
}

impl<S: StateMachine> Replica<S> {
    /// Lets `runner` run scripts. Without one they are commands like any other.
    pub fn run_scripts(&mut self, runner: Box<dyn Runner<S>>) {
        self.scripts.runner = Some(runner);
        // The first writes of a new cluster wait for its first commit. Its raise then finds an empty state.
        self.scripts.queues_until = 2;
    }

    /// Sets the subscribers of the whole cluster. While this node `has_own`, the caller must take the
    /// messages.
    pub(crate) fn set_audience(&mut self, audience: Audience, has_own: bool) {
        self.machine.listen(has_own);
        // The subscribers of followers wait for the commit index.
        self.raft.set_commit_delay(if audience.is_empty() { self.config.raft.commit_delay } else { 0 });
        self.scripts.audience = audience;
    }

    /// Reports the log's space before a step.
    #[inline]
    pub(crate) fn set_log_space(&mut self, space: LogSpace) {
        self.scripts.awaits_space &= space.grows && space.bytes <= self.scripts.space.bytes;
        self.scripts.space = space;
    }

    /// The bytes that the entries of this step may have.
    pub(super) fn log_space(&self) -> usize {
        usize::try_from(self.scripts.space.bytes).unwrap_or(usize::MAX)
    }

    /// Whether it needs a step when the log's space changes.
    pub(crate) fn awaits_log_space(&self) -> bool {
        self.scripts.awaits_space
    }

    /// Call it before each step while clients cache values, because a snapshot may have replaced the state.
    pub(crate) fn keep_invalidated(&mut self, keeps: bool) {
        self.machine.state.keep_invalidated(keeps);
        self.scripts.invalidated = keeps.then(Vec::new);
    }

    pub(crate) fn take_invalidated(&mut self) -> Vec<(Option<Bytes>, Option<super::Tag>)> {
        self.scripts.invalidated.as_mut().map(mem::take).unwrap_or_default()
    }

    pub(crate) fn take_messages(&mut self) -> Vec<(LogIndex, Vec<Message>)> {
        mem::take(&mut self.scripts.messages)
    }

    #[inline]
    pub(super) fn must_queue(&mut self, request: &Request) -> bool {
        !self.scripts.queue.is_empty()
            || self.blocked.has_turns()
            || self.machine.applied.index < self.scripts.queues_until
            || (S::is_script(command_of(request)) && self.scripts.runner.is_some())
            || self.needs_parts(request)
            || self.is_state_lent()
            // Only the queue learns the index of an entry before it takes the next request.
            || self.count_lag(request)
    }

    /// Makes all writes wait in the queue until the log, as it is now, has been applied.
    pub(super) fn hold_queue_behind_log(&mut self) {
        let last = self.raft.last_id();
        self.scripts.awaits_entry = last;
        self.scripts.queues_until = self.scripts.queues_until.max(last.index);
    }

    pub(super) fn enqueue(&mut self, waiter: Waiter, request: Request) {
        self.scripts.queued_bytes += counted(&request, &self.config.raft);
        self.scripts.queue.push_back((waiter, request));
    }

    /// Whether a long script has the next entry of the log, or its entry is not applied yet.
    #[inline]
    pub(super) fn has_long_write(&self) -> bool {
        self.scripts.long_write.is_some()
    }

    /// Whether nothing may be proposed, except the effects of a long script.
    pub(super) fn is_queue_held(&self) -> bool {
        self.has_long_write() || self.is_log_held()
    }

    /// Whether the first request of the queue has to wait.
    fn is_first_held(&self) -> bool {
        let is_ready = matches!(
            self.scripts.long_write,
            Some(LongWrite { stage: Stage::Ended(_) | Stage::Sent(_), .. })
        );
        if is_ready { self.is_log_held() } else { self.is_queue_held() || self.awaits_tries() }
    }

    /// Whether a new leader has yet to apply what earlier ones have left, or a heavy entry, or the log's next segment is being
    /// created. Only a leader holds the queue, so no request outlives its term here.
    fn is_log_held(&self) -> bool {
        planted!("waiting-write-outlives-its-term" => if self.raft.next_entry().is_none() { return true });
        let (applied, heavy) = (self.machine.applied, self.scripts.awaits_entry);
        let is_busy = self.is_state_lent() || (heavy.term == applied.term && heavy.index > applied.index);
        let waits = |next: LogId| next.term != applied.term || is_busy || self.scripts.awaits_space;
        self.phase == Phase::Running && self.raft.next_entry().is_some_and(|(next, _)| waits(next))
    }

    /// When the queue or a long script needs a step.
    #[inline]
    pub(super) fn wake_for_scripts(&self) -> Option<Micros> {
        if !self.has_long_write() && self.held_reads() == 0 {
            return self.wake_for_queue();
        }
        if self.may_send_part() || (self.scripts.long_reads.next(false).is_some() && !self.is_state_lent()) {
            return Some(self.mono);
        }
        let killer = self.scripts.long_write.as_ref().and_then(LongWrite::killer_deadline);
        [self.wake_for_queue(), killer, self.scripts.long_reads.first_deadline()].into_iter().flatten().min()
    }

    fn wake_for_queue(&self) -> Option<Micros> {
        self.scripts.queue.front()?;
        if self.is_first_held() {
            self.scripts.queue.iter().map(|(waiter, _)| waiter.deadline).min()
        } else {
            Some(self.mono)
        }
    }

    /// Proposes what is queued, as far as the work of this step goes.
    #[inline(never)]
    pub(super) fn work_off_queue(&mut self, now: Now, core: &mut raft::Actions, out: &mut Actions<S>) {
        if !planted!("script-overlooks-its-step") {
            self.feed_core(now, core);
        }
        self.tend_long_write();
        self.send_parts(now, core);
        let (mut served, mut taken) = (None, 0);
        while !self.is_first_held()
            && let Some((waiter, mut request)) = self.scripts.queue.pop_front()
        {
            if taken % AHEAD == 0 {
                self.machine
                    .state
                    .prefetch(self.scripts.queue.iter().take(AHEAD).map(|(_, it)| command_of(it)));
            }
            taken += 1;
            let bytes = counted(&request, &self.config.raft);
            let as_sent = request.clone();
            let mut prepared = self.prepare(&waiter, &mut request, &mut served, out);
            if prepared == Ok(true) && self.needs_parts(&request) {
                self.drop_fork(out);
                prepared = self.begin_sending(waiter, &request).map(|()| false);
            } else if prepared == Ok(true) && !self.has_space_for(&request) {
                // The script runs again when there is space.
                self.drop_fork(out);
                self.scripts.awaits_space = self.scripts.space.grows;
                prepared = if self.scripts.space.grows { Ok(false) } else { Err(Refused::DiskFull) };
            }
            if prepared == Ok(false) {
                self.scripts.queue.push_front((waiter, as_sent));
                break;
            }
            self.scripts.queued_bytes -= bytes;
            let had_turns = self.blocked.has_turns();
            let holds_later_writes = prepared.is_ok() && self.count_lag(&request);
            let proposed = prepared.and_then(|_| self.propose(waiter, request));
            let before = self.raft.last_id();
            if self.has_long_write() {
                self.raft.use_reserved_stamp();
                self.feed_core(now, core);
                self.long_write_proposed();
            } else {
                self.feed_core(now, core);
            }
            if let Err(refused) = proposed {
                self.replies.ended(waiter.tag, Outcome::Refused(refused));
            }
            if self.raft.last_id() == before {
                if !planted!("fork-keeps-a-refused-script") {
                    self.drop_fork(out);
                }
                self.refuse_queued(Refused::AfterRefusal, |later| later.client == waiter.client);
            } else if holds_later_writes {
                self.hold_queue_behind_log();
            }
            if !had_turns && self.blocked.has_turns() {
                self.blocked.hold_writes();
                self.serve_blocked(now, core, out);
            }
        }
        if let Some(client) = served.filter(|_| !self.has_long_write()) {
            turns::give_way(&mut self.scripts.queue, client);
        }
        self.bound_queue();
    }

    /// Whether the log can take the entry of `request` besides those of this step. A core that does not
    /// lead appends nothing.
    fn has_space_for(&self, request: &Request) -> bool {
        let bytes = self.raft.staged_bytes() + command_of(request).len() + ENTRY_OVERHEAD;
        bytes as u64 <= self.scripts.space.bytes
            || self.raft.next_entry().is_none()
            || planted!("effects-need-no-space")
    }

    /// Refuses a write that the log has no space for.
    pub(super) fn check_space(&self, request: &Request) -> Result<(), Refused> {
        let refused = if self.scripts.space.grows { Refused::Busy } else { Refused::DiskFull };
        self.has_space_for(request).then_some(()).ok_or(refused)
    }

    pub(super) fn feed_core(&mut self, now: Now, core: &mut raft::Actions) {
        self.raft.feed(now, &mut self.inbox, core);
        self.inbox.clear();
    }

    /// Refuses each late request with the rest of its pipeline, and the newest ones if the queue is
    /// too long.
    fn bound_queue(&mut self) {
        let (now, mut late) = (self.mono, alloc::collections::BTreeSet::new());
        self.refuse_queued(Refused::Busy, |waiter| {
            late.contains(&waiter.client) || (waiter.deadline <= now && late.insert(waiter.client))
        });
        let scripts = &mut self.scripts;
        while (scripts.queue.len() > self.config.max_pending
            || scripts.queued_bytes > self.config.raft.max_uncommitted_bytes)
            && let Some((waiter, request)) = scripts.queue.pop_back()
        {
            scripts.queued_bytes -= counted(&request, &self.config.raft);
            self.replies.ended(waiter.tag, Outcome::Refused(Refused::Busy));
        }
        if scripts.queue.is_empty() {
            (scripts.awaits_space, scripts.turns) = (false, Turns::default());
        }
    }

    pub(super) fn refuse_queued(&mut self, refused: Refused, mut which: impl FnMut(&Waiter) -> bool) {
        self.scripts.queue.retain(|(waiter, request)| {
            let goes = which(waiter);
            if goes {
                self.scripts.queued_bytes -= counted(request, &self.config.raft);
                self.replies.ended(waiter.tag, Outcome::Refused(refused));
            }
            !goes
        });
    }

    /// Replaces the script of a request by its effects. Returns `false` if this step has no time for that.
    /// `served` becomes the client whose script has used up the step.
    fn prepare(
        &mut self,
        waiter: &Waiter,
        request: &mut Request,
        served: &mut Option<u64>,
        out: &mut Actions<S>,
    ) -> Result<bool, Refused> {
        if self.phase != Phase::Running {
            return Err(Refused::Stopping);
        }
        self.check_admission(waiter.deadline).map_err(|_| Refused::Busy)?;
        if let Some(LongWrite { stage: Stage::Sent(len), .. }) = self.scripts.long_write {
            *request = join(request, len, &mut self.entries);
            return Ok(true);
        }
        let owner = request.owner();
        let (once, script) = match request.bare_mut() {
            Request::Write(command) => (None, command),
            &mut Request::Once { session, seq, ack, ref mut command } => {
                (Some(Numbered { session, owner, seq, ack }), command)
            }
            _ => return Ok(true),
        };
        // A core that does not lead refuses the unchanged request.
        let Some((id, stamp)) = self.raft.next_entry().filter(|_| S::is_script(script)) else {
            return Ok(true);
        };
        if self.raft.transferring().is_some() {
            return Err(Refused::Transferring);
        }
        if let Some(effects) = self.scripts.long_write.as_ref().and_then(LongWrite::effects) {
            *script = effects.clone();
            return Ok(true);
        }
        if self.done.scripting >= self.config.step_work {
            return Ok(false);
        }
        let runner = self.scripts.runner.as_mut().filter(|_| self.machine.version.has_scripts());
        let (ran, is_long) =
            match runner.and_then(|runner| runner.run_stateless(&self.scripts.audience, script)) {
                Some(ran) => (ran, false),
                None if self.follow_log(id, out)? => {
                    self.run_ahead(*waiter, (id, stamp), once, script, out).ok_or(Refused::NotRaised)?
                }
                None => return Ok(false),
            };
        if ran.is_aborted && !planted!("fork-keeps-an-aborted-script") {
            self.drop_fork(out);
        }
        self.done.scripting = self.done.scripting.saturating_add(ran.work);
        if is_long || self.done.scripting >= self.config.step_work {
            *served = Some(waiter.client);
        }
        if !is_long {
            *script = ran.effects;
        }
        Ok(!is_long)
    }

    /// Runs a script as the entry `id` of the fork, or begins it as a long one. `None` if the cluster's version has
    /// no scripts. With `true` the script is long, and has no effects yet.
    fn run_ahead(
        &mut self,
        waiter: Waiter,
        (id, stamp): (LogId, Stamp),
        once: Option<Numbered>,
        script: &Bytes,
        actions: &mut Actions<S>,
    ) -> Option<(Ran, bool)> {
        let Scripts { runner, ahead, audience, unread, turns, .. } = &mut self.scripts;
        let (runner, ahead) =
            (runner.as_mut()?, ahead.as_mut().filter(|it| it.machine.version.has_scripts())?);
        // If its session does not let it run here, it does not on any node, and the entry needs no command.
        let mut ran = Ran { effects: Bytes::new(), is_aborted: false, work: 0 };
        let (mut is_long, mut run) = (false, None);
        ahead.machine.rehearse(id, stamp, once, unread, |fork, context, out| {
            if turns.is_long(waiter)
                && let Some(own) = fork.fork_state()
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

    pub(super) fn script_done(&mut self, done: &ScriptDone) {
        self.scripts.long_reads.take_result(done);
        if let Some(long) = &mut self.scripts.long_write {
            long.take_result(done);
        }
    }

    /// Called at the end of each step.
    #[inline]
    pub(super) fn tend_long_scripts(&mut self, out: &mut Actions<S>) {
        if self.has_long_write() {
            self.tend_long_write();
        }
        if self.held_reads() > 0 {
            self.tend_long_reads(out);
        }
    }
}
