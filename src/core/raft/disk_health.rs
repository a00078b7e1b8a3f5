//! Leaders with a failing disk: it hangs, or it is full.
//!
//! While its disk hangs, a leader commits entries on the disks of the others, until too many
//! entries wait for its own. With a full disk it accepts no writes. Its heartbeats continue in both
//! cases, so no election would replace it. So it transfers its leadership if the disks of a
//! majority without it are better than its own. Otherwise it stays, or leadership would move in
//! circles.

use super::role::State;
use super::{Action, Actions, LogIndex, NodeId, Raft, quorum};
use crate::time::Micros;

/// A disk counts as failing when a write takes this many election timeouts, or as soon as it is
/// full. The next attempt to transfer follows after the same time.
pub(super) const PATIENCE: u64 = 10;

/// What is wrong with a node's own disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DiskTrouble {
    /// A write has been in progress for ten election timeouts.
    Hangs,
    /// The log has no space.
    Full,
}

impl core::fmt::Display for DiskTrouble {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Hangs => "the disk of this node hangs",
            Self::Full => "the disk of this node is full",
        })
    }
}

/// A leader's attempts to transfer its leadership because of its disk.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Relief {
    /// When the next attempt may begin.
    pub(super) rests_until: Micros,
    /// The last target. If its disk is full too, it does not take over, and the next attempt asks
    /// another node.
    pub(super) asked: Option<NodeId>,
}

impl Raft {
    /// Whether the disk has space for the log.
    #[cold]
    pub(super) fn on_disk_room(&mut self, room: bool) {
        self.is_full = !room;
    }

    /// What is wrong with this node's disk, if it has lasted long enough.
    fn disk_trouble(&self) -> Option<DiskTrouble> {
        let patience = PATIENCE.saturating_mul(self.config.election_timeout);
        let is_long = |since: Micros| self.now.mono.saturating_sub(since) >= patience;
        if self.writes.oldest_since().is_some_and(is_long) {
            return Some(DiskTrouble::Hangs);
        }
        self.is_full.then_some(DiskTrouble::Full)
    }

    /// Whether this node may become leader by a transfer.
    pub(super) fn is_fit_to_succeed(&self) -> bool {
        planted!("any-disk-takes-over" => return true);
        self.disk_trouble().is_none()
    }

    /// Called with each heartbeat: a leader with a failing disk transfers its leadership.
    #[inline]
    pub(super) fn tend_own_disk(&mut self, out: &mut Actions) {
        if self.writes.done() < self.writes.issued() || self.is_full {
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
        self.begin_handover(to, None);
        out.push(Action::HandingOver { to, trouble });
    }

    /// The node that should lead instead. It is one of a majority without this node. If this node's
    /// disk hangs, theirs have entries that it does not have; if it is full, theirs have all
    /// entries.
    fn healthier(&self, trouble: DiskTrouble) -> Option<NodeId> {
        let State::Leader(lead) = &self.state else { return None };
        let (me, latest) = (self.config.id, self.membership.latest());
        let matched = |id: NodeId| lead.peers.get(id).map_or(0, |peer| peer.matched);
        let others: LogIndex = quorum::agreed(latest, |id| if id == me { 0 } else { matched(id) });
        let is_better = match trouble {
            DiskTrouble::Hangs => others > self.writes.persisted(),
            DiskTrouble::Full => others == self.log.last().index,
        };
        let is_fit = |id: &NodeId| *id != me && matched(*id) >= others && self.is_in_contact(*id);
        let fit = || latest.voters.iter().copied().filter(is_fit).filter(|_| is_better);
        fit().find(|&id| Some(id) > lead.relief.asked).or_else(|| fit().next())
    }
}
