//! Makes a group follow its record. Whichever member leads the group does that, so no move depends on one host.
//!
//! A new member joins by itself, as any node does. Once all members of the record have their votes, the leader removes the
//! others, and reports that to the directory. Founding, moving, draining and restoring all end in this way.

use alloc::vec::Vec;

use crate::groups::directory::planner::Presence;
use crate::groups::directory::{Group, Phase};
use crate::node::embedded::hosted::Membership;
use crate::raft::{NodeId, Version};
use crate::time::Micros;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    Transfer(NodeId),
    Raise(Version),
    Remove(NodeId),
    /// Let the group take calls, and if the report `is_complete`, let the leaving members be deleted.
    Settle {
        is_complete: bool,
    },
}

impl Duty {
    /// Returns whether an outdated record or a lost leadership would make this duty cost a copy of the data.
    pub(super) const fn needs_confirmation(self) -> bool {
        matches!(self, Self::Remove(_) | Self::Settle { .. })
    }

    /// Returns the pause after an attempt that has failed. Writes wait during a transfer, so its pause is long.
    pub(super) const fn pause(self) -> Micros {
        match self {
            Self::Transfer(_) | Self::Raise(_) => 10_000_000,
            Self::Remove(_) | Self::Settle { .. } => 300_000,
        }
    }
}

/// What a group's leader knows.
pub(super) struct Leader<'a> {
    pub(super) host: NodeId,
    pub(super) membership: &'a Membership,
    pub(super) version: Version,
    /// The version that the directory has for the group's kind.
    pub(super) wanted_version: Version,
    /// The number of members that a group should have.
    pub(super) replicas: usize,
    /// The number of hosts that answer.
    pub(super) reachable: usize,
}

impl Leader<'_> {
    /// Returns what this leader should do next for `group`.
    pub(super) fn duty(&self, group: &Group, presence: impl Fn(NodeId) -> Presence) -> Option<Duty> {
        let Membership { all, connected, ready } = self.membership;
        let surplus = Vec::from_iter(all.iter().copied().filter(|id| group.hosts().all(|it| it != *id)));
        let missing = Vec::from_iter(group.hosts().filter(|it| !connected.contains(it)));
        let preferred = group.hosts().next()?;
        if !surplus.is_empty() {
            // Otherwise the group would have fewer working copies than before.
            group.hosts().all(|it| ready.contains(&it)).then_some(())?;
            let other =
                surplus.into_iter().filter(|it| *it != self.host).min_by_key(|it| connected.contains(it));
            return Some(other.map_or(Duty::Transfer(preferred), Duty::Remove));
        }
        if group.phase != Phase::Serving {
            // Two voters need each other for every write, and for every repair. So a group begins with two only if no third
            // host answers. Otherwise the planner replaces a silent host.
            let (voters, wanted) = (group.seats.len() - missing.len(), self.replicas.max(group.seats.len()));
            let lacks_hosts =
                self.reachable < wanted && missing.iter().all(|it| presence(*it) == Presence::Silent);
            let is_done = voters == wanted || (lacks_hosts && 2 * voters > wanted);
            return is_done.then_some(Duty::Settle { is_complete: missing.is_empty() });
        }
        if missing.is_empty() && (!group.is_settled || group.version != self.version) {
            Some(Duty::Settle { is_complete: true })
        } else if missing.is_empty() && !self.version.covers(&self.wanted_version) {
            Some(Duty::Raise(self.version.at_least(self.wanted_version)))
        } else {
            let can_lead = ready.contains(&preferred) && presence(preferred) == Presence::Steady;
            (preferred != self.host && can_lead).then_some(Duty::Transfer(preferred))
        }
    }
}

/// How far a leader has come with its duty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// The next duty may begin at this time.
    Resting(Micros),
    /// The duty for this epoch of the record was found at `since`. A barrier of the group must pass, and one of the directory.
    Confirming {
        duty: Duty,
        epoch: u64,
        since: Micros,
        has_led: bool,
    },
    Acting(Duty),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::MemberId;
    use crate::groups::directory::Seat;

    /// Returns the duty of the leader at host 1, for a group that belongs on `hosts`. Host 9 is silent.
    fn duty(phase: Phase, hosts: &[u64], lists: [&[u64]; 3]) -> Option<Duty> {
        duty_among(2, phase, hosts, lists)
    }

    fn duty_among(
        reachable: usize,
        phase: Phase,
        hosts: &[u64],
        [all, connected, ready]: [&[u64]; 3],
    ) -> Option<Duty> {
        let ids = |ids: &[u64]| Vec::from_iter(ids.iter().copied().map(NodeId));
        let seats = hosts.iter().map(|&it| Seat { host: NodeId(it), member: MemberId(it) }).collect();
        let (kind, leaving, version) = Default::default();
        let group = Group {
            kind,
            number: 1,
            phase,
            epoch: 1,
            seats,
            leaving,
            is_settled: false,
            has_peers: false,
            version,
        };
        let membership = &Membership { all: ids(all), connected: ids(connected), ready: ids(ready) };
        let leader =
            Leader { host: NodeId(1), membership, version, wanted_version: version, replicas: 3, reachable };
        leader.duty(&group, |it| if it.0 == 9 { Presence::Silent } else { Presence::Steady })
    }

    #[test]
    fn member_leaves_only_when_all_that_stay_are_ready() {
        let all = &[1, 2, 3, 4];
        assert_eq!(duty(Phase::Serving, &[1, 2, 4], [all, all, &[1, 2, 3]]), None);
        assert_eq!(duty(Phase::Serving, &[1, 2, 4], [all; 3]), Some(Duty::Remove(NodeId(3))));
        assert_eq!(duty(Phase::Serving, &[4, 2, 3], [all; 3]), Some(Duty::Transfer(NodeId(4))));
        assert_eq!(
            duty(Phase::Serving, &[1, 2, 4], [&[1, 2, 4]; 3]),
            Some(Duty::Settle { is_complete: true })
        );
    }

    #[test]
    fn new_group_waits_for_each_host_that_answers_and_for_a_majority() {
        assert_eq!(duty(Phase::Founding, &[1, 2, 3], [&[1, 2]; 3]), None);
        assert_eq!(
            duty(Phase::Founding, &[1, 2, 9], [&[1, 2]; 3]),
            Some(Duty::Settle { is_complete: false })
        );
        assert_eq!(duty_among(3, Phase::Founding, &[1, 2, 9], [&[1, 2]; 3]), None);
        assert_eq!(duty(Phase::Founding, &[1, 9], [&[1]; 3]), None);
        assert_eq!(duty(Phase::Restoring, &[1], [&[1]; 3]), None);
    }
}
