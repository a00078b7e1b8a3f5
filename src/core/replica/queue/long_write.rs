//! A *long write*: a long script that may write, or a request that is longer than one log entry.
//!
//! A long write takes many steps. During that time it reserves the next entries of the log and stays at the
//! front of the write queue, so all other writes wait. It goes through these stages:
//!
//! ```text
//!  Running ──► Ended ──► Sending ──► Sent ──► Appended ──► applied
//!     └──────────┴──────────┴─────────┴─► given up: the request is refused, or begins again
//! ```
//!
//! Only a script goes through `Running` and `Ended`. Only a request that is [sent in fragments](super::sending)
//! goes through `Sending` and `Sent`.
//!
//! Four rules keep a long script correct:
//!
//! 1. Its effects enter the log only at the term and index for which they were computed. Ticks and clock
//!    corrections wait until then. If the core appends any other entry first, the script runs again.
//! 2. Its entry gets the timestamp at which the script began. With a later timestamp, a key that the script saw
//!    could expire before the effects are applied.
//! 3. Meanwhile, reads evaluate expiry no later than that timestamp. Otherwise the script could extend the TTL
//!    of a key that a read has already found expired.
//! 4. A query that kills the script is answered only when the entry with the script's error has been applied.
//!    Until then, the next leader could still run the script again.

use bytes::Bytes;

use super::sending::Sending;
use crate::raft::{LogId, Stamp};
use crate::replica::pending::Waiter;
use crate::replica::redis::job::{Kill, Run, ScriptDone};
use crate::replica::{Outcome, Phase, Refused, Replica, StateMachine};
use crate::time::Micros;

/// The number of election timeouts after which a long write that has appended no further fragment counts as
/// stuck. The deadlines of the requests behind it then stop being extended.
const PATIENCE: u64 = 8;

pub(in crate::replica) struct LongWrite {
    pub(in crate::replica) waiter: Waiter,
    /// The term and index at which the next entry of this write must be appended.
    pub(in crate::replica) entry: LogId,
    pub(in crate::replica) stage: Stage,
    /// The query that killed the script, and the reply that this query gets once the script's entry is applied.
    killer: Option<(Waiter, Bytes)>,
}

pub(in crate::replica) enum Stage {
    Running(Run),
    /// The script has finished, and these effects wait to be proposed.
    Ended(Bytes),
    Sending(Sending),
    /// All fragments have been appended, and the `Join` entry comes next. The value is their total length in
    /// bytes.
    Sent(u64),
    /// The final entry is in the log. The write queue keeps waiting until that entry is applied, because a new
    /// fork would otherwise have to apply it too.
    Appended,
}

impl LongWrite {
    /// Returns the script's effects if the script has finished and they have not been proposed yet.
    pub(in crate::replica) fn effects(&self) -> Option<&Bytes> {
        if let Stage::Ended(effects) = &self.stage { Some(effects) } else { None }
    }

    pub(in crate::replica) fn take_result(&mut self, done: &ScriptDone) {
        if matches!(&self.stage, Stage::Running(run) if run.has_ended_with(done)) {
            self.stage = Stage::Ended(done.effects.clone());
        }
    }

    /// Cancels the script if it is still running, and replaces its effects with the error from `kill`. Returns
    /// whether it was running.
    pub(in crate::replica) fn kill(&mut self, killer: Waiter, kill: &Kill) -> bool {
        let is_running = matches!(self.stage, Stage::Running(_));
        if is_running {
            (self.stage, self.killer) =
                (Stage::Ended(kill.effects.clone()), Some((killer, kill.reply.clone())));
        }
        is_running
    }

    pub(in crate::replica) fn killer_deadline(&self) -> Option<Micros> {
        self.killer.as_ref().map(|(killer, _)| killer.deadline)
    }
}

impl<S: StateMachine> Replica<S> {
    /// Starts a long write for the request at the front of the queue, which is to become the log entry `entry`.
    /// Reserves `stamp` in the core as the timestamp of that entry.
    pub(in crate::replica) fn begin_long_write(
        &mut self,
        waiter: Waiter,
        (entry, stamp): (LogId, Stamp),
        stage: Stage,
    ) {
        self.raft.reserve_stamp(Some(stamp));
        self.queue.long_write = Some(LongWrite { waiter, entry, stage, killer: None });
    }

    /// Returns whether the long write is making progress, in which case the deadlines of the requests behind it
    /// are extended. A write whose fragments stop being committed does not count as making progress, so those
    /// requests eventually time out.
    pub(in crate::replica) fn is_long_write_advancing(&self) -> bool {
        match self.queue.long_write.as_ref().map(|long| &long.stage) {
            Some(Stage::Running(_)) => self.takes_long_requests(),
            Some(Stage::Sending(it)) => {
                self.mono - it.sent_at < self.config.raft.election_timeout.saturating_mul(PATIENCE)
            }
            Some(Stage::Ended(_) | Stage::Sent(_) | Stage::Appended) | None => false,
        }
    }

    /// Updates the long write after its request has left the queue and has been proposed or refused. Releases
    /// the reserved timestamp, and moves to the stage `Appended` if the entry is in the log.
    pub(in crate::replica) fn long_write_proposed(&mut self) {
        self.raft.reserve_stamp(None);
        if let Some(long) =
            self.queue.long_write.as_mut().filter(|it| it.entry.index <= self.raft.last_id().index)
        {
            long.stage = Stage::Appended;
        }
        self.tend_long_write();
    }

    /// Ends the long write if its entry has been applied, or if the write cannot continue.
    ///
    /// Before its entry is appended, a write is abandoned if its request has left the front of the queue,
    /// another entry has taken its index, or leadership is being transferred. In any stage, it is abandoned if
    /// the term changes or the replica stops. A request that is still queued then starts again or is refused.
    ///
    /// If a query has killed the script, that query is answered here. It succeeds only if the entry was
    /// applied.
    pub(in crate::replica) fn tend_long_write(&mut self) {
        let Some(long) = &mut self.queue.long_write else { return };
        if let Some((killer, _)) = long.killer.take_if(|(killer, _)| killer.deadline <= self.mono) {
            self.replies.ended(killer.tag, Outcome::Refused(Refused::TimedOut));
        }
        let next = self.raft.next_entry().map(|(next, _)| next).filter(|next| next.term == long.entry.term);
        let (goes_on, is_applied) = match long.stage {
            _ if self.phase != Phase::Running || next.is_none() => (false, false),
            Stage::Running(_) | Stage::Ended(_) | Stage::Sending(_) | Stage::Sent(_) => {
                let is_first =
                    self.queue.requests.front().is_some_and(|(first, _)| first.tag == long.waiter.tag);
                (is_first && next == Some(long.entry) && self.raft.transferring().is_none(), false)
            }
            Stage::Appended => {
                let is_applied = self.machine.applied.index >= long.entry.index;
                (!is_applied, is_applied)
            }
        };
        let Some(long) = self.queue.long_write.take_if(|_| !goes_on) else { return };
        self.raft.reserve_stamp(None);
        if let Some((killer, reply)) = long.killer {
            // If the kill did not take effect, refuse it with `NoLeader`, which makes the node send the query
            // again.
            let refused = if self.phase == Phase::Running { Refused::NoLeader } else { Refused::Stopping };
            self.replies.ended(
                killer.tag,
                if is_applied { Outcome::Reply(reply) } else { Outcome::Refused(refused) },
            );
        }
        if matches!(long.stage, Stage::Appended) {
            self.queue.turns.forget(long.waiter.client);
        }
        self.queue.turns.after_long_script(&mut self.queue.requests, long.waiter.client);
    }
}
