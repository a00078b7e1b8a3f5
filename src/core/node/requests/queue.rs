//! The queues in which client requests wait until a leader is reachable and has capacity for them. Reads and
//! writes have separate queues, each limited in length and in bytes.

use alloc::collections::VecDeque;

use super::Requests;
use crate::budget;
use crate::node::RequestId;
use crate::node::context::{Context, Situation};
use crate::node::outbox::Outbox;
use crate::replica::{Refused, Request, StateMachine};
use crate::time::Micros;

/// The maximum number of requests in one queue.
const MAX_QUEUED: usize = 64 << 10;

/// A request from one of this node's own clients, with its id, pipeline epoch and deadline.
#[derive(Debug)]
pub(in crate::node) struct Asked {
    pub(super) id: RequestId,
    pub(super) epoch: u32,
    pub(super) deadline: Micros,
    /// The time at which the request began its current wait, either in the queue or in the replica.
    pub(super) since: Micros,
    pub(super) request: Request,
}

impl Asked {
    pub(in crate::node) const fn request(&self) -> &Request {
        &self.request
    }

    /// Returns the number of bytes that this request counts against the queue's limit.
    ///
    /// The size is capped just above the congestion threshold. A huge request thus marks the node as congested,
    /// so that further large requests stay in their sockets, but it does not fill the queue and get the small
    /// requests after it refused.
    #[inline]
    fn counted(&self) -> usize {
        self.request.payload().len().min(budget::CONGESTED + 1)
    }
}

/// A FIFO queue of client requests that are waiting to be sent to the replica or the leader.
#[derive(Debug, Default)]
pub(super) struct Queue {
    requests: VecDeque<Asked>,
    /// The total payload size of the queued requests in bytes, as `Asked::counted` measures it.
    bytes: usize,
    /// The earliest deadline among the requests that were added since the last call of `bound_queues`, which
    /// schedules a wake-up for it.
    soonest: Option<Micros>,
}

impl Queue {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    #[inline]
    pub(super) fn front(&self) -> Option<&Asked> {
        self.requests.front()
    }

    #[inline]
    pub(super) fn push(&mut self, asked: Asked) {
        self.count(&asked);
        self.requests.push_back(asked);
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Asked> {
        self.requests.iter_mut()
    }

    pub(super) fn push_front(&mut self, asked: Asked) {
        self.count(&asked);
        self.requests.push_front(asked);
    }

    /// Returns `requests` to the queue for a retry. The queue is then sorted by request id, so that the
    /// requests of each connection are in their original order.
    pub(super) fn put_back(&mut self, requests: impl IntoIterator<Item = Asked>) {
        requests.into_iter().for_each(|asked| self.push(asked));
        self.requests.make_contiguous().sort_by_key(|asked| asked.id);
    }

    #[inline]
    fn count(&mut self, asked: &Asked) {
        self.bytes += asked.counted();
        self.soonest = Some(self.soonest.map_or(asked.deadline, |at| at.min(asked.deadline)));
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<Asked> {
        let asked = self.requests.pop_front()?;
        self.bytes -= asked.counted();
        Some(asked)
    }

    /// Removes and returns the newest request if the queue exceeds `MAX_QUEUED` requests or `most_bytes`.
    /// Taking the newest ensures that no pipeline loses a request from its middle.
    fn pop_excess(&mut self, most_bytes: usize) -> Option<Asked> {
        if self.len() <= MAX_QUEUED && self.bytes <= most_bytes {
            return None;
        }
        let asked = self.requests.pop_back()?;
        self.bytes -= asked.counted();
        Some(asked)
    }
}

impl Requests {
    /// Returns whether the queued requests take so much memory that the driver should stop reading large
    /// commands from client sockets. Such commands would only use up their timeout in the queue, or be refused
    /// once it is full.
    pub(in crate::node) fn is_congested(&self, node: &Situation) -> bool {
        let is_critical = node.memory_budget.pressure == budget::Pressure::Critical;
        self.queued_bytes() > node.memory_budget.soft(budget::CONGESTED) / if is_critical { 16 } else { 1 }
    }

    pub(in crate::node) fn queued_bytes(&self) -> usize {
        self.writes.queue.bytes + self.reads.queue.bytes
    }

    fn queues(&mut self) -> [&mut Queue; 2] {
        [&mut self.writes.queue, &mut self.reads.queue]
    }

    fn take_queued(&mut self, take: impl Fn(&mut Queue) -> Option<Asked>) -> Option<Asked> {
        self.queues().into_iter().find_map(take)
    }

    /// Refuses the newest requests with `Busy` while a queue exceeds its limits, and schedules a wake-up to
    /// expire the newly queued requests.
    #[inline]
    pub(in crate::node) fn bound_queues<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let soonest = self.queues().map(|queue| queue.soonest.take().filter(|_| !queue.is_empty()));
        if let Some(deadline) = soonest.into_iter().flatten().min() {
            self.wake_by(deadline.min(cx.node.now.mono.saturating_add(cx.node.patience())));
            let most = cx.node.memory_budget.hard(budget::QUEUED);
            while let Some(asked) = self.take_queued(|it| it.pop_excess(most)) {
                self.refuse(&asked, Refused::Busy, cx.out);
            }
        }
    }

    /// Refuses the queued requests that have reached their deadline. If this node cannot reach a majority, also
    /// refuses the requests that have waited four election timeouts for a leader.
    pub(super) fn expire_queued<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let (now, patience) = (cx.node.now.mono, cx.node.patience());
        let (has_leader, hopeless_since) =
            (self.destination(cx.scene()).is_some(), cx.network.hopeless_since(cx.node, cx.scene().raft()));
        for which in 0..2 {
            for mut asked in core::mem::take(self.queues()[which]).requests {
                if asked.request.is_write() {
                    self.writes.window.renew(&mut asked);
                }
                let given_up = hopeless_since.map(|since| since.max(asked.since).saturating_add(patience));
                let end = given_up.map_or(asked.deadline, |at| at.min(asked.deadline));
                if end > now {
                    self.wake_by(end);
                    self.queues()[which].push(asked);
                } else if asked.deadline <= now && !asked.request.is_write() {
                    self.refuse(&asked, Refused::TimedOut, cx.out);
                } else {
                    self.refuse(&asked, if has_leader { Refused::Busy } else { Refused::NoLeader }, cx.out);
                }
            }
        }
    }

    /// Refuses all queued requests, and all writes that are waiting to be sent again, with the reason
    /// `refused`.
    pub(in crate::node) fn refuse_queued<S: StateMachine>(&mut self, refused: Refused, out: &mut Outbox<S>) {
        for asked in self.writes.take_undone() {
            self.refuse(&asked, refused, out);
        }
        while let Some(asked) = self.take_queued(Queue::pop) {
            self.refuse(&asked, refused, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::lone::{Lone, refused, write_of_len};

    fn asked(number: usize, request: Request) -> Asked {
        let id = RequestId { connection: 1, number: number as u64 };
        Asked { id, epoch: 0, deadline: 0, since: 0, request }
    }

    #[test]
    fn queue_gives_up_its_newest_request_beyond_either_limit() {
        let mut queue = Queue::default();
        (1..=2).for_each(|number| queue.push(asked(number, write_of_len(10))));
        assert_eq!(
            [20, 19, 19].map(|most| queue.pop_excess(most).map(|it| it.id.number)),
            [None, Some(2), None]
        );
        (2..=MAX_QUEUED + 1).for_each(|number| queue.push(asked(number, Request::Barrier)));
        assert_eq!([(); 2].map(|()| queue.pop_excess(10).is_some()), [true, false]);
    }

    #[test]
    fn node_is_congested_once_both_queues_together_exceed_the_budget() {
        let node = &mut Lone::only().node;
        node.requests.writes.queue.push(asked(1, write_of_len(budget::CONGESTED)));
        assert!(!node.requests.is_congested(&node.situation));
        node.requests.reads.queue.push(asked(2, Request::Read("a".into())));
        assert!(node.requests.is_congested(&node.situation));
    }

    #[test]
    fn huge_request_counts_only_as_congestion_and_the_newest_beyond_the_budget_is_refused() {
        let (mut only, huge) = (Lone::only(), write_of_len(2 * budget::CONGESTED));
        let count = budget::QUEUED / budget::CONGESTED;
        (1..=count).for_each(|number| only.node.requests.writes.queue.push(asked(number, huge.clone())));
        assert_eq!(
            only.call(|node| node.requests.bound_queues(&mut lend!(node))).replies,
            [(count as u64, refused(Refused::Busy))]
        );
        only.call(|node| node.requests.refuse_queued(Refused::Stopping, &mut node.out));
        assert_eq!(only.node.requests.queued_bytes(), 0);
    }

    #[test]
    fn retried_requests_return_in_their_order_and_the_earliest_deadline_counts() {
        let mut queue = Queue::default();
        queue.push(asked(3, Request::Barrier));
        queue.put_back([2, 1].map(|number| Asked { deadline: 9, ..asked(number, Request::Barrier) }));
        assert_eq!(Vec::from_iter(queue.requests.iter().map(|it| it.id.number)), [1, 2, 3]);
        assert_eq!(queue.soonest, Some(0));
    }
}
