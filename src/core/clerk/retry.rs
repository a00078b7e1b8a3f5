//! The clerk's retry policy. When an attempt ends, this module either finishes the call or schedules another
//! attempt, and chooses the node for it.
//!
//! Exactly-once execution depends on one rule. A write is *in doubt* if one of its attempts got no definite
//! answer, and such a write keeps its sequence number until the call finishes. A refusal of a later attempt
//! does not remove the doubt, because the earlier attempt may still be on its way to the log.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Action, AttemptId, Call, CallError, Clerk, Pending};
use crate::raft::NodeId;
use crate::replica::{Key, Outcome, Refused, Request, SessionError, panic_in};
use crate::time::Micros;

/// The backoff before the third attempt, in microseconds. The backoff doubles with each further attempt, up to
/// [`MAX_BACKOFF`].
const FIRST_BACKOFF: Micros = 5_000;

/// The longest backoff between attempts, in microseconds. This is short compared with an election, so that a
/// call finishes soon after a failover.
const MAX_BACKOFF: Micros = 80_000;

impl<T> Clerk<T> {
    /// Handles the end of attempt `id`: finishes its call, or schedules a retry. `outcome` is `None` if the
    /// attempt never reached its node.
    pub(super) fn end_attempt(&mut self, id: AttemptId, outcome: Option<Outcome>, out: &mut Vec<Action<T>>) {
        let (mut pending, outcome) = match (self.sent.remove(id), self.leave_run(id), outcome) {
            // The node has lost its leadership under a run, and will forward the next attempt.
            (_, Some(call), Some(Outcome::Refused(Refused::NotLeader(_)))) => {
                (call, Some(Outcome::Refused(Refused::NoLeader)))
            }
            (Some(call), _, outcome) | (_, Some(call), outcome) => (call, outcome),
            (None, None, outcome) => return self.end_run(id, outcome, out),
        };
        // A closed clerk retries nothing, except to find a node at which it can close its session.
        let is_seeking = pending.is_own_close()
            && outcome.is_none()
            && (pending.attempts as usize) < self.config.nodes.len();
        let may_help = match outcome {
            None => {
                self.avoid(pending.node);
                true
            }
            Some(Outcome::Undetermined) => {
                self.avoid(pending.node);
                pending.is_in_doubt |= pending.call.has_effect();
                planted!("clerk-renumbers-a-lost-write" => self.renumber(&mut pending));
                if matches!(pending.call, Call::WriteUntilKnown(_)) {
                    pending.deadline = Micros::MAX;
                }
                pending.call.is_repeatable()
            }
            Some(Outcome::Refused(why)) => {
                planted!("clerk-forgets-its-doubt" => pending.is_in_doubt = false);
                pending.error = CallError::Refused(why);
                let insists = pending.is_in_doubt && matches!(pending.call, Call::WriteUntilKnown(_));
                self.follow_refusal(pending.node, why) || insists
            }
            Some(Outcome::Unreadable(why)) => {
                pending.error = CallError::UnreadableCommand(String::from_utf8_lossy(&why).into_owned());
                pending.is_in_doubt && matches!(pending.call, Call::WriteUntilKnown(_))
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
            Some(Outcome::Reply(reply)) if !pending.call.has_effect() => {
                let result = panic_in(&reply).map(CallError::Panicked).map_or(Ok(Outcome::Reply(reply)), Err);
                return self.finish(pending, result, out);
            }
            Some(done) => {
                self.settle_by(id, &pending);
                self.session.grow_window();
                return self.finish(pending, Ok(done), out);
            }
        };
        // The second attempt has no backoff, because the first attempt has usually just gone to the wrong node.
        let backoff = match pending.attempts {
            ..=1 => 0,
            attempts => (FIRST_BACKOFF << (attempts - 2).min(16)).min(MAX_BACKOFF),
        };
        pending.due = self.now.saturating_add(backoff);
        if !may_help || (self.is_closed && !is_seeking) || pending.due >= pending.deadline {
            self.fail(pending, out);
        } else if backoff == 0 {
            self.send(pending, out);
        } else {
            self.wake_by(pending.due);
            self.backing_off.push(pending);
        }
    }

    /// Returns the call of an attempt that is in flight.
    pub(crate) fn call_of(&self, id: AttemptId) -> Option<&Call> {
        self.sent.get(id).map(|it| &it.call)
    }

    /// Ends a call with `error`, unless an earlier attempt may have run, and a node with a newer build could tell.
    pub(super) fn reject(&mut self, id: AttemptId, error: CallError, out: &mut Vec<Action<T>>) {
        if let Some(first_attempt) = self.leave_run(id) {
            return self.fail(Pending { error, ..first_attempt }, out);
        }
        let Some(pending) = self.sent.get_mut(id) else { return };
        let may_pass = matches!(error, CallError::UnreadableCommand(_) | CallError::NotUpgraded { .. });
        // Another node would deny the same call.
        let blames_node = !matches!(error, CallError::Denied(_));
        pending.error = error;
        if may_pass && pending.is_in_doubt {
            self.end_attempt(id, None, out);
        } else if let Some(pending) = self.sent.remove(id) {
            if blames_node {
                self.avoid(pending.node);
            }
            self.fail(pending, out);
        }
    }

    /// Chooses the node for the next attempt after `node` has refused a request. Returns whether a retry may
    /// succeed.
    fn follow_refusal(&mut self, node: NodeId, why: Refused) -> bool {
        match why {
            Refused::NotLeader(leader) => {
                let position = self.config.nodes.iter().position(|&it| it == leader);
                self.target = position.unwrap_or(self.target);
                position.is_some()
            }
            Refused::NoLeader | Refused::Stopping | Refused::TimedOut | Refused::Doubted => {
                self.avoid(node);
                true
            }
            Refused::Busy | Refused::Transferring | Refused::AfterRefusal => true,
            Refused::Change(why) => why.is_temporary(),
            Refused::TooLarge
            | Refused::DiskFull
            | Refused::Transfer(_)
            | Refused::Raise(_)
            | Refused::NotRaised
            | Refused::Split
            | Refused::EntryPanics
            | Refused::TooManyBlocked => false,
        }
    }

    /// Handles a session error in the answer to `pending`, and returns whether a retry may succeed.
    fn follow_session_error(&mut self, pending: &mut Pending<T>, why: SessionError) -> bool {
        // No key gets this error, except from a cluster that is too old to know its form.
        if let (SessionError::Expired, Call::Other(request)) = (why, &mut pending.call)
            && Key::stop_matching(request)
        {
            return true;
        }
        let Some(number) = pending.number else {
            // The request is not a write in the clerk's session. Either it belongs to a session that the caller
            // manages, or the clerk failed to open its own session. The error is final.
            pending.error = CallError::Session(why);
            // The error says that an earlier attempt may have run. But a remote client's clerk would take it for the
            // outcome of its own single attempt, and repeat the write in a new session.
            let is_remote = matches!(pending.call, Call::Other(Request::Signed(_)));
            pending.is_in_doubt &= is_remote || !pending.error.may_have_run();
            return false;
        };
        match why {
            // `send` will move the write to a new session, or fail it if it may already have run.
            SessionError::Expired => self.session.expired(number),
            SessionError::RepliesFull if !pending.is_in_doubt => {
                self.session.shrink_window(pending.unacknowledged);
                // Reset the attempts, so that the write is queued again without a backoff. It then waits until
                // the smaller window has space for it.
                self.renumber(pending);
                pending.attempts = 0;
            }
            // This attempt acknowledged all lower sequence numbers, so the session is full of replies to higher
            // numbers. Those cannot be acknowledged before this write, and a write that may already have run
            // must not take a new number. A retry cannot help.
            SessionError::RepliesFull => return false,
            // A retry can succeed, because the window advances as earlier writes finish.
            SessionError::BeyondWindow => self.session.limit_window(number, pending.unacknowledged),
            SessionError::Stale
            | SessionError::TooMany
            | SessionError::ReplyDropped
            | SessionError::KeyReused
            | SessionError::KeysFull => {
                pending.is_in_doubt = true;
                return false;
            }
        }
        true
    }

    /// Queues `write` in `held`, where it waits until all writes with lower sequence numbers have finished.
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

    /// Makes the next node in the list the target, if `node` still is the target. The check keeps several calls
    /// that fail at the same node from skipping several nodes.
    fn avoid(&mut self, node: NodeId) {
        if self.config.nodes.get(self.target) == Some(&node) {
            self.target = (self.target + 1) % self.config.nodes.len();
        }
    }
}
