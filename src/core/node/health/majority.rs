//! Decides from the health reports whose lack of memory or disk space limits the writes of the whole cluster.
//!
//! A write needs the leader and a majority of the voters, so only they limit it. Any other member falls behind alone.
//! A voter that is down or silent helps no majority. But if the voters that are heard are no majority anyway, as just
//! after a start, only those voters count.

use super::Reports;
use crate::budget::MemoryBudget;
use crate::codec::vitals::Vitals;
use crate::raft::{Configuration, NodeId, agreed, is_majority};
use crate::replica::{Replica, StateMachine};

/// Returns the amount that a majority of the voters has at least. `amount` returns `None` for a voter that is not heard.
fn of_majority(configuration: &Configuration, amount: impl Fn(NodeId) -> Option<u64>) -> u64 {
    if is_majority(configuration, |id| amount(id).is_some()) {
        agreed(configuration, |id| amount(id).unwrap_or(0))
    } else {
        voters(configuration).filter_map(amount).min().unwrap_or(u64::MAX)
    }
}

/// Returns the voters of both halves of a joint configuration.
fn voters(configuration: &Configuration) -> impl Iterator<Item = NodeId> {
    configuration.voters.iter().chain(&configuration.outgoing).copied()
}

/// Returns a member whose shortage stops writes: the `leader`, or a voter without which there is no majority. `is_short`
/// returns `None` for a member that is not heard.
pub(in crate::node) fn blocking_member(
    configuration: &Configuration,
    leader: Option<NodeId>,
    is_short: impl Fn(NodeId) -> Option<bool>,
) -> Option<NodeId> {
    let lacks = |id: &NodeId| is_short(*id) == Some(true);
    let has_majority = || of_majority(configuration, |id| is_short(id).map(|it| u64::from(!it))) > 0;
    leader.filter(lacks).or_else(|| voters(configuration).find(lacks).filter(|_| !has_majority()))
}

/// Returns the headroom in a report, and the most data that its node can hold.
fn memory_of(report: &Vitals) -> (u64, u64) {
    report.headroom.map_or((u64::MAX, u64::MAX), |(headroom, data)| (headroom, data.saturating_add(headroom)))
}

impl Reports {
    /// Returns the report of the member `id`, unless that member is silent.
    pub(in crate::node) fn current(&self, id: NodeId) -> Option<&Vitals> {
        self.vitals.get(&id).filter(|_| self.silence(id).is_none()).map(|it| &**it)
    }

    /// Tells the `replica` of the node `own` how much memory the other voters have.
    pub(super) fn share_memory<S: StateMachine>(
        &self,
        own: NodeId,
        budget: &MemoryBudget,
        replica: &mut Replica<S>,
    ) {
        let configuration = replica.raft().configuration();
        // The replica knows its own memory better than its report does.
        let memory =
            |id| if id == own { Some((u64::MAX, u64::MAX)) } else { self.current(id).map(memory_of) };
        let headroom = of_majority(configuration, |id| Some(memory(id)?.0));
        let most_data = of_majority(configuration, |id| Some(memory(id)?.1));
        let of_peer = |id| memory(id).filter(|_| id != own);
        let largest = voters(configuration).filter_map(|id| Some(of_peer(id)?.1)).max();
        let is_larger =
            |id| of_peer(id).is_some_and(|(headroom, most)| budget.is_outgrown_by(headroom, most));
        let is_outgrown = is_majority(configuration, is_larger);
        replica.set_headroom_of_peers((headroom < u64::MAX).then_some((headroom, most_data)));
        replica.compare_memory(largest, is_outgrown);
    }

    /// Returns whether a snapshot of `len` bytes from the `leader` fits into `room` bytes of memory. Returns `None` until
    /// the leader has reported on that snapshot.
    pub(in crate::node) fn snapshot_fits(&self, leader: NodeId, len: u64, room: u64) -> Option<bool> {
        // A node whose driver asks for no reports keeps none, so it would wait for ever.
        if MemoryBudget::most_for_snapshot(len) <= room || self.election_timeout == 0 {
            return Some(true);
        }
        match self.vitals.get(&leader)?.snapshot_memory {
            Some((reported_len, bytes)) => (len <= reported_len).then_some(bytes <= room),
            None => Some(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In `states`, node 1 comes first. An `s` is short, a `-` is silent, and a `+` is well.
    #[test]
    fn only_the_leader_and_the_voters_that_a_majority_needs_stop_writes() {
        for (voters, outgoing, states, blocking) in [
            (&[1, 2, 3][..], &[][..], "++ss", None),
            (&[1, 2, 3], &[], "s+++", Some(1)),
            (&[1, 2, 3], &[], "+ss+", Some(2)),
            (&[1, 2, 3], &[], "+-s+", Some(3)),
            (&[1, 2, 3], &[], "+--s", None),
            (&[1, 2, 3, 4, 5], &[], "+s---", Some(2)),
            (&[1, 2, 3], &[1, 4, 5], "++s+s", None),
            (&[1, 2, 3], &[1, 4, 5], "+++ss", Some(4)),
        ] {
            let ids = |all: &[u64]| all.iter().copied().map(NodeId).collect();
            let configuration =
                Configuration { voters: ids(voters), outgoing: ids(outgoing), ..Configuration::default() };
            let state = |id: NodeId| states.as_bytes()[id.0 as usize - 1];
            let is_short = |id| (state(id) != b'-').then(|| state(id) == b's');
            let found = blocking_member(&configuration, Some(NodeId(1)), is_short);
            assert_eq!(found, blocking.map(NodeId), "{states}");
        }
    }
}
