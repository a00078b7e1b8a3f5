//! A graceful stop: a leader transfers its leadership, requests in progress end, then the node
//! stops.
//!
//! New requests are refused immediately, so clients continue at another node, which finds the next
//! leader. Earlier requests get their result or, after two election timeouts, the answer that it is
//! unknown.
//!
//! A driver that first sends its clients away begins with a *drain*, in which the node refuses nothing.

use super::{Action, Actions, Node, Phase};
use crate::raft::{Role, Term};
use crate::replica::{self, Refused, Request, StateMachine, Tag};
use crate::time::Micros;

/// Requests in progress have this many election timeouts to end: one for the leadership transfer,
/// and one for those that wait for the next leader.
const STOP_TIMEOUTS: u64 = 2;

/// The most transfers of one drain. Nodes that drain together would pass the leadership around without end.
const MAX_TRIES: u8 = 3;

/// A drain in progress.
#[derive(Debug, Default)]
pub(super) struct Draining {
    /// The last term in which this node has tried to give its leadership away.
    tried_in: Term,
    tries: u8,
    transfer: Option<Tag>,
}

/// A stop in progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stopping {
    /// When the node stops waiting for requests.
    until: Micros,
    /// The leadership transfer in progress.
    transfer: Option<Tag>,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The leadership transfer and the requests may still end by themselves.
    Finishing,
    /// The replica was notified. The last replies and disk writes are awaited.
    Flushing,
    /// `Action::Stopped` was emitted.
    Stopped,
}

impl Stopping {
    /// When the node stops waiting for requests, if it still waits.
    #[inline]
    pub(super) fn wake_at(self) -> Option<Micros> {
        (self.stage == Stage::Finishing).then_some(self.until)
    }
}

impl<S: StateMachine> Node<S> {
    /// Whether a node that [drains](super::Event::Drain) still waits for another to lead. That ends if none can.
    pub fn is_handing_over(&self) -> bool {
        self.draining.as_ref().is_some_and(|it| it.transfer.is_some() || self.search.is_some())
    }

    #[inline]
    pub(super) fn advance_drain(&mut self) {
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

    /// Begins to stop.
    #[cold]
    pub(super) fn stop(&mut self, out: &mut Actions<S>) {
        if self.phase == Phase::Stopping {
            return;
        }
        // Requests that came earlier in this batch were accepted, so they are passed on.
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

    /// Ends the leadership transfer of a drain or a stop if `tag` is its request. Returns whether it was.
    pub(super) fn end_stop_transfer(&mut self, tag: Tag) -> bool {
        let both = [
            self.draining.as_mut().map(|it| &mut it.transfer),
            self.stopping.as_mut().map(|it| &mut it.transfer),
        ];
        // A failed transfer is not retried: no voter can take over.
        both.into_iter().flatten().any(|transfer| transfer.take_if(|it| *it == tag).is_some())
    }

    /// Stops the replica once the transfer and all requests have ended, or the time is up.
    pub(super) fn advance_stop(&mut self, out: &mut Actions<S>) {
        let Some(stopping) = self.stopping.filter(|stopping| stopping.stage == Stage::Finishing) else {
            return;
        };
        let done = stopping.transfer.is_none() && self.requests.is_idle();
        if !done && self.now.mono < stopping.until {
            return;
        }
        self.stopping = Some(Stopping { stage: Stage::Flushing, ..stopping });
        self.end_requests(false, out);
        // A stopped node's directory is often copied or restored next.
        self.publish_promises(out);
        if self.member.is_some() {
            self.inbox.push(replica::Event::Stop);
        }
    }

    /// Emits `Stopped` once all requests are answered, the log lane is idle and the promises are
    /// stored. Other jobs may be interrupted at any operation, so the node does not wait for them.
    pub(super) fn finish_stop(&mut self, out: &mut Actions<S>) {
        let Some(stopping) = self.stopping.as_mut().filter(|stopping| stopping.stage == Stage::Flushing)
        else {
            return;
        };
        if self.disk.is_quiet() && self.requests.is_idle() && !self.promises.is_writing() {
            stopping.stage = Stage::Stopped;
            out.push(Action::Stopped);
        }
    }
}
