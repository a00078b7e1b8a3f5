//! Committed entries that are not applied yet. A step applies as many as it has time for.
//!
//! Few bytes of the log can take much work, and the core emits all committed entries at once. The
//! next steps apply what is left here before any later entry.

use alloc::collections::VecDeque;

use crate::raft::Entries;

/// Entries that the core has emitted and that are not applied yet, in log order.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    runs: VecDeque<Entries>,
    /// The number of entries taken from the first run. Always less than its length.
    taken: usize,
    /// How many entries wait.
    len: usize,
    /// The length at the end of the last step. At the start, the number of committed entries on the
    /// disk.
    last_len: usize,
    /// Whether they wait for the next `Wake`.
    pub(super) is_postponed: bool,
}

impl Backlog {
    /// A backlog that expects up to `committed` entries that were committed before this boot.
    pub(super) fn of_recovered(committed: u64) -> Self {
        Self { last_len: usize::try_from(committed).unwrap_or(usize::MAX), ..Self::default() }
    }

    /// Whether more than `wanted` entries wait, and more than at the end of the last step.
    pub(super) fn has_outgrown(&self, wanted: usize) -> bool {
        self.len > wanted.max(self.last_len)
    }

    /// Records the length at the end of a step.
    pub(super) fn end_step(&mut self) {
        self.last_len = self.len;
    }

    /// How many entries wait.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Appends entries that the core has emitted.
    pub(super) fn push(&mut self, entries: Entries) {
        if !entries.is_empty() {
            self.len += entries.len();
            self.runs.push_back(entries);
        }
    }

    /// The run of entries to which the next one belongs, and where in it that is.
    pub(super) fn first_run(&self) -> Option<(Entries, usize)> {
        self.runs.front().map(|run| (run.clone(), self.taken))
    }

    /// Removes the next entry.
    pub(super) fn take_one(&mut self) {
        let Some(run) = self.runs.front() else { return };
        self.taken += 1;
        self.len -= 1;
        if self.taken == run.len() {
            self.runs.pop_front();
            self.taken = 0;
        }
    }

    /// Drops all entries, because a newer snapshot has replaced them.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}
