//! Linearizable reads at the leader by ReadIndex (dissertation §6.4).

use alloc::collections::VecDeque;

use super::log_time::ReadTime;
use super::role::State;
use super::{Action, Actions, LogIndex, Message, NodeId, QueryId, Raft, ReadId, Refusal, Round, quorum};
use crate::time::Millis;

/// Who asked for a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Asker {
    /// This node's embedder.
    Own(ReadId),
    /// A peer.
    Peer(NodeId, QueryId),
}

/// One read.
#[derive(Debug, Clone, Copy, Hash)]
struct Pending {
    asker: Asker,
    /// The commit index when the read arrived. Unknown before the first commit of the term (trap
    /// 21). From cluster version 3 on that of `time`.
    index: Option<LogIndex>,
    /// The log time by which the read is judged, from cluster version 3 on: when its round was sent.
    time: Option<Millis>,
    /// The round that was sent after the read arrived. Earlier rounds prove nothing for it (trap
    /// 21).
    round: Option<Round>,
}

/// Waiting reads, oldest first.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct PendingReads {
    queue: VecDeque<Pending>,
    /// How many of the last ones have no round yet.
    without_round: usize,
}

impl PendingReads {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Adds a read. `index` is the commit index, if it is known.
    pub(super) fn push(&mut self, asker: Asker, index: Option<LogIndex>) {
        self.queue.push_back(Pending { asker, index, time: None, round: None });
        self.without_round += 1;
    }

    /// The commit index is known from now on.
    pub(super) fn open(&mut self, commit: LogIndex) {
        for pending in self.queue.iter_mut().filter(|p| p.index.is_none()) {
            pending.index = Some(commit);
        }
    }

    /// Whether a read waits for a round to be sent. A read without an index waits for the first
    /// commit instead.
    pub(super) fn wants_round(&self) -> bool {
        self.without_round > 0 && self.queue.back().is_some_and(|p| p.index.is_some())
    }

    /// A round is sent. It confirms all reads that have arrived. `at` is the time by which they are
    /// judged, and the commit index that belongs to it.
    pub(super) fn depart(&mut self, round: Round, at: Option<ReadTime>) {
        let start = self.queue.len() - self.without_round;
        for pending in self.queue.range_mut(start..).filter(|p| p.index.is_some()) {
            pending.round = Some(round);
            if let Some(ReadTime { index, time }) = at {
                // Counterexample: a command prolonged the life of a key, and was committed between
                // the arrival of a read and its round. The state at the earlier index did not have
                // it, and the time of the round was past the old end of that life.
                (pending.index, pending.time) = (Some(index), Some(time));
                planted!("read-time-without-its-index" => pending.index = Some(0));
            }
            self.without_round -= 1;
        }
    }

    /// The next read that round `confirmed` or an earlier one confirms.
    pub(super) fn pop_confirmed(&mut self, confirmed: Round) -> Option<(Asker, LogIndex, Option<Millis>)> {
        let front = self.queue.front()?;
        let index = front.index?;
        let round = front.round?;
        let mut is_confirmed = round <= confirmed;
        planted!("older-round-confirms-read" => is_confirmed = round <= confirmed.saturating_add(1));
        planted!("read-without-a-round" => is_confirmed = true);
        if !is_confirmed {
            return None;
        }
        let (asker, time) = (front.asker, front.time);
        self.queue.pop_front();
        Some((asker, index, time))
    }

    /// The same reads with all nodes renamed.
    #[cfg(feature = "sim")]
    pub(super) fn named(&self, names: &dyn Fn(NodeId) -> NodeId) -> Self {
        let mut named = self.clone();
        for pending in &mut named.queue {
            if let Asker::Peer(id, _) = &mut pending.asker {
                *id = names(*id);
            }
        }
        named
    }

    /// Removes all reads, to abort them. Peers notice by themselves that the leader is gone.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = ReadId> + '_ {
        self.without_round = 0;
        self.queue.drain(..).filter_map(|pending| match pending.asker {
            Asker::Own(read) => Some(read),
            Asker::Peer(..) => None,
        })
    }
}

impl Raft {
    /// A read at a leader.
    pub(super) fn on_read(&mut self, asker: Asker, out: &mut Actions) {
        if let (Asker::Peer(..), State::Leader(lead)) = (&asker, &mut self.state) {
            // The peer needs every entry for this read, and more of its reads are likely to follow.
            lead.thrift.rest(self.now.mono.saturating_add(self.config.election_timeout));
        }
        // Reads that came earlier in the batch may be answerable already, as they would be one by
        // one.
        if self.is_full_of_reads() {
            self.count_round(out);
        }
        if self.is_full_of_reads() {
            // A peer asks again by itself.
            if let Asker::Own(read) = asker {
                out.push(Action::ReadAborted { read, reason: Refusal::ReadsFull });
            }
            return;
        }
        let (commit, now) = (self.commit, self.now.mono);
        let State::Leader(lead) = &self.state else { return };
        let mut is_known = commit >= lead.first;
        planted!("read-before-the-no-op" => is_known = true);
        if is_known && lead.lease.holds(now) && self.is_timely() {
            let time = self.offsets.are_kept().then_some(self.read_time.time);
            return self.answer_read(asker, commit, time, out);
        }
        if let State::Leader(lead) = &mut self.state {
            lead.reads.push(asker, is_known.then_some(commit));
        }
    }

    fn is_full_of_reads(&self) -> bool {
        matches!(&self.state, State::Leader(lead) if lead.reads.len() >= self.config.max_pending_reads)
    }

    fn answer_read(&mut self, asker: Asker, index: LogIndex, time: Option<Millis>, out: &mut Actions) {
        let term = self.hard.term;
        if let Some(time) = time {
            self.read_time.advance(index, time);
        }
        match asker {
            Asker::Own(read) => out.push(Action::ReadReady { read, index }),
            Asker::Peer(to, query) => {
                let reply = match time {
                    Some(time) => Message::TimedReadIndexReply { term, query, index, time },
                    None => Message::ReadIndexReply { term, query, index },
                };
                self.send(to, reply, out);
                let now = self.now.mono;
                if let State::Leader(lead) = &mut self.state
                    && lead.peers.get(to).is_some_and(|peer| peer.told < index)
                {
                    // The peer can answer the read only when it knows this commit index.
                    lead.tell_at = Some(now);
                }
            }
        }
    }

    /// A peer has answered `round`.
    pub(super) fn note_round(&mut self, from: NodeId, round: Round) {
        let now = self.now.mono;
        let State::Leader(lead) = &mut self.state else { return };
        if let Some(peer) = lead.peers.get_mut(from) {
            // A round that was never sent cannot be answered.
            if round <= lead.round {
                peer.answered(round, now);
            }
        }
    }

    /// A leader that is a majority by itself needs no confirmation. Checked after each event, so
    /// that a later change of the membership in the same batch makes no difference.
    #[inline]
    pub(super) fn settle_reads_alone(&mut self, out: &mut Actions) {
        if self.has_reads() {
            let latest = self.membership.latest();
            if latest.voters.as_slice() == [self.config.id] && !latest.is_joint() {
                self.settle_reads(out);
            }
        }
    }

    /// Whether a read, or the time of the next ones, waits for the answers of a round.
    #[inline]
    fn has_reads(&self) -> bool {
        matches!(&self.state, State::Leader(lead) if lead.reads.len() > 0 || lead.timed_round.is_some())
    }

    /// Sends a round if a read needs one, and answers the confirmed reads.
    #[inline]
    pub(super) fn settle_reads(&mut self, out: &mut Actions) {
        if self.has_reads() {
            self.send_wanted_round(out);
            self.count_round(out);
        }
    }

    fn send_wanted_round(&mut self, out: &mut Actions) {
        if let State::Leader(lead) = &self.state
            && lead.reads.wants_round()
        {
            self.ask_nearest(out);
        }
    }

    /// Sends a round to the nearest peers that form a majority with the leader, so that the others
    /// have nothing to do. Asks all peers if one of the nearest may be slow, and again if they do
    /// not answer soon. Always asking all peers costs 64 concurrent readers up to 12 %.
    fn ask_nearest(&mut self, out: &mut Actions) {
        let Some(few) = self.nearest() else { return self.send_round(out) };
        let State::Leader(lead) = &mut self.state else { return };
        let at = self.now.mono.saturating_add(self.config.read_patience());
        lead.widen_at = lead.widen_at.or(Some(at));
        self.send_round_to(|id| few.contains(&id), out);
    }

    /// Whom to ask. `None` for all peers.
    pub(super) fn nearest(&self) -> Option<quorum::Few> {
        let State::Leader(lead) = &self.state else { return None };
        let (last, now, patience) = (self.log.last().index, self.now.mono, self.config.read_patience());
        let few = quorum::nearest(self.membership.latest(), self.config.id, |id| {
            lead.peers.get(id).and_then(|peer| peer.distance(last, patience, now))
        })?;
        (few.len() < lead.peers.len()).then_some(few)
    }

    /// Answers the reads whose round a majority has answered.
    #[inline]
    pub(super) fn answer_reads(&mut self, out: &mut Actions) {
        if self.has_reads() {
            self.count_round(out);
        }
    }

    fn count_round(&mut self, out: &mut Actions) {
        let me = self.config.id;
        let State::Leader(lead) = &mut self.state else { return };
        let (own, peers) = (lead.round, &lead.peers);
        let confirmed = quorum::agreed(self.membership.latest(), |id| {
            if id == me { own } else { peers.get(id).map_or(0, |p| p.round) }
        });
        if let Some((_, at)) = lead.timed_round.take_if(|(round, _)| *round <= confirmed) {
            self.read_time.advance(at.index, at.time);
        }
        let mut answered = false;
        while let State::Leader(lead) = &mut self.state
            && let Some((asker, index, time)) = lead.reads.pop_confirmed(confirmed)
        {
            self.answer_read(asker, index, time, out);
            answered = true;
        }
        if answered && let State::Leader(lead) = &mut self.state {
            // The nearest peers do answer, so they get the same time again for the remaining reads.
            let at = self.now.mono.saturating_add(self.config.read_patience());
            lead.widen_at = lead.widen_at.filter(|_| lead.reads.len() > 0).map(|_| at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trap_21_a_round_speaks_only_for_reads_that_came_before_it() {
        let mut reads = PendingReads::default();
        reads.push(Asker::Own(1), Some(5));
        reads.depart(1, None);
        reads.push(Asker::Own(2), Some(6));
        assert_eq!(reads.pop_confirmed(1), Some((Asker::Own(1), 5, None)));
        assert_eq!(reads.pop_confirmed(1), None);
        assert!(reads.wants_round());
        reads.depart(2, None);
        assert_eq!(reads.pop_confirmed(1), None);
        assert_eq!(reads.pop_confirmed(2), Some((Asker::Own(2), 6, None)));
    }

    #[test]
    fn trap_21_a_read_before_the_first_commit_gets_neither_round_nor_answer() {
        let mut reads = PendingReads::default();
        reads.push(Asker::Own(1), None);
        assert!(!reads.wants_round());
        reads.depart(1, None);
        assert_eq!(reads.pop_confirmed(9), None);
        reads.open(7);
        assert!(reads.wants_round());
        reads.depart(2, None);
        assert_eq!(reads.pop_confirmed(1), None);
        assert_eq!(reads.pop_confirmed(2), Some((Asker::Own(1), 7, None)));
        assert_eq!(reads.len(), 0);
    }

    #[test]
    fn the_time_of_a_read_comes_with_its_index() {
        let mut reads = PendingReads::default();
        reads.push(Asker::Own(1), Some(5));
        reads.depart(1, Some(ReadTime { index: 8, time: 100 }));
        assert_eq!(reads.pop_confirmed(1), Some((Asker::Own(1), 8, Some(100))));
    }

    #[test]
    fn none_is_forgotten() {
        let mut reads = PendingReads::default();
        reads.push(Asker::Own(1), Some(1));
        reads.depart(1, None);
        reads.push(Asker::Own(2), Some(1));
        assert!(reads.drain().eq([1, 2]));
        assert!(!reads.wants_round());
    }
}
