//! Stops all databases from growing before the disk of the leader, or of a voter that a majority needs, is full.
//!
//! Whether a command fails must be the same on all nodes, so no node may decide that by its own disk. A node that runs short
//! says so in its health report. While the leader is short, or the voters with space are no majority, the leader sets a
//! record of the catalog, and each database obeys from that entry on. Any other member that is short stops nobody.
//!
//! A node that is short leaves the leadership to a voter that has space, so that its own disk does not stop the others.

use super::Embedded;
use crate::node::Member;
use crate::node::health::blocking_member;
use crate::replica::{Amendment, Catalog, StateMachine};
use crate::time::Micros;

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
        let Some(is_own) = self.node.files.shared_database().map(|it| it.lacks_space()) else { return };
        let (node, now) = (&mut self.node, self.now.mono);
        let Some(Member { replica, .. }) = &mut node.member else { return };
        if core::mem::replace(&mut self.shortage.is_own, is_own) != is_own {
            self.pulse.hasten();
        }
        let (reports, own) = (node.watch.reports(), node.situation.id());
        let lacks_space =
            |id| if id == own { Some(is_own) } else { reports.current(id).map(|it| it.lacks_space) };
        let voters = &replica.raft().configuration().voters;
        replica.set_lacks_space(is_own && voters.iter().any(|id| lacks_space(*id) == Some(false)));
        let may_ask = self.shortage.request.is_none() && self.shortage.pauses_until <= now;
        if !(may_ask && node.situation.leads()) {
            return;
        }
        let is_short = blocking_member(replica.raft().configuration(), Some(own), lacks_space).is_some();
        if is_short == replica.catalog().get(Catalog::LACKS_SPACE).is_empty() {
            let mut amendment = Amendment::default();
            amendment.set(replica.catalog(), Catalog::LACKS_SPACE, if is_short { b"1" } else { b"" });
            let deadline = now.saturating_add(self.call_timeout);
            self.shortage.request = Some(self.ask_node(amendment.into_request(), deadline));
        }
    }
}
