//! The event loop's side of a `Handle`: turns calls into requests to the node, collects the replies, and
//! retries calls that were refused, for example because there was no leader.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate::node::{Event, RequestId};
use quorate::raft::RoleChange;
use quorate::replica::{Outcome, Refused, Request, StateMachine};
use quorate::time::Micros;

use super::{Answer, Facts, Inbox, LoopRequest, Orders, Sender};
use crate::os::wakeup::Wakeup;

/// The first connection id used for calls. The ids of client connections are far lower, so the two never
/// collide.
const FIRST: u64 = 1 << 63;

/// The delay before a refused call is retried, in microseconds.
const PAUSE: Micros = 20_000;

/// The calls from `Handle`s that are in progress.
pub(crate) struct Calls {
    inbox: Arc<Inbox>,
    next: u64,
    under_way: BTreeMap<u64, Call>,
    /// The connection ids of the calls that will be retried at `again_at`.
    again: Vec<u64>,
    again_at: Option<Micros>,
    /// The pending `Handle::next_role` calls, each with the role that its caller already knows.
    watchers: Vec<(Option<RoleChange>, Sender)>,
}

struct Call {
    request: Request,
    /// The minimum feature level that the cluster must have for this command.
    level: u64,
    /// The deadline of the call, after which it is not retried.
    until: Micros,
    /// The chunks of a long reply that have arrived so far.
    chunks: Vec<Bytes>,
    slot: Sender,
}

impl fmt::Debug for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calls").field("under_way", &self.under_way.len()).finish_non_exhaustive()
    }
}

impl Calls {
    pub(crate) fn new(wakeup: Arc<Wakeup>) -> Self {
        let inbox = Inbox { orders: Mutex::new(Orders { waiting: Vec::new(), wakeup: Some(wakeup) }) };
        let (next, under_way) = (FIRST, BTreeMap::new());
        Self {
            inbox: Arc::new(inbox),
            next,
            under_way,
            again: Vec::new(),
            again_at: None,
            watchers: Vec::new(),
        }
    }

    pub(crate) fn inbox(&self) -> Arc<Inbox> {
        Arc::clone(&self.inbox)
    }

    /// Returns whether `request` belongs to a call from a `Handle`, as opposed to a client connection.
    pub(crate) const fn have(request: RequestId) -> bool {
        request.connection >= FIRST
    }

    /// Returns the time at which [`retry`](Self::retry) must be called next, if any.
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        self.again_at
    }

    /// Processes the new requests in the inbox. `level` is the cluster's current feature level, and `patience`
    /// is the timeout of each call in microseconds.
    pub(crate) fn take<S: StateMachine>(
        &mut self,
        now: Micros,
        level: u64,
        patience: Micros,
        mut facts: impl FnMut() -> Facts,
        events: &mut Vec<Event<S>>,
    ) {
        let orders = std::mem::take(&mut self.inbox.orders().waiting);
        for order in orders {
            match order {
                LoopRequest::Status(slot) => slot.fill(Answer::Facts(Box::new(facts()))),
                LoopRequest::Role(known, slot) => {
                    // Remove abandoned watchers first. A caller that waits with a timeout drops its `Pending`
                    // and asks again, so they would pile up.
                    self.watchers.retain(|(_, old)| Arc::strong_count(&old.slot) > 1);
                    self.watchers.push((known, slot));
                }
                LoopRequest::Request { request, level: needs, slot } => {
                    let until = now.saturating_add(patience);
                    self.send(
                        now,
                        level,
                        Call { request, level: needs, until, chunks: Vec::new(), slot },
                        events,
                    );
                }
            }
        }
    }

    /// Answers the pending `next_role` calls whose known role differs from `role`.
    #[inline]
    pub(crate) fn announce(&mut self, role: RoleChange) {
        if !self.watchers.is_empty() {
            let answered = self.watchers.extract_if(.., |(known, _)| *known != Some(role));
            answered.for_each(|(_, slot)| slot.fill(Answer::Role(role)));
        }
    }

    /// Sends a call to the node. If the call needs a higher feature level than `level`, retries it until its
    /// deadline instead of failing it, because a node that has just started may not have applied the upgrade
    /// entry yet.
    fn send<S: StateMachine>(&mut self, now: Micros, level: u64, mut call: Call, events: &mut Vec<Event<S>>) {
        self.next += 1;
        if matches!(call.request, Request::Unblock) {
            return call
                .slot
                .fill(Answer::Impossible("only the connection that is blocked can unblock".into()));
        }
        if call.level <= level {
            call.slot.otherwise = Answer::Lost;
            let id = RequestId { connection: self.next, number: 0 };
            let (request, deadline) = (call.request.clone(), Some(call.until));
            events.push(Event::Request { id, epoch: 0, deadline, request });
        } else if now < call.until {
            self.again.push(self.next);
            self.again_at.get_or_insert(now.saturating_add(PAUSE));
        } else {
            let text = "the command is new: start this build on all nodes, then send UPGRADE";
            return call.slot.fill(Answer::Impossible(text.into()));
        }
        self.under_way.insert(self.next, call);
    }

    /// Handles the node's outcome for a call: requests the next chunk of a long reply, schedules a retry, or
    /// answers the caller.
    pub(crate) fn answer<S: StateMachine>(
        &mut self,
        now: Micros,
        request: RequestId,
        outcome: Outcome,
        events: &mut Vec<Event<S>>,
    ) {
        let connection = request.connection;
        if let (Outcome::Piece(chunk), Some(call)) = (&outcome, self.under_way.get_mut(&connection)) {
            call.chunks.push(chunk.clone());
            return events.push(Event::Request {
                id: request,
                epoch: 0,
                deadline: None,
                request: Request::NextPiece,
            });
        }
        events.push(Event::ConnectionClosed { connection });
        let Some(call) = self.under_way.get_mut(&connection) else { return };
        let is_over = now.saturating_add(PAUSE) >= call.until;
        if may_help(&call.request, &outcome) && !is_over && call.chunks.is_empty() {
            // The request was definitely not executed, so report that if the node stops before the retry.
            call.slot.otherwise = Answer::Gone;
            self.again.push(connection);
            self.again_at.get_or_insert(now.saturating_add(PAUSE));
        } else if let Some(Call { mut chunks, slot, .. }) = self.under_way.remove(&connection) {
            slot.fill(match outcome {
                Outcome::Reply(last) if !chunks.is_empty() => {
                    chunks.push(last);
                    Answer::Pieces(chunks)
                }
                outcome => Answer::Outcome(outcome),
            });
        }
    }

    /// Resends the calls that are waiting for a retry, once the retry delay has passed.
    pub(crate) fn retry<S: StateMachine>(&mut self, now: Micros, level: u64, events: &mut Vec<Event<S>>) {
        if self.again_at.is_none_or(|at| at > now) {
            return;
        }
        self.again_at = None;
        for connection in std::mem::take(&mut self.again) {
            if let Some(call) = self.under_way.remove(&connection) {
                self.send(now, level, call, events);
            }
        }
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        let mut orders = self.inbox.orders();
        orders.wakeup = None;
        let waiting = std::mem::take(&mut orders.waiting);
        drop(orders);
        drop(waiting);
    }
}

/// Returns whether `outcome` is a temporary refusal of a command, so that a retry may succeed.
fn may_help(request: &Request, outcome: &Outcome) -> bool {
    let is_command = matches!(request, Request::Write(_) | Request::Read(_) | Request::Once { .. });
    is_command
        && matches!(outcome, Outcome::Refused(Refused::NoLeader | Refused::Busy | Refused::Transferring))
}

#[cfg(test)]
mod tests {

    use quorate::kv;

    use super::*;
    use crate::handle::{outcome, pending};

    #[test]
    fn command_that_needs_a_cluster_upgrade_waits_until_its_timeout() {
        for level_later in [0, 1] {
            let (inbox, under_way) = (Arc::<Inbox>::default(), BTreeMap::new());
            let mut calls = Calls {
                inbox,
                next: FIRST,
                under_way,
                again: Vec::new(),
                again_at: None,
                watchers: Vec::new(),
            };
            let (slot, call) = pending(outcome);
            let order = LoopRequest::Request { request: Request::Write("new".into()), level: 1, slot };
            calls.inbox.orders().waiting.push(order);
            let mut events = Vec::<Event<kv::KvStore>>::new();
            calls.take(0, 0, PAUSE, || unreachable!(), &mut events);
            assert!(events.is_empty() && calls.wake_at() == Some(PAUSE));
            calls.retry(PAUSE, level_later, &mut events);
            let is_refused = matches!(call.slot.state().answer, Some(Answer::Impossible(_)));
            assert_eq!((events.len() as u64, is_refused), (level_later, level_later == 0));
        }
    }
}
