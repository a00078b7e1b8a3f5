//! Priorities: which voter should lead.
//!
//! They never decide a vote, so safety does not depend on them. A voter campaigns one election timeout later
//! than those above it, and a leader transfers its leadership to a higher voter that has stayed healthy.
//!
//! A voter that keeps crashing would cost a failover each time. So the wait for it doubles whenever it loses its
//! leadership again, or fails to take it. Every node counts that by itself, because any of them may lead next.

use alloc::collections::BTreeMap;

use super::role::State;
use super::{Action, Actions, LogIndex, NodeId, Raft};
use crate::time::Micros;

/// How much a voter is wanted as the leader. One with 0 leads only while no other can.
pub type Priority = u8;

/// The priority of a member for which none was set.
pub const DEFAULT_PRIORITY: Priority = 1;

/// A voter must be healthy for this many election timeouts before it gets the leadership.
const PROBATION: u64 = 20;

/// How often that time doubles at most.
const MAX_DOUBLINGS: u32 = 6;

/// The priorities, and what this node has seen of the members that have them.
#[derive(Debug, Clone, Default)]
pub(super) struct Preference {
    priorities: BTreeMap<NodeId, Priority>,
    /// How often each voter has lost its leadership to a lower one, or has failed to take it.
    setbacks: BTreeMap<NodeId, u32>,
    /// The last known leader, and since when it has led.
    last_leader: Option<(NodeId, Micros)>,
    /// At a leader: for how many checks in a row each higher voter was healthy.
    streaks: BTreeMap<NodeId, u64>,
    /// The time of the next check, and the index that a healthy voter has by then.
    check: (Micros, LogIndex),
    /// The voter to which this leader has yielded since the last check.
    asked: Option<NodeId>,
}

impl Preference {
    /// A peer was not healthy all the time.
    pub(super) fn interrupt(&mut self, peer: NodeId) {
        self.streaks.remove(&peer);
    }

    fn set_back(&mut self, id: NodeId) {
        planted!("preferred-node-flaps" => return);
        let setbacks = self.setbacks.entry(id).or_default();
        *setbacks = setbacks.saturating_add(1);
    }

    /// The checks that `id` has to pass. The first setback is free: every machine is restarted at some time.
    fn probation(&self, id: NodeId) -> u64 {
        PROBATION << self.setbacks.get(&id).map_or(0, |setbacks| (setbacks - 1).min(MAX_DOUBLINGS))
    }
}

impl Raft {
    /// Sets which voters should lead. Members that are not named have [`DEFAULT_PRIORITY`].
    ///
    /// The core does not store them. Give all nodes the same ones after each start, for example from the
    /// replicated state. Nodes with different ones stay safe, but may pass the leadership back and forth.
    ///
    /// Leadership moves to the highest voter that has kept up with the log for 20 election timeouts. That time
    /// doubles, up to 64-fold, whenever the voter loses its leadership again before it has held it for that long.
    pub fn set_priorities(&mut self, priorities: BTreeMap<NodeId, Priority>) {
        if priorities != self.preference.priorities {
            self.preference.priorities = priorities;
            self.preference.setbacks.clear();
            self.draw_election_timeout(self.config.election_timeout);
        }
    }

    /// The priority of a member.
    pub fn priority(&self, id: NodeId) -> Priority {
        self.preference.priorities.get(&id).copied().unwrap_or(DEFAULT_PRIORITY)
    }

    /// The voters above this node.
    fn superiors(&self) -> impl Iterator<Item = NodeId> {
        let own = self.priority(self.config.id);
        self.membership.latest().voters.iter().copied().filter(move |id| self.priority(*id) > own)
    }

    /// How much later this node campaigns. It does not wait for the leader that it has lost.
    pub(super) fn deference(&self) -> Micros {
        let lost = self.leader.or(self.preference.last_leader.map(|(id, _)| id));
        if self.superiors().any(|id| Some(id) != lost) { self.config.election_timeout } else { 0 }
    }

    /// `leader` is known to lead, perhaps in a new term.
    pub(super) fn note_succession(&mut self, leader: NodeId) {
        let (now, former) = (self.now.mono, self.preference.last_leader);
        self.preference.streaks.clear();
        (self.preference.check, self.preference.asked) = ((now, self.log.last().index), None);
        if former.is_some_and(|(id, _)| id == leader) {
            return;
        }
        self.preference.last_leader = Some((leader, now));
        if let Some((id, since)) = former.filter(|(id, _)| self.priority(*id) > self.priority(leader)) {
            if now - since >= self.config.election_timeout.saturating_mul(PROBATION << MAX_DOUBLINGS) {
                self.preference.setbacks.remove(&id);
            }
            self.preference.set_back(id);
        }
    }

    /// Called with each heartbeat: a leader yields to a higher voter.
    #[inline]
    pub(super) fn tend_priorities(&mut self, out: &mut Actions) {
        if !self.preference.priorities.is_empty()
            && self.now.mono >= self.preference.check.0
            && self.transferring().is_none()
        {
            self.check_superiors(out);
        }
    }

    #[cold]
    fn check_superiors(&mut self, out: &mut Actions) {
        let State::Leader(lead) = &self.state else { return };
        let (_, index) = self.preference.check;
        let is_healthy = |id: &NodeId| {
            let has_kept_up = lead.peers.get(*id).is_some_and(|peer| peer.matched >= index);
            has_kept_up && self.is_in_contact(*id) && self.preference.asked != Some(*id)
        };
        let streak = |id| (id, self.preference.streaks.get(&id).map_or(1, |streak| streak + 1));
        self.preference.streaks = self.superiors().filter(is_healthy).map(streak).collect();
        self.preference.check = (self.now.mono.saturating_add(self.config.election_timeout), self.commit);
        if let Some(failed) = self.preference.asked.take() {
            self.preference.set_back(failed);
        }
        if let Some(to) = self.worthier() {
            self.preference.asked = Some(to);
            self.begin_handover(to, None);
            out.push(Action::Yielding { to });
        }
    }

    /// The highest voter that has passed its probation. A leader of priority 0 does not wait for that, unless a
    /// voter has failed more than once, and takes the steadiest.
    fn worthier(&self) -> Option<NodeId> {
        let preference = &self.preference;
        let healthy = || preference.streaks.iter().map(|(id, streak)| (*id, *streak));
        let proven = healthy().filter(|(id, streak)| *streak >= preference.probation(*id));
        let stand_ins = healthy()
            .filter(|(id, _)| self.priority(self.config.id) == 0 && preference.probation(*id) == PROBATION);
        let steadiest =
            stand_ins.max_by_key(|(id, _)| (!preference.setbacks.contains_key(id), self.priority(*id)));
        proven.max_by_key(|(id, _)| self.priority(*id)).or(steadiest).map(|(id, _)| id)
    }
}
