//! Moves leadership away from a node whose disk hangs or is full, whose state has stalled, or that lacks
//! memory.
//!
//! A leader whose disk hangs can still commit entries on the disks of its followers, but only until too many
//! entries are waiting for its own disk. A leader with a full disk accepts no writes. In both cases its
//! heartbeats continue, so no election would ever replace it.
//!
//! The leader therefore transfers its leadership, provided that a majority of other nodes have healthier disks.
//! Otherwise it remains the leader, because nodes with equally bad disks would only pass the leadership around.

use super::role::State;
use super::{Action, Actions, LogIndex, NodeId, Raft, quorum};
use crate::time::Micros;

/// The number of election timeouts after which an unfinished write means that the disk hangs. The same time is
/// the delay between two attempts to transfer leadership. A full disk counts as failing immediately.
pub(crate) const PATIENCE: u64 = 10;

/// The kind of problem that a node's own disk has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DiskTrouble {
    /// A write has been in progress for ten election timeouts.
    Hangs,
    /// The disk has no free space for the log.
    Full,
    /// A batch of the state on disk has been in progress for ten election timeouts, and committed entries wait.
    DatabaseStalls,
    /// A task has had the state in memory for ten election timeouts, and writes wait.
    StateStalls,
    /// The state on disk has a damaged page, so the node can make no copy for a follower.
    DatabaseDamaged,
    /// The state differs from the cluster's, or its replay has given other results.
    StateDoubted,
    /// A command has panicked, and the node is loading its state again.
    StateLost,
    /// An entry has panicked at this node, and has not been taken back.
    EntryPanics,
    /// The process is at its memory limit, and other voters have more memory.
    LacksMemory,
    /// The database is short of disk space, and another voter is not.
    LacksSpace,
    /// The state on disk cannot apply a committed entry yet, for example for lack of space.
    DatabaseWaits,
    /// A migration of this node's build has failed, so its functions may not fit the database.
    NotMigrated,
}

/// The condition of the state, as `replica/stalls.rs` judges it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateHealth {
    Fit,
    /// The node declines a leadership transfer.
    Slow,
    /// The node also gives up its own leadership.
    Unfit(DiskTrouble),
}

impl core::fmt::Display for DiskTrouble {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Hangs => "the disk of this node hangs",
            Self::Full => "the disk of this node is full",
            Self::DatabaseStalls => "the database of this node has stalled",
            Self::StateStalls => "the state of this node has stalled",
            Self::DatabaseDamaged => "the database of this node is damaged",
            Self::StateDoubted => "the state of this node may be wrong",
            Self::StateLost => "this node loads its state again",
            Self::EntryPanics => "the next entry has panicked at this node",
            Self::LacksMemory => "this node is at its limit of memory",
            Self::LacksSpace => "the database of this node is short of disk space",
            Self::DatabaseWaits => "the database of this node cannot apply the next entry",
            Self::NotMigrated => "a migration of this node has failed",
        })
    }
}

/// The retry state of a leader that tries to transfer its leadership because its disk is failing.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Relief {
    /// The earliest time for the next transfer attempt.
    pub(super) rests_until: Micros,
    /// The target of the last attempt. A target whose own disk is full does not take over, so the next attempt
    /// tries a different node.
    pub(super) asked: Option<NodeId>,
}

impl Raft {
    /// Records whether the disk has free space for the log.
    #[cold]
    pub(super) fn on_disk_room(&mut self, room: bool) {
        self.is_full = !room;
    }

    pub(crate) fn set_state_health(&mut self, health: StateHealth) {
        self.state_health = health;
    }

    /// Records whether this node has the `shortage`, with which it neither keeps nor accepts the leadership.
    pub(crate) fn set_shortage(&mut self, shortage: DiskTrouble, holds: bool) {
        self.shortage = if holds { Some(shortage) } else { self.shortage.filter(|it| *it != shortage) };
    }

    #[cfg(test)]
    pub(crate) fn state_health(&self) -> StateHealth {
        self.state_health
    }

    /// Returns how long the oldest log write in progress has taken, if the disk counts as hanging.
    pub(crate) fn disk_stall(&self) -> Option<Micros> {
        let time = self.now.mono.saturating_sub(self.writes.oldest_since()?);
        (time >= PATIENCE.saturating_mul(self.config.election_timeout)).then_some(time)
    }

    pub(super) fn disk_trouble(&self) -> Option<DiskTrouble> {
        match self.state_health {
            _ if self.disk_stall().is_some() => Some(DiskTrouble::Hangs),
            _ if self.is_full => Some(DiskTrouble::Full),
            StateHealth::Unfit(trouble) => Some(trouble),
            StateHealth::Fit | StateHealth::Slow => self.shortage,
        }
    }

    /// Returns whether this node's disk is healthy enough to accept a leadership transfer.
    pub(super) fn is_fit_to_succeed(&self) -> bool {
        planted!("any-disk-takes-over" => return true);
        self.disk_trouble().is_none() && self.state_health == StateHealth::Fit
    }

    /// Starts a leadership transfer if this leader's disk is failing. Called on every heartbeat tick.
    #[inline]
    pub(super) fn tend_own_disk(&mut self, out: &mut Actions) {
        if self.writes.done() < self.writes.issued()
            || self.is_full
            || self.shortage.is_some()
            || matches!(self.state_health, StateHealth::Unfit(_))
        {
            self.transfer_if_disk_fails(out);
        }
    }

    #[cold]
    fn transfer_if_disk_fails(&mut self, out: &mut Actions) {
        planted!("hung-leader-stays" => return);
        let Some(trouble) = self.disk_trouble() else { return };
        let now = self.now.mono;
        let State::Leader(lead) = &self.state else { return };
        if lead.handover.is_some() || now < lead.relief.rests_until {
            return;
        }
        let Some(to) = self.healthier(trouble) else { return };
        let rests_until = now.saturating_add(PATIENCE.saturating_mul(self.config.election_timeout));
        if let State::Leader(lead) = &mut self.state {
            lead.relief = Relief { rests_until, asked: Some(to) };
        }
        self.begin_handover(to, false, None);
        out.push(Action::HandingOver { to, trouble });
    }

    /// Chooses a successor for a leader with a failing disk. Returns `None` if the other nodes are no better
    /// off.
    ///
    /// The leader cannot see its peers' disks, so it judges them by their acknowledgements. If its own disk
    /// hangs, a majority that excludes the leader must have stored entries that the leader has not. If its own
    /// disk is full, such a majority must have stored the whole log. The successor is a reachable voter of that
    /// majority. Repeated attempts try these voters in turn, in the order of their ids.
    fn healthier(&self, trouble: DiskTrouble) -> Option<NodeId> {
        let State::Leader(lead) = &self.state else { return None };
        let (me, latest) = (self.config.id, self.membership.latest());
        let matched = |id: NodeId| lead.peers.get(id).map_or(0, |peer| peer.matched);
        let others: LogIndex = quorum::agreed(latest, |id| if id == me { 0 } else { matched(id) });
        let is_better = match trouble {
            DiskTrouble::Hangs => others > self.writes.persisted(),
            DiskTrouble::Full => others == self.log.last().index,
            // Acknowledgements say nothing about a state, so the successor judges its own.
            DiskTrouble::DatabaseStalls
            | DiskTrouble::StateStalls
            | DiskTrouble::DatabaseDamaged
            | DiskTrouble::StateDoubted
            | DiskTrouble::StateLost
            | DiskTrouble::EntryPanics
            | DiskTrouble::LacksMemory
            | DiskTrouble::LacksSpace
            | DiskTrouble::DatabaseWaits
            | DiskTrouble::NotMigrated => true,
        };
        let is_fit = |id: &NodeId| matched(*id) >= others && self.can_succeed(*id);
        let fit = || latest.voters.iter().copied().filter(is_fit).filter(|_| is_better);
        fit().find(|&id| Some(id) > lead.relief.asked).or_else(|| fit().next())
    }
}
