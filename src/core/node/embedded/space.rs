//! Stops all databases from growing before the disk of any is full.
//!
//! Whether a command fails must be the same on all nodes, so no node may decide that by its own disk. A node that runs short
//! says so in its health report. The leader then sets a record of the catalog, and each database obeys from that entry on.
//! The leader removes the record when no node that it hears from is short, so a node that is down blocks nothing.

use super::Embedded;
use crate::replica::{Amendment, Catalog, StateMachine};
use crate::time::Micros;

/// The age up to which a peer's report counts. Reports come once a second.
const FRESH: Micros = 5_000_000;

/// The pause after a change of the record that has failed.
const PAUSE: Micros = 100_000;

#[derive(Debug, Default)]
pub(super) struct Shortage {
    /// Whether this node's database is short of space.
    pub(super) is_own: bool,
    /// The number of the request that changes the record.
    request: Option<u64>,
    pauses_until: Micros,
}

impl Shortage {
    /// Returns whether `number` is that of its request, which has ended at `now`.
    pub(super) fn end_request(&mut self, number: u64, has_failed: bool, now: Micros) -> bool {
        let is_own = self.request.take_if(|it| *it == number).is_some();
        if is_own && has_failed {
            self.pauses_until = now.saturating_add(PAUSE);
        }
        is_own
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Runs after the node's step. The reports of each second cause a step, so this needs no timer.
    pub(super) fn tend_space(&mut self) {
        let (node, now) = (&self.node, self.now.mono);
        let Some((database, replica)) = node.files.shared_database().zip(node.replica()) else { return };
        let is_own = database.lacks_space();
        if core::mem::replace(&mut self.shortage.is_own, is_own) != is_own {
            self.pulse.hasten();
        }
        let may_ask = self.shortage.request.is_none() && self.shortage.pauses_until <= now;
        if !(may_ask && node.situation.leads()) {
            return;
        }
        let (reports, own) = (node.reports(), node.situation.id());
        let is_fresh = |id| reports.heard_at.get(id).is_some_and(|at| now.saturating_sub(*at) < FRESH);
        let is_short =
            is_own || reports.vitals.iter().any(|(id, it)| it.lacks_space && *id != own && is_fresh(id));
        if is_short == replica.catalog().get(Catalog::LACKS_SPACE).is_empty() {
            let mut amendment = Amendment::default();
            amendment.set(replica.catalog(), Catalog::LACKS_SPACE, if is_short { b"1" } else { b"" });
            let deadline = now.saturating_add(self.call_timeout);
            self.shortage.request = Some(self.ask_node(amendment.into_request(), deadline));
        }
    }
}
