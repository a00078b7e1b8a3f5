//! The queue of clients' requests that wait for a leader, and their dispatch: to this node's replica,
//! or over a link.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::reads::LocalRead;
use super::{From, Origin, Requests, Sent, is_write, write_len};
use crate::codec::forward::payload;
use crate::node::{Actions, LinkId, Node, RequestId};
use crate::raft::{NodeId, Role, Term};
use crate::replica::{Outcome, Refused, Request, StateMachine};
use crate::time::Micros;

/// The most requests that wait for a leader.
const MAX_QUEUED: usize = 4096;

/// The most bytes of requests that wait for a leader.
const MAX_QUEUED_BYTES: usize = 32 << 20;

/// Requests wait for a leader for this many election timeouts: one to notice its loss, one to elect
/// the next, and as much again.
const QUEUE_TIMEOUTS: u64 = 4;

/// Requests that wait for a leader, in order.
#[derive(Debug, Default)]
pub(super) struct Queue {
    requests: VecDeque<Queued>,
    /// The bytes of their payloads.
    bytes: usize,
}

/// A request that waits for a leader.
#[derive(Debug)]
struct Queued {
    id: RequestId,
    epoch: u32,
    deadline: Micros,
    /// When it is refused if there is still no leader.
    until: Micros,
    request: Request,
}

impl Queue {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    #[inline]
    fn push(&mut self, queued: Queued) {
        self.bytes += payload(&queued.request).len();
        self.requests.push_back(queued);
    }

    #[inline]
    fn pop(&mut self) -> Option<Queued> {
        let queued = self.requests.pop_front()?;
        self.bytes = self.bytes.saturating_sub(payload(&queued.request).len());
        Some(queued)
    }

    /// Removes the newest request if the queue is over a limit.
    #[inline]
    fn pop_excess(&mut self) -> Option<Queued> {
        if self.requests.len() <= MAX_QUEUED && self.bytes <= MAX_QUEUED_BYTES {
            return None;
        }
        let queued = self.requests.pop_back()?;
        self.bytes = self.bytes.saturating_sub(payload(&queued.request).len());
        Some(queued)
    }

    fn take_all(&mut self) -> VecDeque<Queued> {
        core::mem::take(self).requests
    }
}

impl Requests {
    /// Queues a read again for the current or next leader, before later reads of its connection.
    pub(in crate::node) fn retry_read(
        &mut self,
        id: RequestId,
        epoch: u32,
        deadline: Micros,
        request: Request,
    ) {
        let is_later =
            |queued: &Queued| queued.id.connection == id.connection && queued.id.number > id.number;
        let Queue { requests, bytes } = &mut self.queue;
        let at = requests.iter().position(is_later).unwrap_or(requests.len());
        *bytes += payload(&request).len();
        requests.insert(at, Queued { id, epoch, deadline, until: deadline, request });
    }
}

/// Where requests go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Destination {
    Here,
    Link {
        link: LinkId,
        term: Term,
    },
    /// This other node leads, and forwarding is off.
    Elsewhere(NodeId),
}

/// Whether only the leader's own clients may send this request. It is never forwarded.
fn is_administration(request: &Request) -> bool {
    matches!(request, Request::Reconfigure(_) | Request::Transfer(_) | Request::Raise(_))
}

impl<S: StateMachine> Node<S> {
    /// Queues a request until the end of the batch, or until a leader can be reached.
    #[inline]
    pub(super) fn enqueue(&mut self, id: RequestId, epoch: u32, deadline: Micros, request: Request) {
        let wait = self.config.raft.election_timeout.saturating_mul(QUEUE_TIMEOUTS);
        let until = deadline.min(self.now.mono.saturating_add(wait));
        self.requests.queue.push(Queued { id, epoch, deadline, until, request });
    }

    fn destination(&self) -> Option<Destination> {
        self.member.as_ref()?;
        if self.role == Role::Leader {
            // During a leadership transfer, requests wait for its result.
            let is_transferring =
                self.member.as_ref().is_some_and(|m| m.replica.raft().transferring().is_some());
            return (!is_transferring).then_some(Destination::Here);
        }
        let leader = self.leader.filter(|leader| *leader != self.config.raft.id)?;
        if !self.config.forward {
            return Some(Destination::Elsewhere(leader));
        }
        self.links.link_of(leader).map(|link| Destination::Link { link, term: self.term })
    }

    /// Passes the queued requests to the leader in order, if it can be reached.
    pub(in crate::node) fn dispatch(&mut self, out: &mut Actions<S>) {
        if self.requests.queue.requests.is_empty() {
            return;
        }
        if self.awaits_catalog() {
            return self.refuse_queued(Refused::NoLeader, out);
        }
        let Some(destination) = self.destination() else {
            return if self.is_outsider() {
                self.refuse_queued(Refused::NoLeader, out)
            } else {
                self.bound_queue(out)
            };
        };
        if matches!(destination, Destination::Link { .. }) {
            self.resume_local_reads();
        }
        let mut forwards = Vec::new();
        // Visit each request once. Those that must keep waiting go to the back, in order.
        for _ in 0..self.requests.queue.len() {
            let Some(queued) = self.requests.queue.pop() else { break };
            if self.requests.unsettled.contains_key(&queued.id.connection) {
                self.requests.queue.push(queued);
                continue;
            }
            let Queued { id, epoch, deadline, request, .. } = queued;
            let write = is_write(&request);
            if write && self.requests.refusals.contain(id.connection, epoch) {
                self.answer(id, epoch, write, Outcome::Refused(Refused::AfterRefusal), out);
                continue;
            }
            match destination {
                Destination::Link { .. } if is_administration(&request) => {
                    let leader = self.leader.map_or(Refused::NoLeader, Refused::NotLeader);
                    self.answer(id, epoch, write, Outcome::Refused(leader), out);
                }
                Destination::Here => match self.resolve_raise(request) {
                    Ok(request) => {
                        let origin = Origin { from: From::Client(id), epoch, write: write_len(&request) };
                        self.step_request(origin, deadline, request);
                    }
                    Err(refused) => self.answer(id, epoch, write, Outcome::Refused(refused), out),
                },
                Destination::Link { .. }
                    if request == Request::ReadIndex
                        || (matches!(request, Request::Read(_) | Request::Barrier)
                            && self.requests.forward_reads_until.is_none()) =>
                {
                    let origin = Origin { from: From::Client(id), epoch, write: 0 };
                    let tag = self.step_request(origin, deadline, request.clone());
                    let since = self.now.mono;
                    self.requests.local_reads.insert(tag, LocalRead { since, deadline, request });
                    self.requests.wake_by(since.saturating_add(self.slow_read_timeout()));
                }
                // This node is too slow for reads, and no other node can pass a barrier for it.
                Destination::Link { .. } if request == Request::Barrier => {
                    self.answer(id, epoch, write, Outcome::Refused(Refused::TimedOut), out);
                }
                Destination::Elsewhere(_) if matches!(request, Request::Barrier | Request::ReadIndex) => {
                    self.step_request(Origin { from: From::Client(id), epoch, write: 0 }, deadline, request);
                }
                Destination::Link { link, term } => {
                    let read = matches!(request, Request::Read(_)).then(|| request.clone());
                    let sent = Sent { id, epoch, deadline, link, term, read };
                    forwards.push(self.forward(sent, request));
                }
                Destination::Elsewhere(leader) => {
                    self.answer(id, epoch, write, Outcome::Refused(Refused::NotLeader(leader)), out);
                }
            }
        }
        if let Destination::Link { link, term } = destination {
            self.send_forwards(link, term, forwards, out);
        }
        self.bound_queue(out);
    }

    /// Keeps the queue within its limits. The newest requests are refused, so that no pipeline
    /// loses one from its middle.
    fn bound_queue(&mut self, out: &mut Actions<S>) {
        while let Some(Queued { id, epoch, request, .. }) = self.requests.queue.pop_excess() {
            self.answer(id, epoch, is_write(&request), Outcome::Refused(Refused::Busy), out);
        }
        if let Some(until) = self.requests.queue.requests.iter().map(|queued| queued.until).min() {
            self.requests.wake_by(until);
        }
    }

    /// Refuses the requests that have waited for a leader for too long.
    pub(super) fn expire_queued(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        for queued in self.requests.queue.take_all() {
            if queued.until > now {
                self.requests.wake_by(queued.until);
                self.requests.queue.push(queued);
                continue;
            }
            let write = is_write(&queued.request);
            let late = !write && queued.deadline <= now;
            let refused = if late { Refused::TimedOut } else { Refused::NoLeader };
            self.answer(queued.id, queued.epoch, write, Outcome::Refused(refused), out);
        }
    }

    /// Refuses all queued requests.
    pub(in crate::node) fn refuse_queued(&mut self, refused: Refused, out: &mut Actions<S>) {
        for queued in self.requests.queue.take_all() {
            let write = is_write(&queued.request);
            self.answer(queued.id, queued.epoch, write, Outcome::Refused(refused), out);
        }
    }
}
