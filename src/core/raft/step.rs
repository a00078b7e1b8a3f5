//! Dispatches each event to its handler, depending on the node's role, and applies Raft's term rules to
//! incoming messages.
//!
//! The matches list every event, message and role explicitly, so adding a variant causes a compile error until
//! it is handled here. The role is not matched where all roles use the same handler.

use core::mem;

use super::reads::Asker;
use super::role::State;
use super::{Actions, Event, Fault, LogId, Message, NodeId, Raft, SnapshotProgress, Term};

impl Raft {
    /// Handles one event. Payloads that the core keeps, such as entries, are moved out of `event`.
    // Match on the event first and on the role inside each arm. Matching on a tuple of both would copy the
    // event.
    #[inline]
    pub(super) fn dispatch(&mut self, event: &mut Event, out: &mut Actions) -> Result<(), Fault> {
        use State::{Candidate, Follower, Leader, PreCandidate};
        match event {
            Event::Receive { from, message } => return self.receive(*from, message, out),
            Event::Persisted { id } => return self.on_persisted(*id, out),
            Event::Snapshotted { snapshot } => return self.on_snapshotted(snapshot, out),
            Event::Checkpointed { point } => return self.on_checkpointed(point, out),
            Event::SnapshotChunkWritten { snapshot, written } => {
                self.on_chunk_written(*snapshot, *written, out);
            }
            Event::SnapshotInstalled { snapshot } => self.on_snapshot_installed(*snapshot, out),
            Event::SnapshotFailed { snapshot } => self.on_snapshot_failed(*snapshot, out),
            Event::SnapshotLost { snapshot } => self.on_snapshot_lost(*snapshot),
            Event::SnapshotUnreadable { snapshot } => self.on_snapshot_unreadable(*snapshot),
            Event::EntriesRead { to, from, entries } => self.on_entries_read(*to, *from, mem::take(entries)),

            Event::Propose { proposal, data } => match &self.state {
                Leader(_) => self.on_propose(*proposal, mem::take(data), out),
                Follower | PreCandidate(_) | Candidate(_) => self.refuse_proposal(*proposal, out),
            },
            Event::ProposeAll { proposal, commands } => match &self.state {
                Leader(_) => self.on_propose_all(*proposal, mem::take(commands), out),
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
            Event::Campaign => match &self.state {
                Leader(_) | Candidate(_) => {}
                Follower | PreCandidate(_) => self.on_campaign(out),
            },
            Event::DiskRoom(room) => self.on_disk_room(*room),
            Event::Wake => match &self.state {
                Leader(lead) if self.now.mono >= lead.beat_at => self.on_beat(out),
                Leader(lead) if lead.widen_at.is_some_and(|at| self.now.mono >= at) => self.send_round(out),
                Follower | PreCandidate(_) | Candidate(_) if self.now.mono >= self.election_at => {
                    self.on_election_timeout(out);
                }
                // No timer is due, so this wake-up came early and there is nothing to do.
                Follower | PreCandidate(_) | Candidate(_) | Leader(_) => {}
            },
        }
        Ok(())
    }

    /// Handles a message from a peer, after applying the term rules (§5.1). A message from an older term is
    /// rejected, and a message from a newer term first makes this node a follower in that term.
    ///
    /// There are two exceptions. Pre-vote requests and granted pre-votes never change the term. And a node that
    /// hears from a live leader ignores vote requests from newer terms, unless they result from a leadership
    /// transfer.
    #[inline]
    fn receive(&mut self, from: NodeId, message: &mut Message, out: &mut Actions) -> Result<(), Fault> {
        if from == self.config.id || from == NodeId(0) {
            return Ok(());
        }
        let term = message.term();
        match &*message {
            // A pre-vote request and a granted pre-vote carry a proposed future term, so they bypass the usual
            // term comparison.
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
            // While the leader is known to be alive, ignore vote requests without adopting their term.
            // Otherwise a removed or partitioned node could depose the leader (dissertation §4.2.3).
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
            | Message::Sleep { .. }
            | Message::Asleep { .. }
            | Message::Takeover { .. }
            | Message::Retiring { .. }
            | Message::Inquiry { .. }
            | Message::InquiryReply { .. }
            | Message::SnapshotRequest { .. }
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

    /// Dispatches a message of the current term. Each handler checks the node's role itself, and ignores a
    /// message that does not apply to that role.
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
            Message::Takeover { .. } => self.on_takeover(from),
            Message::Retiring { .. } => self.on_retiring(from, out),
            &mut Message::Inquiry { about, .. } => self.on_inquiry(from, about, out),
            &mut Message::InquiryReply { cleared, commit, .. } => self.on_inquiry_reply(cleared, commit, out),
            &mut Message::SnapshotRequest { index, .. } => self.on_snapshot_request(from, index),
            &mut Message::Sleep { round, last, time, .. } => self.on_sleep(from, round, last, time, out),
            &mut Message::Asleep { round, wall, .. } => self.on_asleep(from, round, wall, out),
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

    /// Replies to a request from an earlier term with the current term, so that the stale leader or candidate
    /// steps down. Without this reply, a node with a higher term and the leader would reject each other's
    /// messages forever (trap 4).
    #[cold]
    fn answer_stale(&mut self, from: NodeId, message: &Message, out: &mut Actions) {
        planted!("stale-leader-is-unanswered" => return);
        let (term, wall): (Term, _) = (self.hard.term, self.now.wall);
        let reply = match message {
            Message::Vote { .. } => Message::VoteReply { term, granted: false, wall },
            Message::Append { previous, .. } => {
                Message::AppendRejected { term, probed: previous.index, hint: LogId::ZERO }
            }
            // Reply with round 0 instead of echoing the round. Round numbers restart in each term, so if the
            // sender also leads the current term, the old number could confirm a round that it has not sent
            // yet, and allow a stale read (trap 21).
            Message::Heartbeat { round, .. } | Message::TimedHeartbeat { round, .. } | Message::Sleep { round, .. } => {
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
            // A lease request needs no reply of its own, because the heartbeat that accompanies it gets a
            // reply.
            | Message::Lease { .. }
            | Message::LeaseGranted { .. }
            | Message::TimeoutNow { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimedReadIndexReply { .. }
            | Message::Asleep { .. }
            | Message::Takeover { .. }
            | Message::Retiring { .. }
            | Message::Inquiry { .. }
            | Message::InquiryReply { .. }
            | Message::SnapshotRequest { .. }
            | Message::SnapshotReply { .. } => return,
        };
        self.send(from, reply, out);
    }
}
