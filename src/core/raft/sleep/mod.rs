//! Lets an idle group sleep: its members then send no message, and ask for no wake-up.
//!
//! A process that hosts 10,000 groups would otherwise spend most of its time on their heartbeats: with three
//! members each and an interval of 50 ms, the groups exchange 800,000 messages a second. Sleep replaces those by one
//! failure detector for each pair of hosts, which the embedder runs.
//!
//! 1. When the leader has had no request for a while and has committed its whole log, it sends `Sleep` in place of
//!    its heartbeats.
//! 2. A follower that has the same log stops its election timer, and replies `Asleep`. Any other follower replies
//!    as to a heartbeat.
//! 3. The leader stops its own timer when every peer has replied `Asleep`. It does not wait for the peers that the
//!    embedder has reported as unreachable, as long as the others form a majority.
//!
//! A request or a message wakes a member, and its timers start again. A follower that wakes *calls* its leader
//! with an empty heartbeat reply. A live leader then wakes and sends heartbeats. Otherwise the follower times out, and
//! its pre-vote wakes the rest.
//!
//! Sleep only postpones timers, and Raft is safe however late its timers fire. So no guarantee depends on the
//! embedder's reports. A missing report only delays an election until the next request.
//!
//! Without heartbeats, members also miss news about each other. `roll_call.rs` finds out which peers of a woken leader
//! still answer, and `outsiders.rs` tells a member that it has been removed.

mod outsiders;
mod roll_call;

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use super::role::State;
use super::{Action, Actions, Event, LogId, Message, Mode, NodeId, Raft, Round, TransferId, quorum};
use crate::time::{Micros, Millis};

/// The number of election timeouts for which a leader must keep sending, to disprove a report that it is unreachable.
const PROOF_OF_LIFE: u64 = 4;

/// The state of a member that may sleep.
#[derive(Debug, Clone, Default)]
pub(super) struct Sleep {
    /// The time without a request after which a leader sends its group to sleep.
    pub(super) idle: Micros,
    /// The time of the last request.
    pub(super) busy_at: Micros,
    pub(super) is_asleep: bool,
    /// The peers that the embedder has reported as unreachable. A single message does not end such a report,
    /// because it may have been sent earlier.
    pub(super) missing: BTreeSet<NodeId>,
    /// The time since which a leader that is reported as unreachable has kept sending its orders.
    pub(super) ordered_since: Option<Micros>,
    /// The time until which a leader stays awake for the retry of a membership change.
    pub(super) awake_until: Micros,
    /// The first round of `Sleep` since the leader was last disturbed, and the peers that have obeyed since. An
    /// `Asleep` of an earlier round proves nothing, because its sender may have woken again.
    pub(super) order: Option<(Round, BTreeSet<NodeId>)>,
    /// Whether this member calls its leader at the end of the step, or all voters if it knows no leader. A leader
    /// calls its peers with heartbeats.
    pub(super) calls: bool,
    /// The time until which a woken leader waits for the replies of its peers.
    pub(super) unsure_until: Micros,
    /// The transfer that waits for those replies, with its target.
    pub(super) transfer: Option<(TransferId, Option<NodeId>)>,
    /// Whether a member has said that this node is removed, and no leader has been heard from since.
    pub(super) is_removed: bool,
}

impl Raft {
    /// Lets the group sleep after `idle` microseconds without a request. `None`, the default, turns sleep off. Call
    /// this on every member before its first step. A member without this setting keeps its leader awake.
    ///
    /// A sleeping member sends nothing and emits no [`WakeAt`](Action::WakeAt), so it cannot notice that a peer has
    /// failed. The embedder should watch each other host once for all groups, and step two events:
    ///
    /// * [`Event::Unreachable`] when a host falls silent. The followers of that host then elect a new leader, and
    ///   the other groups can sleep without it. If this event is missing, the election waits for the next request.
    ///   Also step it in a group that starts while a host is silent.
    /// * [`Event::Restarted`] when a host that was unreachable is connected again, even if its process has not
    ///   restarted. Its members then catch up. If this event is missing, they may lag until the next request.
    ///
    /// A sleeping leader holds no lease, and confirms a read with a majority. A member that restarts catches up from its
    /// leader, without an election. A group stays awake while a reachable host has not created its member, and while it
    /// corrects its Unix time. A member stays awake while it cannot reach its leader.
    ///
    /// Builds without this method cannot decode the messages of sleep. Turn it on only after all hosts have it.
    pub fn sleep_after(&mut self, idle: Option<Micros>) {
        if self.is_asleep() {
            self.wake_up();
        }
        // After a restart, no heartbeat comes unless the sleeping leader is called.
        let (busy_at, calls) = (self.now.mono, !planted!("restarted-member-stays-silent"));
        let transfer = self.sleep.take().and_then(|it| it.transfer);
        // A waiting transfer must still be answered, so it keeps the state, with a time that never passes.
        let idle = idle.or(transfer.map(|_| Micros::MAX));
        self.sleep = idle.map(|idle| Box::new(Sleep { idle, busy_at, calls, transfer, ..Sleep::default() }));
        if !self.is_halted() {
            self.mode = if idle.is_some() { Mode::MaySleep } else { Mode::Ordinary };
        }
    }

    /// Returns whether this member is [asleep](Self::sleep_after).
    pub fn is_asleep(&self) -> bool {
        self.sleep.as_ref().is_some_and(|it| it.is_asleep)
    }

    /// Notes what `event` means for sleep, and wakes this member if necessary. Returns whether the event's
    /// own handler should run.
    pub(super) fn stir(&mut self, event: &Event) -> bool {
        let is_leader = matches!(self.state, State::Leader(_));
        let has_timed_out = matches!(event, Event::Wake) && self.now.mono >= self.election_at;
        let is_lost_learner = has_timed_out && !self.is_outside() && !self.may_campaign();
        if let Event::Reconfigure { .. } | Event::Transfer { .. } = event {
            self.call_the_roll(self.now.mono);
        }
        if let Event::Reconfigure { change, .. } = event {
            self.await_retry(change);
        }
        let Some(sleep) = &mut self.sleep else { return true };
        sleep.ordered_since.take_if(|_| has_timed_out);
        let mut calls = !is_leader;
        let disturbs = match event {
            Event::Propose { .. }
            | Event::ProposeAll { .. }
            | Event::Reconfigure { .. }
            | Event::Raise { .. }
            | Event::Transfer { .. }
            | Event::Read { .. }
            | Event::Campaign => {
                sleep.busy_at = self.now.mono;
                is_leader || !planted!("request-leaves-a-follower-asleep")
            }
            Event::Receive { message, .. } => {
                if let Message::ReadIndex { .. } = message {
                    sleep.busy_at = self.now.mono;
                }
                // The leader gets a reply to these two messages anyway.
                calls &= !matches!(message, Message::Append { .. } | Message::Sleep { .. });
                !(is_leader && matches!(message, Message::Asleep { term, .. } if *term == self.hard.term))
            }
            Event::Unreachable { peer } => {
                self.miss(*peer);
                return true;
            }
            Event::Restarted { peer } => {
                sleep.missing.remove(peer);
                let is_concerned = match &self.state {
                    State::Leader(lead) => lead.peers.contains(*peer),
                    State::Follower | State::PreCandidate(_) | State::Candidate(_) => {
                        self.leader == Some(*peer)
                    }
                };
                is_concerned && !planted!("returning-host-wakes-nobody")
            }
            Event::Contact { .. } | Event::DiskRoom(_) => true,
            // A timer from before the sleep may still fire.
            Event::Wake if sleep.is_asleep => {
                self.armed = None;
                return planted!("old-timer-ends-the-sleep");
            }
            Event::Wake => {
                // A voter that times out asks for pre-votes, which wakes the group. A learner must call instead.
                sleep.calls |= is_lost_learner && !planted!("learner-calls-only-once");
                false
            }
            Event::Persisted { .. }
            | Event::Snapshotted { .. }
            | Event::Checkpointed { .. }
            | Event::SnapshotChunkWritten { .. }
            | Event::SnapshotInstalled { .. }
            | Event::SnapshotFailed { .. }
            | Event::SnapshotLost { .. }
            | Event::SnapshotUnreadable { .. }
            | Event::EntriesRead { .. } => false,
        };
        if disturbs {
            sleep.order = None;
            if sleep.is_asleep {
                sleep.calls = calls && !planted!("woken-follower-stays-silent");
                self.wake_up();
            }
        }
        true
    }

    /// Handles the report that `peer` is unreachable. A leader sleeps on while the other members are a majority.
    fn miss(&mut self, peer: NodeId) {
        let Some(sleep) = self.sleep.as_mut().filter(|_| peer != self.config.id) else { return };
        sleep.missing.insert(peer);
        sleep.ordered_since = None;
        if !sleep.is_asleep {
            return;
        }
        if self.leader == Some(peer) && !planted!("lost-leader-wakes-nobody") {
            // The embedder has already waited for the leader, so the timers do not start again. But a leader may stay
            // awake and renew its lease while this member sleeps, so an earlier grant must run out first.
            let mut earliest = self.now.mono.max(self.sticky_until);
            planted!("report-overtakes-a-lease" => earliest = self.now.mono);
            sleep.is_asleep = false;
            self.election_at = earliest.saturating_add(self.rng.below(self.config.election_timeout));
        } else if matches!(self.state, State::Leader(_)) && !self.have_all_obeyed() {
            self.wake_up();
        }
    }

    /// Ends the sleep, and starts the timers again. The silence of the sleep counts against nobody.
    fn wake_up(&mut self) {
        let Some(sleep) = &mut self.sleep else { return };
        (sleep.is_asleep, sleep.order) = (false, None);
        let now = self.now.mono;
        match &mut self.state {
            State::Leader(lead) => {
                lead.beat_at = now.saturating_add(self.config.heartbeat_interval);
                // The reports of the peers' clocks are too old to justify a correction.
                lead.wrong_since = None;
                planted!("woken-leader-misses-its-peers" => return);
                sleep.unsure_until = now.saturating_add(self.config.election_timeout);
                for (_, peer) in lead.peers.iter_mut().filter(|(id, _)| !sleep.missing.contains(id)) {
                    (peer.asked, peer.timed) = (peer.contact, None);
                }
            }
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {
                planted!("woken-follower-forgets-its-leader" => return self.election_at = now + self.election_after);
                self.note_leader();
                self.note_heartbeat();
            }
        }
    }

    /// Returns whether this leader has been idle for long enough, and has nothing left to do.
    fn is_idle(&self) -> bool {
        let (Some(sleep), State::Leader(lead)) = (&self.sleep, &self.state) else { return false };
        let last = self.log.last().index;
        let has_everything = |(id, peer): (NodeId, &super::progress::Progress)| {
            peer.matched == last || sleep.missing.contains(&id)
        };
        self.now.mono.saturating_sub(sleep.busy_at) >= sleep.idle && self.now.mono >= sleep.awake_until
            && (self.commit == last && self.writes.persisted() == last && !self.is_full)
            && (lead.reads.len() == 0 && lead.handover.is_none() && sleep.transfer.is_none())
            && lead.peers.iter().all(has_everything)
            && self.superiors().all(|id| sleep.missing.contains(&id))
            // A correction of the clock needs a second of heartbeats.
            && self.better_offset().is_none()
    }

    /// Sends a round of `Sleep` if the group is idle, and returns whether it has. Called at each heartbeat.
    #[inline(never)]
    pub(super) fn order_sleep(&mut self, out: &mut Actions) -> bool {
        if !self.is_idle() {
            self.sleep.iter_mut().for_each(|it| it.order = None);
            return false;
        }
        let time = self.depart_time().map_or(0, |(time, _)| time);
        let (Some(sleep), State::Leader(lead)) = (&mut self.sleep, &mut self.state) else { return false };
        lead.round += 1;
        sleep.order.get_or_insert((lead.round, BTreeSet::new()));
        let message = Message::Sleep { term: self.hard.term, round: lead.round, last: self.log.last(), time };
        for (to, peer) in lead.peers.iter_mut() {
            peer.ask(lead.round, self.now.mono);
            peer.told = peer.told.max(peer.matched);
            out.push(Action::Send { to, message: message.clone() });
        }
        self.sleep_if_obeyed();
        true
    }

    /// Handles the leader's order to sleep. `last` is the end of the leader's log, which is committed.
    #[cold]
    pub(super) fn on_sleep(
        &mut self,
        from: NodeId,
        round: Round,
        last: LogId,
        time: Millis,
        out: &mut Actions,
    ) {
        if !self.hear_leader(from, out) {
            return;
        }
        if time > 0 {
            self.hear_time(self.hard.term, time);
        }
        self.note_heartbeat();
        // Equal last entries imply equal logs (§5.3). A log that is only as long may hold other entries.
        let mut has_the_log = self.log.last() == last;
        planted!("sleep-commits-another-log" => has_the_log = self.log.last().index == last.index);
        if has_the_log {
            self.commit_to(last.index);
        }
        let is_written = self.writes.persisted() == last.index && self.is_vote_durable();
        // A read must keep the heartbeats coming, because they make this member repeat a lost request.
        let is_waiting = !self.queries.waiting.is_empty() && !planted!("follower-sleeps-on-a-read");
        if let Some(sleep) = self.sleep.as_mut().filter(|it| it.missing.contains(&from)) {
            let since = *sleep.ordered_since.get_or_insert(self.now.mono);
            if self.now.mono - since >= self.config.election_timeout.saturating_mul(PROOF_OF_LIFE) {
                sleep.missing.remove(&from);
                sleep.ordered_since = None;
            }
        }
        match &mut self.sleep {
            Some(sleep) if has_the_log && is_written && !is_waiting && !sleep.missing.contains(&from) => {
                (sleep.is_asleep, sleep.calls) = (true, false);
                self.send(from, Message::Asleep { term: self.hard.term, round, wall: self.now.wall }, out);
            }
            _ => {
                self.replies.beat = self.replies.beat.max(Some(round));
                self.repeat_query(from, out);
            }
        }
    }

    /// Handles a follower's report that it has obeyed the order of `round`.
    #[cold]
    pub(super) fn on_asleep(&mut self, from: NodeId, round: Round, wall: Millis, out: &mut Actions) {
        self.on_heartbeat_reply(from, round, wall, out);
        if let Some((first, obeyed)) = self.sleep.as_mut().and_then(|it| it.order.as_mut())
            && (round >= *first || planted!("old-reply-counts-as-asleep"))
        {
            obeyed.insert(from);
            self.sleep_if_obeyed();
        }
    }

    /// Returns whether all peers that are not missing have obeyed the order to sleep, and form a majority.
    fn have_all_obeyed(&self) -> bool {
        let (Some(sleep), State::Leader(lead)) = (&self.sleep, &self.state) else { return false };
        let Some((_, obeyed)) = &sleep.order else { return false };
        let is_there = |id: NodeId| !sleep.missing.contains(&id);
        let has_majority = quorum::agreed(self.membership.latest(), |id| is_there(id).into()) == 1;
        let mut peers = lead.peers.iter().map(|(id, _)| id).filter(|id| is_there(*id));
        planted!("minority-sleeps" => return peers.all(|id| obeyed.contains(&id)));
        planted!("leader-sleeps-without-replies" => return has_majority);
        has_majority && peers.all(|id| obeyed.contains(&id))
    }

    fn sleep_if_obeyed(&mut self) {
        if self.have_all_obeyed()
            && self.is_idle()
            && let (Some(sleep), State::Leader(lead)) = (&mut self.sleep, &mut self.state)
        {
            sleep.is_asleep = true;
            (lead.tell_at, lead.widen_at) = (None, None);
            lead.lease.lose();
        }
    }

    /// Sends the call that is due, if any. Runs at the end of each step.
    pub(super) fn send_call(&mut self, out: &mut Actions) {
        let Some(sleep) = &mut self.sleep else { return };
        // In term 0, no leader has ever known this member, and so no leader sleeps.
        if core::mem::take(&mut sleep.calls) && self.hard.term > 0 {
            let call = Message::HeartbeatReply { term: self.hard.term, round: 0, wall: self.now.wall };
            match self.leader {
                Some(leader) if leader == self.config.id => self.send_round(out),
                Some(leader) => self.send(leader, call, out),
                None => self.send_to_voters(call, out),
            }
        }
    }
}
