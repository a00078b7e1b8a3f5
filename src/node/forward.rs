//! Writes that followers forward to the leader, and the replies to them.
//!
//! All writes of a step share one frame, and so do replies. The link keeps their order. A request
//! contains the term in which its sender believes that the receiver leads. The receiver refuses it
//! in any other term. So a request cannot take effect after its sender has given it up and
//! continued at another leader.

use alloc::vec::Vec;

use super::requests::Sent;
use super::{Actions, LinkId, Node, Phase};
use crate::codec::forward::{Answered, Forwarded};
use crate::codec::peer::PeerMessage;
use crate::raft::{NodeId, Role, Term};
use crate::replica::{Outcome, Refused, Request, StateMachine};
use crate::time::Micros;

/// The most packed bytes of requests or replies in one frame. A single one may be longer.
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// The longest timeout of a forwarded request, whatever the peer asks for.
const MAX_BUDGET: Micros = 3_600_000_000;

impl<S: StateMachine> Node<S> {
    /// Records a request as forwarded, and returns its wire form.
    pub(super) fn forward(&mut self, sent: Sent, request: Request) -> Forwarded {
        self.counters.forwarded += 1;
        let id = self.requests.tag();
        self.forward_as(id, sent, request)
    }

    #[inline]
    pub(super) fn forward_as(&mut self, id: u64, mut sent: Sent, request: Request) -> Forwarded {
        let budget = sent.deadline.saturating_sub(self.now.mono);
        // The leader answers at the deadline, and its answer needs time to arrive.
        self.requests.wake_by(self.grace(sent.deadline));
        let (connection, epoch) = (sent.id.connection, sent.epoch);
        if planted!("forward-is-sent-twice") {
            sent.read = Some(request.clone());
        }
        self.requests.sent.insert(id, sent);
        Forwarded { id, connection, epoch, budget, request }
    }

    fn grace(&self, deadline: Micros) -> Micros {
        deadline.saturating_add(self.config.raft.heartbeat_interval)
    }

    /// Sends requests, in order, in as few frames as their bound allows.
    pub(super) fn send_forwards(
        &mut self,
        link: LinkId,
        term: Term,
        forwards: Vec<Forwarded>,
        out: &mut Actions<S>,
    ) {
        for requests in batches(forwards, Forwarded::packed_len) {
            self.send_on(link, &PeerMessage::Forward { term, requests }, out);
        }
    }

    /// Handles the requests that a peer has forwarded.
    pub(super) fn forwarded(
        &mut self,
        link: LinkId,
        term: Term,
        requests: Vec<Forwarded>,
        out: &mut Actions<S>,
    ) {
        let refused = if self.phase == Phase::Stopping {
            Some(Refused::Stopping)
        } else if self.role == Role::Leader
            && (self.term == term || planted!("forward-of-an-earlier-term-is-taken"))
        {
            None
        } else {
            let other = self.leader.filter(|leader| *leader != self.config.raft.id);
            Some(other.map_or(Refused::NoLeader, Refused::NotLeader))
        };
        for Forwarded { id, connection, epoch, budget, request } in requests {
            match refused {
                // A view stays readable when this node loses its leadership.
                _ if matches!(request, Request::NextPiece | Request::DropPieces) => {
                    self.continue_for_peer(link, id, &request, out);
                }
                Some(refused) => {
                    let answer = Answered { id, outcome: Outcome::Refused(refused) };
                    self.requests.answers.entry(link).or_default().push(answer);
                }
                None => {
                    let deadline = self.now.mono.saturating_add(budget.min(MAX_BUDGET));
                    self.peer_request((link, connection, id), epoch, deadline, request);
                }
            }
        }
    }

    /// Sends the replies of this step.
    pub(super) fn flush_answers(&mut self, out: &mut Actions<S>) {
        let limit = self.config.max_frame_bytes().saturating_sub(crate::codec::peer::MAX_HEADER);
        while let Some((link, mut answers)) = self.requests.answers.pop_first() {
            if self.links.peer_of(link).is_none() {
                continue;
            }
            for answer in &mut answers {
                // The reply does not fit into any frame, so the client cannot learn the result.
                if answer.packed_len() > limit {
                    answer.outcome = Outcome::Undetermined;
                }
            }
            for answers in batches(answers, Answered::packed_len) {
                self.send_on(link, &PeerMessage::ForwardReply(answers), out);
            }
        }
    }

    /// Handles the leader's replies. A reply is dropped if its request was given up, or was sent on
    /// another connection.
    pub(super) fn answered(&mut self, link: LinkId, answers: Vec<Answered>, out: &mut Actions<S>) {
        for Answered { id, mut outcome } in answers {
            if matches!(outcome, Outcome::Piece(_)) || self.requests.long.is_any_at_peers() {
                self.follow_pieces(link, id, &mut outcome, out);
            }
            if self.requests.sent.get(&id).is_none_or(|sent| sent.link != link) {
                continue;
            }
            let Some(sent) = self.requests.sent.remove(&id) else { continue };
            match sent.read {
                Some(read) if self.may_retry_read(&outcome) => {
                    self.requests.retry_read(sent.id, sent.epoch, sent.deadline, read);
                    // A leader that steps down may still answer later ones, from an older state.
                    self.retry_forwarded_reads();
                }
                read => self.answer(sent.id, sent.epoch, read.is_none(), outcome, out),
            }
        }
    }

    /// A connection is lost. The writes that were forwarded on it may or may not have arrived.
    #[cold]
    pub(super) fn forwards_lost(&mut self, link: LinkId, out: &mut Actions<S>) {
        self.requests.forget_link(link);
        self.drop_pieces_of_link(link, out);
        self.subscriptions.forget_link(link);
        self.give_up(|sent| sent.link == link, out);
    }

    /// The leader or its term has changed, so earlier forwarded requests are given up. None can
    /// take effect after a later request: it is either in the new leader's log already, or never
    /// will be.
    #[cold]
    pub(super) fn leader_changed(&mut self, leader: NodeId, term: Term, out: &mut Actions<S>) {
        if self.requests.sent.is_empty() {
            return;
        }
        let link = self.links.link_of(leader);
        self.give_up(|sent| Some(sent.link) != link || sent.term != term, out);
    }

    /// Queues all forwarded reads again. Late answers to them are ignored.
    pub(super) fn retry_forwarded_reads(&mut self) {
        for (tag, mut sent) in core::mem::take(&mut self.requests.sent) {
            match sent.read.take() {
                Some(read) => self.requests.retry_read(sent.id, sent.epoch, sent.deadline, read),
                None => {
                    self.requests.sent.insert(tag, sent);
                }
            }
        }
    }

    /// Gives up the selected requests: writes are answered as undetermined, and reads are retried.
    fn give_up(&mut self, which: impl Fn(&Sent) -> bool, out: &mut Actions<S>) {
        for (tag, sent) in core::mem::take(&mut self.requests.sent) {
            if !which(&sent) {
                self.requests.sent.insert(tag, sent);
                continue;
            }
            let Sent { id, epoch, deadline, .. } = sent;
            match sent.read {
                // A read changes nothing, so the next leader can be asked.
                Some(read) => self.requests.retry_read(id, epoch, deadline, read),
                None if planted!("lost-forward-is-refused") => {
                    self.answer(id, epoch, true, Outcome::Refused(Refused::NoLeader), out);
                }
                None => self.answer(id, epoch, true, Outcome::Undetermined, out),
            }
        }
    }

    /// Ends the requests that the leader has not answered in time.
    pub(super) fn expire_forwards(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        for (id, sent) in core::mem::take(&mut self.requests.sent) {
            let end = self.grace(sent.deadline);
            if end > now {
                self.requests.wake_by(end);
                self.requests.sent.insert(id, sent);
                continue;
            }
            self.end_forward(&sent, Refused::TimedOut, out);
        }
    }

    /// Ends a request without the leader's answer. A write is undetermined, and a read is refused
    /// for the reason `read`.
    fn end_forward(&mut self, sent: &Sent, read: Refused, out: &mut Actions<S>) {
        let is_write = sent.read.is_none();
        let outcome = if is_write { Outcome::Undetermined } else { Outcome::Refused(read) };
        self.answer(sent.id, sent.epoch, is_write, outcome, out);
    }

    /// Ends all forwarded requests, because this node stops.
    pub(super) fn end_forwards(&mut self, out: &mut Actions<S>) {
        for (_, sent) in core::mem::take(&mut self.requests.sent) {
            self.end_forward(&sent, Refused::Stopping, out);
        }
    }
}

/// Splits `items` into runs of at most [`BATCH_BYTES`], in order.
pub(super) fn batches<T>(items: Vec<T>, len: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for item in items {
        let more = len(&item);
        if !batch.is_empty() && bytes + more > BATCH_BYTES {
            batches.push(core::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += more;
        batch.push(item);
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    pub(super) fn batches_keep_order_and_bounds_and_a_long_one_is_alone() {
        let sizes = alloc::vec![10, BATCH_BYTES - 10, 1, BATCH_BYTES * 3, 5];
        let got = batches(sizes, |size| *size);
        let expected: [&[usize]; 4] = [&[10, BATCH_BYTES - 10], &[1], &[BATCH_BYTES * 3], &[5]];
        assert_eq!(got, expected);
    }
}
