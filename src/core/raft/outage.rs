//! Marks in the log the times in which a leader has stayed in office, but could not serve.
//!
//! A state may ask to [learn of outages](crate::Model::AFTER_OUTAGE), so that no lease ends while nobody could renew it. Each
//! no-op tells it the time since the entry before. A new leader appends one anyway. But a leader also keeps its office while
//! its process is suspended, or while the disks hang or are full. It then puts a no-op before each entry whose distance from the
//! entry before overlaps that time.
//!
//! A no-op too many lets leases last a little longer, and does no other harm.

use super::role::State;
use super::{EntryKind, LogIndex, Raft};
use crate::time::Micros;

/// The time for which a leader must have stood still, or have committed none of its waiting entries.
const LEAST_OUTAGE: Micros = 1_000_000;

/// What a leader knows about its own outages.
#[derive(Debug, Clone, Default)]
pub(super) struct Outages {
    /// The commit index at the last heartbeat, and the time since which entries have waited behind it.
    stuck: Option<(LogIndex, Micros)>,
    /// The end of the latest outage, until an entry has been appended after it.
    until: Option<Micros>,
}

impl Raft {
    /// Lets this node mark its outages whenever it leads.
    pub(crate) fn mark_outages(&mut self) {
        self.marks_outages = true;
    }

    /// Decides whether the time until the next heartbeat is part of an outage. Runs before that heartbeat is scheduled.
    pub(super) fn watch_for_outage(&mut self) {
        let (now, is_unfit) = (self.now.mono, self.disk_trouble().is_some());
        let State::Leader(lead) = &mut self.state else { return };
        let earlier = lead.outages.stuck.filter(|(commit, _)| *commit == self.commit);
        lead.outages.stuck = earlier.or((self.commit < self.log.last().index).then_some((self.commit, now)));
        let since = earlier.map_or(lead.beat_at, |(_, since)| since);
        if is_unfit || now.saturating_sub(since) >= LEAST_OUTAGE {
            lead.outages.until = Some(now.saturating_add(lead.beat_interval(&self.config)));
        }
    }

    /// Counts the time since the last entry as an outage, because the state could take no command.
    pub(crate) fn note_outage(&mut self) {
        if let State::Leader(lead) = &mut self.state {
            lead.outages.until = lead.outages.until.max(Some(self.now.mono));
        }
    }

    /// Returns whether there has been an outage since the last entry, which the next entry must report.
    pub(crate) fn take_outage(&mut self) -> bool {
        planted!("leader-hides-its-outage" => return false);
        let (now, is_asleep) = (self.now.mono, self.is_asleep());
        let State::Leader(lead) = &mut self.state else { return false };
        // After a suspension, a proposal may come before the heartbeat that is overdue.
        let has_stood_still = !is_asleep && now.saturating_sub(lead.beat_at) >= LEAST_OUTAGE;
        // No entry may come between the fragments of a long write, which have a reserved timestamp.
        let is_due = (has_stood_still || lead.outages.until.is_some()) && lead.reserved.is_none();
        lead.outages.until.take_if(|until| is_due && *until < now);
        is_due && self.marks_outages && lead.stamp.is_none_or(|(at, _)| at != self.now)
    }

    /// Appends a no-op if there has been an outage since the last entry. Runs before each other entry is appended.
    pub(super) fn append_outage(&mut self) {
        if self.take_outage() {
            self.append(EntryKind::NoOp, bytes::Bytes::new());
        }
    }
}
