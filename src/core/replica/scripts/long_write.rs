//! A long script that may write, or a request that is longer than an entry. It has the next entries of the log, and
//! stays first in the queue meanwhile. So every other write waits.
//!
//! ```text
//!  Running ──► Ended ──► Sending ──► Sent ──► Appended ──► applied
//!     └──────────┴──────────┴─────────┴─► given up: the request is refused, or begins again
//! ```
//!
//! Only a script has the first two stages, and only what is [sent in parts](super::sending) the next two.
//!
//! 1. Its effects enter the log only at the term and index for which they were computed. Ticks and corrections
//!    of the clock wait for that. After any other entry of the core, the script runs again.
//! 2. The entry has the time at which the script began. Otherwise its effects could miss a key that it saw.
//! 3. Reads are judged by that time meanwhile. Otherwise the script could prolong a key that one has found dead.
//! 4. A query that kills it is answered when the entry with its error is applied. Before that, the next leader
//!    could run the script again.

use bytes::Bytes;

use super::job::{Kill, Run, ScriptDone};
use super::sending::Sending;
use crate::raft::{LogId, Stamp};
use crate::replica::pending::Waiter;
use crate::replica::{Outcome, Phase, Refused, Replica, StateMachine};
use crate::time::Micros;

/// A part may take so many election timeouts.
const PATIENCE: u64 = 8;

pub(super) struct LongWrite {
    pub(super) waiter: Waiter,
    /// Its next entry.
    pub(super) entry: LogId,
    pub(super) stage: Stage,
    /// The query that has killed it, and the reply to that.
    killer: Option<(Waiter, Bytes)>,
}

pub(super) enum Stage {
    Running(Run),
    /// With its effects.
    Ended(Bytes),
    Sending(Sending),
    /// With the length of its parts, which the next entry joins.
    Sent(u64),
    /// The queue waits on until the entry is applied: a new fork would have to apply it, too.
    Appended,
}

impl LongWrite {
    /// Its effects, if they wait to be proposed.
    pub(super) fn effects(&self) -> Option<&Bytes> {
        if let Stage::Ended(effects) = &self.stage { Some(effects) } else { None }
    }

    pub(super) fn take_result(&mut self, done: &ScriptDone) {
        if matches!(&self.stage, Stage::Running(run) if run.has_ended_with(done)) {
            self.stage = Stage::Ended(done.effects.clone());
        }
    }

    /// Returns whether it was running.
    pub(super) fn kill(&mut self, killer: Waiter, kill: &Kill) -> bool {
        let is_running = matches!(self.stage, Stage::Running(_));
        if is_running {
            (self.stage, self.killer) =
                (Stage::Ended(kill.effects.clone()), Some((killer, kill.reply.clone())));
        }
        is_running
    }

    pub(super) fn killer_deadline(&self) -> Option<Micros> {
        self.killer.as_ref().map(|(killer, _)| killer.deadline)
    }
}

impl<S: StateMachine> Replica<S> {
    /// The first request of the queue runs as the core's next entry.
    pub(super) fn begin_long_write(&mut self, waiter: Waiter, (entry, stamp): (LogId, Stamp), stage: Stage) {
        self.raft.reserve_stamp(Some(stamp));
        self.scripts.long_write = Some(LongWrite { waiter, entry, stage, killer: None });
    }

    /// Whether the requests behind it lose no time. That ends if its parts are not committed.
    pub(in crate::replica) fn is_long_write_advancing(&self) -> bool {
        match self.scripts.long_write.as_ref().map(|long| &long.stage) {
            Some(Stage::Running(_)) => self.takes_long_requests(),
            Some(Stage::Sending(it)) => {
                self.mono - it.sent_at < self.config.raft.election_timeout.saturating_mul(PATIENCE)
            }
            Some(Stage::Ended(_) | Stage::Sent(_) | Stage::Appended) | None => false,
        }
    }

    /// The request has left the queue, and the core has had its proposal unless it was refused.
    pub(super) fn long_write_proposed(&mut self) {
        self.raft.reserve_stamp(None);
        if let Some(long) =
            self.scripts.long_write.as_mut().filter(|it| it.entry.index <= self.raft.last_id().index)
        {
            long.stage = Stage::Appended;
        }
        self.tend_long_write();
    }

    /// Ends the long write if it is applied, or cannot enter the log any more.
    pub(super) fn tend_long_write(&mut self) {
        let Some(long) = &mut self.scripts.long_write else { return };
        if let Some((killer, _)) = long.killer.take_if(|(killer, _)| killer.deadline <= self.mono) {
            self.replies.ended(killer.tag, Outcome::Refused(Refused::TimedOut));
        }
        let next = self.raft.next_entry().map(|(next, _)| next).filter(|next| next.term == long.entry.term);
        let (goes_on, is_applied) = match long.stage {
            _ if self.phase != Phase::Running || next.is_none() => (false, false),
            Stage::Running(_) | Stage::Ended(_) | Stage::Sending(_) | Stage::Sent(_) => {
                let is_first =
                    self.scripts.queue.front().is_some_and(|(first, _)| first.tag == long.waiter.tag);
                (is_first && next == Some(long.entry) && self.raft.transferring().is_none(), false)
            }
            Stage::Appended => {
                let is_applied = self.machine.applied.index >= long.entry.index;
                (!is_applied, is_applied)
            }
        };
        let Some(long) = self.scripts.long_write.take_if(|_| !goes_on) else { return };
        self.raft.reserve_stamp(None);
        if let Some((killer, reply)) = long.killer {
            // A node asks again after this refusal.
            let refused = if self.phase == Phase::Running { Refused::NoLeader } else { Refused::Stopping };
            self.replies.ended(
                killer.tag,
                if is_applied { Outcome::Reply(reply) } else { Outcome::Refused(refused) },
            );
        }
        if matches!(long.stage, Stage::Appended) {
            self.scripts.turns.forget(long.waiter.client);
        }
        self.scripts.turns.after_long_script(&mut self.scripts.queue, long.waiter.client);
    }
}
