//! What a leader knows about the open transaction in which its database rehearses.
//!
//! ```text
//!  queued ──► taken by a job ──► planned ──► appended ──► committed: answered ──► the transaction commits: applied
//!     ▲             │               │           │                │
//!     └─────────────┴───────────────┘           └────────────────┴──► replayed from the log, as at a follower
//!             after a rollback                      after a rollback
//! ```
//!
//! The transaction can commit only at a moment when all its entries are committed, and are on this node's disk. Waiting
//! for that after each job would leave one batch in flight, and halve the rate. So further jobs go on in the same
//! transaction, and a caller is answered as soon as its entry is committed, because the entry has the reply. Only
//! readers cannot see these commands yet. The transaction is therefore *drained*, which means that it takes no further
//! request, once a reader waits or it has grown old.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::job::Planned;
use crate::raft::{LogId, LogIndex};
use crate::replica::Outcome;
use crate::replica::apply::{Effect, Machine};
use crate::replica::pending::Waiter;
use crate::time::Micros;

/// The time after its first answer from which a transaction is drained. Local reads and watchers of the leader lag by
/// about this much while writes keep coming, as those of a busy follower do.
const LONGEST_LAG: Micros = 25_000;

/// The time within which the callers of a busy leader come back after their answers. A transaction waits for them,
/// because a commit in each of their rounds would cost a quarter of the rate.
pub(super) const LINGER: Micros = 1_000;

/// The number of entries, and their length in bytes, from which a transaction is drained. A node holds writes back if
/// twice as many bytes wait for its database.
const MAX_ENTRIES: usize = 8192;
const MAX_BYTES: usize = 8 << 20;

/// A request that has left the queue, and has no entry yet.
pub(super) struct Taken {
    pub(super) waiter: Waiter,
    /// The request as it would be logged without a rehearsal.
    pub(super) data: Bytes,
    /// Whether the caller was told that the outcome is unknown. The effects still enter the log, because a command that
    /// takes longer than its timeout could otherwise never succeed.
    pub(super) has_timed_out: bool,
}

pub(super) struct Transaction<S> {
    /// The sessions and the position after the last rehearsed request, unless a job has them. Its state is a
    /// placeholder, because the replica keeps the database between two jobs.
    pub(super) fork: Option<Machine<S>>,
    pub(super) taken: VecDeque<Taken>,
    /// The entries of the first taken requests, and of the timers among them.
    pub(super) planned: VecDeque<Planned>,
    /// The entry with which the log must end for the transaction to go on.
    pub(super) last: LogId,
    /// The outcome of each appended entry, beginning after the replica's applied index.
    outcomes: Vec<Option<Outcome>>,
    bytes: usize,
    /// The number of `outcomes` that have been passed on, and the times of the first and of the latest.
    answered: usize,
    answered_at: Option<(Micros, Micros)>,
    /// Whether the transaction has begun within [`LINGER`] after the last commit.
    is_in_stream: bool,
    /// Whether a job has asked for a commit.
    pub(super) is_full: bool,
    /// Whether the database has changes that the log will not get, so that it must roll back.
    pub(super) is_abandoned: bool,
}

impl<S> Transaction<S> {
    /// Returns a transaction that begins at the end of a log, which is the entry `last`.
    pub(super) const fn after(last: LogId, is_in_stream: bool) -> Self {
        Self {
            fork: None,
            taken: VecDeque::new(),
            planned: VecDeque::new(),
            last,
            outcomes: Vec::new(),
            bytes: 0,
            answered: 0,
            answered_at: None,
            is_in_stream,
            is_full: false,
            is_abandoned: false,
        }
    }

    /// Returns the number of appended entries.
    pub(super) const fn len(&self) -> usize {
        self.outcomes.len()
    }

    /// Returns whether every request has its entries in the log, and the database waits for its next job.
    pub(super) fn is_idle(&self) -> bool {
        self.fork.is_some() && self.is_appended() && !self.is_abandoned
    }

    /// Returns whether no request and no timer waits for its entry.
    pub(super) fn is_appended(&self) -> bool {
        self.taken.is_empty() && self.planned.is_empty()
    }

    /// Returns whether the transaction is still short and young enough for further requests.
    pub(super) fn has_room(&self, now: Micros) -> bool {
        !self.is_full
            && self.len() < MAX_ENTRIES
            && self.bytes < MAX_BYTES
            && self.answered_at.is_none_or(|(first, _)| now - first < LONGEST_LAG)
    }

    /// Returns until when further requests are worth waiting for. A lone caller and a single burst get no such wait, so
    /// they find their writes in the next local read.
    pub(super) fn lingers_until(&self) -> Option<Micros> {
        let latest = self.answered_at.filter(|_| self.answered == self.len()).map_or(Micros::MAX, |it| it.1);
        (self.is_in_stream && self.len() > 1).then_some(latest.saturating_add(LINGER))
    }

    /// Counts the next planned entry as appended. Returns its data, and the waiter that gets its outcome.
    pub(super) fn append_next(&mut self) -> Option<(Bytes, Option<Waiter>)> {
        let Planned { data, outcome, is_timer } = self.planned.pop_front()?;
        let taken = self.taken.pop_front_if(|_| outcome.is_some() && !is_timer);
        self.last.index += 1;
        self.bytes += data.len();
        self.outcomes.push(outcome);
        Some((data, taken.filter(|it| !it.has_timed_out).map(|it| it.waiter)))
    }

    /// Returns the index and the outcome of the next entry that has not been answered, if it is among the first
    /// `committed`.
    pub(super) fn answer_next(
        &mut self,
        committed: usize,
        now: Micros,
    ) -> Option<(LogIndex, Option<&Outcome>)> {
        if self.answered >= committed.min(self.len()) {
            return None;
        }
        self.answered += 1;
        self.answered_at.get_or_insert((now, now)).1 = now;
        Some((self.answered_through(), self.outcomes[self.answered - 1].as_ref()))
    }

    /// Returns the index of the last entry that has been answered.
    pub(super) const fn answered_through(&self) -> LogIndex {
        self.last.index - (self.len() - self.answered) as u64
    }

    /// Like `answered_through`, but leaves out the fragments of a request that has no answer yet.
    pub(super) fn last_answered_request(&self) -> LogIndex {
        let fragments = self.outcomes[..self.answered].iter().rev().take_while(|it| it.is_none()).count();
        self.answered_through() - fragments as u64
    }

    /// Ends the transaction. Returns its fork, and the result of each entry.
    pub(super) fn into_results(self) -> Option<(Machine<S>, Vec<Effect>)> {
        let effects = self.outcomes.into_iter().map(|it| it.map_or(Effect::Nothing, Effect::Outcome));
        Some((self.fork?, effects.collect()))
    }
}
