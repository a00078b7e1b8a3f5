//! Linearizable reads at the leader, using ReadIndex (dissertation §6.4).
//!
//! A leader may have been replaced without knowing it, so it must confirm its leadership before it serves a
//! read:
//!
//! 1. The read is queued with the current commit index. A new leader first waits until an entry of its own term
//!    is committed, because only then is its commit index up to date.
//! 2. At the end of the batch, one round of heartbeats is sent for all new reads. To save work, the round goes
//!    only to the nearest majority if possible.
//! 3. Once a majority has answered that round or a later round, the read is ready.
//!
//! `ReadIndex` requests from followers wait in the same queue. While a lease is valid (`lease.rs`), steps 2 and
//! 3 are skipped. From cluster version 3 on, a read also gets a timestamp (`log_time.rs`).

use alloc::collections::VecDeque;

use super::log_time::ReadTime;
use super::role::State;
use super::{Action, Actions, LogIndex, Message, NodeId, QueryId, Raft, ReadId, Refusal, Round, quorum};
use crate::time::Millis;

/// The origin of a read that is waiting at the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Asker {
    /// A local read, requested with `Event::Read`.
    Own(ReadId),
    /// A follower's or learner's `ReadIndex` request.
    Peer(NodeId, QueryId),
}

/// A read that is waiting for the leader to confirm its leadership.
#[derive(Debug, Clone, Copy, Hash)]
struct Pending {
    asker: Asker,
    /// The read index: the commit index when the read arrived, or `None` until the leader has committed an
    /// entry of its own term (trap 21). From cluster version 3 on, the value is updated together with `time`.
    index: Option<LogIndex>,
    /// The log time against which the read checks key expiry. Set when the read's round of heartbeats is sent,
    /// from cluster version 3 on.
    time: Option<Millis>,
    /// The first round of heartbeats that was sent after the read arrived. Replies to earlier rounds cannot
    /// confirm the read (trap 21).
    round: Option<Round>,
}

/// The reads that are waiting at the leader for confirmation, oldest first.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct PendingReads {
    queue: VecDeque<Pending>,
    /// The number of reads at the back of the queue for which no round of heartbeats has been sent yet.
    without_round: usize,
    /// The index that must be committed before a new read gets its read index, or 0.
    pub(super) floor: LogIndex,
    /// Whether no read gets its read index, however far the log is committed.
    is_paused: bool,
}

impl PendingReads {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Queues a read. `index` is the commit index, or `None` if the leader has not yet committed an entry of
    /// its own term.
    pub(super) fn push(&mut self, asker: Asker, index: Option<LogIndex>) {
        self.queue.push_back(Pending { asker, index, time: None, round: None });
        self.without_round += 1;
    }

    /// Sets `commit` as the read index of the reads that were waiting for the leader's first commit in its
    /// term.
    pub(super) fn open(&mut self, commit: LogIndex) {
        for pending in self.queue.iter_mut().filter(|p| p.index.is_none() && !self.is_paused) {
            pending.index = Some(commit);
        }
    }

    /// Returns whether any read needs a new round of heartbeats. Reads without a read index do not count,
    /// because they first wait for the leader's first commit.
    pub(super) fn wants_round(&self) -> bool {
        self.without_round > 0 && self.queue.back().is_some_and(|p| p.index.is_some())
    }

    /// Assigns `round`, which is being sent, to all reads that have a read index but no round yet. `at` is the
    /// timestamp for these reads, with the commit index at which that timestamp is valid.
    pub(super) fn depart(&mut self, round: Round, at: Option<ReadTime>) {
        let start = self.queue.len() - self.without_round;
        for pending in self.queue.range_mut(start..).filter(|p| p.index.is_some()) {
            pending.round = Some(round);
            if let Some(ReadTime { index, time }) = at {
                // Update the index together with the time. A command that extends a TTL may have committed
                // since the read arrived. Combining the old index with the new time would show that key as
                // expired.
                (pending.index, pending.time) = (pending.index.max(Some(index)), Some(time));
                planted!("read-time-without-its-index" => pending.index = Some(0));
            }
            self.without_round -= 1;
        }
    }

    /// Removes the oldest read if its round is at most `confirmed` and its index at most `commit`, and returns the
    /// read's origin, index and timestamp.
    pub(super) fn pop_confirmed(
        &mut self,
        confirmed: Round,
        commit: LogIndex,
    ) -> Option<(Asker, LogIndex, Option<Millis>)> {
        let front = self.queue.front()?;
        let index = front.index.filter(|it| *it <= commit)?;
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

    /// Returns a copy of the queue in which each node id is mapped through `names`, for the model checker.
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

    /// Removes all reads, and returns the ids of the local reads so that they can be aborted. Peers need no
    /// reply, because they abort their own reads when they notice the change of leader.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = ReadId> + '_ {
        self.without_round = 0;
        self.queue.drain(..).filter_map(|pending| match pending.asker {
            Asker::Own(read) => Some(read),
            Asker::Peer(..) => None,
        })
    }
}

impl Raft {
    /// Handles a local read or a peer's `ReadIndex` request at the leader. The read is answered immediately
    /// under a valid lease, refused if the queue is full, and otherwise queued for confirmation.
    pub(super) fn on_read(&mut self, asker: Asker, out: &mut Actions) {
        if let (Asker::Peer(..), State::Leader(lead)) = (&asker, &mut self.state) {
            // Stop delaying entries to peers outside the fastest majority for a while. This peer needs all
            // committed entries to serve the read, and will probably send more reads.
            lead.thrift.rest(self.now.mono.saturating_add(self.config.election_timeout));
        }
        // Before refusing the read, answer the queued reads that are already confirmed. That may free a slot,
        // just as it would if the events were not batched.
        if self.is_full_of_reads() {
            self.count_round(out);
        }
        if self.is_full_of_reads() {
            // Drop a peer's request silently, because the peer retries by itself.
            if let Asker::Own(read) = asker {
                out.push(Action::ReadAborted { read, reason: Refusal::ReadsFull });
            }
            return;
        }
        // A read waits for the entries on trial too, because a database may show them before their result is reported.
        let (commit, agreed, now) = (self.commit, self.runnable().max(self.commit), self.now.mono);
        let State::Leader(lead) = &self.state else { return };
        let mut is_known = commit >= lead.first.max(lead.reads.floor) && !lead.reads.is_paused;
        planted!("read-before-the-no-op" => is_known = true);
        if is_known && agreed == commit && lead.lease.holds(now) && self.is_timely() {
            let time = self.offsets.are_kept().then_some(self.read_time.time);
            return self.answer_read(asker, commit, time, out);
        }
        if let State::Leader(lead) = &mut self.state {
            lead.reads.push(asker, is_known.then_some(agreed));
        }
    }

    /// Makes later reads wait until `index` is committed, as they wait for a new leader's first entry. Does nothing
    /// unless this node leads, and has an uncommitted entry at that index.
    pub(crate) fn hold_reads_until(&mut self, index: LogIndex) {
        if let State::Leader(lead) = &mut self.state
            && (self.commit + 1..=self.log.last().index).contains(&index)
        {
            lead.reads.floor = lead.reads.floor.max(index);
        }
    }

    /// Makes later reads wait for the entries that get the [reserved timestamp](Self::reserve_stamp), whichever those
    /// are.
    pub(crate) fn hold_reads_for_reserved(&mut self) {
        if let State::Leader(lead) = &mut self.state
            && lead.reserved.is_some()
        {
            lead.reads.floor = LogIndex::MAX;
        }
    }

    /// Lets the reads that wait for a reservation wait only for the entries that are in the log now.
    pub(super) fn release_reads_from_reserved(&mut self) {
        if let State::Leader(lead) = &mut self.state
            && lead.reads.floor == LogIndex::MAX
        {
            lead.reads.floor = self.log.last().index;
            if self.commit >= lead.reads.floor {
                lead.reads.open(self.commit);
            }
        }
    }

    /// Makes later reads wait, or lets them go on in the next step. Returns whether that has changed anything. A pause
    /// ends with the leadership.
    pub(crate) fn pause_reads(&mut self, is_paused: bool) -> bool {
        let State::Leader(lead) = &mut self.state else { return false };
        let has_changed = core::mem::replace(&mut lead.reads.is_paused, is_paused) != is_paused;
        if has_changed && self.commit >= lead.first.max(lead.reads.floor) {
            lead.reads.open(self.commit.max(lead.agreed));
        }
        has_changed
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
                    // Send the commit index right away, because the peer cannot serve the read until it knows
                    // that `index` is committed.
                    lead.tell_at = Some(now);
                }
            }
        }
    }

    /// Records that the peer `from` has answered the heartbeat of `round`.
    pub(super) fn note_round(&mut self, from: NodeId, round: Round) {
        let now = self.now.mono;
        let State::Leader(lead) = &mut self.state else { return };
        if let Some(peer) = lead.peers.get_mut(from) {
            // Ignore a reply to a round that was never sent.
            if round <= lead.round {
                peer.answered(round, now);
            }
        }
    }

    /// Answers pending reads immediately if this leader is the only voter. Runs after each event, so that a
    /// membership change later in the same batch does not affect the result.
    #[inline]
    pub(super) fn settle_reads_alone(&mut self, out: &mut Actions) {
        if self.has_reads() {
            let latest = self.membership.latest();
            if latest.voters.as_slice() == [self.config.id] && !latest.is_joint() {
                self.settle_reads(out);
            }
        }
    }

    /// Returns whether anything is waiting for heartbeat replies: either a read, or the confirmation of a new
    /// read timestamp.
    #[inline]
    fn has_reads(&self) -> bool {
        matches!(&self.state, State::Leader(lead) if lead.reads.len() > 0 || lead.timed_round.is_some())
    }

    /// Sends a round of heartbeats if new reads need it, and answers the reads that are confirmed. Runs at the
    /// end of each batch.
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

    /// Sends a round of heartbeats only to the nearest peers that form a majority with the leader, which saves
    /// work on the other peers.
    ///
    /// The round goes to all peers if there is no such set of fast peers. If the nearest peers do not reply by
    /// `widen_at`, another round goes to all peers. Always asking all peers is up to 12 % slower with 64
    /// concurrent readers.
    fn ask_nearest(&mut self, out: &mut Actions) {
        let Some(few) = self.nearest() else { return self.send_round(out) };
        let State::Leader(lead) = &mut self.state else { return };
        let at = self.now.mono.saturating_add(self.config.read_patience());
        lead.widen_at = lead.widen_at.or(Some(at));
        self.send_round_to(|id| few.contains(&id), out);
    }

    /// Returns the nearest peers that can confirm a read, or `None` if all peers should be asked.
    pub(super) fn nearest(&self) -> Option<quorum::Few> {
        let State::Leader(lead) = &self.state else { return None };
        let (last, now, patience) = (self.log.last().index, self.now.mono, self.config.read_patience());
        let few = quorum::nearest(self.membership.latest(), self.config.id, |id| {
            lead.peers.get(id).and_then(|peer| peer.distance(last, patience, now))
        })?;
        (few.len() < lead.peers.len()).then_some(few)
    }

    /// Answers the pending reads whose round of heartbeats a majority has acknowledged.
    #[inline]
    pub(super) fn answer_reads(&mut self, out: &mut Actions) {
        if self.has_reads() {
            self.count_round(out);
        }
    }

    /// Finds the latest round of heartbeats that a majority has answered, and answers the reads of that round
    /// and of earlier rounds. If the pending regular round is among them, its log time becomes the new read
    /// timestamp.
    fn count_round(&mut self, out: &mut Actions) {
        let me = self.config.id;
        let State::Leader(lead) = &mut self.state else { return };
        let (own, peers) = (lead.round, &lead.peers);
        let confirmed = quorum::agreed(self.membership.latest(), |id| {
            if id == me { own } else { peers.get(id).map_or(0, |p| p.round) }
        });
        if let Some((_, at)) = lead.timed_round.take_if(|(round, _)| *round <= confirmed) {
            self.read_time.advance(at.index, at.time);
            lead.round_trip = self.now.mono.saturating_sub(lead.timed_at);
        }
        let mut answered = false;
        while let State::Leader(lead) = &mut self.state
            && let Some((asker, index, time)) = lead.reads.pop_confirmed(confirmed, self.commit)
        {
            self.answer_read(asker, index, time, out);
            answered = true;
        }
        if answered && let State::Leader(lead) = &mut self.state {
            // The nearest peers are responding, so restart the timer for asking all peers. Cancel the timer if
            // no reads remain.
            let at = self.now.mono.saturating_add(self.config.read_patience());
            lead.widen_at = lead.widen_at.filter(|_| lead.reads.len() > 0).map(|_| at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trap_21_heartbeat_round_confirms_only_reads_queued_before_it_was_sent() {
        let mut reads = PendingReads::default();
        reads.push(Asker::Own(1), Some(5));
        reads.depart(1, None);
        reads.push(Asker::Own(2), Some(6));
        assert_eq!(reads.pop_confirmed(1, LogIndex::MAX), Some((Asker::Own(1), 5, None)));
        assert_eq!(reads.pop_confirmed(1, LogIndex::MAX), None);
        assert!(reads.wants_round());
        reads.depart(2, None);
        assert_eq!(reads.pop_confirmed(1, LogIndex::MAX), None);
        assert_eq!(reads.pop_confirmed(2, LogIndex::MAX), Some((Asker::Own(2), 6, None)));
    }

    #[test]
    fn trap_21_read_waits_for_the_leaders_first_commit_in_its_term() {
        let mut reads = PendingReads::default();
        reads.push(Asker::Own(1), None);
        assert!(!reads.wants_round());
        reads.depart(1, None);
        assert_eq!(reads.pop_confirmed(9, LogIndex::MAX), None);
        reads.open(7);
        assert!(reads.wants_round());
        reads.depart(2, None);
        assert_eq!(reads.pop_confirmed(1, LogIndex::MAX), None);
        assert_eq!(reads.pop_confirmed(2, LogIndex::MAX), Some((Asker::Own(1), 7, None)));
        assert_eq!(reads.len(), 0);
    }

    #[test]
    fn pending_read_takes_its_index_and_time_from_its_heartbeat_round() {
        let mut reads = PendingReads::default();
        reads.push(Asker::Own(1), Some(5));
        reads.depart(1, Some(ReadTime { index: 8, time: 100 }));
        assert_eq!(reads.pop_confirmed(1, LogIndex::MAX), Some((Asker::Own(1), 8, Some(100))));
    }

    #[test]
    fn drain_returns_every_pending_local_read() {
        let mut reads = PendingReads::default();
        reads.push(Asker::Own(1), Some(1));
        reads.depart(1, None);
        reads.push(Asker::Own(2), Some(1));
        assert!(reads.drain().eq([1, 2]));
        assert!(!reads.wants_round());
        reads.push(Asker::Own(3), Some(1));
        reads.depart(2, None);
        assert_eq!(reads.pop_confirmed(2, LogIndex::MAX), Some((Asker::Own(3), 1, None)));
    }

    #[test]
    fn read_keeps_its_index_when_later_reads_get_theirs() {
        let mut reads = PendingReads::default();
        reads.push(Asker::Own(1), Some(5));
        reads.open(7);
        reads.depart(1, None);
        assert_eq!(reads.pop_confirmed(1, LogIndex::MAX), Some((Asker::Own(1), 5, None)));
    }
}
