//! An in-memory disk that stores the durable state of a Raft node in tests.

use alloc::vec::Vec;

use crate::raft::{DiskId, Entry, HardState, LogId, LogIndex, Persist, Recovered, SnapshotMeta};

/// A disk in memory that performs [`Persist`] actions.
#[derive(Debug, Clone)]
pub struct Disk {
    name: DiskId,
    vote: HardState,
    snapshot: Option<SnapshotMeta>,
    pub(crate) entries: Vec<Entry>,
    commit: LogIndex,
    life: u64,
}

impl Disk {
    /// Creates a disk that contains the `recovered` state.
    pub fn new(recovered: &Recovered) -> Self {
        Self {
            name: recovered.disk,
            vote: recovered.vote,
            snapshot: recovered.snapshot.clone(),
            entries: recovered.entries.to_vec(),
            commit: recovered.commit,
            life: 0,
        }
    }

    /// Returns the state from which a restarted node starts, and increments the count of starts.
    pub fn recover(&mut self) -> Recovered {
        self.life += 1;
        Recovered {
            disk: self.name,
            life: self.life,
            vote: self.vote,
            snapshot: self.snapshot.clone(),
            entries: self.entries.iter().cloned().collect(),
            commit: self.commit,
        }
    }

    fn base(&self) -> LogIndex {
        self.snapshot.as_ref().map_or(0, |s| s.id.last.index)
    }

    /// Stores the contents of `persist` durably.
    ///
    /// # Panics
    /// Panics if the term would decrease, if the snapshot is not newer than the stored snapshot, or if the log
    /// would have a gap.
    pub fn write(&mut self, persist: &Persist) {
        if let Some(vote) = persist.vote {
            assert!(vote.term >= self.vote.term, "the term on disk falls");
            self.vote = vote;
        }
        if let Some(switch) = &persist.snapshot {
            let index = switch.snapshot.id.last.index;
            assert!(index > self.base(), "the snapshot on disk falls");
            self.entries.retain(|e| switch.keeps_suffix && e.id.index > index);
            self.snapshot = Some(switch.snapshot.clone());
        }
        if let Some(first) = persist.entries.first() {
            self.entries.retain(|e| e.id.index < first.id.index);
            let next = self.entries.last().map_or(self.base(), |e| e.id.index) + 1;
            assert!(first.id.index <= next, "a gap before {first:?} on disk");
            self.entries.extend(persist.entries.iter().filter(|e| e.id.index >= next).cloned());
        }
        self.commit = self.commit.max(persist.commit);
    }

    /// Whether the log has this entry, or the snapshot covers its index.
    pub fn holds(&self, id: LogId) -> bool {
        id.index <= self.base() || self.entries.iter().any(|e| e.id == id)
    }
}
