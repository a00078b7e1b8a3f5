//! Tells a state of time that has passed while no client could reach it, before anything expires in that time.
//!
//! Suppose that a lease lasts for five seconds, and that the cluster has no majority for six. The first entry of the next leader
//! would end the lease before its holder's renewal could run. So the state first learns how much time has passed since the
//! entry before, and can add that to its deadlines. The same goes for wall clocks that were set forward, and for a
//! leader that could not serve for a while (`raft/outage.rs`).
//!
//! The reported time, or *gap*, includes any idle time before the outage, because the log does not record when an outage began.
//! A lease may therefore last longer than it should. A stall of less than a second under one leader is not reported.

use super::apply::Machine;
use super::{Journaled, StateMachine};
use crate::raft::{LogId, Stamp};
use crate::time::Millis;

/// The least correction of the Unix time that counts as an outage, in milliseconds. The drift of clocks causes smaller ones.
const LEAST_JUMP: Millis = 1_000;

impl<S: StateMachine> Machine<S> {
    /// Moves on to a no-op, which begins a term or follows an outage of its leader, and reports the time since the entry before.
    #[cold]
    pub(super) fn pass_outage(&mut self, id: LogId, stamp: Stamp) {
        let before = self.context().unix_ms;
        (self.applied, self.stamp) = (id, stamp);
        planted!("new-leader-reports-no-outage" => return);
        self.report_outage(before);
    }

    /// Reports a correction of the Unix time, which was `before` until this entry.
    pub(super) fn note_correction(&mut self, before: Millis) {
        planted!("jump-of-the-clocks-is-no-outage" => return);
        if self.context().unix_ms.saturating_sub(before) >= LEAST_JUMP {
            self.report_outage(before);
        }
    }

    fn report_outage(&mut self, since: Millis) {
        let context = self.context();
        let gap = context.unix_ms.saturating_sub(since);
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
