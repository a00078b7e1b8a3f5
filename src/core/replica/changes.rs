//! Admits membership changes and leadership transfers.
//!
//! A leader that has just woken does not know which peers still answer, and the Raft core would refuse a change. So the
//! change waits here for the replies that it needs. Later changes and transfers wait behind it, to keep their order.

use core::mem;

use super::pending::Waiter;
use super::{Outcome, Phase, Refused, Replica, StateMachine};
use crate::raft::{self, Change, NodeId};

/// A change of the members, or a transfer with its target.
#[derive(Debug)]
pub(super) enum Postponable {
    Members(Change),
    Leader(Option<NodeId>),
}

impl<S: StateMachine> Replica<S> {
    /// Passes `request` to the Raft core, or postpones it.
    #[cold]
    pub(super) fn admit_change(&mut self, waiter: Waiter, request: Postponable) -> Result<(), Refused> {
        self.check_admission(waiter.deadline)?;
        if let Postponable::Members(_) = request {
            self.check_room()?;
            self.raft.call_the_roll(self.mono);
        }
        let event = match request {
            _ if self.postponed_changes.len() >= self.config.max_pending => return Err(Refused::Busy),
            _ if !self.postponed_changes.is_empty() || self.lacks_replies(&request) => {
                self.postponed_changes.push((waiter, request));
                return Ok(());
            }
            Postponable::Members(change) => {
                raft::Event::Reconfigure { proposal: self.pending.propose(waiter), change }
            }
            Postponable::Leader(to) => raft::Event::Transfer { transfer: self.pending.transfer(waiter), to },
        };
        self.inbox.push(event);
        Ok(())
    }

    fn lacks_replies(&self, request: &Postponable) -> bool {
        matches!(request, Postponable::Members(change) if self.raft.lacks_replies_for(change))
    }

    /// Returns whether the first postponed request need not wait any more.
    #[inline]
    pub(super) fn can_resume_changes(&self) -> bool {
        self.postponed_changes.first().is_some_and(|(_, request)| !self.lacks_replies(request))
    }

    /// Admits the postponed requests again, which may refuse them or postpone them further.
    #[cold]
    pub(super) fn resume_changes(&mut self) {
        for (waiter, request) in mem::take(&mut self.postponed_changes) {
            let admitted = if self.phase == Phase::Running {
                self.admit_change(waiter, request)
            } else {
                Err(Refused::Stopping)
            };
            if let Err(refused) = admitted {
                self.replies.ended(waiter.tag, Outcome::Refused(refused));
            }
        }
    }
}
