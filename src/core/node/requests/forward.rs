//! The frames in which a follower forwards requests to the leader, and in which the leader sends the replies.
//! The requests of one step are batched into as few frames as possible, and so are the replies. The connection
//! keeps them in order.

use alloc::vec::Vec;

use super::queue::Asked;
use super::{Destination, Requests};
use crate::codec::forward::{Answered, Forwarded};
use crate::codec::peer::PeerMessage;
use crate::node::LinkId;
use crate::node::context::{Context, Situation};
use crate::raft::NodeId;
use crate::replica::{self, Outcome, StateMachine, Tag};
use crate::time::Micros;

/// The maximum encoded size of the requests or replies that are batched into one frame. A single request or
/// reply that is larger gets a frame of its own.
pub(in crate::node) const BATCH_BYTES: usize = 1 << 20;

/// The longest reply of a leader, in bytes, that a follower decodes as a check.
const MAX_CHECKED_REPLY: usize = 64 << 10;

/// Returns whether `outcome` is a reply that this build cannot read, as when the leader lacks its query, or a field
/// of its result. This node's own state then gives the reply.
#[inline]
pub(super) fn is_foreign_reply(outcome: &Outcome, node: &Situation) -> bool {
    planted!("foreign-reply-is-passed-on" => return false);
    let (Outcome::Reply(reply), Some(program)) = (outcome, &node.program) else { return false };
    (1..=MAX_CHECKED_REPLY).contains(&reply.len()) && !(program.can_read_reply)(reply)
}

impl Requests {
    /// Converts a client request into the form in which it is forwarded under `id`, and schedules the check for
    /// its timeout. The deadline is sent as the remaining time, because the clocks of two nodes are unrelated.
    #[inline]
    pub(super) fn forward(&mut self, id: Tag, asked: &Asked, node: &Situation) -> Forwarded {
        self.wake_by(asked.deadline.saturating_add(self.grace(node)));
        let (connection, budget) = (asked.id.connection, asked.deadline.saturating_sub(node.now.mono));
        Forwarded { id, connection, epoch: asked.epoch, budget, request: asked.request.clone() }
    }

    /// Returns how long a follower keeps waiting after the deadline of a forwarded request. The leader answers
    /// at the deadline at the latest, and its answer needs time to arrive.
    pub(super) fn grace(&self, node: &Situation) -> Micros {
        node.config.raft.heartbeat_interval
    }

    /// Sends `forwards` on `link` in order, in as few frames as `BATCH_BYTES` allows. With `is_traced`, the
    /// frames carry this process's id, which the leader puts into the log entries of the writes.
    pub(super) fn send_forwards<S: StateMachine>(
        &mut self,
        link: LinkId,
        is_traced: bool,
        forwards: Vec<Forwarded>,
        cx: &mut Context<'_, S>,
    ) {
        let (term, process) = (cx.node.term, cx.node.process_number);
        for requests in batches(forwards, Forwarded::packed_len) {
            let message = match is_traced {
                true => PeerMessage::Submit { term, process, requests },
                false => PeerMessage::Forward { term, requests },
            };
            cx.out.send_on(link, &message);
        }
    }

    /// Sends the replies to forwarded requests that this step has collected, batched for each link.
    pub(in crate::node) fn flush_answers<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let limit = cx.node.config.max_frame_bytes().saturating_sub(crate::codec::peer::MAX_HEADER);
        while let Some((link, mut answers)) = self.answers.pop_first() {
            if cx.links.peer_of(link).is_none() {
                continue;
            }
            for answer in &mut answers {
                // The reply is too large for any frame. Send `Undetermined` instead, so that the forwarding
                // node computes the result from its own replica.
                if answer.packed_len() > limit {
                    answer.outcome = Outcome::Undetermined;
                }
            }
            for answers in batches(answers, Answered::packed_len) {
                cx.out.send_on(link, &PeerMessage::ForwardReply(answers));
            }
            self.ask_for_receipt(link, cx.out);
        }
    }

    /// Handles a frame of the leader's replies to requests that this node has forwarded.
    pub(in crate::node) fn answered<S: StateMachine>(
        &mut self,
        (peer, link): (NodeId, LinkId),
        answers: Vec<Answered>,
        cx: &mut Context<'_, S>,
    ) {
        // Count successful replies as a sign of life from the leader, because its heartbeats may be queued
        // behind many such frames. Refusals do not count, since a deposed leader sends those too.
        if matches!(answers.first(), Some(Answered { outcome: Outcome::Reply(_), .. })) && cx.member.is_some()
        {
            cx.out.inbox.push(replica::Event::Contact { peer });
        }
        for Answered { id, outcome } in answers {
            if self.writes.runs.has_call(id) {
                // An answer that is unknown, unreadable or from an old link is ignored, because this node's log shows the outcome.
                if self.writes.destination() == Some(Destination::Link(link))
                    && outcome != Outcome::Undetermined
                    && !is_foreign_reply(&outcome, cx.node)
                {
                    self.end_forwarded_call(id, outcome, cx);
                }
            } else if let Some(outcome) = self.write_answered(link, id, outcome, cx) {
                self.part_answered(link, id, cx);
                self.read_answered(link, id, outcome, cx);
            }
        }
    }
}

/// Splits `items` into consecutive batches whose sizes, as measured by `len`, add up to at most
/// [`BATCH_BYTES`]. A larger item forms a batch of its own.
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
    fn forwarded_requests_are_split_in_order_into_size_limited_batches() {
        let sizes = vec![10, BATCH_BYTES - 10, 1, BATCH_BYTES * 3, 5];
        let got = batches(sizes, |size| *size);
        let expected: [&[usize]; 4] = [&[10, BATCH_BYTES - 10], &[1], &[BATCH_BYTES * 3], &[5]];
        assert_eq!(got, expected);
        assert_eq!(batches(vec![BATCH_BYTES + 1, 1, 2], |size| *size), [vec![BATCH_BYTES + 1], vec![1, 2]]);
    }
}
