//! The frames in which followers forward requests to the leader, and in which it replies. All requests of a
//! step share one frame, and so do replies. The link keeps their order.

use alloc::vec::Vec;

use super::queue::Asked;
use crate::codec::forward::{Answered, Forwarded};
use crate::codec::peer::PeerMessage;
use crate::node::{Actions, LinkId, Node};
use crate::raft::NodeId;
use crate::replica::{self, Outcome, StateMachine, Tag};
use crate::time::Micros;

/// The most packed bytes of requests or replies in one frame. A single one may be longer.
pub(in crate::node) const BATCH_BYTES: usize = 1 << 20;

impl<S: StateMachine> Node<S> {
    /// The wire form of a request that is about to be forwarded.
    #[inline]
    pub(super) fn forward(&mut self, id: Tag, asked: &Asked) -> Forwarded {
        self.requests.wake_by(asked.deadline.saturating_add(self.grace()));
        let (connection, budget) = (asked.id.connection, asked.deadline.saturating_sub(self.now.mono));
        Forwarded { id, connection, epoch: asked.epoch, budget, request: asked.request.clone() }
    }

    /// The leader answers at the deadline, and its answer gets this long to arrive.
    pub(super) fn grace(&self) -> Micros {
        self.config.raft.heartbeat_interval
    }

    /// Sends requests, in order, in as few frames as their bound allows.
    pub(super) fn send_forwards(
        &mut self,
        link: LinkId,
        is_traced: bool,
        forwards: Vec<Forwarded>,
        out: &mut Actions<S>,
    ) {
        let (term, process) = (self.term, self.process_number);
        for requests in batches(forwards, Forwarded::packed_len) {
            let message = match is_traced {
                true => PeerMessage::Submit { term, process, requests },
                false => PeerMessage::Forward { term, requests },
            };
            self.send_on(link, &message, out);
        }
    }

    /// Sends the replies of this step.
    pub(in crate::node) fn flush_answers(&mut self, out: &mut Actions<S>) {
        let limit = self.config.max_frame_bytes().saturating_sub(crate::codec::peer::MAX_HEADER);
        while let Some((link, mut answers)) = self.requests.answers.pop_first() {
            if self.links.peer_of(link).is_none() {
                continue;
            }
            for answer in &mut answers {
                // The reply does not fit into any frame, so its node has to find the result by itself.
                if answer.packed_len() > limit {
                    answer.outcome = Outcome::Undetermined;
                }
            }
            for answers in batches(answers, Answered::packed_len) {
                self.send_on(link, &PeerMessage::ForwardReply(answers), out);
            }
            self.ask_for_receipt(link, out);
        }
    }

    /// Handles the leader's replies.
    pub(in crate::node) fn answered(
        &mut self,
        (peer, link): (NodeId, LinkId),
        answers: Vec<Answered>,
        out: &mut Actions<S>,
    ) {
        // Heartbeats may wait behind many such frames. A former leader still refuses, which is no sign of one.
        if matches!(answers.first(), Some(Answered { outcome: Outcome::Reply(_), .. }))
            && self.member.is_some()
        {
            self.inbox.push(replica::Event::Contact { peer });
        }
        for Answered { id, outcome } in answers {
            if let Some(outcome) = self.write_answered(link, id, outcome, out) {
                self.part_answered(link, id);
                self.read_answered(link, id, outcome, out);
            }
        }
    }
}

/// Splits `items` into runs of at most [`BATCH_BYTES`], in order.
pub(in crate::node) fn batches<T>(items: Vec<T>, len: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    if items.iter().map(&len).sum::<usize>() <= BATCH_BYTES {
        return if items.is_empty() { Vec::new() } else { alloc::vec![items] };
    }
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
    fn batches_keep_order_and_bounds_and_a_long_one_is_alone() {
        let sizes = vec![10, BATCH_BYTES - 10, 1, BATCH_BYTES * 3, 5];
        let got = batches(sizes, |size| *size);
        let expected: [&[usize]; 4] = [&[10, BATCH_BYTES - 10], &[1], &[BATCH_BYTES * 3], &[5]];
        assert_eq!(got, expected);
    }
}
