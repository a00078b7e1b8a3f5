//! Linearizable reads at followers and learners (dissertation §6.4): the node asks the leader from
//! which index on its own state can serve them.
//!
//! Questions are numbered. An answer also answers all earlier questions, because they went to the
//! same leader. The incarnation in the question's id distinguishes late answers to questions of an
//! earlier incarnation (trap 21).

use alloc::collections::VecDeque;

use super::role::State;
use super::{Action, Actions, LogIndex, Message, NodeId, QueryId, Raft, ReadId, Refusal};
use crate::time::{Micros, Millis};

/// Reads that wait for an answer of the leader, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Queries {
    /// Each read with the number of its question; 0 if none was sent.
    pub(super) waiting: VecDeque<(ReadId, u64)>,
    /// The last question that was sent.
    pub(super) last: u64,
    /// When it was sent.
    pub(super) asked_at: Micros,
}

impl Queries {
    fn push(&mut self, read: ReadId) {
        self.waiting.push_back((read, 0));
    }

    /// Sends a question for all reads so far. `None` if there is no new read since the last one.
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

    /// The next read that question `number` or an earlier one covers.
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
    /// A read at a node that does not lead. Without a known leader it is refused.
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

    /// Asks the leader about new reads.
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

    /// The leader is alive. If it has not answered a question for a while, the question or its
    /// answer was lost, and is sent again.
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

    /// The leader's answer to this question and all earlier ones. `time` is the log time by which they
    /// are judged.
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

    /// The asked node does not lead any more, as far as this node knows.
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
    fn trap_21_a_query_speaks_only_for_reads_that_came_before_it() {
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
