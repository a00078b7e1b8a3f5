//! Tells a state of time that has passed while no client could reach it, before anything expires in that time.
//!
//! Suppose that a lease lasts for five seconds, and that the cluster has no majority for six. The first entry of the next leader
//! would end the lease before its holder's renewal could run. So the state first learns the length of the outage, or *gap*, and
//! can add that to its deadlines. The same goes for wall clocks that were set forward.
//!
//! The timestamps of the entries show each outage. `raft/outage.rs` explains how the leader measures them, for which this file
//! tells it where writes wait outside the log.

use core::mem;

use super::apply::Machine;
use super::envelope::Envelope;
use super::{Journaled, Replica, StateMachine};
use crate::raft::{Entry, EntryKind, Stamp, Waits};
use crate::time::{Millis, Now, earliest};

/// The least correction of the Unix time that counts as an outage, in milliseconds. The drift of clocks causes smaller ones.
const LEAST_JUMP: Millis = 1_000;

/// Within a term, shorter gaps are reported in units of this many milliseconds. Entries may follow each other closely during an
/// outage, and a hook that touches all leases at each of them would prolong that outage.
const UNIT: Millis = 100;

/// Whether the node around the replica holds writes back.
#[derive(Debug, Default)]
pub(super) struct Hold {
    is_on: bool,
    /// Whether the hold has been on at any time since the last step.
    has_been_on: bool,
}

impl<S: StateMachine> Replica<S> {
    /// Says whether the node keeps all writes from this replica, or refuses them.
    #[inline]
    pub(crate) const fn set_writes_held(&mut self, are_held: bool) {
        self.hold.is_on = are_held;
        self.hold.has_been_on |= are_held;
    }

    /// Tells the Raft core what has held up writes since the last step. TTLs in log time count outages, so their state needs
    /// none of this.
    #[inline]
    pub(super) fn report_waits(&mut self, now: Now) {
        let was_held = mem::replace(&mut self.hold.has_been_on, self.hold.is_on);
        if self.kind().log_time || self.leader != Some(self.config.raft.id) {
            return;
        }
        let queued = self.queue.requests.front().map(|(waiter, _)| waiter.since);
        let mut since = earliest([self.lent_since(), queued]);
        planted!("wait-outside-the-log-is-no-outage" => since = None);
        let is_blocked = was_held || self.is_doubted() || self.awaits_migration();
        self.raft.watch_service(Now { mono: self.mono, ..now }, Waits { since, is_blocked });
    }
}

impl<S: StateMachine> Machine<S> {
    /// Returns whether an outage may lie between the last entry and `entry`, which has this `envelope`.
    #[inline]
    pub(super) fn may_follow_outage(&self, entry: &Entry, envelope: Option<Envelope<'_>>) -> bool {
        let begins_term = entry.id.term != self.applied.term;
        if self.version.has_exact_outages() {
            return begins_term || (entry.stamp.outage_since(self.stamp) > 0 && !self.kind().log_time);
        }
        // A void may come before the no-op of its leader.
        entry.kind == EntryKind::NoOp || (begins_term && matches!(envelope, Some(Envelope::Void { .. })))
    }

    /// Moves on to `entry`, and reports the outage before it. Before cluster version 12, that is all the time since the entry
    /// before.
    #[cold]
    pub(super) fn pass_outage(&mut self, entry: &Entry) {
        let (before, earlier, begins_term) =
            (self.context().unix_ms, self.stamp, entry.id.term != self.applied.term);
        (self.applied, self.stamp) = (entry.id, entry.stamp);
        planted!("new-leader-reports-no-outage" => if begins_term { return });
        if !self.version.has_exact_outages() {
            self.report_outage(self.context().unix_ms.saturating_sub(before));
        } else if begins_term {
            self.report_outage(entry.stamp.outage_since(earlier));
        } else if let gap @ 1.. = gap_within_term(earlier, entry.stamp) {
            self.report_outage(gap);
        }
    }

    /// Reports a correction of the Unix time, which was `before` until this entry.
    pub(super) fn note_correction(&mut self, before: Millis) {
        planted!("jump-of-the-clocks-is-no-outage" => return);
        if let jump @ LEAST_JUMP.. = self.context().unix_ms.saturating_sub(before) {
            self.report_outage(jump);
        }
    }

    fn report_outage(&mut self, gap: Millis) {
        let context = self.context();
        if let Some(rehearser) = self.database.and_then(|database| database(&mut self.state).rehearser()) {
            // Only a leader calls the hook, so the builds need not agree on having it.
            if self.version.has_effects() {
                rehearser.note_outage(context, gap);
            }
            return;
        }
        // While builds with and without the state's hook share a cluster, none may call it.
        let is_wanted = (self.kind().outage_level)().is_some_and(|level| level <= self.version.machine);
        if is_wanted && self.version.reports_outages() {
            if let Some(journal) = &mut self.journal {
                journal.push(Journaled::Outage(context, gap));
            }
            self.state.hooks_mut().after_outage(context, gap);
        }
    }
}

/// Returns the gap between two entries of one term. A short gap counts as a [`UNIT`] if it takes the total of all outages past a
/// multiple of that, and as nothing otherwise, so the sum of many short gaps is right without any further state.
fn gap_within_term(earlier: Stamp, later: Stamp) -> Millis {
    let gap = later.outage_since(earlier);
    let total = earlier.unix_ms.wrapping_sub(earlier.cluster_ms);
    if gap >= UNIT { gap } else { (total % UNIT + gap) / UNIT * UNIT }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_gaps_are_reported_seldom_and_add_up() {
        let at = |unix_ms| Stamp { unix_ms, cluster_ms: 40 };
        let gaps = (1_000..3_100).step_by(7).map(|ms| gap_within_term(at(ms), at(ms + 7)));
        assert_eq!(alloc::vec::Vec::from_iter(gaps.filter(|it| *it > 0)), [UNIT; 21]);
        assert_eq!(gap_within_term(at(1_000), at(3_345)), 2_345);
    }
}
