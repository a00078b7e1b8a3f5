//! Writes to the disk, and the replies that wait for them.
//!
//! These wait for the disk: a granted vote, a candidate's requests, an acknowledgement of entries
//! or of a snapshot, and every answer in a term that is not durable yet. Everything else is sent
//! immediately.

use core::mem;

use super::role::State;
use super::{Action, Actions, Fault, Message, Persist, PersistId, Raft, SnapshotProgress};

impl Raft {
    /// Emits one write with all changes since the last one.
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

    /// Writes up to `id` are durable.
    #[inline]
    pub(super) fn on_persisted(&mut self, id: PersistId, out: &mut Actions) -> Result<(), Fault> {
        if !self.writes.complete(id) {
            return Err(Fault::Contract("a write was reported durable that was never asked for"));
        }
        self.count_own_vote(out);
        if self.counts_itself_up_to() > self.commit {
            self.advance_commit();
        }
        Ok(())
    }

    /// Whether the current term and vote are durable.
    pub(super) fn is_vote_durable(&self) -> bool {
        planted!("vote-leaves-before-sync" => return true);
        !self.vote_is_new && self.writes.done() >= self.vote_write
    }

    /// Sends the replies whose writes are durable.
    pub(super) fn send_pending_replies(&mut self, out: &mut Actions) {
        if !self.is_vote_durable() {
            return;
        }
        let term = self.hard.term;
        if let Some(candidate) = self.replies.vote.take() {
            // The candidate may take an election timeout from the moment at which it gets the vote.
            self.election_at = self.now.mono.saturating_add(self.election_after);
            self.send(candidate, self.granted_vote(), out);
        }
        let (State::Follower, Some(leader)) = (&self.state, self.leader) else { return };
        if let Some(round) = self.replies.beat.take() {
            self.send(leader, Message::HeartbeatReply { term, round, wall: self.now.wall }, out);
        }
        let done = self.writes.done();
        if let Some((_, snapshot)) = self.replies.installed.take_if(|(write, _)| *write <= done) {
            let progress = SnapshotProgress::Installed(snapshot.last.index);
            self.send(leader, Message::SnapshotReply { term, snapshot, progress }, out);
        }
        let mut persisted = self.writes.persisted();
        planted!("ack-before-sync" => persisted = self.writes.submitted());
        let matched = self.replies.agreed.min(persisted);
        // Everything that the leader asked about is durable, so an answer is due even if it is not
        // new.
        let due = self.replies.ack_is_due && persisted >= self.replies.agreed;
        if due || matched > self.replies.acknowledged {
            self.replies.acknowledged = matched;
            self.replies.ack_is_due &= !due;
            out.add(|| Action::Send { to: leader, message: Message::AppendAccepted { term, matched } });
        }
    }
}
