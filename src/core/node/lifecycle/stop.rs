//! Graceful shutdown: a leader transfers its leadership, the requests in progress finish, and then the node
//! stops.
//!
//! New requests are refused immediately, so that clients move to another node, which finds the next leader.
//! Requests that were already sent get their result if it arrives within two election timeouts. Otherwise they
//! are answered with an unknown outcome.
//!
//! A driver that wants to move its clients away first begins with a *drain*. A draining node gives up its
//! leadership, but refuses no requests.

use crate::node::{Action, Actions, Node, Phase};
use crate::raft::{Role, Term};
use crate::replica::{self, Refused, Request, StateMachine, Tag};
use crate::time::Micros;

/// The number of election timeouts that a shutdown waits for requests in progress: one for the leadership
/// transfer, and one for requests that wait for the next leader.
const STOP_TIMEOUTS: u64 = 2;

/// The maximum number of leadership transfers during one drain. Without a limit, nodes that drain at the same
/// time would pass the leadership around for ever.
const MAX_TRIES: u8 = 3;

/// The state of a drain, in which the node gives up its leadership before a shutdown but keeps serving clients.
#[derive(Debug, Default)]
pub(in crate::node) struct Draining {
    /// The last term in which this node tried to transfer its leadership. It tries at most once per term.
    tried_in: Term,
    tries: u8,
    transfer: Option<Tag>,
}

/// The state of a graceful shutdown in progress.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Stopping {
    /// The time at which the shutdown stops waiting for requests in progress.
    until: Micros,
    /// The tag of the leadership transfer request, while that is in progress.
    transfer: Option<Tag>,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The node is waiting for the leadership transfer and the requests in progress to finish.
    Finishing,
    /// The replica has been told to stop. The node is waiting for the last replies and disk writes.
    Flushing,
    /// The shutdown is complete, and `Action::Stopped` has been emitted.
    Stopped,
}

impl Stopping {
    /// Returns the time at which the shutdown stops waiting for requests, or `None` if it is past that stage.
    #[inline]
    pub(in crate::node) fn wake_at(self) -> Option<Micros> {
        (self.stage == Stage::Finishing).then_some(self.until)
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns whether a node that [drains](crate::node::Event::Drain) is still waiting for another node to take
    /// over: its leadership transfer is in progress, or it cannot reach a leader yet. A leader for which no
    /// successor is available returns `false`.
    pub fn is_handing_over(&self) -> bool {
        self.draining.as_ref().is_some_and(|it| it.transfer.is_some() || self.search.is_some())
    }

    /// Starts a leadership transfer if this node is draining, is the leader and has a suitable successor. Tries
    /// once per term, and at most `MAX_TRIES` times.
    #[inline]
    pub(in crate::node) fn advance_drain(&mut self) {
        if let Some(Draining { tried_in, tries: tries @ ..MAX_TRIES, .. }) = self.draining
            && tried_in < self.term
            && self.replica().is_some_and(|it| it.raft().has_successor())
            && self.is_running()
        {
            self.draining = Some(Draining {
                tried_in: self.term,
                tries: tries + 1,
                transfer: Some(self.begin_transfer()),
            });
        }
    }

    #[cold]
    fn begin_transfer(&mut self) -> Tag {
        let (tag, deadline) = (self.requests.tag(), self.stop_deadline());
        self.inbox.push(replica::Event::Request {
            tag,
            client: 0,
            deadline,
            request: Request::Transfer(None),
        });
        tag
    }

    fn stop_deadline(&self) -> Micros {
        self.now.mono.saturating_add(self.config.raft.election_timeout.saturating_mul(STOP_TIMEOUTS))
    }

    /// Begins a graceful shutdown: cancels blocking commands, refuses the requests that are still queued, and
    /// starts a leadership transfer if this node is the leader.
    #[cold]
    pub(in crate::node) fn stop(&mut self, out: &mut Actions<S>) {
        if self.phase == Phase::Stopping {
            return;
        }
        // Requests that arrived earlier in this batch were accepted before the stop, so send them on before the
        // queues are refused.
        self.dispatch(out);
        self.withdraw(.., out);
        self.phase = Phase::Stopping;
        self.refuse_queued(Refused::Stopping, out);
        let leads = self.role == Role::Leader && self.member.is_some();
        let hands_over = leads && !planted!("stopping-leader-keeps-its-office");
        let begun = self.draining.take().and_then(|it| it.transfer);
        let transfer = begun.or_else(|| hands_over.then(|| self.begin_transfer()));
        self.stopping = Some(Stopping { until: self.stop_deadline(), transfer, stage: Stage::Finishing });
    }

    /// Marks the leadership transfer of a drain or a shutdown as finished if `tag` identifies it. Returns
    /// whether it does.
    pub(in crate::node) fn end_stop_transfer(&mut self, tag: Tag) -> bool {
        let both = [
            self.draining.as_mut().map(|it| &mut it.transfer),
            self.stopping.as_mut().map(|it| &mut it.transfer),
        ];
        // The outcome is ignored. A failed transfer means that no voter can take over, so it is not retried in
        // this term.
        both.into_iter().flatten().any(|transfer| transfer.take_if(|it| *it == tag).is_some())
    }

    /// Stops the replica once the leadership transfer and all requests have finished, or once the shutdown's
    /// time limit has passed.
    pub(in crate::node) fn advance_stop(&mut self, out: &mut Actions<S>) {
        let Some(stopping) = self.stopping.filter(|stopping| stopping.stage == Stage::Finishing) else {
            return;
        };
        let done = stopping.transfer.is_none() && self.requests.is_idle();
        if !done && self.now.mono < stopping.until {
            return;
        }
        self.stopping = Some(Stopping { stage: Stage::Flushing, ..stopping });
        self.end_requests(false, out);
        // Send and store the latest acknowledged state, so that a later rollback is detected. The directory of
        // a stopped node is often copied or restored next.
        self.publish_promises(out);
        if self.member.is_some() {
            self.inbox.push(replica::Event::Stop);
        }
    }

    /// Emits `Action::Stopped` once all requests are answered, all log writes have completed, the
    /// acknowledged state of the disks is stored, and a state on disk has synced. Other disk jobs are crash-safe,
    /// so the node does not wait for them.
    pub(in crate::node) fn finish_stop(&mut self, out: &mut Actions<S>) {
        let Some(stopping) = self.stopping.as_mut().filter(|stopping| stopping.stage == Stage::Flushing)
        else {
            return;
        };
        let is_busy = self.member.as_ref().is_some_and(|it| it.replica.is_database_busy());
        if self.disk.is_quiet() && self.requests.is_idle() && !self.promises.is_writing() && !is_busy {
            stopping.stage = Stage::Stopped;
            out.push(Action::Stopped);
        }
    }
}
