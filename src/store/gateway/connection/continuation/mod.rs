//! Commands that need several requests to the node or the driver.
//!
//! Such a command has one entry in the reply queue, and stores its state in a `Continuation` under that entry's
//! number. When an outcome arrives, `Connection::resume` advances the state. It either sends the next request
//! under the same number, or returns the final outcome.
//!
//! * `blocking.rs` implements BLPOP, XREAD BLOCK and the other blocking commands.
//! * `edit.rs` changes replicated users and settings, and retries after a conflict.
//! * `encoding.rs` has the driver encode a long command on another thread.
//! * `listing.rs` fetches a long KEYS reply with repeated SCAN requests.
//! * `subscriber.rs` implements SUBSCRIBE and UNSUBSCRIBE, and delivers messages.
//!
//! This file also contains `CatchUp`, which dispatches a command again after a read barrier.

pub(super) mod blocking;
pub(super) mod edit;
pub(super) mod encoding;
pub(super) mod listing;
pub(super) mod subscriber;

use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::replies::queue::Stamp;
use super::step::{Held, Phase};
use super::{Connection, Continuation, Step};
use crate::gateway::reply::Reply;
use crate::replica::{Outcome, Refused, Request};

const NO_BARRIER: &str = "TRYAGAIN this node could not reach the leader for a command of the transaction; nothing \
    was done";

/// A command that waits for a read barrier and is then dispatched again, so that its checks see the cluster's
/// current feature level and state.
#[derive(Debug)]
pub(crate) struct CatchUp {
    stamp: Stamp,
    arguments: Vec<Bytes>,
}

impl CatchUp {
    pub(super) fn new(stamp: Stamp, arguments: &[Bytes]) -> Self {
        Self { stamp, arguments: arguments.into() }
    }
}

impl Connection {
    /// Advances the continuation of the command `number` with the outcome of its latest request.
    ///
    /// Returns the outcome to report to the client once the command is complete. Returns `None` if another
    /// request was sent, or if the command was completed here. In the `match`, `Ok` is the next request to send
    /// and `Err` is the final outcome.
    #[cold]
    pub(super) fn resume(&mut self, number: u64, outcome: Outcome, step: &mut Step<'_>) -> Option<Outcome> {
        let next = match (self.continuations.get_mut(&number), outcome) {
            (Some(Continuation::List(listing)), Outcome::Reply(reply)) => listing.next(reply),
            (Some(Continuation::Block(blocking)), Outcome::Reply(reply)) => {
                // Time spent in a blocking command counts neither as command latency nor as client idle time.
                self.queue.stamp(number).into_iter().for_each(|stamp| stamp.parsed = step.now.mono);
                self.client.note_activity(step.now);
                let next = blocking.next(reply, self.protocol, step.now.mono);
                if matches!(next, Ok(Request::Block { .. })) {
                    self.queue.release_reserved();
                }
                next
            }
            // If the node has no leader or is stopping, close the connection instead of replying with an error.
            // Worker libraries reconnect after a closed connection, but may exit after an error.
            (Some(Continuation::Block(_)), outcome)
                if self.phase != Phase::Open
                    || matches!(outcome, Outcome::Refused(Refused::NoLeader | Refused::Stopping)) =>
            {
                self.close_after_replies();
                Err(Outcome::Reply(Bytes::new()))
            }
            (Some(Continuation::Edit(editing)), outcome) => {
                if let Some(order) = editing.own.take_if(|_| matches!(outcome, Outcome::Applied(_))) {
                    self.send_order(number, order, step);
                    return None;
                }
                let next = editing.next(outcome, step.context.process);
                let has_failed = next
                    .as_ref()
                    .is_err_and(|end| *end != Outcome::Undetermined && *end != Reply::ok().into_outcome());
                // The cluster refused its part of a CONFIG SET, so restore this node's settings. The driver's
                // reply is ignored, because the command has completed by then.
                editing
                    .undo
                    .take_if(|_| has_failed)
                    .into_iter()
                    .for_each(|order| self.send_order(number, order, step));
                next
            }
            (Some(Continuation::Redirect(tracking)), Outcome::Reply(found)) if found == ":1\r\n" => {
                let tracking = mem::take(tracking);
                self.track(Some(tracking), step);
                Err(Reply::ok().into_outcome())
            }
            (Some(Continuation::Redirect(_)), _) => {
                Err(Reply::error("ERR The client ID you want redirect to does not exist").into_outcome())
            }
            (Some(Continuation::Open(order)), Outcome::Applied(_)) => {
                let order = (**order).clone();
                self.send_order(number, order, step);
                return None;
            }
            (Some(Continuation::Encode(_)), outcome) => {
                if let Some(Continuation::Encode(awaiting)) = self.continuations.remove(&number) {
                    self.take_encoding(*awaiting, outcome);
                }
                return self.end_silently(number);
            }
            (Some(Continuation::Subscribe(_)), outcome) => {
                self.continue_change(number, &outcome, step);
                return None;
            }
            (Some(Continuation::Leave(subscriber)), _) => match subscriber.leave_some(step) {
                true => Ok(Request::ReadIndex),
                false => return self.end_silently(number),
            },
            (Some(Continuation::CatchUp(waiting)), Outcome::Applied(_)) => {
                let retry = Held::Retry(waiting.stamp, mem::take(&mut waiting.arguments));
                self.held = (self.phase == Phase::Open).then_some(retry);
                return self.end_silently(number);
            }
            (Some(Continuation::CatchUp(waiting)), outcome) => {
                let arguments = mem::take(&mut waiting.arguments);
                if self.executes(&arguments) {
                    self.discard_transaction();
                    self.unwatch();
                }
                self.fail_transaction(&Reply::error(NO_BARRIER));
                // Only the barrier has an unknown outcome. The command itself was never sent, so report a
                // timeout, which is safe to retry.
                Err(if outcome == Outcome::Undetermined {
                    Outcome::Refused(Refused::TimedOut)
                } else {
                    outcome
                })
            }
            (_, outcome) => Err(outcome),
        };
        next.map(|request| self.send_request(number, request, step)).err()
    }

    /// Completes an internal request, such as a barrier, without writing anything to the client, and resumes
    /// parsing.
    fn end_silently(&mut self, number: u64) -> Option<Outcome> {
        self.continuations.remove(&number);
        self.is_blocked = false;
        self.queue.answer(number, Reply::Encoded(Bytes::new()));
        // The request was not a client command, so cancel out the increment that `flush` makes for it.
        self.answered = self.answered.wrapping_sub(1);
        None
    }
}
