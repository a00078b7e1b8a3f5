//! Commands that wait at the leader until they have something to do, such as `BLPOP`.
//!
//! They are in the leader's memory only. In the replicated state they would cost entries while nothing happens,
//! and would be served after their node has died.
//!
//! A blocked write is tried on the [fork](super::fork), which has applied the whole log. Once it is ready there, it
//! becomes an ordinary write. So its entry follows the one that has fed it, and the two share a commit. Blocked
//! queries are [`readers`].
//!
//! A command gets a try when it arrives, when an entry that [feeds](StateMachine::feeds) its topic is proposed, and
//! when one that has [changed](StateMachine::take_changes) its topic is applied. Only the last misses nothing.
//!
//! Other writes wait in the queue of scripts while tries are due. Under load the fork would otherwise never reach
//! the end of the log. They wait for at most as many tries as commands are blocked, so neither side starves.

mod lines;
mod readers;

use alloc::vec::Vec;

use bytes::Bytes;

use self::lines::{Lines, Turn};
use self::readers::Readers;
use super::envelope::Envelope;
use super::pending::Waiter;
use super::{Actions, Context, Outcome, Phase, Refused, Replica, Request, StateMachine, Tag};
use crate::budget;
use crate::raft::{self, LogId, Refusal, Term};
use crate::time::{Micros, Now};

/// Roughly nanoseconds.
fn work_of_try(command: &[u8]) -> u64 {
    1_000 + 20 * command.len() as u64
}

#[derive(Debug)]
struct Command {
    client: u64,
    /// The time that it has for its commit, once it is ready.
    timeout: Micros,
    /// The write, with its sender.
    request: Request,
}

#[derive(Debug, Default)]
pub(super) struct Blocked {
    writes: Lines<Command>,
    readers: Readers,
    /// The term in which all of them have arrived.
    term: Term,
    /// The last change of the catalog before they arrived.
    catalog: LogId,
    /// For how many more tries other writes wait.
    tries_owed: usize,
    /// Whether the state machine keeps its changes.
    is_watching: bool,
}

impl Blocked {
    #[inline]
    pub(super) fn is_in_use(&self) -> bool {
        self.is_watching
    }

    fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.readers.lines.is_empty()
    }

    fn bytes(&self) -> usize {
        self.writes.bytes + self.readers.lines.bytes
    }

    /// Whether a blocked write may be due for a try.
    #[inline]
    pub(super) fn has_turns(&self) -> bool {
        self.is_watching && self.writes.has_turns()
    }

    /// Lets other writes wait for the tries that are due.
    pub(super) fn hold_writes(&mut self) {
        if self.tries_owed == 0 && self.has_turns() && !planted!("writers-overtake-a-waiter") {
            self.tries_owed = self.writes.len();
        }
    }
}

impl<S: StateMachine> Replica<S> {
    #[cfg(feature = "sim")]
    pub(crate) fn blocked_bytes(&self) -> usize {
        self.blocked.bytes()
    }

    pub(crate) fn awaited_topics(&self) -> usize {
        self.blocked.writes.topics()
    }

    /// Admits a [`Request::Block`].
    #[inline(never)]
    pub(super) fn block(&mut self, waiter: Waiter, mut request: Request) -> Result<(), Refused> {
        self.end_blocked_with_term();
        let (next, _) =
            self.raft.next_entry().ok_or_else(|| self.refused(Refusal::NotLeader(self.leader)))?;
        let Request::Block { command, is_query, waited } = request.bare() else { return Err(Refused::Busy) };
        let since = self.mono.cast_signed().saturating_sub_unsigned(*waited);
        // It may wait for long, and must not keep the memory of a whole frame alive.
        let (command, mut topics) = (Bytes::copy_from_slice(command), Vec::new());
        S::awaits(&command, &mut |topic, line| topics.push((Bytes::copy_from_slice(topic), line)));
        if self.blocked.is_empty() {
            (self.blocked.term, self.blocked.catalog) = (next.term, self.machine.catalog.changed());
        }
        self.machine.state.keep_changes(true);
        self.blocked.is_watching = true;
        let (rank, len, room) = (
            (since, waiter.tag),
            command.len(),
            self.policy.memory_budget.hard(budget::BLOCKED).saturating_sub(self.blocked.bytes()),
        );
        let is_added = if *is_query {
            let reader = self.reader(command);
            self.blocked.readers.lines.add(rank, reader, len, topics, room)
        } else {
            *request.bare_mut() = Request::Write(command);
            let timeout = waiter.deadline.saturating_sub(self.mono);
            self.blocked.writes.add(
                rank,
                Command { client: waiter.client, timeout, request },
                len,
                topics,
                room,
            )
        };
        is_added.then_some(()).ok_or(Refused::TooManyBlocked)
    }

    /// Ends a command that is still blocked. One that was proposed gets its reply.
    #[inline(never)]
    pub(super) fn unblock(&mut self, tag: Tag) {
        if self.blocked.writes.remove(tag).is_some() || self.blocked.readers.lines.remove(tag).is_some() {
            self.replies.ended(tag, Outcome::Reply(Bytes::new()));
        }
    }

    /// The sender of a blocked command sends it again in the next term, so it must not run there.
    fn end_blocked_with_term(&mut self) {
        let mut leads = self.raft.next_entry().is_some_and(|(next, _)| next.term == self.blocked.term);
        planted!("blocked-command-outlives-its-term" => leads = true);
        let refused = match self.phase {
            Phase::Running if leads => return,
            Phase::Running => self.refused(Refusal::NotLeader(self.leader)),
            Phase::Stopping | Phase::Halted => Refused::Stopping,
        };
        self.end_blocked(&Outcome::Refused(refused));
    }

    fn end_blocked(&mut self, outcome: &Outcome) {
        let all = self.blocked.writes.take_all().chain(self.blocked.readers.lines.take_all());
        all.for_each(|tag| self.replies.ended(tag, outcome.clone()));
    }

    fn are_blocked_held(&self) -> bool {
        self.is_queue_held()
            || self.raft.transferring().is_some()
            || self.check_admission(Micros::MAX).is_err()
    }

    fn may_try_blocked(&self) -> bool {
        self.blocked.has_turns() && !self.are_blocked_held()
    }

    /// Whether the queue waits for tries of blocked writes.
    pub(super) fn awaits_tries(&self) -> bool {
        self.blocked.tries_owed > 0 && self.may_try_blocked()
    }

    /// When the blocked commands need a step.
    #[inline]
    pub(super) fn wake_for_blocked(&self) -> Option<Micros> {
        let is_due =
            || self.may_try_blocked() || (self.blocked.readers.lines.has_turns() && !self.is_state_lent());
        (self.blocked.is_watching && is_due()).then_some(self.mono)
    }

    /// Gives a turn to the writes that a proposed entry feeds.
    #[inline(never)]
    pub(super) fn feed_blocked(&mut self, data: &[u8]) {
        if let Some(Envelope::Write(command) | Envelope::Once { command, .. }) = Envelope::decode(data) {
            S::feeds(command, &mut |topic| self.blocked.writes.change(Some(topic)));
        }
    }

    /// Proposes the blocked writes that are ready, as far as the work of this step goes.
    #[inline(never)]
    pub(super) fn serve_blocked(&mut self, now: Now, core: &mut raft::Actions, out: &mut Actions<S>) {
        self.feed_core(now, core);
        self.end_blocked_with_term();
        while let Some(turn) = self.blocked.writes.turn() {
            let Some(is_ready) = self.try_blocked(&turn, out) else { return };
            self.blocked.tries_owed = self.blocked.tries_owed.saturating_sub(1);
            if !is_ready {
                self.blocked.writes.pass(&turn);
            } else if let Some(Command { client, timeout, request }) = self.blocked.writes.remove(turn.tag) {
                let waiter = Waiter { tag: turn.tag, client, deadline: self.mono.saturating_add(timeout) };
                if let Err(refused) = self.check_space(&request).and_then(|()| self.propose(waiter, request))
                {
                    self.replies.ended(turn.tag, Outcome::Refused(refused));
                }
                self.feed_core(now, core);
            }
        }
        self.blocked.tries_owed = 0;
    }

    /// Whether the write of a turn is ready. `None` if this step cannot tell.
    fn try_blocked(&mut self, turn: &Turn, out: &mut Actions<S>) -> Option<bool> {
        let has_time = !self.are_blocked_held() && self.done.scripting < self.config.step_work;
        let (next, stamp) = self.raft.next_entry().filter(|_| has_time)?;
        if self.follow_log(next, out) == Ok(false) {
            return None;
        }
        let command = self.blocked.writes.get(turn.tag)?.request.payload();
        self.done.scripting = self.done.scripting.saturating_add(work_of_try(command));
        planted!("blocked-command-overlooks-the-log" => return Some(self.machine.state.is_ready(command, turn.line.is_none())));
        // A state without forks cannot tell, so the command runs.
        let Some(ahead) = &mut self.scripts.ahead else { return Some(true) };
        // What expires before the entry must not count.
        let at = Context::at(next.index - 1, ahead.machine.machine_time(stamp.unix_ms));
        ahead.machine.state.expire(at, 0);
        Some(ahead.machine.state.is_ready(command, turn.line.is_none()))
    }

    /// Gives a turn to the commands whose topics have changed since the last call.
    fn take_changes(&mut self) {
        let Blocked { writes, readers, .. } = &mut self.blocked;
        self.machine.state.take_changes(&mut |topic| {
            planted!("change-wakes-nobody" => return);
            writes.change(topic);
            readers.lines.change(topic);
        });
        // A user may have lost a right, and only the node of a client can judge that.
        if self.blocked.catalog != self.machine.catalog.changed() && !planted!("waiter-keeps-its-rights") {
            self.end_blocked(&Outcome::Reply(Bytes::new()));
        }
    }

    /// Called after the step has applied entries.
    #[inline(never)]
    pub(super) fn tend_blocked(&mut self, out: &mut Actions<S>) {
        self.end_blocked_with_term();
        self.take_changes();
        self.serve_readers(out);
        self.blocked.is_watching = !self.blocked.is_empty();
        self.machine.state.keep_changes(self.blocked.is_watching);
    }
}
