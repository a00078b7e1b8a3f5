//! Commands that wait at the leader until they have something to do, such as `BLPOP`.
//!
//! They are in the leader's memory only. In the replicated state they would cost entries while nothing happens,
//! and would be served after their node has died.
//!
//! A blocked write is tried on the [fork](super::fork), which has applied the whole log. Once it is ready there, it
//! becomes an ordinary write. So its entry follows the one that has fed it, and the two share a commit. A blocked
//! query is tried on the applied state. It ends without a reply, and its client asks again.
//!
//! A command gets a try when it arrives, when an entry that [feeds](StateMachine::feeds) its topic is appended, and
//! when one that has [changed](StateMachine::take_changes) its topic is applied. Only the last misses nothing.

mod lines;

use alloc::vec::Vec;

use bytes::Bytes;

use self::lines::{Lines, Turn};
use super::envelope::Envelope;
use super::pending::Waiter;
use super::{Actions, Context, Outcome, Phase, Refused, Replica, Request, StateMachine, Tag};
use crate::codec::forward::payload;
use crate::raft::{self, EntryKind, LogIndex, Refusal, Term};
use crate::time::{Micros, Now};

/// The work of a try, and that for each byte of its command. Roughly nanoseconds.
const WORK_OF_TRY: (u64, u64) = (1_000, 20);

#[derive(Debug)]
struct Command {
    client: u64,
    /// The time that it has for its commit, once it is ready.
    timeout: Micros,
    /// A write or a read, with its sender.
    request: Request,
}

#[derive(Debug, Default)]
pub(super) struct Blocked {
    lines: Lines<Command>,
    /// The term in which all of them have arrived.
    term: Term,
    /// The entries up to this one were searched for what they feed.
    searched: LogIndex,
    /// Whether the state machine keeps its changes.
    is_watching: bool,
}

impl Blocked {
    #[inline]
    pub(super) fn is_in_use(&self) -> bool {
        self.is_watching
    }
}

impl<S: StateMachine> Replica<S> {
    #[cfg(feature = "sim")]
    pub(crate) fn blocked_bytes(&self) -> usize {
        self.blocked.lines.bytes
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
        let (len, timeout) = (command.len(), waiter.deadline.saturating_sub(self.mono));
        *request.bare_mut() = if *is_query { Request::Read(command) } else { Request::Write(command) };
        let command = Command { client: waiter.client, timeout, request };
        if self.blocked.lines.is_empty() {
            (self.blocked.term, self.blocked.searched) = (next.term, next.index - 1);
        }
        self.machine.state.keep_changes(true);
        self.blocked.is_watching = true;
        self.blocked
            .lines
            .add((since, waiter.tag), command, len, topics)
            .then_some(())
            .ok_or(Refused::TooManyBlocked)
    }

    /// Ends a command that is still blocked. One that was proposed gets its reply.
    #[inline(never)]
    pub(super) fn unblock(&mut self, tag: Tag) {
        if self.blocked.lines.remove(tag).is_some() {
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
        self.blocked.lines.take_all().for_each(|tag| self.replies.ended(tag, Outcome::Refused(refused)));
    }

    fn are_blocked_held(&self) -> bool {
        self.is_queue_held()
            || self.raft.transferring().is_some()
            || self.check_admission(Micros::MAX).is_err()
    }

    /// When the blocked commands need a step.
    #[inline]
    pub(super) fn wake_for_blocked(&self) -> Option<Micros> {
        (self.blocked.is_watching && self.blocked.lines.has_turns() && !self.are_blocked_held())
            .then_some(self.mono)
    }

    /// Proposes the blocked commands that are ready, as far as the work of this step goes.
    #[inline(never)]
    pub(super) fn serve_blocked(&mut self, now: Now, core: &mut raft::Actions, out: &mut Actions<S>) {
        self.feed_core(now, core);
        self.end_blocked_with_term();
        while !self.blocked.lines.is_empty()
            && let Some(turn) = self.next_turn()
            && let Some(is_ready) = self.try_blocked(&turn, out)
        {
            if !is_ready {
                self.blocked.lines.pass(&turn);
            } else if let Some(Command { client, timeout, request }) = self.blocked.lines.remove(turn.tag) {
                let waiter = Waiter { tag: turn.tag, client, deadline: self.mono.saturating_add(timeout) };
                let ended = match request.bare() {
                    Request::Read(_) => Some(Outcome::Reply(Bytes::new())),
                    _ => self
                        .check_space(&request)
                        .and_then(|()| self.propose(waiter, request))
                        .err()
                        .map(Outcome::Refused),
                };
                ended.into_iter().for_each(|outcome| self.replies.ended(turn.tag, outcome));
                self.feed_core(now, core);
            }
        }
    }

    /// Searches the new entries for what they feed, and returns the next command to try in this step.
    fn next_turn(&mut self) -> Option<Turn> {
        let (Blocked { lines, searched, .. }, last) = (&mut self.blocked, self.raft.last_id().index);
        let from = self.machine.applied.index.max(core::mem::replace(searched, last)) + 1;
        for entry in self.raft.entries(from, last).filter(|entry| entry.kind == EntryKind::Command) {
            if let Some(Envelope::Write(command) | Envelope::Once { command, .. }) =
                Envelope::decode(&entry.data)
            {
                S::feeds(command, &mut |topic| lines.change(Some(topic)));
            }
        }
        lines.turn().filter(|_| !self.are_blocked_held() && self.done.scripting < self.config.step_work)
    }

    /// Whether the command of a turn is ready. `None` if this step cannot tell.
    fn try_blocked(&mut self, turn: &Turn, out: &mut Actions<S>) -> Option<bool> {
        let (next, stamp) = self.raft.next_entry()?;
        let mut uses_fork = self.blocked.lines.get(turn.tag)?.request.is_write();
        planted!("blocked-command-overlooks-the-log" => uses_fork = false);
        // A state without forks cannot tell, so the command runs.
        if uses_fork && !self.follow_log(next, out).unwrap_or(true) {
            return None;
        }
        let command = payload(&self.blocked.lines.get(turn.tag)?.request);
        self.done.scripting =
            self.done.scripting.saturating_add(WORK_OF_TRY.0 + WORK_OF_TRY.1 * command.len() as u64);
        let state = match &mut self.scripts.ahead {
            Some(ahead) if uses_fork => {
                // What expires before the entry must not count.
                let at = Context::at(next.index - 1, ahead.machine.machine_time(stamp.unix_ms));
                ahead.machine.state.expire(at, 0);
                &ahead.machine.state
            }
            None if uses_fork => return Some(true),
            _ => &self.machine.state,
        };
        Some(state.is_ready(command, turn.line.is_none()))
    }

    /// Gives a turn to the commands whose topics this step has changed. Called after the step has applied entries.
    #[inline(never)]
    pub(super) fn tend_blocked(&mut self) {
        self.end_blocked_with_term();
        let Blocked { lines, is_watching, .. } = &mut self.blocked;
        self.machine.state.take_changes(&mut |topic| {
            if !planted!("change-wakes-nobody") {
                lines.change(topic);
            }
        });
        *is_watching = !lines.is_empty();
        self.machine.state.keep_changes(*is_watching);
    }
}
