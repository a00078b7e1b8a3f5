//! Linearizable reads at followers and learners (dissertation §6.4). The node sends a `ReadIndex` request (a
//! *query*) to the leader, which replies with the index that the node must apply before it serves the read.
//!
//! One query covers all reads that arrived before it was sent. Queries are numbered, and the reply to a query
//! also answers all earlier queries, because they went to the same leader. The query id includes the node's
//! incarnation number, so a late reply to a query from before a restart is ignored (trap 21).

use alloc::collections::VecDeque;

use super::role::State;
use super::{Action, Actions, LogIndex, Message, NodeId, QueryId, Raft, ReadId, Refusal};
use crate::time::{Micros, Millis};

/// A follower's reads that are waiting for a read index from the leader, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Queries {
    /// Each waiting read, with the number of the `ReadIndex` request that covers it, or 0 if no request has
    /// been sent for it yet.
    pub(super) waiting: VecDeque<(ReadId, u64)>,
    /// The number of the last `ReadIndex` request that was sent.
    pub(super) last: u64,
    /// The time at which the last `ReadIndex` request was sent or resent.
    pub(super) asked_at: Micros,
}

impl Queries {
    fn push(&mut self, read: ReadId) {
        self.waiting.push_back((read, 0));
    }

    /// Assigns a new request number to all reads that do not have a number yet, and returns it. Returns `None`
    /// if there are no such reads.
    fn depart(&mut self, now: Micros) -> Option<u64> {
        if self.waiting.back()?.1 != 0 {
            return None;
        }
        self.last += 1;
        self.asked_at = now;
        for (_, query) in self.waiting.iter_mut().rev().take_while(|(_, query)| *query == 0) {
            *query = self.last;
        }
        Some(self.last)
    }

    /// Removes and returns the oldest read, if request `number` or an earlier request covers it.
    fn pop_answered(&mut self, number: u64) -> Option<ReadId> {
        let (read, query) = self.waiting.front().copied()?;
        if query == 0 || query > number {
            return None;
        }
        self.waiting.pop_front();
        Some(read)
    }
}

impl Raft {
    /// Queues a read at a node that is not the leader. The read is aborted if no leader is known, or if too
    /// many reads are waiting.
    pub(super) fn on_read_elsewhere(&mut self, read: ReadId, out: &mut Actions) {
        let reason = match (&self.state, self.leader) {
            (State::Follower, Some(_)) if self.queries.waiting.len() < self.config.max_pending_reads => {
                return self.queries.push(read);
            }
            (State::Follower, Some(_)) => Refusal::ReadsFull,
            (_, leader) => Refusal::NotLeader(leader),
        };
        out.push(Action::ReadAborted { read, reason });
    }

    /// Sends one `ReadIndex` request to the leader for all reads that arrived in this batch.
    #[inline]
    pub(super) fn settle_queries(&mut self, out: &mut Actions) {
        if !self.queries.waiting.is_empty() {
            self.send_query(out);
        }
    }

    fn send_query(&mut self, out: &mut Actions) {
        let Some(leader) = self.leader else { return };
        if let Some(number) = self.queries.depart(self.now.mono) {
            self.ask(leader, number, out);
        }
    }

    /// Resends the last `ReadIndex` request if it has been unanswered for a heartbeat interval. Called when a
    /// heartbeat arrives: the leader is alive, so the request or its reply was probably lost.
    #[inline(always)]
    pub(super) fn repeat_query(&mut self, leader: NodeId, out: &mut Actions) {
        let age = self.now.mono.saturating_sub(self.queries.asked_at);
        let asked = self.queries.waiting.front().is_some_and(|(_, query)| *query != 0);
        if asked && age >= self.config.heartbeat_interval {
            self.queries.asked_at = self.now.mono;
            self.ask(leader, self.queries.last, out);
        }
    }

    fn ask(&self, leader: NodeId, number: u64, out: &mut Actions) {
        let query = QueryId { life: self.life, number };
        self.send(leader, Message::ReadIndex { term: self.hard.term, query }, out);
    }

    /// Handles the leader's reply to a `ReadIndex` request, and emits `ReadReady` for the reads of that request
    /// and of all earlier requests. `time` is the log time against which these reads check key expiry.
    pub(super) fn on_read_index_reply(
        &mut self,
        query: QueryId,
        index: LogIndex,
        time: Option<Millis>,
        out: &mut Actions,
    ) {
        let mut is_ours = query.life == self.life;
        planted!("query-of-another-life-is-answered" => is_ours = true);
        if !is_ours {
            return;
        }
        if let Some(time) = time {
            self.read_time.advance(index, time);
        }
        while let Some(read) = self.queries.pop_answered(query.number) {
            out.push(Action::ReadReady { read, index });
        }
    }

    /// Aborts all reads that are waiting for a read index from the leader. Called when the leader or the term
    /// changes, and when the node halts.
    pub(super) fn abort_queries(&mut self, reason: Refusal, out: &mut Actions) {
        for (read, _) in self.queries.waiting.drain(..) {
            out.push(Action::ReadAborted { read, reason });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trap_21_read_index_reply_covers_only_reads_queued_before_the_request() {
        let mut queries = Queries::default();
        assert_eq!(queries.depart(0), None);
        queries.push(1);
        queries.push(2);
        assert_eq!(queries.depart(0), Some(1));
        assert_eq!(queries.depart(0), None);
        queries.push(3);
        assert_eq!(queries.pop_answered(9), Some(1));
        assert_eq!(queries.pop_answered(9), Some(2));
        assert_eq!(queries.pop_answered(9), None, "it has not left");
        assert_eq!(queries.depart(0), Some(2));
        assert_eq!(queries.pop_answered(1), None);
        assert_eq!(queries.pop_answered(2), Some(3));
    }
}
