//! Keeps a node from serving by outdated users.
//!
//! A node forwards writes long before it has applied the log. After a restart, a partition or a join, its
//! catalog may lack a password that was set, and anybody could write through it. So each handshake names
//! the newest amendment that its sender knows of. A node that learns of one that it has not applied, from a
//! peer or from its own log, refuses requests until it has.

use super::Node;
use crate::raft::LogId;
use crate::replica::StateMachine;

/// Orders entries as a log applies them. One that never commits is passed by the next term.
fn rank(id: &LogId) -> (u64, u64) {
    (id.term, id.index)
}

impl<S: StateMachine> Node<S> {
    /// Whether this node knows that its [`Catalog`](crate::replica::Catalog) may be outdated. It refuses
    /// requests meanwhile.
    #[inline]
    pub fn awaits_catalog(&self) -> bool {
        self.awaited_amendment.is_some_and(|awaited| {
            self.replica().is_none_or(|replica| rank(&replica.applied()) < rank(&awaited))
        })
    }

    pub(super) fn await_amendment(&mut self, id: Option<LogId>) {
        self.awaited_amendment = self.awaited_amendment.into_iter().chain(id).max_by_key(rank);
    }

    /// The newest amendment that this node knows of, applied or not.
    pub(super) fn newest_amendment(&self) -> Option<LogId> {
        let applied = self.replica().map(|replica| replica.catalog().changed()).filter(|id| id.index > 0);
        applied.into_iter().chain(self.awaited_amendment).max_by_key(rank)
    }
}
