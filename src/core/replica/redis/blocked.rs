//! Blocking commands, such as `BLPOP`, which wait at the leader until they have something to do.
//!
//! # The problem
//!
//! `BLPOP jobs 10` waits up to 10 s for an element of the list `jobs`. Taking the element is a write, so it
//! must be an entry of the log. But the workers wait at different nodes, and should be served in order of
//! arrival. Idle workers should cost no writes to disk. And a worker that has timed out, or whose node has
//! died, must not take an element, because nobody would receive it.
//!
//! Quorate keeps each waiting command, a *waiter*, in the leader's memory and not in the log. When the list
//! gets an element, the leader appends the waiter as an ordinary pop that never blocks. Three layers share
//! the work:
//!
//! | layer | its job | file |
//! | --- | --- | --- |
//! | the client's connection | keeps the timeout | `src/store/gateway/connection/continuation/blocking.rs` |
//! | the client's node | carries the waiter through failovers | `node/requests/redis/blocked.rs` |
//! | the leader's replica | decides when the waiter is ready | `replica/redis/blocked.rs` |
//!
//! To the client's node, a waiter is a forwarded write without a deadline. So the rules in `node/requests.rs`
//! apply: the command runs at most once, and the node can find the reply in its own log.
//!
//! # A worker, step by step
//!
//! Node 1 leads in term 2, and the log ends at index 30. A worker is connected to node 2.
//!
//! 1. The worker sends `BLPOP jobs 10`, and node 2 forwards it. Node 1 *tries* the command: it asks the store
//!    whether the command has something to do. The list is empty, so node 1 keeps the waiter. The log still
//!    ends at index 30.
//! 2. A producer sends `RPUSH jobs j1`, which node 1 appends as entry 31.
//! 3. Node 1 sees that entry 31 adds to a key for which somebody waits. It applies the entry to its fork, a
//!    copy of the state that includes uncommitted entries, and tries the waiter there. The waiter is ready,
//!    so node 1 appends the pop as entry 32.
//! 4. Entries 31 and 32 are committed together. The producer gets `1`, and the worker gets `j1`.
//! 5. The worker sends `BLPOP jobs 10` again. After 4 s, node 1 crashes, and its waiters are gone.
//! 6. Node 3 wins term 3, and commits its first entry at index 33. Node 2 applies that entry without having
//!    seen the pop, so the pop has not run. Node 2 sends it to node 3, and says that it has waited for 4 s
//!    already, which keeps it ahead of newer waiters. The worker notices nothing.
//! 7. After 10 s, the connection's timeout ends. Node 2 asks node 3 to withdraw the waiter, and node 3
//!    confirms that it has removed the waiter without running it.
//! 8. The connection checks with a linearizable read that the list is empty, and replies with null. Steps 7
//!    and 8 have added nothing to the log.
//!
//! If a push had reached node 3 just before the withdrawal in step 7, the pop would already be in the log.
//! The worker would then get the element, slightly after its timeout.
//!
//! # The rules
//!
//! Parentheses name the other files that enforce or test a rule, and the planted bugs that remove it.
//!
//! ## Serving a waiter
//!
//! A waiter waits for *topics*, which in the key-value store are its keys. It is tried when it arrives, when
//! the leader proposes an entry that probably [feeds](StateMachine::feeds) one of its topics, and when an
//! applied entry has [changed](StateMachine::take_changes) one of them.
//!
//! **1. The leader tries a waiter on the fork.** The pop then follows the push directly, and both share one
//! commit. On the applied state, the pop could be appended only after the push was committed, which doubles
//! the delay. (`blocked-command-overlooks-the-log`)
//!
//! **2. The leader also tries a waiter after it has applied any change to the waiter's key.** The leader
//! recognizes a push when it appends it, but a list can also appear by `RENAME` or `SWAPDB`. Only the changes
//! that the state machine reports after applying an entry are complete. (`change-wakes-nobody`)
//!
//! **3. Other writes wait while tries are due.** Under load, the log would otherwise grow as fast as the fork
//! follows it, and a ready waiter would never be tried. The writes wait for at most as many tries as there
//! are waiters, so neither side starves. (`writers-overtake-a-waiter`)
//!
//! A try is cheap even with thousands of waiters. The waiters of a key that need the same thing stand in one
//! line, oldest first. If the first is not ready, the leader skips the rest of that line
//! (`replica/redis/blocked/lines.rs`).
//!
//! **4. A blocked read is tried between one applied entry and the next.** `XREAD` with `BLOCK` writes
//! nothing, so it needs no entry and no fork. It is answered from the very state that made it ready.
//! Otherwise it would miss a stream entry that the next command deletes. (`replica/redis/blocked/readers.rs`;
//! `reader-sees-a-later-state`)
//!
//! ## Ending a waiter
//!
//! **5. At the timeout, the client's node withdraws the waiter, but the leader decides the outcome.** The pop
//! may already be in the log. If the node replied with null at once, that element would be lost.
//! (`node/requests/redis/blocked.rs`; `timeout-does-not-await-the-leader`)
//!
//! **6. The connection replies with null only after a linearizable read.** The leader that held the waiter
//! may have been deposed without knowing it, while the new leader has accepted a push. If the read finds an
//! element, the connection runs the command once more, without blocking.
//! (`src/store/gateway/connection/continuation/blocking.rs`, `src/store/gateway/tests/blocking.rs`)
//!
//! **7. A leader ends all waiters when its term ends.** Their nodes send them again in the next term, so a
//! waiter that stayed could run twice. (`blocked-command-outlives-its-term`)
//!
//! **8. A leader ends the waiters of a node whose connection has closed, or that has stopped answering.**
//! A value that such a waiter pops would never reach its client. A node that is still alive sends its
//! waiters again. A leader has only one link to a peer at a time, so no old waiter can run after the marker
//! on a new link. (`node/requests.rs`, `node/requests/redis/blocked.rs`; `closed-link-is-served`,
//! `silent-node-is-served`)
//!
//! **9. A leader ends all waiters when the catalog of users and settings changes.** A user may have lost the
//! permission for a key, and only the client's node checks permissions. That node checks the command again,
//! and then sends it again or replies with `NOPERM`. (`waiter-keeps-its-rights`)
//!
//! ## A node that cannot apply the log
//!
//! A follower learns the outcome of a waiter from its log. With a full disk it may never get that far, and a
//! waiter has no deadline that would end the wait.
//!
//! **10. A waiter of a lost leader holds back its node's other writes only briefly.** New writes normally
//! wait until the outcome of all earlier ones is known. But a waiter is the only pending request of its
//! connection, so other writes cannot break its order. After an election timeout, the node sets the waiter
//! aside as a *stray*, and gives it a deadline. (`node/requests/writes/strays.rs`;
//! `waiter-holds-back-its-node`)
//!
//! **11. If the leader cannot deliver a waiter's reply, the waiter does not wait for ever.** That happens
//! when the reply is too long for a frame between nodes. A blocked write then gets a deadline by which its
//! entry must be applied. A blocked read has no entry, so its connection reads again.
//! (`node/requests/writes.rs`; `waiter-awaits-the-log-for-ever`)
//!
//! # The rejected alternative: waiters in the replicated state
//!
//! If waiting were itself an entry, every node would know the waiters, a push could serve them while it is
//! applied, and a failover would need no special care. But each `BLPOP` on an empty list would cost an entry,
//! and each timeout another, so idle workers would keep all disks busy. Worse, the state would not know that
//! a waiter's node has died, and would go on giving elements to its clients.
//!
//! # Files
//!
//! | file | content |
//! | --- | --- |
//! | `blocked/lines.rs` | the wait queues of each topic, and which command to try next |
//! | `blocked/readers.rs` | blocked queries, such as `XREAD` |

mod lines;
mod readers;

use alloc::vec::Vec;

use bytes::Bytes;

use self::lines::{Lines, Turn};
use self::readers::Readers;
use crate::budget;
use crate::raft::{self, LogId, Refusal, Term};
use crate::replica::envelope::Envelope;
use crate::replica::pending::Waiter;
use crate::replica::{Actions, Context, Outcome, Phase, Refused, Replica, Request, StateMachine, Tag};
use crate::time::{Micros, Now};

/// Estimates the nanoseconds that it takes to check whether the blocked `command` is ready.
fn work_of_try(command: &[u8]) -> u64 {
    1_000 + 20 * command.len() as u64
}

/// A blocked write that has not been proposed yet.
#[derive(Debug)]
struct Command {
    client: u64,
    /// The time that the write may take to commit. The timeout starts only when the command becomes ready.
    timeout: Micros,
    /// The write to propose once the command is ready, including its sender if the request named one.
    request: Request,
}

/// All commands that are blocked at this leader.
#[derive(Debug, Default)]
pub(in crate::replica) struct Blocked {
    writes: Lines<Command>,
    readers: Readers,
    /// The term in which the currently blocked commands arrived. They all end when this node stops leading in
    /// that term.
    term: Term,
    /// The catalog version (the entry that last changed it) when the blocked commands arrived. They all end
    /// when the catalog changes.
    catalog: LogId,
    /// The number of readiness checks on blocked writes that must still be made before queued writes may
    /// continue.
    tries_owed: usize,
    /// Whether the state machine has been asked to record which keys change.
    is_watching: bool,
}

impl Blocked {
    #[inline]
    pub(in crate::replica) fn is_in_use(&self) -> bool {
        self.is_watching
    }

    fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.readers.lines.is_empty()
    }

    fn bytes(&self) -> usize {
        self.writes.bytes + self.readers.lines.bytes
    }

    /// Returns whether some blocked write may need a readiness check.
    #[inline]
    pub(in crate::replica) fn has_turns(&self) -> bool {
        self.is_watching && self.writes.has_turns()
    }

    /// Makes the queued writes wait until the blocked writes have been checked for readiness. They wait for at
    /// most one check per blocked write, so they cannot starve.
    pub(in crate::replica) fn hold_writes(&mut self) {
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

    /// Registers a [`Request::Block`] in the wait queues of its topics. The first readiness check happens later
    /// in the step.
    ///
    /// Refuses the request if this node is not the leader, or if the memory budget for blocked commands is used
    /// up.
    #[inline(never)]
    pub(in crate::replica) fn block(&mut self, waiter: Waiter, mut request: Request) -> Result<(), Refused> {
        self.end_blocked_with_term();
        let (next, _) =
            self.raft.next_entry().ok_or_else(|| self.refused(Refusal::NotLeader(self.leader)))?;
        let Request::Block { command, is_query, waited } = request.bare() else { return Err(Refused::Busy) };
        // Backdate the arrival by the time that the client has already waited, so that a command that is sent
        // again after a failover keeps its position in the wait queue.
        let since = self.mono.cast_signed().saturating_sub_unsigned(*waited);
        // Copy the command. It may wait for a long time, and a slice would keep its whole network frame in
        // memory.
        let (command, mut topics) = (Bytes::copy_from_slice(command), Vec::new());
        (self.kind().awaits)(&command, &mut |topic, line| topics.push((Bytes::copy_from_slice(topic), line)));
        if self.blocked.is_empty() {
            (self.blocked.term, self.blocked.catalog) = (next.term, self.machine.catalog.changed());
        }
        self.machine.state.hooks_mut().keep_changes(true);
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

    /// Ends the blocked command `tag` with an empty reply. Does nothing if the command has already been
    /// proposed, because it then gets its real reply.
    #[inline(never)]
    pub(in crate::replica) fn unblock(&mut self, tag: Tag) {
        if self.blocked.writes.remove(tag).is_some() || self.blocked.readers.lines.remove(tag).is_some() {
            self.replies.ended(tag, Outcome::Reply(Bytes::new()));
        }
    }

    /// Refuses all blocked commands if this node has stopped leading in the term in which they arrived, or is
    /// shutting down.
    ///
    /// The client's node sends a blocked command again in each new term. If the old copy stayed, the command
    /// could run twice.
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

    /// Returns whether no blocked write may be proposed at the moment: the write queue is on hold, leadership
    /// is being transferred, or too many requests are in progress.
    fn are_blocked_held(&self) -> bool {
        self.is_queue_held()
            || self.raft.transferring().is_some()
            || self.check_admission(Micros::MAX).is_err()
    }

    fn may_try_blocked(&self) -> bool {
        self.blocked.has_turns() && !self.are_blocked_held()
    }

    /// Returns whether queued writes must wait because blocked writes are to be checked for readiness first.
    pub(in crate::replica) fn awaits_tries(&self) -> bool {
        self.blocked.tries_owed > 0 && self.may_try_blocked()
    }

    /// Returns the current time if a blocked command can be checked for readiness, so that the next step
    /// follows at once. Otherwise returns `None`.
    #[inline]
    pub(in crate::replica) fn wake_for_blocked(&self) -> Option<Micros> {
        let is_due =
            || self.may_try_blocked() || (self.blocked.readers.lines.has_turns() && !self.is_state_lent());
        (self.blocked.is_watching && is_due()).then_some(self.mono)
    }

    /// Schedules a readiness check for the blocked writes that the proposed entry `data` is likely to satisfy,
    /// such as a `BLPOP` on the key of an `LPUSH`.
    #[inline(never)]
    pub(in crate::replica) fn feed_blocked(&mut self, data: &[u8]) {
        if let Some(Envelope::Write(command) | Envelope::Once { command, .. }) = Envelope::decode(data) {
            (self.kind().feeds)(command, &mut |topic| self.blocked.writes.change(Some(topic)));
        }
    }

    /// Checks the blocked writes that are due, and proposes those that are ready. Stops early if this step
    /// cannot make the next check.
    ///
    /// Each proposal is passed to the core at once, so that the next check sees its effect. For example, if two
    /// `BLPOP`s wait and one element arrives, the second check finds the list empty again.
    #[inline(never)]
    pub(in crate::replica) fn serve_blocked(
        &mut self,
        now: Now,
        core: &mut raft::Actions,
        out: &mut Actions<S>,
    ) {
        self.feed_core(now, core);
        self.end_blocked_with_term();
        while let Some(turn) = self.blocked.writes.turn() {
            let Some(is_ready) = self.try_blocked(&turn, out) else { return };
            self.blocked.tries_owed = self.blocked.tries_owed.saturating_sub(1);
            if !is_ready {
                self.blocked.writes.pass(&turn);
            } else if let Some(Command { client, timeout, mut request }) =
                self.blocked.writes.remove(turn.tag)
            {
                let takes_much_memory = self.fit_into_memory(&mut request, out);
                let waiter = Waiter {
                    tag: turn.tag,
                    client,
                    since: self.mono,
                    deadline: self.mono.saturating_add(timeout),
                };
                if let Err(refused) = self.check_space(&request).and_then(|()| self.propose(waiter, request))
                {
                    self.replies.ended(turn.tag, Outcome::Refused(refused));
                }
                self.feed_core(now, core);
                if takes_much_memory {
                    self.hold_queue_behind_log();
                }
            }
        }
        self.blocked.tries_owed = 0;
    }

    /// Returns whether the blocked write of `turn` would be ready if it were the next entry of the log.
    ///
    /// Returns `None` if the check has to wait for a later step, for example because the work budget is used up
    /// or the fork has not caught up with the log.
    fn try_blocked(&mut self, turn: &Turn, out: &mut Actions<S>) -> Option<bool> {
        let has_time = !self.are_blocked_held() && self.done.scripting < self.config.step_work;
        let (next, stamp) = self.raft.next_entry().filter(|_| has_time)?;
        if self.follow_log(next, out) == Ok(false) {
            return None;
        }
        let command = self.blocked.writes.get(turn.tag)?.request.payload();
        self.done.scripting = self.done.scripting.saturating_add(work_of_try(command));
        planted!("blocked-command-overlooks-the-log" => return Some(self.machine.state.hooks().is_ready(command, turn.line.is_none())));
        // Without a fork there is no way to check against the uncommitted entries, so let the command run.
        let Some(ahead) = &mut self.scripts.ahead else { return Some(true) };
        // Advance the fork to the time of the new entry, so that a key that will have expired by then does not
        // make the command ready.
        let at = Context::at(next.index - 1, ahead.machine.machine_time(stamp.unix_ms));
        ahead.machine.state.expire(at, 0);
        Some(ahead.machine.state.hooks().is_ready(command, turn.line.is_none()))
    }

    /// Schedules a readiness check for the blocked commands whose topics have changed since the last call. Ends
    /// all blocked commands if the catalog has changed.
    fn take_changes(&mut self) {
        let Blocked { writes, readers, .. } = &mut self.blocked;
        self.machine.state.hooks_mut().take_changes(&mut |topic| {
            planted!("change-wakes-nobody" => return);
            writes.change(topic);
            readers.lines.change(topic);
        });
        // After a catalog change, a user may have lost a permission. Only the client's own node can check that,
        // so return every blocked command to its node with an empty reply.
        if self.blocked.catalog != self.machine.catalog.changed() && !planted!("waiter-keeps-its-rights") {
            self.end_blocked(&Outcome::Reply(Bytes::new()));
        }
    }

    /// Updates the blocked commands after a step has applied entries: ends those of a past term, collects the
    /// changed topics, and serves the blocked queries. Turns change tracking off when no command is left.
    #[inline(never)]
    pub(in crate::replica) fn tend_blocked(&mut self, out: &mut Actions<S>) {
        self.end_blocked_with_term();
        self.take_changes();
        self.serve_readers(out);
        self.blocked.is_watching = !self.blocked.is_empty();
        self.machine.state.hooks_mut().keep_changes(self.blocked.is_watching);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A debt that each step renewed would let the blocked writes starve the queued writes.
    #[test]
    fn queued_writes_owe_each_blocked_write_one_check_and_that_debt_is_not_renewed() {
        for (is_watching, owed, expected) in [(true, 0, 2), (true, 1, 1), (false, 0, 0)] {
            let mut blocked = Blocked { is_watching, tries_owed: owed, ..Blocked::default() };
            for tag in [1, 2] {
                let command = Command { client: tag, timeout: 0, request: Request::Write("never".into()) };
                assert!(blocked.writes.add((0, tag), command, 5, Vec::new(), usize::MAX));
            }
            blocked.hold_writes();
            assert_eq!(blocked.tries_owed, expected);
        }
    }
}
