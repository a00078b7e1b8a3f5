//! Leader election (§5.2, §5.4.1), with PreVote (dissertation §9.6) and leader stickiness (dissertation
//! §4.2.3).
//!
//! An election has four stages:
//!
//! 1. The election timer fires, and the node asks for pre-votes without changing its term (`pre_campaign`).
//! 2. A majority grants the pre-vote. The node increments its term and votes for itself (`campaign`).
//! 3. The node's own vote becomes durable. Only then are the vote requests sent (`count_own_vote`).
//! 4. A majority grants the vote, each voter after its own disk write (`on_vote_reply`, `become_leader`).
//!
//! An election thus takes two disk writes in sequence, which on slow disks can exceed the election timeout.
//! Three rules keep such a cluster from starting new terms forever. A node does not start an election while its
//! vote is being written. A candidate whose own write was slow waits longer for the voters. And late votes
//! still count after the candidate has timed out and begun the next pre-vote.
//!
//! The server's election timeout is 150 ms, and it sends heartbeats every 30 ms. Such a short timeout is
//! affordable because a false alarm costs only messages. A pre-vote changes no term, and a follower that
//! hears its leader votes for nobody else. The library's own defaults are 300 ms and 50 ms, which demand less
//! of a driver.

use alloc::boxed::Box;
use core::mem;

use super::disk_health::Relief;
use super::lease::Lease;
use super::log_time::{Heard, Prolonging};
use super::progress::Progress;
use super::quorum::Verdict;
use super::reads::PendingReads;
use super::role::{Asking, Leading, PendingReplies, State, Votes};
use super::stamp::{Clock, Report};
use super::thrift::Thrift;
use super::{Action, Actions, EntryKind, HardState, LogId, Message, NodeId, Raft, Refusal, Term};
use crate::time::{Micros, Millis};

/// The upper bound, in election timeouts, for the extended time that a candidate with a slow disk waits for
/// votes. A random part of up to the same length is added.
pub(super) const LONGEST_TIMEOUTS: u64 = 16;

impl Raft {
    /// Handles the election timer, which fires when no leader has been heard from or an election has had no
    /// result. Starts a pre-vote or an election if this node may do so.
    #[cold]
    pub(super) fn on_election_timeout(&mut self, out: &mut Actions) {
        // Draw a new random timeout for each attempt, so that two nodes do not keep splitting the vote (trap
        // 8).
        self.draw_election_timeout(self.config.election_timeout);
        if self.is_patient() {
            return;
        }
        self.leader = None;
        if self.is_voting() {
            // Wait until this node's vote is durable. If disk writes take longer than an election timeout, each
            // timeout would otherwise start a new term before the previous vote is on disk, and no leader would
            // ever be elected.
        } else if !self.may_campaign() || self.is_retiring() {
            self.state = State::Follower;
        } else if self.config.pre_vote {
            self.pre_campaign(out);
        } else {
            self.campaign(false);
        }
    }

    /// Lets the election timer fire at once if this node is the only voter, and has not voted for another node.
    ///
    /// A node that has just started usually waits, because it may have granted a lease. But a leader gives up its
    /// lease when its own removal is committed.
    pub(crate) fn campaign_if_alone(&mut self) {
        let (own, latest) = (self.config.id, self.membership.latest());
        let is_alone = latest.voters.as_slice() == [own] && !latest.is_joint();
        if is_alone
            && self.membership.latest_index() <= self.commit.max(1)
            && self.hard.vote.is_none_or(|it| it == own)
        {
            self.election_at = self.now.mono;
        }
    }

    /// Handles the embedder's request that this node become the leader.
    #[cold]
    pub(super) fn on_campaign(&mut self, out: &mut Actions) {
        match self.leader {
            _ if !self.may_campaign() => {}
            Some(leader) => self.send(leader, Message::Takeover { term: self.hard.term }, out),
            // Voters that have just started refuse to vote, in case they have granted a lease before a restart. A
            // campaign for term 1 may override that: it cannot win if any term has had a leader.
            None if self.hard.term == 0 || planted!("every-campaign-is-forced") => self.campaign(true),
            // For the same reason, this node must not vote for itself yet.
            None if self.now.mono < self.sticky_until && !planted!("campaign-overtakes-a-lease") => {
                self.election_at = self.election_at.min(self.sticky_until);
            }
            None => self.on_election_timeout(out),
        }
    }

    /// Becomes a pre-candidate, and asks the voters whether this node would win an election. A pre-vote does
    /// not change the term of any node (trap 3).
    fn pre_campaign(&mut self, out: &mut Actions) {
        let Some(term) = self.hard.term.checked_add(1) else { return };
        let mut votes = Votes::default();
        votes.take(self.config.id, true);
        let verdict = votes.verdict(self.membership.latest());
        let campaign = self.take_campaign();
        self.state = State::PreCandidate(Box::new(Asking { votes, campaign }));
        if verdict == Verdict::Won {
            return self.campaign(false);
        }
        let last = self.log.last();
        self.send_to_voters(Message::PreVote { term, last }, out);
    }

    /// Starts an election: increments the term and votes for this node. The vote requests are sent, and the
    /// node's own vote is counted, only after that vote is durable (trap 1). See `count_own_vote`.
    pub(super) fn campaign(&mut self, by_transfer: bool) {
        let Some(term) = self.hard.term.checked_add(1) else { return };
        self.draw_election_timeout(self.config.election_timeout);
        let mut vote = Some(self.config.id);
        planted!("own-vote-is-not-recorded" => vote = None);
        self.adopt(HardState { term, vote });
        self.leader = None;
        let votes = Votes { by_transfer, since: self.now.mono, ..Votes::default() };
        self.state = State::Candidate(Box::new(votes));
    }

    /// Returns whether this node has cast a vote in the current term that is not durable yet. During that time
    /// the node neither starts an election nor grants pre-votes, because a new term would waste the pending
    /// vote.
    fn is_voting(&self) -> bool {
        planted!("campaign-overtakes-its-own-vote" => return false);
        self.hard.vote.is_some() && !self.is_vote_durable()
    }

    /// Makes this node a follower, and returns the votes that it had collected in the current term's election,
    /// if that election is still undecided.
    fn take_campaign(&mut self) -> Option<Box<Votes>> {
        match mem::replace(&mut self.state, State::Follower) {
            State::Candidate(votes) => Some(votes),
            State::PreCandidate(asking) => asking.campaign,
            State::Follower | State::Leader(_) => None,
        }
    }

    /// Called after a disk write completes. If this node is a candidate and its own vote is now durable, counts
    /// that vote and sends the vote requests.
    #[inline]
    pub(super) fn count_own_vote(&mut self, out: &mut Actions) {
        if matches!(self.state, State::Candidate(_)) && self.is_vote_durable() {
            self.open_campaign(out);
        }
    }

    /// Counts the candidate's own durable vote and sends the vote requests, once per election. A node that is
    /// the only voter becomes the leader immediately.
    fn open_campaign(&mut self, out: &mut Actions) {
        let State::Candidate(votes) = &mut self.state else { return };
        if votes.has(self.config.id) {
            return;
        }
        votes.take(self.config.id, true);
        let (transfer, took) = (votes.by_transfer, self.now.mono.saturating_sub(votes.since));
        if votes.verdict(self.membership.latest()) == Verdict::Won {
            return self.become_leader(out);
        }
        // Restart the election timer now that the vote requests go out. Each voter must also write its vote to
        // disk, so if the local write was slow, allow at least twice the time that it took.
        if 2 * took > self.config.election_timeout {
            self.draw_election_timeout((2 * took).min(LONGEST_TIMEOUTS * self.config.election_timeout));
        }
        self.election_at = self.now.mono.saturating_add(self.election_after);
        let request = Message::Vote { term: self.hard.term, last: self.log.last(), transfer };
        self.send_to_voters(request, out);
    }

    /// Answers a pre-vote request. Learners answer too, because the candidate may know a newer configuration in
    /// which this node is a voter (trap 2).
    pub(super) fn on_pre_vote(&mut self, from: NodeId, term: Term, last: LogId, out: &mut Actions) {
        self.note_pre_vote(from, term);
        let granted =
            term > self.hard.term && self.is_up_to_date(last) && !self.is_sticky() && !self.is_voting();
        planted!("pre-vote-takes-its-term" => if term > self.hard.term { self.become_follower(term, None, out) });
        planted!("pre-vote-is-refused-by-silence" => if !granted { return });
        // A rejection carries this node's own term, so that a pre-candidate with an older term learns the
        // current term (trap 3).
        let term = if granted { term } else { self.hard.term };
        self.send(from, Message::PreVoteReply { term, granted }, out);
    }

    /// Counts a reply to this node's pre-vote request. Starts the real election once a majority has granted the
    /// pre-vote. If the pre-vote is lost, the node returns to its undecided election of the current term, if
    /// any, or becomes a follower.
    pub(super) fn on_pre_vote_reply(&mut self, from: NodeId, granted: bool) {
        let State::PreCandidate(asking) = &mut self.state else { return };
        if !self.membership.latest().is_voter(from) {
            return;
        }
        asking.votes.take(from, granted);
        match asking.votes.verdict(self.membership.latest()) {
            Verdict::Won if self.is_retiring() => {}
            Verdict::Won => self.campaign(false),
            Verdict::Lost => self.state = self.take_campaign().map_or(State::Follower, State::Candidate),
            Verdict::Open => {}
        }
    }

    /// Handles a vote request for the current term (§5.2, §5.4.1). A rejection is sent immediately. A granted
    /// vote is queued in `replies`, and sent once the vote is durable.
    pub(super) fn on_vote(&mut self, from: NodeId, last: LogId, transfer: bool, out: &mut Actions) {
        let mut free = match self.hard.vote {
            Some(vote) => vote == from,
            None => self.leader.is_none(),
        };
        planted!("vote-twice" => free |= self.hard.vote.is_some());
        let granted = free && self.is_up_to_date(last) && (transfer || !self.is_sticky());
        if !granted {
            let reply = Message::VoteReply { term: self.hard.term, granted, wall: self.now.wall };
            return self.send(from, reply, out);
        }
        if self.hard.vote.is_none() {
            self.adopt(HardState { term: self.hard.term, vote: Some(from) });
            self.state = State::Follower;
        }
        self.election_at = self.now.mono.saturating_add(self.election_after);
        self.replies.vote = Some(from);
    }

    /// Counts a reply to this node's vote request, and becomes the leader once a majority has granted the vote.
    /// `wall` is the voter's wall clock, and `heard` is the latest log time that the voter has received from a
    /// leader.
    ///
    /// Votes also count if this node has meanwhile timed out and become a pre-candidate, because a pre-vote
    /// does not change the term. Otherwise voters with slow disks could never elect a leader.
    pub(super) fn on_vote_reply(
        &mut self,
        from: NodeId,
        granted: bool,
        wall: Millis,
        heard: Option<Heard>,
        out: &mut Actions,
    ) {
        let (at, since) = (self.now.mono, self.last_clock_since());
        let votes = match &mut self.state {
            State::Candidate(votes) => Some(&mut **votes),
            State::PreCandidate(asking) => asking.campaign.as_deref_mut(),
            State::Follower | State::Leader(_) => None,
        };
        let Some(votes) = votes else { return };
        if !self.membership.latest().is_voter(from) {
            return;
        }
        votes.take(from, granted);
        votes.clocks.insert(from, Report { wall, at });
        votes.heard = Heard::better(votes.heard, heard, since, at);
        match (votes.verdict(self.membership.latest()), &mut self.state) {
            (Verdict::Won, _) => self.become_leader(out),
            (Verdict::Lost, State::PreCandidate(asking)) => asking.campaign = None,
            (Verdict::Lost, _) => self.state = State::Follower,
            (Verdict::Open, _) => {}
        }
    }

    /// Becomes the leader of the current term, and appends a no-op entry. At this point the votes of a majority
    /// are durable, including this node's own vote.
    fn become_leader(&mut self, out: &mut Actions) {
        let Some(votes) = self.take_campaign() else { return };
        let void = self.cut_failed_entry();
        let (me, now, last) = (self.config.id, self.now, self.log.last());
        // The entries before a void have passed, and the void needs no state.
        let exempt = self.last_exempt() + u64::from(void.is_some());
        if self.trials.are_on {
            self.trials.led.push(self.hard.term);
        }
        let peer = |id: NodeId| {
            let mut peer = Progress::new(last.index + 1, now.mono);
            peer.clock = votes.clocks.get(&id).copied();
            (id, peer)
        };
        self.state = State::Leader(Box::new(Leading {
            peers: self.acquaintances().into_keys().filter(|&id| id != me).map(peer).collect(),
            round: 0,
            beat_at: now.mono.saturating_add(self.config.heartbeat_interval),
            tell_at: None,
            widen_at: None,
            thrift: Thrift::default(),
            clock: Clock::new(self.log.last_stamp(), now),
            stamp: None,
            reserved: None,
            clocks_at: 0,
            wrong_since: None,
            corrected: 0,
            corrected_at: None,
            prolonging: Prolonging::default(),
            // Include the uncommitted entries of earlier leaders, so that `max_uncommitted_bytes` holds across
            // terms.
            uncommitted: self.log.bytes_between(self.commit + 1, last.index),
            reads: PendingReads::default(),
            timed_round: None,
            timed_at: 0,
            round_trip: 0,
            first: last.index + 1,
            agreed: 0,
            exempt,
            snapshot_requests: Default::default(),
            settled: None,
            handover: None,
            lease: Lease::default(),
            relief: Relief::default(),
            service: None,
            overwrite: None,
        }));
        self.leader = Some(me);
        self.resume_time(&votes);
        self.forget_incoming(out);
        if let Some(void) = void {
            self.append(EntryKind::Command, void);
        }
        // Append a no-op, because entries of earlier terms can only be committed together with an entry of the
        // current term (§5.4.2, §8).
        self.append(EntryKind::NoOp, bytes::Bytes::new());
    }

    /// Becomes a follower in `term`, which must not be older than the current term. If this node was the
    /// leader, aborts its pending reads and reports a requested leadership transfer as successful.
    pub(super) fn become_follower(&mut self, term: Term, leader: Option<NodeId>, out: &mut Actions) {
        if term > self.hard.term {
            self.adopt(HardState { term, vote: None });
        }
        self.leader = leader;
        if let State::Leader(mut lead) = mem::replace(&mut self.state, State::Follower) {
            for read in lead.reads.drain() {
                let mut answer = Action::ReadAborted { read, reason: Refusal::NotLeader(leader) };
                planted!("read-outlives-its-leader" => answer = Action::ReadReady { read, index: self.applied });
                out.push(answer);
            }
            if let Some(transfer) = lead.handover.and_then(|handover| handover.transfer) {
                out.push(Action::TransferEnded { transfer, outcome: Ok(()) });
            }
            self.replies = PendingReplies::default();
            self.is_dismissed = self.is_outside();
            self.election_at = self.now.mono.saturating_add(self.election_after);
        }
    }

    /// Accepts `from` as the leader of the current term, and resets the election timer. Called for every
    /// message that only a leader sends.
    ///
    /// Returns false if a different node is known to lead this term. The caller must then ignore the message.
    #[inline]
    pub(super) fn hear_leader(&mut self, from: NodeId, out: &mut Actions) -> bool {
        match (&self.state, self.leader) {
            // This node is itself the leader of this term, and a term has at most one leader.
            (State::Leader(_), _) => false,
            (State::Follower, Some(leader)) => {
                if leader == from {
                    self.note_leader();
                }
                leader == from
            }
            (State::Follower | State::PreCandidate(_) | State::Candidate(_), _) => {
                self.find_leader(from, out);
                true
            }
        }
    }

    /// Starts to follow `from`, when this node hears from the current term's leader for the first time, or
    /// again after an election timeout.
    #[cold]
    fn find_leader(&mut self, from: NodeId, out: &mut Actions) {
        let is_new = self.leader != Some(from);
        self.sleep.iter_mut().for_each(|it| it.is_removed = false);
        self.become_follower(self.hard.term, Some(from), out);
        if is_new {
            // Draw a new timeout for each new leader, not only for each campaign. Otherwise a node that once
            // drew a long timeout would never be first to campaign, and would keep that timeout forever. With
            // three nodes, that increases the median failover time from 1.3 to 1.5 election timeouts.
            self.draw_election_timeout(self.config.election_timeout);
        }
        self.note_leader();
    }

    /// Records that the leader is alive: resets the election timer, and refuses votes to other candidates for
    /// one election timeout.
    pub(super) fn note_leader(&mut self) {
        self.is_dismissed = false;
        self.sticky_until = self.now.mono.saturating_add(self.config.election_timeout);
        self.election_at = self.now.mono.saturating_add(self.election_after);
    }

    /// Returns whether a log that ends at `last` is at least as up to date as this node's log. The later term
    /// wins, and for equal terms the longer log wins (§5.4.1).
    fn is_up_to_date(&self, last: LogId) -> bool {
        planted!("longest-log-is-elected" => return last.index >= self.log.last().index);
        planted!("learner-refuses-its-vote" => if !self.may_campaign() { return false });
        planted!("any-log-is-elected" => return true);
        last >= self.log.last()
    }

    /// Returns whether this node refuses to vote because it believes that a leader is alive (leader
    /// stickiness).
    ///
    /// With `check_quorum`, this holds at the leader itself, for one election timeout after a message from the
    /// leader, and while a follower waits for its leader on a slow connection. It also holds for one election
    /// timeout after startup, because the node may have heard from a leader just before the restart (trap 6).
    pub(crate) fn is_sticky(&self) -> bool {
        self.config.check_quorum
            && (matches!(self.state, State::Leader(_))
                || self.now.mono < self.sticky_until
                || self.is_patient())
    }

    /// Sets a new term or vote, and marks it for the next disk write. If the term changes, the pending replies
    /// of the old term are dropped.
    fn adopt(&mut self, hard: HardState) {
        if hard.term != self.hard.term {
            let agreed = self.replies.agreed;
            self.replies = PendingReplies::default();
            planted!("agreement-outlives-its-term" => self.replies.agreed = agreed);
        }
        self.hard = hard;
        self.vote_is_new = true;
    }

    /// Restarts the election timer with a random duration between `timeout` and twice `timeout`. A further
    /// delay is added if voters with a higher priority should campaign first.
    pub(super) fn draw_election_timeout(&mut self, timeout: Micros) {
        let before = self.election_after;
        self.election_after =
            timeout.saturating_add(self.rng.below(timeout)).saturating_add(self.deference());
        planted!("election-timeout-is-drawn-once" => self.election_after = before);
        self.election_at = self.now.mono.saturating_add(self.election_after);
    }

    pub(super) fn send_to_voters(&self, message: Message, out: &mut Actions) {
        let configuration = self.membership.latest();
        for &to in configuration.members.keys() {
            if to != self.config.id && configuration.is_voter(to) {
                self.send(to, message.clone(), out);
            }
        }
    }
}
