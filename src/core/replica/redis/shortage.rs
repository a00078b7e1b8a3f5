//! Makes a node wait when the committed entries do not fit into its memory.
//!
//! The leader accepts a write that fits at a majority of the voters (`headroom.rs`). Any other member may lack the
//! memory for it, and would be killed if it applied the entry. Such a member applies nothing, takes no further entries,
//! and declines the leadership. It goes on when its limit is raised, when its process shrinks, or when the leader has a
//! snapshot that fits.
//!
//! A lack of memory alone is no reason to wait, because a cluster whose nodes are all full must still apply deletions.
//! A node waits only if both of these hold:
//!
//! 1. Its memory is exhausted, and its data keeps growing. Or its next entry is a heavy command or a long request that
//!    would take too much at once.
//! 2. Another voter can hold more data than this node. Otherwise the log has nothing that this node cannot hold, and
//!    nobody could take its place.
//!
//! For example, a node with a limit of 256 MiB is exhausted at 240 MiB, and may hold a state of 248 MiB. It waits once its
//! data has grown by more than what is left of those 8 MiB, which is at about 244 MiB. It goes on below 240 MiB.

use crate::budget::{MemoryBudget, SPARE};
use crate::raft::{DiskTrouble, Entry, LogIndex, NodeId};
use crate::replica::envelope::Envelope;
use crate::replica::{Replica, StateMachine};

/// The number of health reports for which a node waits before it asks for a snapshot. A shorter wait is usually caused
/// by clients or by the copies for a snapshot, and ends by itself.
const PATIENT_REPORTS: u32 = 5;

/// What decides whether this node waits for memory.
#[derive(Debug, Default)]
pub(in crate::replica) struct Shortage {
    is_waiting: bool,
    /// The number of health reports since the wait began.
    reports: u32,
    /// The least size of the data since the memory has been exhausted, in bytes.
    least_data: Option<u64>,
    /// The index of the last heavy entry, and the bytes that it takes.
    weighed: (LogIndex, u64),
    /// The last index of the leader's snapshot, if that snapshot does not fit.
    refused: LogIndex,
    /// The most data that another voter can hold, in bytes. `None` if no other voter is heard.
    most_of_voters: Option<u64>,
    /// Whether this node is at its limit, and a majority of the voters has much more memory.
    is_outgrown: bool,
}

impl Shortage {
    /// Returns whether the first condition of the module's comment holds. `data` is the size of the data, and `needed`
    /// the memory for the next entry.
    fn is_short(&mut self, budget: &MemoryBudget, data: u64, needed: u64) -> bool {
        self.least_data = budget.is_exhausted().then(|| self.least_data.unwrap_or(data).min(data));
        let left = budget.room_for_state().unwrap_or(u64::MAX).saturating_sub(budget.used());
        // The measurements vary a little, and must not end a wait while the memory is still exhausted.
        let has_grown = self.least_data.is_some_and(|least| self.is_waiting || data - least > left);
        has_grown || !budget.has_room_for_entry(needed)
    }

    /// Forgets the size of a state that a snapshot has replaced.
    pub(in crate::replica) const fn forget_state(&mut self) {
        (self.least_data, self.is_waiting) = (None, false);
    }
}

impl<S: StateMachine> Replica<S> {
    /// Returns whether this node applies and takes no entries, because they do not fit into its memory.
    #[inline]
    pub(crate) const fn waits_for_memory(&self) -> bool {
        self.shortage.is_waiting
    }

    /// Returns whether this node falls behind, because the entries or the leader's snapshot do not fit.
    pub(crate) const fn lags_for_memory(&self) -> bool {
        self.shortage.is_waiting || self.machine.applied.index < self.shortage.refused
    }

    /// Decides whether this node waits, after a new measurement or report.
    pub(in crate::replica) fn review_memory(&mut self) {
        let budget = self.policy.memory_budget;
        let (index, bytes) = self.shortage.weighed;
        let is_next = index == self.machine.applied.index + 1 && !self.is_state_lent();
        // The fragments of a long request are copied when they are joined, and once more into the state. Even a full
        // node takes a request of `SPARE` bytes.
        let fragments = if self.leads() { 0 } else { self.machine.parts.len as u64 };
        let needed = (2 * fragments.saturating_sub(SPARE)).max(if is_next { bytes } else { 0 });
        let data = self.usage().bytes;
        let is_short = self.shortage.is_short(&budget, data.unwrap_or(budget.used()), needed);
        self.shortage.is_waiting =
            is_short && self.most_data_of_voters() > data.unwrap_or(0).saturating_add(budget.unused());
        let is_unfit = self.lags_for_memory() || self.shortage.is_outgrown;
        self.raft.set_shortage(DiskTrouble::LacksMemory, is_unfit);
    }

    fn leads(&self) -> bool {
        self.leader == Some(self.config.raft.id)
    }

    /// Returns the most data that another voter can hold. Without a report, any other voter may hold any amount.
    fn most_data_of_voters(&self) -> u64 {
        let has_others = self.raft.configuration().voters.iter().any(|id| *id != self.config.raft.id);
        self.shortage.most_of_voters.unwrap_or(if has_others { u64::MAX } else { 0 })
    }

    /// Returns whether the heavy `entry`, which is the next to apply, must wait. Nothing can stop it once it runs.
    #[cold]
    pub(in crate::replica) fn lacks_memory_for(&mut self, entry: &Entry) -> bool {
        // A leader has weighed the entries of its own term already.
        let is_own = self.leads() && entry.id.term == self.raft.status().term;
        if self.policy.memory_budget.limit.is_none() || is_own {
            return false;
        }
        if self.shortage.weighed.0 != entry.id.index
            && let Some(Envelope::Write(command) | Envelope::Once { command, .. }) =
                Envelope::decode(&entry.data)
        {
            let bytes = self.machine.state.hooks().weigh_against_headroom(command, false, u64::MAX);
            self.shortage.weighed = (entry.id.index, bytes.unwrap_or(0));
        }
        self.review_memory();
        self.shortage.is_waiting
    }

    /// Takes what the health reports say of the other voters: the `most` data that any can hold, and whether a majority
    /// has so much more memory that this node should not lead.
    pub(crate) fn compare_memory(&mut self, most: Option<u64>, is_outgrown: bool) {
        (self.shortage.most_of_voters, self.shortage.is_outgrown) = (most, is_outgrown);
        self.review_memory();
    }

    /// Records whether the leader's snapshot up to `index` fits into this node's memory.
    pub(crate) fn note_snapshot(&mut self, index: LogIndex, fits: bool) {
        self.shortage.refused = if fits { 0 } else { index };
    }

    /// Returns the memory that this node has for a snapshot, if its health report should ask for one.
    pub(crate) fn report_room(&mut self) -> Option<u64> {
        let it = &mut self.shortage;
        it.reports = if it.is_waiting { it.reports.saturating_add(1) } else { 0 };
        let asks = it.reports >= PATIENT_REPORTS || self.machine.applied.index < it.refused;
        self.policy.memory_budget.room_for_state().filter(|_| asks && !self.is_state_dropped())
    }

    /// Returns the length of the newest snapshot and the memory that loading it takes, if this process is measured.
    pub(crate) fn report_snapshot(&self) -> Option<(u64, u64)> {
        (self.policy.memory_budget.used() > 0)
            .then(|| (self.raft.snapshot_len(), self.policy.snapshot_memory()))
    }

    /// Sends a snapshot to a `follower` that waits, if the data fits into its `room`. The log would not help that
    /// follower, because the deletions come after the entries that do not fit.
    #[cold]
    pub(crate) fn relieve(&mut self, follower: NodeId, room: u64) {
        let is_sent = self.policy.snapshot_memory() <= room && self.raft.send_snapshot(follower);
        let fits = self.policy.memory_budget.for_state(self.usage().bytes) <= room;
        self.snapshot_asked |= !is_sent && fits && self.may_save();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_begins_with_growth_beyond_exhaustion_and_lasts_as_long_as_the_exhaustion() {
        let (mut shortage, mut budget) = (Shortage::default(), MemoryBudget::default());
        budget.limit = Some(256 << 20);
        for (used, data, waits) in [
            (240, 200, false),
            // Deletions may waste memory.
            (255, 199, false),
            (241, 198, false),
            (244, 202, false),
            (245, 202, true),
            (241, 202, true),
            (240, 202, false),
        ] {
            budget.measure(used << 20, data << 20);
            shortage.is_waiting = shortage.is_short(&budget, data << 20, 0);
            assert_eq!(shortage.is_waiting, waits, "{used} MiB with {data} MiB of data");
        }
    }
}
