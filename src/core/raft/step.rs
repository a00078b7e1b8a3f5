//! Dispatches events by role. Every role and event is named: a new one does not compile before it
//! has a place here (`_` stands for a role where all roles do the same).

use core::mem;

use super::reads::Asker;
use super::role::State;
use super::{Actions, Event, Fault, LogId, Message, NodeId, Raft, SnapshotProgress, Term};

impl Raft {
    /// Handles one event, and takes out of it what the core keeps.
    // The event is matched alone, and the role inside. A tuple of both would copy the event.
    #[inline]
    pub(super) fn dispatch(&mut self, event: &mut Event, out: &mut Actions) -> Result<(), Fault> {
        use State::{Candidate, Follower, Leader, PreCandidate};
        match event {
            Event::Receive { from, message } => return self.receive(*from, message, out),
            Event::Persisted { id } => return self.on_persisted(*id, out),
            Event::Snapshotted { snapshot } => return self.on_snapshotted(snapshot, out),
            Event::SnapshotChunkWritten { snapshot, written } => {
                self.on_chunk_written(*snapshot, *written, out);
            }
            Event::SnapshotInstalled { snapshot } => self.on_snapshot_installed(*snapshot, out),
            Event::SnapshotFailed { snapshot } => self.on_snapshot_failed(*snapshot, out),
            Event::SnapshotLost { snapshot } => self.on_snapshot_lost(*snapshot),
            Event::SnapshotUnreadable { snapshot } => self.on_snapshot_unreadable(*snapshot),

            Event::Propose { proposal, data } => match &self.state {
                Leader(_) => self.on_propose(*proposal, mem::take(data), out),
                Follower | PreCandidate(_) | Candidate(_) => self.refuse_proposal(*proposal, out),
            },
            Event::Reconfigure { proposal, change } => match &self.state {
                Leader(_) => self.on_reconfigure(*proposal, change, out),
                Follower | PreCandidate(_) | Candidate(_) => self.refuse_proposal(*proposal, out),
            },
            Event::Raise { proposal, version } => match &self.state {
                Leader(_) => self.on_raise(*proposal, *version, out),
                Follower | PreCandidate(_) | Candidate(_) => self.refuse_proposal(*proposal, out),
            },
            Event::Transfer { transfer, to } => match &self.state {
                Leader(_) => self.on_transfer(*transfer, *to, out),
                Follower | PreCandidate(_) | Candidate(_) => self.refuse_transfer(*transfer, out),
            },
            Event::Read { read } => match &self.state {
                Leader(_) => self.on_read(Asker::Own(*read), out),
                Follower | PreCandidate(_) | Candidate(_) => self.on_read_elsewhere(*read, out),
            },
            Event::Unreachable { peer } => match &self.state {
                Leader(_) => self.on_unreachable(*peer),
                Follower | PreCandidate(_) | Candidate(_) => self.lose_patience(*peer),
            },
            Event::Restarted { peer } => match &self.state {
                Leader(_) => self.on_restarted(*peer),
                Follower | PreCandidate(_) | Candidate(_) => {}
            },
            Event::Contact { peer } => match &self.state {
                Leader(_) => self.on_sign_of_life(*peer),
                Follower | PreCandidate(_) | Candidate(_) => self.on_bytes(*peer, out),
            },
            Event::DiskRoom(room) => self.on_disk_room(*room),
            Event::Wake => match &self.state {
                Leader(lead) if self.now.mono >= lead.beat_at => self.on_beat(out),
                Leader(lead) if lead.widen_at.is_some_and(|at| self.now.mono >= at) => self.send_round(out),
                Follower | PreCandidate(_) | Candidate(_) if self.now.mono >= self.election_at => {
                    self.on_election_timeout(out);
                }
                // An early wake is harmless.
                Follower | PreCandidate(_) | Candidate(_) | Leader(_) => {}
            },
        }
        Ok(())
    }

    /// Handles a message: first its term (§5.1), then its contents.
    #[inline]
    fn receive(&mut self, from: NodeId, message: &mut Message, out: &mut Actions) -> Result<(), Fault> {
        if from == self.config.id || from == NodeId(0) {
            return Ok(());
        }
        let term = message.term();
        match &*message {
            // These two are about a term that no node has entered yet.
            &Message::PreVote { last, .. } => {
                self.on_pre_vote(from, term, last, out);
                return Ok(());
            }
            Message::PreVoteReply { granted: true, .. } => {
                if self.hard.term.checked_add(1) == Some(term) {
                    self.on_pre_vote_reply(from, true);
                }
                return Ok(());
            }
            // While a leader is heard, vote requests are ignored, and so are their terms
            // (dissertation §4.2.3).
            Message::Vote { transfer: false, .. } if term > self.hard.term && self.is_sticky() => {
                return Ok(());
            }
            Message::PreVoteReply { granted: false, .. }
            | Message::Vote { .. }
            | Message::VoteReply { .. }
            | Message::VoteGranted { .. }
            | Message::Append { .. }
            | Message::AppendAccepted { .. }
            | Message::AppendRejected { .. }
            | Message::Heartbeat { .. }
            | Message::TimedHeartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::Lease { .. }
            | Message::LeaseGranted { .. }
            | Message::TimeoutNow { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimedReadIndexReply { .. }
            | Message::SnapshotChunk { .. }
            | Message::SnapshotReply { .. } => {}
        }
        let mut is_stale = term < self.hard.term;
        planted!("earlier-term-is-heard" => is_stale = false);
        if is_stale {
            self.answer_stale(from, message, out);
            return Ok(());
        }
        if term > self.hard.term {
            self.become_follower(term, None, out);
        }
        self.receive_current(from, message, out)
    }

    /// A message of the current term. Roles that have no use for it ignore it in their first line.
    #[inline]
    fn receive_current(
        &mut self,
        from: NodeId,
        message: &mut Message,
        out: &mut Actions,
    ) -> Result<(), Fault> {
        match message {
            Message::PreVote { .. } | Message::PreVoteReply { granted: true, .. } => {}
            Message::PreVoteReply { granted: false, .. } => self.on_pre_vote_reply(from, false),
            &mut Message::Vote { last, transfer, .. } => self.on_vote(from, last, transfer, out),
            &mut Message::VoteReply { granted, wall, .. } => {
                self.on_vote_reply(from, granted, wall, None, out);
            }
            &mut Message::VoteGranted { wall, time, age, .. } => {
                let heard = self.heard_elsewhere(time, age);
                self.on_vote_reply(from, true, wall, Some(heard), out);
            }
            Message::Append { previous, entries, commit, .. } => {
                return self.on_append(from, *previous, mem::take(entries), *commit, out);
            }
            &mut Message::AppendAccepted { matched, .. } => return self.on_append_accepted(from, matched),
            &mut Message::AppendRejected { probed, hint, .. } => self.on_append_rejected(from, probed, hint),
            &mut Message::Heartbeat { round, commit, .. } => {
                return self.on_heartbeat(from, round, commit, out);
            }
            &mut Message::TimedHeartbeat { round, commit, time, read, .. } => {
                if self.hear_leader(from, out) {
                    self.hear_time(self.hard.term, time);
                    self.read_time.advance(commit, read);
                }
                return self.on_heartbeat(from, round, commit, out);
            }
            &mut Message::HeartbeatReply { round, wall, .. } => {
                self.on_heartbeat_reply(from, round, wall, out);
            }
            &mut Message::Lease { round, length, .. } => self.on_lease(from, round, length, out),
            &mut Message::LeaseGranted { round, .. } => self.on_lease_granted(from, round),
            Message::TimeoutNow { .. } => self.on_timeout_now(from, out),
            &mut Message::ReadIndex { query, .. } => self.on_read(Asker::Peer(from, query), out),
            &mut Message::ReadIndexReply { query, index, .. } => {
                self.on_read_index_reply(query, index, None, out);
            }
            &mut Message::TimedReadIndexReply { query, index, time, .. } => {
                self.on_read_index_reply(query, index, Some(time), out);
            }
            Message::SnapshotChunk { snapshot, offset, data, .. } => {
                self.on_snapshot_chunk(from, snapshot, *offset, mem::take(data), out);
            }
            &mut Message::SnapshotReply { snapshot, progress, .. } => {
                return self.on_snapshot_reply(from, snapshot, progress, out);
            }
        }
        Ok(())
    }

    /// A message of an earlier term. A leader or candidate of that term learns the current one and
    /// steps down. Without this answer, a node at a higher term and its leader would reject each
    /// other for ever (trap 4).
    #[cold]
    fn answer_stale(&mut self, from: NodeId, message: &Message, out: &mut Actions) {
        planted!("stale-leader-is-unanswered" => return);
        let (term, wall): (Term, _) = (self.hard.term, self.now.wall);
        let reply = match message {
            Message::Vote { .. } => Message::VoteReply { term, granted: false, wall },
            Message::Append { previous, .. } => {
                Message::AppendRejected { term, probed: previous.index, hint: LogId::ZERO }
            }
            // Rounds are numbered anew in each term. In the current term, this number would confirm
            // a round that was not sent yet, and a read that has not arrived yet (trap 21).
            Message::Heartbeat { round, .. } | Message::TimedHeartbeat { round, .. } => {
                let mut confirmed = 0;
                planted!("stale-round" => confirmed = *round);
                Message::HeartbeatReply { term, round: confirmed, wall }
            }
            Message::SnapshotChunk { snapshot, .. } => {
                Message::SnapshotReply { term, snapshot: snapshot.id, progress: SnapshotProgress::Written(0) }
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::VoteGranted { .. }
            | Message::AppendAccepted { .. }
            | Message::AppendRejected { .. }
            | Message::HeartbeatReply { .. }
            // The heartbeat that came with it is answered.
            | Message::Lease { .. }
            | Message::LeaseGranted { .. }
            | Message::TimeoutNow { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimedReadIndexReply { .. }
            | Message::SnapshotReply { .. } => return,
        };
        self.send(from, reply, out);
    }
}
