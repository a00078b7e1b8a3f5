//! Leadership priorities, which let the operator choose which voters should lead.
//!
//! Priorities never affect whether a vote is granted, so safety does not depend on them. They act in two ways.
//! A voter waits one extra election timeout before it campaigns if there is a voter with a higher priority. And
//! a leader transfers its leadership to a higher-priority voter that has stayed healthy for a probation period.
//!
//! A preferred voter that keeps crashing would cause a failover each time. Its probation period therefore
//! doubles whenever it loses the leadership again, or fails to take over. Every node counts these failures by
//! itself, because any node may be the next leader.
//!
//! Priorities are records in the catalog and no part of the membership, because the nodes need not agree on
//! them at every moment.

use alloc::collections::BTreeMap;

use super::role::State;
use super::{Action, Actions, LogIndex, NodeId, Raft};
use crate::gather::gather;
use crate::time::Micros;

/// How strongly a voter is preferred as the leader. Higher values win. A voter with priority 0 leads only while
/// no other voter can.
pub type Priority = u8;

/// The priority of a member that has no explicitly set priority.
pub const DEFAULT_PRIORITY: Priority = 1;

/// The number of election timeouts for which a higher-priority voter must stay healthy before the leader
/// transfers leadership to it.
const PROBATION: u64 = 20;

/// The maximum number of times that the probation period doubles after repeated failures.
const MAX_DOUBLINGS: u32 = 6;

/// The leadership priorities, and this node's record of how reliable the preferred voters have been.
#[derive(Debug, Clone, Default)]
pub(super) struct Preference {
    priorities: BTreeMap<NodeId, Priority>,
    /// The number of times that each voter has lost the leadership to a lower-priority node, or has failed to
    /// take over in a transfer.
    setbacks: BTreeMap<NodeId, u32>,
    /// The last known leader, and the time at which this node first saw it lead.
    last_leader: Option<(NodeId, Micros)>,
    /// The number of consecutive health checks that each higher-priority voter has passed. Used only by the
    /// leader.
    streaks: BTreeMap<NodeId, u64>,
    /// The time of the next health check, and the log index that a voter must have reached by then to pass it.
    check: (Micros, LogIndex),
    /// The voter to which this leader has tried to transfer leadership since the last health check.
    asked: Option<NodeId>,
}

impl Preference {
    /// Restarts the probation period of `peer`, after it has disconnected or restarted.
    pub(super) fn interrupt(&mut self, peer: NodeId) {
        self.streaks.remove(&peer);
    }

    fn set_back(&mut self, id: NodeId) {
        planted!("preferred-node-flaps" => return);
        let setbacks = self.setbacks.entry(id).or_default();
        *setbacks = setbacks.saturating_add(1);
    }

    /// Returns the number of consecutive health checks that `id` must pass before it gets the leadership. The
    /// number doubles with each failure except the first, because every machine is restarted occasionally.
    fn probation(&self, id: NodeId) -> u64 {
        PROBATION << self.setbacks.get(&id).map_or(0, |setbacks| (setbacks - 1).min(MAX_DOUBLINGS))
    }
}

impl Raft {
    /// Sets the leadership priorities of the members. Members that are not in the map have
    /// [`DEFAULT_PRIORITY`].
    ///
    /// The core does not persist priorities. Give all nodes the same priorities after each start, for example
    /// from the replicated state. Nodes with different priorities stay safe, but may pass the leadership back
    /// and forth.
    ///
    /// Leadership moves to the highest-priority voter that has kept up with the log for 20 election timeouts.
    /// The wait doubles, up to a factor of 64, whenever the voter loses the leadership again before it has
    /// led for the longest such period.
    pub fn set_priorities(&mut self, priorities: BTreeMap<NodeId, Priority>) {
        if priorities != self.preference.priorities {
            self.preference.priorities = priorities;
            self.preference.setbacks.clear();
            self.draw_election_timeout(self.config.election_timeout);
        }
    }

    /// Returns the leadership priority of the member `id`.
    pub fn priority(&self, id: NodeId) -> Priority {
        self.preference.priorities.get(&id).copied().unwrap_or(DEFAULT_PRIORITY)
    }

    /// Returns the voters whose priority is higher than this node's.
    pub(super) fn superiors(&self) -> impl Iterator<Item = NodeId> {
        let own = self.priority(self.config.id);
        self.membership.latest().voters.iter().copied().filter(move |id| self.priority(*id) > own)
    }

    /// Returns the extra election delay that lets higher-priority voters campaign first: one election timeout,
    /// or 0 if there is no such voter. The current or last leader is not counted, because an election means
    /// that it has probably failed.
    pub(super) fn deference(&self) -> Micros {
        let lost = self.leader.or(self.preference.last_leader.map(|(id, _)| id));
        if self.superiors().any(|id| Some(id) != lost) { self.config.election_timeout } else { 0 }
    }

    /// Records that `leader` is the leader, possibly in a new term, and restarts the health checks.
    ///
    /// If the previous leader had a higher priority, it is charged with a failure, which lengthens its next
    /// probation. Its earlier failures are forgotten first if it had led for at least the longest probation
    /// period.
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

    /// Runs the health check of higher-priority voters when it is due, which may start a leadership transfer.
    /// Called on every heartbeat tick.
    #[inline]
    pub(super) fn tend_priorities(&mut self, out: &mut Actions) {
        if !self.preference.priorities.is_empty()
            && self.now.mono >= self.preference.check.0
            && self.transferring().is_none()
        {
            self.check_superiors(out);
        }
    }

    /// Checks the health of each higher-priority voter, and starts a transfer if a voter qualifies. Runs once
    /// per election timeout.
    ///
    /// A voter passes if it is reachable and has all entries that were committed at the previous check. Failing
    /// a check resets the voter's count of passed checks. If the previous check started a transfer and this
    /// node is still the leader, that transfer has failed, and its target is charged with a failure.
    #[cold]
    fn check_superiors(&mut self, out: &mut Actions) {
        let State::Leader(lead) = &self.state else { return };
        let (_, index) = self.preference.check;
        let is_healthy = |id: &NodeId| {
            let has_kept_up = lead.peers.get(*id).is_some_and(|peer| peer.matched >= index);
            has_kept_up && self.can_succeed(*id) && self.preference.asked != Some(*id)
        };
        let streak = |id| (id, self.preference.streaks.get(&id).map_or(1, |streak| streak + 1));
        self.preference.streaks = gather(self.superiors().filter(is_healthy).map(streak));
        self.preference.check = (self.now.mono.saturating_add(self.config.election_timeout), self.commit);
        if let Some(failed) = self.preference.asked.take() {
            self.preference.set_back(failed);
        }
        if let Some(to) = self.worthier() {
            self.preference.asked = Some(to);
            self.begin_handover(to, false, None);
            out.push(Action::Yielding { to });
        }
    }

    /// Returns the voter to transfer leadership to, if any: the highest-priority voter that has passed its
    /// probation.
    ///
    /// A leader with priority 0 does not wait for the probation to end. It picks any healthy voter that has
    /// failed at most once, preferring voters without failures, and then higher priorities.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probation_grows_to_at_most_64_times_its_length() {
        for (setbacks, checks) in [(6, 640), (7, 1_280), (8, 1_280), (u32::MAX, 1_280)] {
            let preference = Preference { setbacks: [(NodeId(2), setbacks)].into(), ..Preference::default() };
            assert_eq!(preference.probation(NodeId(2)), checks);
        }
    }
}
