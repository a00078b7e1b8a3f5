//! Checks every reply against the order of the log, in linear time and for all kinds of commands.
//!
//! The search for a linearization has to find an order. Here the committed log gives it. Only a
//! place for each read remains to be found, and that needs no search either.
//!
//! # What is proved
//!
//! A *placement* puts each operation that took effect into one order: writes in the order of the
//! log, and each read after some entry. It is correct if every reply is what the specification
//! returns at its place, and if an operation that returned before another was requested comes
//! first. A run has a correct placement exactly if its replies are linearizable with the writes in
//! the order of the log.
//!
//! The sweep goes through the log once, by one rule: *an operation may be placed when everything
//! that returned before its request has been placed.* After each entry it places every read that
//! may be placed and whose reply matches the state. A read that does not match is tried again after
//! the next entry. If an entry may not be placed, something that returned before its request has no
//! place before it. The report names the operation that returned first.
//!
//! **The result of the sweep is correct.** Operations are placed in the order of the log and, by
//! the rule, in real time.
//!
//! The commands of a pipeline are independent, so a read may also be placed within an entry, wherever that has one.
//!
//! If an operation certainly followed another one of its connection
//! ([`History::behind`](super::history::History::behind)), it may only be placed after that one.
//!
//! **If there is a correct placement, the sweep finds one.** It places each read no later than any
//! correct placement does. Proof by induction over the order in which reads were requested:
//! whatever returned before the request of read R is either a write, whose place is given, or an
//! earlier read, which the sweep places no later than the correct placement. So R may be placed as
//! soon as the sweep reaches its place in the correct placement, where its reply matches. (Which
//! entry belongs to which write is given too, or does not matter: see `writes.rs`.) Now let the
//! sweep reject entry W because X, which returned before the request of W, has no place. In a
//! correct placement X comes before W. If X is a write, the sweep has passed it. If X is a read,
//! the sweep has placed it. So there is no correct placement.
//!
//! # Time
//!
//! A read may be judged by a later time than the last entry's. So if its reply does not fit the state
//! at the entry, the sweep looks for the first moment after it at which time alone has made it fit.
//! Writes that are asked after that reply must have a later time, unless an entry between explains the
//! reply too: what is dead stays dead. For reads, the [lifetimes](crate::sim::lifetimes) check that.
//!
//! # What is not proved
//!
//! The committed order is given. Invariants check that all nodes agree on it. Reads of unknown
//! outcome have no reply, and local reads ([`Request::ReadLocal`]) promise nothing that could be
//! checked here. With [`Committed::applied`] the sweep checks more than clients can see: an
//! operation is answered only after a node applied it, and applied only after its request.

mod blame;
mod sessions;
mod sweep;
#[cfg(test)]
mod tests;
mod writes;

pub use sessions::SessionLimits;

use std::collections::{BTreeMap, BTreeSet};

use super::contradiction::Contradiction;
use super::history::{HistoryOf, OpId};
use super::model::Model;
use crate::raft::{LogIndex, Stamp};
use crate::replica::{Context, EXPIRED_BY_ENTRY, EXPIRED_BY_TICK, Request};
use crate::time::{Micros, Millis};

/// One committed entry, of any kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Its index. Indexes have no gap.
    pub index: LogIndex,
    /// The log's clocks at it.
    pub stamp: Stamp,
    /// When the first node applied it, by the clock of the history. `None` if unknown.
    pub applied: Option<Micros>,
    /// Its request, from [`request_of`](crate::replica::request_of). `None` if the entry is no
    /// command.
    pub request: Option<Request>,
}

/// What a run knows of time beside the clocks of its log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Times {
    /// By how many milliseconds Unix time is ahead of log time, from each of these indexes on.
    offsets: BTreeMap<LogIndex, i64>,
    /// Entries for time alone, which do all that is due.
    ticks: BTreeSet<LogIndex>,
    /// The latest log time of any leader, with the time of the history at which it was read.
    readings: Vec<(Micros, Millis)>,
}

impl Times {
    /// The entry at `index` sets the offset.
    pub fn correct(&mut self, index: LogIndex, offset: i64) {
        self.offsets.insert(index, offset);
    }

    /// The entry at `index` is a [tick](crate::replica::StateMachine::next_deadline).
    pub fn tick(&mut self, index: LogIndex) {
        self.ticks.insert(index);
    }

    /// How many pieces of what is due are done at the entry at `index`.
    fn due_at(&self, index: LogIndex) -> usize {
        // The first offset comes with the cluster's version, the others with entries for time alone.
        let corrects = || self.offsets.keys().skip(1).any(|at| *at == index);
        if self.ticks.contains(&index) || corrects() { EXPIRED_BY_TICK } else { EXPIRED_BY_ENTRY }
    }

    /// A leader's log time at the time `at` of the history.
    pub fn read(&mut self, at: Micros, time: Millis) {
        if self.readings.last().is_none_or(|(_, last)| time > *last) {
            self.readings.push((at, time));
        }
    }

    /// The latest log time by which something may have been judged that was answered at `at`.
    fn latest(&self, at: Micros) -> Millis {
        let next = self.readings.partition_point(|(read, _)| *read <= at);
        next.checked_sub(1).map_or(0, |last| self.readings[last].1)
    }
}

/// The placement that was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replayed {
    /// The index at which each operation is placed: a write at its own index, a read at that of the
    /// entry before it. `None` if the operation did not take effect or was not checked.
    pub placed: Vec<Option<LogIndex>>,
    /// The writes in their order.
    pub executed: Vec<(Context, OpId)>,
}

/// Checks a history against the committed log, from the first entry to the last. `model` is the
/// state before the log.
///
/// The history must contain every write of the log, so all clients of a run must be recorded.
///
/// # Errors
///
/// The first broken rule.
pub fn replay<M: Model>(
    model: M,
    limits: SessionLimits,
    log: &[Committed],
    history: &HistoryOf<M>,
) -> Result<Replayed, Contradiction> {
    replay_timed(model, limits, log, &Times::default(), history)
}

/// Like [`replay()`], for a log in which Unix time is corrected, and for reads that are judged by a
/// later time than the last entry's.
///
/// # Errors
///
/// The first broken rule.
pub fn replay_timed<M: Model>(
    model: M,
    limits: SessionLimits,
    log: &[Committed],
    times: &Times,
    history: &HistoryOf<M>,
) -> Result<Replayed, Contradiction> {
    sweep::Sweep::new(model, limits, log, times, history).run()
}
