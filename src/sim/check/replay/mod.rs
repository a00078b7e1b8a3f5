//! The replay check: verifies every reply against the order of the committed log, in linear time and for all
//! kinds of commands.
//!
//! The linearizability checker has to search for an order of the operations. Here the committed log supplies
//! the order of the writes. Only a position for each read remains to be found, and that needs no search either.
//!
//! # What is proved
//!
//! A *placement* puts all operations that took effect into one sequence: the writes in log order, and each read
//! after some log entry. A placement is correct if every reply is what the specification returns at its
//! position, and if an operation that returned before another was requested comes first. A run has a correct
//! placement if and only if its replies are linearizable with the writes in log order.
//!
//! The *sweep* goes through the log once, and follows one rule: *an operation may be placed when everything
//! that returned before its request has been placed.* After each entry, it places every read that may be placed
//! and whose reply matches the state. A read that does not match is tried again after the next entry. If the
//! rule forbids placing an entry, some operation that returned before the entry's request has no position
//! before the entry. The report names the earliest such operation.
//!
//! **The result of the sweep is correct.** Operations are placed in log order and, because of the rule, in
//! real-time order.
//!
//! An entry may hold a batch of pipelined commands. These commands are independent, so a read may also be
//! placed inside an entry, wherever the batch contains a read.
//!
//! If an operation is known to have followed another operation on its connection
//! ([`History::behind`](super::history::History::behind)), it may only be placed after that operation.
//!
//! **If there is a correct placement, the sweep finds one.** The sweep places each read no later than any
//! correct placement does. The proof is by induction over the order in which reads were requested. Whatever
//! returned before the request of read R is either a write, whose position is given, or an earlier read, which
//! the sweep places no later than the correct placement does. So R may be placed as soon as the sweep reaches
//! R's position in the correct placement, where its reply matches. (Which entry belongs to which write is given
//! too, or does not matter: see `writes.rs`.) Now suppose that the sweep rejects entry W because X, which
//! returned before the request of W, is not placed. In a correct placement X comes before W. If X is a write,
//! the sweep has passed it. If X is a read, the sweep has placed it. So there is no correct placement.
//!
//! # Time
//!
//! A node may evaluate a read at a later time than the timestamp of the last entry, so the read may see a key
//! as expired before the log does. If a reply does not match the state at an entry, the sweep therefore looks
//! for the first later time at which it matches through expiry alone. An expired key must not come back, so
//! writes that are requested after that reply must have a timestamp at least as late, unless an entry in
//! between also explains the reply. The same rule for later reads is checked by the [expiry
//! tests](crate::sim::lifetimes).
//!
//! # What is not proved
//!
//! The committed order is taken as given. Separate invariants check that all nodes agree on it. Reads of
//! unknown outcome have no reply to check, and local reads ([`Request::ReadLocal`]) guarantee nothing that
//! could be checked here. With [`Committed::applied`], the sweep checks more than clients can see: an operation
//! must be applied after its request, and answered only after a node applied it.
//!
//! | file | contents |
//! | --- | --- |
//! | `sweep.rs` | the pass over the log |
//! | `writes.rs` | matches log entries to the writes of the history |
//! | `sessions.rs` | a model of exactly-once sessions |
//! | `blame.rs` | builds the error messages |
//! | `tests.rs` | the tests of the replay |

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
use crate::internal::{EXPIRED_BY_ENTRY, EXPIRED_BY_TICK};
use crate::raft::{LogIndex, Stamp, Version};
use crate::replica::{Context, Request};
use crate::time::{Micros, Millis};

/// A committed log entry of any kind, as input to the replay check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The entry's log index. The indexes of a log must be consecutive.
    pub index: LogIndex,
    /// The entry's timestamps.
    pub stamp: Stamp,
    /// The time at which the first node applied the entry, on the same clock as the history. `None` if unknown.
    pub applied: Option<Micros>,
    /// The request in the entry, decoded by [`request_of`](crate::internal::request_of). `None` if the entry
    /// holds no command.
    pub request: Option<Request>,
}

/// What the replay needs in addition to the requests and the timestamps of the log entries. Most of it concerns time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Times {
    /// Unix time minus log time in milliseconds, keyed by the log index at which each offset takes effect.
    offsets: BTreeMap<LogIndex, i64>,
    /// The indexes of tick entries, which a leader appends only to advance time and process expiry.
    ticks: BTreeSet<LogIndex>,
    /// Samples of the highest log time of any leader, as pairs of history time and log time.
    readings: Vec<(Micros, Millis)>,
    /// The number that each entry which opens a session adds to its index. It is 0 for an entry that is missing here.
    session_bases: BTreeMap<LogIndex, u64>,
    /// The index from which a full table of sessions drops an idle session.
    replaces_idle_from: Option<LogIndex>,
    /// The version to which each upgrade raises the cluster, by its index.
    versions: BTreeMap<LogIndex, Version>,
}

impl Times {
    /// Records that Unix time is log time plus `offset` milliseconds, starting with the entry at `index`.
    pub fn correct(&mut self, index: LogIndex, offset: i64) {
        self.offsets.insert(index, offset);
    }

    /// Records that the entry at `index` is a [tick](crate::replica::StateMachine::next_deadline): an entry
    /// that only advances time.
    pub fn tick(&mut self, index: LogIndex) {
        self.ticks.insert(index);
    }

    /// Records that the session which the entry at `index` opens has the id `index + base`.
    pub fn open_session(&mut self, index: LogIndex, base: u64) {
        self.session_bases.insert(index, base);
    }

    /// Records that the entry at `index` raises the cluster to a version at which idle sessions give way.
    pub fn replace_idle_sessions(&mut self, index: LogIndex) {
        self.replaces_idle_from.get_or_insert(index);
    }

    /// Records that the entry at `index` raises the cluster to `version`.
    pub fn raise(&mut self, index: LogIndex, version: Version) {
        self.versions.insert(index, version);
    }

    /// Returns the maximum number of expired items that the state machine processes at the entry at `index`.
    fn due_at(&self, index: LogIndex) -> usize {
        // The first offset is set by the entry that upgrades the cluster version. Each later offset has an
        // entry of its own, which counts as a tick.
        let corrects = || self.offsets.keys().skip(1).any(|at| *at == index);
        if self.ticks.contains(&index) || corrects() { EXPIRED_BY_TICK } else { EXPIRED_BY_ENTRY }
    }

    /// Records that a leader's log time was `time` at the history time `at`.
    pub fn read(&mut self, at: Micros, time: Millis) {
        if self.readings.last().is_none_or(|(_, last)| time > *last) {
            self.readings.push((at, time));
        }
    }

    /// Returns the latest log time at which a read may have been evaluated if it was answered at the history
    /// time `at`.
    fn latest(&self, at: Micros) -> Millis {
        let next = self.readings.partition_point(|(read, _)| *read <= at);
        next.checked_sub(1).map_or(0, |last| self.readings[last].1)
    }
}

/// The result of a successful replay: the position of each operation in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replayed {
    /// The log index of each operation, indexed by `OpId`. A write has the index of its own entry, and a read
    /// that of the last entry before it. `None` if the operation did not take effect or was not checked.
    pub placed: Vec<Option<LogIndex>>,
    /// The executed writes in log order, each with the index and time at which it ran.
    pub executed: Vec<(Context, OpId)>,
}

/// Checks a history against the committed log, from the first entry to the last. `model` is the state before
/// the first entry.
///
/// The history must contain every write in the log, so all clients of a run must be recorded.
///
/// # Errors
///
/// Returns the first violation that is found.
pub fn replay<M: Model>(
    model: M,
    limits: SessionLimits,
    log: &[Committed],
    history: &HistoryOf<M>,
) -> Result<Replayed, Contradiction> {
    replay_timed(model, limits, log, &Times::default(), history)
}

/// Checks a history like [`replay()`], with additional timing information. Use this if the log adjusts the
/// offset of Unix time, or if reads may be evaluated at a later time than the last entry's timestamp.
///
/// # Errors
///
/// Returns the first violation that is found.
pub fn replay_timed<M: Model>(
    model: M,
    limits: SessionLimits,
    log: &[Committed],
    times: &Times,
    history: &HistoryOf<M>,
) -> Result<Replayed, Contradiction> {
    sweep::Sweep::new(model, limits, log, times, history).run()
}
