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
use crate::replica::{Catalog, StateMachine};

impl<S: StateMachine, T> Embedded<S, T> {
    /// Runs after the node's step. The reports of each second cause a step, so this needs no timer.
    pub(super) fn tend_space(&mut self) {
        let Some(is_own) = self.node.files.shared_database().map(|it| it.lacks_space()) else { return };
        let node = &mut self.node;
        let Some(Member { replica, .. }) = &mut node.member else { return };
        if core::mem::replace(&mut self.lacks_space, is_own) != is_own {
            self.pulse.hasten();
        }
        let (reports, own) = (node.watch.reports(), node.situation.id());
        let lacks_space =
            |id| if id == own { Some(is_own) } else { reports.current(id).map(|it| it.lacks_space) };
        let voters = &replica.raft().configuration().voters;
        replica.set_lacks_space(is_own && voters.iter().any(|id| lacks_space(*id) == Some(false)));
        if !node.situation.leads() {
            return;
        }
        let is_short = blocking_member(replica.raft().configuration(), Some(own), lacks_space).is_some();
        if is_short == replica.catalog().get(Catalog::LACKS_SPACE).is_empty() {
            self.set_record(Catalog::LACKS_SPACE, if is_short { b"1" } else { b"" });
        }
    }
}
