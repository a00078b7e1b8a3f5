//! The program's calls of `leave`. The node asks the leader for its removal (`node/belonging/`), and this file decides
//! when those calls end.

use alloc::vec::Vec;

use super::PAUSE;
use crate::clerk::CallError;
use crate::node::embedded::{Action, Embedded, Stage, refusal};
use crate::raft::ChangeRefused;
use crate::replica::{Outcome, Refused, StateMachine};
use crate::time::Micros;

/// The number of calls of `leave` that may wait at once.
const MAX_CALLERS: usize = 1024;

/// The calls of `leave`, which end together.
pub(super) struct Leaving<T> {
    callers: Vec<T>,
    /// The time of the first step after the first call.
    since: Option<Micros>,
    has_applied: bool,
}

impl<T> Leaving<T> {
    pub(super) const fn new() -> Self {
        Self { callers: Vec::new(), since: None, has_applied: false }
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a call that removes this node from its cluster, and ends with an [`Action::Done`] that returns `tag`. If
    /// it succeeds, the node ends as after a [`stop`](Self::stop).
    ///
    /// Other calls are refused meanwhile, and those in progress get two election timeouts to finish.
    pub fn leave(&mut self, tag: T) {
        match self.stage {
            Stage::Serving => {
                self.stage = Stage::Leaving;
                self.members.wake_at = Some(0);
            }
            Stage::Leaving if self.members.leaving.callers.len() < MAX_CALLERS => {}
            Stage::Leaving => return self.early.push(refusal(tag, Refused::Busy)),
            Stage::Finishing(_) | Stage::Stopping | Stage::Ended => {
                return self.early.push(refusal(tag, Refused::Stopping));
            }
        }
        self.members.leaving.callers.push(tag);
    }

    /// Returns whether this node has ended because it has left its cluster, or was removed.
    pub(crate) const fn is_removed(&self) -> bool {
        self.node.belonging.is_removed()
    }

    pub(in crate::node::embedded) fn has_left(&self) -> bool {
        self.is_removed() && !self.members.leaving.callers.is_empty()
    }

    /// Ends the calls of `leave`. They fail with `error` unless the node has been removed.
    pub(in crate::node::embedded) fn end_leaving(&mut self, error: CallError) {
        let result = if self.is_removed() { Ok(Outcome::Reconfigured(self.applied())) } else { Err(error) };
        let Leaving { callers, .. } = core::mem::replace(&mut self.members.leaving, Leaving::new());
        self.early.extend(callers.into_iter().map(|tag| Action::Done { tag, result: result.clone() }));
        self.node.belonging.set_leaving(false);
        if self.stage == Stage::Leaving {
            self.stage = Stage::Serving;
        }
    }

    /// Lets the node apply once its calls have finished, and ends the calls of `leave` if they have failed. Returns the
    /// time of the next look.
    pub(super) fn tend_leaving(&mut self) -> Option<Micros> {
        if self.stage != Stage::Leaving {
            self.node.belonging.set_leaving(false);
            return None;
        }
        let (now, patience) = (self.now.mono, self.finishing_time());
        let waited = now - *self.members.leaving.since.get_or_insert(now);
        if !self.members.leaving.has_applied && (!self.has_calls() || waited >= patience) {
            self.members.leaving.has_applied = true;
            self.node.belonging.apply_anew();
        }
        // A node that starts over in a repair forgets that it leaves, so this is repeated.
        let has_applied = self.members.leaving.has_applied;
        self.node.belonging.set_leaving(has_applied);
        let is_late = waited >= self.call_timeout;
        let error = match self.node.belonging.last_refusal().filter(|_| has_applied) {
            // A new leader needs a moment to hear from its followers.
            Some(why @ Refused::Change(ChangeRefused::CouldNotCommit { .. })) if waited > 2 * patience => {
                CallError::Refused(why)
            }
            Some(why @ Refused::Change(change)) if is_late || change.rests_on_the_membership() => {
                CallError::Refused(why)
            }
            Some(why @ Refused::DiskFull) => CallError::Refused(why),
            _ if !is_late => return Some(now.saturating_add(PAUSE)),
            _ if has_applied => CallError::Undetermined,
            _ => CallError::TimedOut,
        };
        self.end_leaving(error);
        None
    }
}
