//! The leader's queue of writes that cannot be proposed yet. Requests leave it in the order of each client, on which
//! exactly-once forwarding depends.
//!
//! A step has time for only a limited number of scripts, so scripts wait in a queue. Later writes wait behind
//! them, which preserves the order of each client's requests. Writes also pass through this queue while heavy
//! work is pending (`lag.rs`), and while blocked writes are due for a check (`redis/blocked.rs`). All writes to a
//! database that [rehearses](super::rehearsal) wait here for its next job.
//!
//! Effects may be much longer than their script, so the free space of the log is checked when a request leaves
//! the queue.
//!
//! | file in `queue/` | content |
//! | --- | --- |
//! | `long_write.rs` | a long script that may write, and how its effects enter the log |
//! | `long_reads.rs` | long read-only scripts and heavy queries |
//! | `sending.rs` | splits a request that is longer than an entry into fragments |
//! | `turns.rs` | fairness between the clients in the queue |

mod long_reads;
pub(super) mod long_write;
mod sending;
pub(super) mod turns;

use alloc::collections::VecDeque;
use core::fmt;

use self::long_reads::LongReads;
use self::long_write::{LongWrite, Stage};
use self::turns::Turns;
use super::apply::Numbered;
use super::envelope::join;
use super::parts::{is_long, part_len};
use super::pending::Waiter;
use super::redis::job::ScriptDone;
use super::work::AHEAD;
use super::{Actions, ENTRY_OVERHEAD, Outcome, Phase, Refused, Replica, Request, StateMachine};
use crate::raft::{self, LogId, LogIndex};
use crate::time::{Micros, Now};

/// The disk space that is available for new log entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogSpace {
    /// The number of bytes that the entries of the next step may use.
    pub(crate) bytes: u64,
    /// Whether more space is being allocated. If not, the disk is full once `bytes` are used.
    pub(crate) grows: bool,
}

/// Whether the disk has space for a further entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Free,
    /// More space is being allocated.
    Later,
    Full,
}

/// The leader's write queue, and the long writes and reads in progress.
pub(super) struct Queue {
    pub(super) requests: VecDeque<(Waiter, Request)>,
    queued_bytes: usize,
    pub(super) space: LogSpace,
    /// Whether the request at the front of the queue is waiting for more log space to be allocated.
    pub(super) awaits_space: bool,
    pub(super) turns: Turns,
    pub(super) long_write: Option<LongWrite>,
    pub(super) long_reads: LongReads,
    /// The entry that must be applied before the write queue continues. This is either a heavy entry, after
    /// which a new fork is created, or the entry at which the log got [too far ahead](super::lag) of the
    /// applied state.
    pub(super) awaits_entry: LogId,
    /// Until this log index is applied, every write goes through the queue instead of being proposed directly.
    pub(super) queues_until: LogIndex,
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            requests: VecDeque::new(),
            queued_bytes: 0,
            space: LogSpace { bytes: u64::MAX, grows: false },
            awaits_space: false,
            turns: Turns::default(),
            long_write: None,
            long_reads: LongReads::default(),
            awaits_entry: LogId::ZERO,
            queues_until: 0,
        }
    }
}

impl Queue {
    pub(super) fn waiters(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.requests.iter_mut().map(|(waiter, _)| waiter).chain(self.long_reads.waiters())
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("queued", &self.requests.len()).finish_non_exhaustive()
    }
}

fn command_of(request: &Request) -> &[u8] {
    request.command().map_or(&[], |command| command)
}

/// Returns the number of bytes that `request` counts against the size limit of the write queue.
///
/// A request that is longer than an entry counts as only one fragment. At its full length it would push all
/// other requests out of the queue. The discount is safe because each node sends only one such request at a
/// time.
fn counted(request: &Request, config: &raft::Config) -> usize {
    let len = command_of(request).len();
    if is_long(len, config) { part_len(config) } else { len }
}

impl<S: StateMachine> Replica<S> {
    /// Reports the disk space that is available for the log. Called before each step. A queue that waits for
    /// space resumes if the space has grown or has stopped growing.
    #[inline]
    pub(crate) fn set_log_space(&mut self, space: LogSpace) {
        self.queue.awaits_space &= space.grows && space.bytes <= self.queue.space.bytes;
        self.queue.space = space;
    }

    /// Returns the number of bytes that the entries of this step may use on disk.
    pub(super) fn log_space(&self) -> usize {
        usize::try_from(self.queue.space.bytes).unwrap_or(usize::MAX)
    }

    /// Returns whether the write queue is waiting for log space, so that the replica must be stepped when that
    /// space changes.
    pub(crate) fn awaits_log_space(&self) -> bool {
        self.queue.awaits_space
    }

    /// Returns whether a write must go through the write queue instead of being proposed directly. Once any
    /// request is queued, all later writes are queued too, so that they cannot overtake it.
    ///
    /// If no other reason applies, this also adds the write's estimated work to the total of unapplied work
    /// (see `count_lag`).
    #[inline]
    pub(super) fn must_queue(&mut self, request: &Request) -> bool {
        self.must_queue_all()
            || ((self.kind().is_script)(command_of(request)) && self.scripts.runner.is_some())
            || self.needs_parts(request)
            || !self.is_light_on_memory(request)
            // A write that makes later writes wait must go through the queue too. Only there is the index of
            // its entry known before the next request is handled.
            || self.count_lag(request)
    }

    /// Returns whether any write must go through the queue at the moment, whatever its command is.
    #[inline]
    pub(super) fn must_queue_all(&self) -> bool {
        !self.queue.requests.is_empty()
            || self.rehearsals.are_offered
            || self.blocked.has_turns()
            || self.machine.applied.index < self.queue.queues_until
            || self.is_state_stalled()
    }

    /// Makes all writes wait in the queue until every entry that is currently in the log has been applied.
    pub(super) fn hold_queue_behind_log(&mut self) {
        let last = self.raft.last_id();
        self.queue.awaits_entry = last;
        self.queue.queues_until = self.queue.queues_until.max(last.index);
    }

    pub(super) fn enqueue(&mut self, waiter: Waiter, request: Request) {
        self.queue.queued_bytes += counted(&request, &self.config.raft);
        self.queue.requests.push_back((waiter, request));
    }

    /// Puts a request that has left the queue back at its front.
    pub(super) fn requeue(&mut self, waiter: Waiter, request: Request) {
        self.queue.queued_bytes += counted(&request, &self.config.raft);
        self.queue.requests.push_front((waiter, request));
    }

    pub(super) fn dequeue(&mut self) -> Option<(Waiter, Request)> {
        let (waiter, request) = self.queue.requests.pop_front()?;
        self.queue.queued_bytes -= counted(&request, &self.config.raft);
        Some((waiter, request))
    }

    /// Returns whether the disk has space for `len` bytes of effects or fragments, beside the entries of this step.
    pub(super) fn room_for(&self, len: usize) -> Room {
        let fits = self.raft.staged_bytes() + len + ENTRY_OVERHEAD <= self.log_space();
        match (self.disk_room, fits, self.queue.space.grows) {
            (true, true, _) => Room::Free,
            (true, false, true) => Room::Later,
            (true, false, false) | (false, ..) => Room::Full,
        }
    }

    /// Returns whether a long script or a fragmented request has reserved the next log entry, or has been
    /// appended but not yet applied.
    #[inline]
    pub(super) fn has_long_write(&self) -> bool {
        self.queue.long_write.is_some()
    }

    /// Returns whether ordinary writes must wait. While a long write is in progress, only its own entries may
    /// be proposed.
    pub(super) fn is_queue_held(&self) -> bool {
        self.has_long_write() || self.is_log_held()
    }

    /// Returns whether the request at the front of the write queue must wait. A long write that is ready to be
    /// proposed is itself that request, so it waits only for the conditions of `is_log_held`.
    fn is_first_held(&self) -> bool {
        let is_ready =
            matches!(self.queue.long_write, Some(LongWrite { stage: Stage::Ended(_) | Stage::Sent(_), .. }));
        if is_ready { self.is_log_held() } else { self.is_queue_held() || self.awaits_tries() }
    }

    /// Returns whether the leader must not append any write at the moment. The possible reasons are:
    ///
    /// - The leader is new, and has not yet applied the entries of earlier terms.
    /// - A background task holds the state, or the entry `awaits_entry` has not been applied.
    /// - The next segment of the log is still being allocated.
    /// - Each write must first be rehearsed by the database.
    ///
    /// Always returns `false` on a node that is not the leader, so its queue drains and the core refuses the
    /// requests. A queued write must not survive into a later term, because its sender may have sent it again
    /// by then.
    fn is_log_held(&self) -> bool {
        planted!("waiting-write-outlives-its-term" => if self.raft.next_entry().is_none() { return true });
        let (applied, heavy) = (self.machine.applied, self.queue.awaits_entry);
        let is_busy = self.is_state_stalled() || (heavy.term == applied.term && heavy.index > applied.index);
        let waits = |next: LogId| next.term != applied.term || is_busy || self.queue.awaits_space;
        (self.phase == Phase::Running && self.raft.next_entry().is_some_and(|(next, _)| waits(next)))
            || self.holds_queue_for_rehearsal()
    }

    /// Returns the time at which the write queue or a long script next needs a step: at once if progress is
    /// possible, and otherwise at the earliest deadline.
    #[inline]
    pub(super) fn wake_for_scripts(&self) -> Option<Micros> {
        if !self.has_long_write() && self.held_reads() == 0 {
            return self.wake_for_queue();
        }
        if self.may_send_part() || (self.queue.long_reads.next(false).is_some() && !self.is_state_lent()) {
            return Some(self.mono);
        }
        let killer = self.queue.long_write.as_ref().and_then(LongWrite::killer_deadline);
        [self.wake_for_queue(), killer, self.queue.long_reads.first_deadline()].into_iter().flatten().min()
    }

    fn wake_for_queue(&self) -> Option<Micros> {
        self.queue.requests.front()?;
        if self.is_first_held() {
            self.queue.requests.iter().map(|(waiter, _)| waiter.deadline).min()
        } else {
            Some(self.mono)
        }
    }

    /// Proposes the requests in the write queue, in order, until one has to wait or the step's work budget is
    /// used up.
    ///
    /// A script is first run on the fork and replaced by its effects. Each proposal is then passed to the core
    /// at once, so that the next script sees the entry in the log and knows its own index and time.
    ///
    /// If a request is not appended, the fork is dropped, because it may contain changes that the log does not.
    /// The same client's later requests in the queue are refused too, so that its pipeline does not continue
    /// after a gap.
    #[inline(never)]
    pub(super) fn work_off_queue(&mut self, now: Now, core: &mut raft::Actions, out: &mut Actions<S>) {
        if !planted!("script-overlooks-its-step") {
            self.feed_core(now, core);
        }
        self.tend_long_write();
        self.send_parts(now, core);
        let (mut served, mut taken) = (None, 0);
        while !self.is_first_held()
            && let Some((waiter, mut request)) = self.queue.requests.pop_front()
        {
            if taken % AHEAD == 0 {
                self.machine
                    .state
                    .prefetch(self.queue.requests.iter().take(AHEAD).map(|(_, it)| command_of(it)));
            }
            taken += 1;
            let bytes = counted(&request, &self.config.raft);
            // Keep the original, because `prepare` replaces a script by its effects and the request may have to
            // go back into the queue.
            let as_sent = request.clone();
            let mut prepared = self.prepare(&waiter, &mut request, &mut served, out);
            let takes_much_memory = prepared == Ok(true) && self.fit_into_memory(&mut request, out);
            if prepared == Ok(true) && self.needs_parts(&request) {
                self.drop_fork(out);
                prepared = self.begin_sending(waiter, &request).map(|()| false);
            } else if prepared == Ok(true) && !self.has_space_for(&request) {
                // The effects do not fit on the disk, so discard them together with the fork that contains
                // them. If more space is being allocated, the script stays queued and runs again then.
                self.drop_fork(out);
                self.queue.awaits_space = self.queue.space.grows;
                prepared = if self.queue.space.grows { Ok(false) } else { Err(Refused::DiskFull) };
            }
            if prepared == Ok(false) {
                self.queue.requests.push_front((waiter, as_sent));
                break;
            }
            self.queue.queued_bytes -= bytes;
            let had_turns = self.blocked.has_turns();
            let holds_later_writes = prepared.is_ok() && (self.count_lag(&request) || takes_much_memory);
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
            // The new entry may satisfy blocked writes. Serve them before the next queued write, so that a
            // waiting `BLPOP` gets a pushed element before a later `LPOP` does.
            if !had_turns && self.blocked.has_turns() {
                self.blocked.hold_writes();
                self.serve_blocked(now, core, out);
            }
        }
        if let Some(client) = served.filter(|_| !self.has_long_write()) {
            turns::give_way(&mut self.queue.requests, client);
        }
        self.bound_queue();
    }

    /// Returns whether the disk has space for the entry of `request`, in addition to the entries that this step
    /// has already appended. Always true on a node that is not the leader, because it appends nothing.
    fn has_space_for(&self, request: &Request) -> bool {
        let bytes = self.raft.staged_bytes() + command_of(request).len() + ENTRY_OVERHEAD;
        bytes as u64 <= self.queue.space.bytes
            || self.raft.next_entry().is_none()
            || planted!("effects-need-no-space")
    }

    /// Checks that the log has disk space for `request`. If not, fails with `Busy` while more space is being
    /// allocated, and with `DiskFull` otherwise.
    pub(super) fn check_space(&self, request: &Request) -> Result<(), Refused> {
        let refused = if self.queue.space.grows { Refused::Busy } else { Refused::DiskFull };
        self.has_space_for(request).then_some(()).ok_or(refused)
    }

    /// Passes the events in the inbox to the Raft core without ending its step. Afterwards the core's log
    /// contains every proposal that it has accepted, and `next_entry` is exact.
    pub(super) fn feed_core(&mut self, now: Now, core: &mut raft::Actions) {
        self.raft.feed(now, &mut self.inbox, core);
        self.inbox.clear();
    }

    /// Enforces the deadlines and the size limits of the write queue.
    ///
    /// A request whose deadline has passed is refused together with all later requests of its client, so that a
    /// pipeline does not continue after a gap. If the queue is still too large, the newest requests are
    /// refused.
    fn bound_queue(&mut self) {
        let (now, mut late) = (self.mono, alloc::collections::BTreeSet::new());
        self.refuse_queued(Refused::Busy, |waiter| {
            late.contains(&waiter.client) || (waiter.deadline <= now && late.insert(waiter.client))
        });
        let queue = &mut self.queue;
        while (queue.requests.len() > self.config.max_pending
            || queue.queued_bytes > self.config.raft.max_uncommitted_bytes)
            && let Some((waiter, request)) = queue.requests.pop_back()
        {
            queue.queued_bytes -= counted(&request, &self.config.raft);
            self.replies.ended(waiter.tag, Outcome::Refused(Refused::Busy));
        }
        if queue.requests.is_empty() {
            (queue.awaits_space, queue.turns) = (false, Turns::default());
        }
    }

    /// Removes the queued requests that `which` selects, and ends each with the refusal `refused`.
    pub(super) fn refuse_queued(&mut self, refused: Refused, mut which: impl FnMut(&Waiter) -> bool) {
        self.queue.requests.retain(|(waiter, request)| {
            let goes = which(waiter);
            if goes {
                self.queue.queued_bytes -= counted(request, &self.config.raft);
                self.replies.ended(waiter.tag, Outcome::Refused(refused));
            }
            !goes
        });
    }

    /// Makes a queued request ready to be proposed. A script is run and replaced by its effects, and a request
    /// whose fragments have all been appended is replaced by its `Join` entry. Other requests stay as they are.
    ///
    /// Returns `Ok(true)` if the request can be proposed. Returns `Ok(false)` if it must stay queued, because
    /// the step's budget is used up, the fork has not caught up, or the script turned out to be long.
    ///
    /// If the script is long or uses up the step's budget, sets `served` to its client, so that the caller can
    /// let other clients go first.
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
        if let Some(LongWrite { stage: Stage::Sent(len), .. }) = self.queue.long_write {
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
        // Pass the request on unchanged if it is not a script, or if this node is not the leader. In the second
        // case the core refuses it.
        let Some((id, stamp)) = self.raft.next_entry().filter(|_| (self.kind().is_script)(script)) else {
            return Ok(true);
        };
        if self.raft.transferring().is_some() {
            return Err(Refused::Transferring);
        }
        if let Some(effects) = self.queue.long_write.as_ref().and_then(LongWrite::effects) {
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

    pub(super) fn script_done(&mut self, done: &ScriptDone) {
        self.queue.long_reads.take_result(done);
        if let Some(long) = &mut self.queue.long_write {
            long.take_result(done);
        }
    }

    /// Advances the long write and the long reads, if there are any. Called at the end of each step.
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
