//! What follows from the end of an attempt: the result of the call, or another attempt.
//!
//! Exactly-once rests on one rule. A write that is *in doubt*, because some attempt got no clear answer, keeps
//! its number until it ends. A later refusal does not remove the doubt, because the earlier attempt may still
//! be on its way to the log.

use alloc::vec::Vec;

use super::{Action, AttemptId, Call, CallError, Clerk, Pending};
use crate::raft::{ChangeRefused, NodeId};
use crate::replica::{Outcome, Refused, SessionError};
use crate::time::Micros;

/// The pause before the third attempt. It doubles with each further one, up to [`MAX_BACKOFF`].
const FIRST_BACKOFF: Micros = 5_000;

/// Short beside an election, so that a call hardly outlasts a failover.
const MAX_BACKOFF: Micros = 80_000;

impl<T> Clerk<T> {
    /// `outcome` is `None` if the attempt has not reached its node.
    pub(super) fn end_attempt(&mut self, id: AttemptId, outcome: Option<Outcome>, out: &mut Vec<Action<T>>) {
        let Some(mut pending) = self.sent.remove(&id) else { return };
        let may_help = match outcome {
            None => {
                self.avoid(pending.node);
                true
            }
            Some(Outcome::Undetermined) => {
                self.avoid(pending.node);
                pending.is_in_doubt |= pending.call.has_effect();
                planted!("clerk-renumbers-a-lost-write" => self.renumber(&mut pending));
                pending.call.is_repeatable()
            }
            Some(Outcome::Refused(why)) => {
                planted!("clerk-forgets-its-doubt" => pending.is_in_doubt = false);
                pending.error = CallError::Refused(why);
                self.follow_refusal(pending.node, why)
            }
            Some(Outcome::Session(SessionError::ReplyDropped)) => {
                return self.finish(pending, Err(CallError::Session(SessionError::ReplyDropped)), out);
            }
            Some(Outcome::Session(SessionError::RepliesFull))
                if pending.is_in_doubt && pending.unacknowledged > 0 && !self.is_closed =>
            {
                return self.hold(pending);
            }
            Some(Outcome::Session(why)) => self.follow_session_error(&mut pending, why),
            Some(done) => {
                self.session.grow_window();
                return self.finish(pending, Ok(done), out);
            }
        };
        // The second attempt follows at once: usually the first has just gone to the wrong node.
        let backoff = match pending.attempts {
            ..=1 => 0,
            attempts => (FIRST_BACKOFF << (attempts - 2).min(16)).min(MAX_BACKOFF),
        };
        pending.due = self.now.saturating_add(backoff);
        if !may_help || self.is_closed || pending.due >= pending.deadline {
            self.fail(pending, out);
        } else if backoff == 0 {
            self.send(pending, out);
        } else {
            self.wake_by(pending.due);
            self.backing_off.push(pending);
        }
    }

    /// Chooses the next node after a refusal by `node`. Returns whether another attempt may succeed.
    fn follow_refusal(&mut self, node: NodeId, why: Refused) -> bool {
        match why {
            Refused::NotLeader(leader) => {
                let position = self.config.nodes.iter().position(|&it| it == leader);
                self.target = position.unwrap_or(self.target);
                position.is_some()
            }
            Refused::NoLeader | Refused::Stopping | Refused::TimedOut => {
                self.avoid(node);
                true
            }
            Refused::Busy | Refused::Transferring | Refused::AfterRefusal => true,
            // A new leader has to commit an entry first, and a new learner has to connect and catch up.
            Refused::Change(why) => matches!(
                why,
                ChangeRefused::TooEarly
                    | ChangeRefused::UnderWay { .. }
                    | ChangeRefused::NotCaughtUp { .. }
                    | ChangeRefused::Unreachable(_)
            ),
            Refused::TooLarge
            | Refused::DiskFull
            | Refused::Transfer(_)
            | Refused::Raise(_)
            | Refused::NotRaised
            | Refused::TooManyBlocked => false,
        }
    }

    /// Returns whether another attempt may succeed.
    fn follow_session_error(&mut self, pending: &mut Pending<T>, why: SessionError) -> bool {
        let (Call::Write(_), Some(number)) = (&pending.call, pending.number) else {
            // The caller keeps this session, or the clerk could not open its own.
            pending.error = CallError::Session(why);
            pending.is_in_doubt &= !pending.error.may_have_run();
            return false;
        };
        match why {
            // `send` moves the write to the next session, unless it is in doubt.
            SessionError::Expired => self.session.expired(number),
            SessionError::RepliesFull if !pending.is_in_doubt => {
                self.session.shrink_window(pending.unacknowledged);
                // The write goes back into the queue without a pause, and waits for the smaller window.
                self.renumber(pending);
                pending.attempts = 0;
            }
            // The attempt has acknowledged all lower numbers, so replies to higher ones fill the session. They
            // cannot be acknowledged before this number, and a write that is in doubt cannot take another.
            SessionError::RepliesFull => return false,
            // The window moves on when earlier writes have ended.
            SessionError::BeyondWindow => {}
            SessionError::Stale | SessionError::TooMany | SessionError::ReplyDropped => {
                pending.is_in_doubt = true;
                return false;
            }
        }
        true
    }

    /// Lets a write wait until all lower numbers have ended.
    fn hold(&mut self, write: Pending<T>) {
        self.wake_by(write.deadline);
        let position = self.held.partition_point(|it| it.number < write.number);
        self.held.insert(position, write);
    }

    fn renumber(&mut self, pending: &mut Pending<T>) {
        if let Some(number) = pending.number.take() {
            self.session.release(number);
        }
    }

    /// Moves on to the next node, unless another call has done so since `node` was chosen.
    fn avoid(&mut self, node: NodeId) {
        if self.config.nodes.get(self.target) == Some(&node) {
            self.target = (self.target + 1) % self.config.nodes.len();
        }
    }
}
