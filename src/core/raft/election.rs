//! Elections (§5.2, §5.4.1) with PreVote (dissertation §9.6) and loyalty to the leader (§4.2.3).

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

/// If its own disk is slow, a candidate waits longer for the votes of others: at most this many
/// election timeouts, plus a random part of the same length.
pub(super) const LONGEST_TIMEOUTS: u64 = 16;

impl Raft {
    /// The election timeout: no leader was heard, or a campaign brought no result.
    #[cold]
    pub(super) fn on_election_timeout(&mut self, out: &mut Actions) {
        // Each campaign draws a new timeout, so that two nodes do not collide again and again (trap
        // 8).
        self.draw_election_timeout(self.config.election_timeout);
        if self.is_patient() {
            return;
        }
        self.leader = None;
        if self.is_voting() {
            // Counterexample: disks took longer than an election timeout. Each timeout began a new
            // term before the vote of the last one was durable, and nobody was ever elected.
        } else if !self.may_campaign() {
            self.state = State::Follower;
        } else if self.config.pre_vote {
            self.pre_campaign(out);
        } else {
            self.campaign(false);
        }
    }

    /// Asks whether a campaign would succeed. No term changes (trap 3).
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

    /// Begins a new term. The node asks for votes, and counts its own, only when its vote is
    /// durable (trap 1).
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

    /// Whether this node has voted in this term and the vote is not durable yet. Until then it
    /// neither campaigns nor grants pre-votes: the vote would be wasted.
    fn is_voting(&self) -> bool {
        planted!("campaign-overtakes-its-own-vote" => return false);
        self.hard.vote.is_some() && !self.is_vote_durable()
    }

    /// Takes the undecided campaign of this term out of the state. The node becomes a follower.
    fn take_campaign(&mut self) -> Option<Box<Votes>> {
        match mem::replace(&mut self.state, State::Follower) {
            State::Candidate(votes) => Some(votes),
            State::PreCandidate(asking) => asking.campaign,
            State::Follower | State::Leader(_) => None,
        }
    }

    /// A write is durable. If it contains the candidate's vote for itself, the candidate counts
    /// that vote and asks the others.
    #[inline]
    pub(super) fn count_own_vote(&mut self, out: &mut Actions) {
        if matches!(self.state, State::Candidate(_)) && self.is_vote_durable() {
            self.open_campaign(out);
        }
    }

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
        // The others get their time from now on, and more of it if their disks may be as slow as
        // this one.
        if 2 * took > self.config.election_timeout {
            self.draw_election_timeout((2 * took).min(LONGEST_TIMEOUTS * self.config.election_timeout));
        }
        self.election_at = self.now.mono.saturating_add(self.election_after);
        let request = Message::Vote { term: self.hard.term, last: self.log.last(), transfer };
        self.send_to_voters(request, out);
    }

    /// Answers a pre-vote. It does not matter whether this node believes to have a vote: the
    /// candidate may know a newer configuration (trap 2).
    pub(super) fn on_pre_vote(&mut self, from: NodeId, term: Term, last: LogId, out: &mut Actions) {
        self.note_pre_vote(from, term);
        let granted =
            term > self.hard.term && self.is_up_to_date(last) && !self.is_sticky() && !self.is_voting();
        planted!("pre-vote-takes-its-term" => if term > self.hard.term { self.become_follower(term, None, out) });
        planted!("pre-vote-is-refused-by-silence" => if !granted { return });
        // An explicit rejection informs a candidate at a lower term of this node's term (trap 3).
        let term = if granted { term } else { self.hard.term };
        self.send(from, Message::PreVoteReply { term, granted }, out);
    }

    /// The answer to a pre-vote, with this node's term (rejected) or the requested one (granted).
    pub(super) fn on_pre_vote_reply(&mut self, from: NodeId, granted: bool) {
        let State::PreCandidate(asking) = &mut self.state else { return };
        if !self.membership.latest().is_voter(from) {
            return;
        }
        asking.votes.take(from, granted);
        match asking.votes.verdict(self.membership.latest()) {
            Verdict::Won => self.campaign(false),
            Verdict::Lost => self.state = self.take_campaign().map_or(State::Follower, State::Candidate),
            Verdict::Open => {}
        }
    }

    /// A candidate of this term asks for a vote (§5.2, §5.4.1).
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

    /// The answer to a vote request. `heard` is the latest log time that the voter has heard.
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

    /// Becomes the leader of the current term. The votes of a majority are durable, the own one
    /// included.
    fn become_leader(&mut self, out: &mut Actions) {
        let Some(votes) = self.take_campaign() else { return };
        let (me, now, last) = (self.config.id, self.now, self.log.last());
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
            // Uncommitted entries of earlier leaders count too, so that the limit holds across
            // terms.
            uncommitted: self.log.bytes_between(self.commit + 1, last.index),
            reads: PendingReads::default(),
            timed_round: None,
            first: last.index + 1,
            settled: None,
            handover: None,
            lease: Lease::default(),
            relief: Relief::default(),
        }));
        self.leader = Some(me);
        self.resume_time(&votes);
        self.forget_incoming(out);
        // Entries of earlier terms are committed only together with one of this term (§5.4.2, §8).
        self.append(EntryKind::NoOp, bytes::Bytes::new());
    }

    /// Becomes a follower in `term`, the current or a later one. Aborts what waits for this node as
    /// leader.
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

    /// Handles a message that only the leader of this term sends. Returns false if `from` cannot be
    /// the leader: then the message is ignored.
    #[inline]
    pub(super) fn hear_leader(&mut self, from: NodeId, out: &mut Actions) -> bool {
        match (&self.state, self.leader) {
            // This node leads the term, so no other node can.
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

    /// The leader of this term is heard for the first time, or again after a while.
    #[cold]
    fn find_leader(&mut self, from: NodeId, out: &mut Actions) {
        let is_new = self.leader != Some(from);
        self.become_follower(self.hard.term, Some(from), out);
        if is_new {
            // Counterexample: nodes drew a new timeout only for a campaign. A node with a long
            // timeout never campaigned, because others did first, so it kept that timeout for ever.
            // Of three nodes one was then of no use, and the median failover took 1.5 timeouts
            // instead of 1.3.
            self.draw_election_timeout(self.config.election_timeout);
        }
        self.note_leader();
    }

    /// The leader is alive.
    pub(super) fn note_leader(&mut self) {
        self.is_dismissed = false;
        self.sticky_until = self.now.mono.saturating_add(self.config.election_timeout);
        self.election_at = self.now.mono.saturating_add(self.election_after);
    }

    /// Whether a log that ends at `last` is at least as up to date as this node's: a later term
    /// wins, and in the same term the longer log (§5.4.1).
    fn is_up_to_date(&self, last: LogId) -> bool {
        planted!("longest-log-is-elected" => return last.index >= self.log.last().index);
        planted!("learner-refuses-its-vote" => if !self.may_campaign() { return false });
        planted!("any-log-is-elected" => return true);
        last >= self.log.last()
    }

    /// Whether this node has heard a leader within an election timeout, or may have heard one just
    /// before it was restarted (trap 6). Then it votes for no other.
    #[doc(hidden)]
    pub fn is_sticky(&self) -> bool {
        self.config.check_quorum
            && (matches!(self.state, State::Leader(_))
                || self.now.mono < self.sticky_until
                || self.is_patient())
    }

    /// Sets a new term or vote. Pending replies of an earlier term are dropped.
    fn adopt(&mut self, hard: HardState) {
        if hard.term != self.hard.term {
            let agreed = self.replies.agreed;
            self.replies = PendingReplies::default();
            planted!("agreement-outlives-its-term" => self.replies.agreed = agreed);
        }
        self.hard = hard;
        self.vote_is_new = true;
    }

    /// Draws the election timeout: from `timeout` to twice that, after the turn of higher priorities.
    pub(super) fn draw_election_timeout(&mut self, timeout: Micros) {
        let before = self.election_after;
        self.election_after =
            timeout.saturating_add(self.rng.below(timeout)).saturating_add(self.deference());
        planted!("election-timeout-is-drawn-once" => self.election_after = before);
        self.election_at = self.now.mono.saturating_add(self.election_after);
    }

    fn send_to_voters(&self, message: Message, out: &mut Actions) {
        let configuration = self.membership.latest();
        for &to in configuration.members.keys() {
            if to != self.config.id && configuration.is_voter(to) {
                self.send(to, message.clone(), out);
            }
        }
    }
}
