//! Issues disk writes, and holds back the replies that depend on them.
//!
//! A node must not tell a peer anything that it could forget in a crash. The following messages therefore wait
//! for the disk: a granted vote, a candidate's vote requests, an acknowledgement of entries or of a snapshot,
//! and a follower's heartbeat replies in a term that is not durable yet. Other messages are sent immediately.
//! In particular, a leader sends entries to its peers while it is still writing them to its own disk.

use core::mem;

use super::role::State;
use super::{Action, Actions, Fault, Message, Persist, PersistId, Raft, SnapshotProgress};

impl Raft {
    /// Emits one `Persist` with everything that has changed since the previous `Persist`: the term and vote,
    /// the snapshot and new entries. Does nothing if only the commit index has changed.
    #[inline]
    pub(super) fn write(&mut self, out: &mut Actions) {
        if self.vote_is_new || self.switch.is_some() || self.writes.submitted() < self.log.last().index {
            self.issue_write(out);
        }
    }

    fn issue_write(&mut self, out: &mut Actions) {
        let last = self.log.last().index;
        let first = self.writes.submitted() + 1;
        let id = self.writes.issue(last, mem::take(&mut self.staged_bytes), self.now.mono);
        let mut vote = mem::take(&mut self.vote_is_new).then_some(self.hard);
        if vote.is_some() {
            self.vote_write = id;
        }
        planted!("vote-is-forgotten" => vote = vote.map(|hard| super::HardState { vote: None, ..hard }));
        let snapshot = self.switch.take();
        let commit = self.commit;
        out.add(|| {
            let entries = self.log.run(first, last);
            Action::Persist(Persist { id, vote, snapshot, entries, commit })
        });
    }

    /// Handles the completion of all writes up to `id`. A candidate may now be able to request votes, and a
    /// leader may be able to commit more entries.
    #[inline]
    pub(super) fn on_persisted(&mut self, id: PersistId, out: &mut Actions) -> Result<(), Fault> {
        self.writes.time_completion(self.now.mono);
        if !self.writes.complete(id) {
            return Err(Fault::Contract("a write was reported durable that was never asked for"));
        }
        self.count_own_vote(out);
        if self.counts_itself_up_to() > self.commit {
            self.advance_commit();
        }
        Ok(())
    }

    /// Returns the usual time that this node's disk needs for one write of the log with its fsync.
    pub(crate) fn fsync_time(&self) -> crate::time::Micros {
        self.writes.usual_duration()
    }

    /// Whether the current term and vote are durable.
    pub(super) fn is_vote_durable(&self) -> bool {
        planted!("vote-leaves-before-sync" => return true);
        !self.vote_is_new && self.writes.done() >= self.vote_write
    }

    /// Sends the pending vote, heartbeat reply and acknowledgements, as far as the writes that they depend on
    /// are durable. Sends nothing until the current term and vote are durable.
    ///
    /// Entries are acknowledged up to the lower of two indexes: the last index known to match the leader's log,
    /// and the last durable index. An acknowledgement is normally sent only if that value has grown. But every
    /// accepted append is answered once its entries are durable, even without progress, because the leader may
    /// be probing or may have missed an earlier acknowledgement.
    pub(super) fn send_pending_replies(&mut self, out: &mut Actions) {
        if !self.is_vote_durable() {
            return;
        }
        let term = self.hard.term;
        if let Some(candidate) = self.replies.vote.take() {
            // Restart the election timer now that the vote is actually sent, so that the candidate gets a full
            // timeout however long the disk write took.
            self.election_at = self.now.mono.saturating_add(self.election_after);
            self.send(candidate, self.granted_vote(), out);
        }
        let (State::Follower, Some(leader)) = (&self.state, self.leader) else { return };
        if let Some(round) = self.replies.beat.take() {
            self.send(leader, Message::HeartbeatReply { term, round, wall: self.now.wall }, out);
            if let Some(index) = self.requested {
                self.send(leader, Message::SnapshotRequest { term, index }, out);
            }
        }
        let done = self.writes.done();
        if let Some((_, snapshot)) = self.replies.installed.take_if(|(write, _)| *write <= done) {
            let progress = SnapshotProgress::Installed(snapshot.last.index);
            self.send(leader, Message::SnapshotReply { term, snapshot, progress }, out);
        }
        let mut persisted = self.writes.persisted();
        planted!("ack-before-sync" => persisted = self.writes.submitted());
        let matched = self.replies.agreed.min(persisted);
        // Once all entries of the leader's appends are durable, reply even if `matched` has not grown. The
        // leader may be waiting for the answer to a probe.
        let due = self.replies.ack_is_due && persisted >= self.replies.agreed;
        if due || matched > self.replies.acknowledged {
            self.replies.acknowledged = matched;
            self.replies.ack_is_due &= !due;
            out.add(|| Action::Send { to: leader, message: Message::AppendAccepted { term, matched } });
        }
    }
}
