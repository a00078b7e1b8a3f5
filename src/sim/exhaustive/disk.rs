//! The model checker's disk, which follows the contract of the Raft core. Each write is split into atomic parts
//! (vote, snapshot switch, log record) that become durable in order. A crash may happen between any two parts.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use crate::raft::{
    DiskId, Entries, Entry, HardState, LogId, LogIndex, NodeId, Persist, PersistId, Recovered, SnapshotMeta,
    SnapshotSwitch,
};

/// A node's durable state, together with its queue of pending writes.
#[derive(Debug, Clone)]
pub(super) struct Disk {
    name: DiskId,
    pub(super) vote: HardState,
    pub(super) snapshot: Option<SnapshotMeta>,
    /// The durable log entries that directly follow the snapshot.
    pub(super) entries: Vec<Entry>,
    commit: LogIndex,
    /// The incarnation number, which increases each time a core is started from this disk.
    life: u64,
    pending: VecDeque<AtomicWrite>,
}

/// A part of a write that becomes durable either completely or not at all.
#[derive(Debug, Clone)]
enum AtomicWrite {
    Vote(HardState),
    Switch(SnapshotSwitch),
    /// A log record: a batch of entries, and the commit index stored with them.
    Record(Entries, LogIndex),
    /// Marks the end of the write with this id. The write is complete once all earlier parts in the queue are
    /// durable.
    End(PersistId),
}

impl Disk {
    /// Creates the disk of a founding member from its initial state.
    pub(super) fn founded(recovered: Recovered) -> Self {
        let Recovered { disk, vote, snapshot, entries, commit, life } = recovered;
        Self { name: disk, vote, snapshot, entries: entries.to_vec(), commit, life, pending: VecDeque::new() }
    }

    /// Returns the durable state from which a core restarts, and increments the incarnation number.
    pub(super) fn recover(&mut self) -> Recovered {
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

    /// Queues a write. The write becomes durable later, in `complete` or `crash`.
    pub(super) fn ask(&mut self, persist: Persist) {
        let Persist { id, vote, snapshot, entries, commit } = persist;
        self.pending.extend(vote.map(AtomicWrite::Vote));
        self.pending.extend(snapshot.map(|switch| AtomicWrite::Switch(*switch)));
        if !entries.is_empty() {
            self.pending.push_back(AtomicWrite::Record(entries, commit));
        }
        self.pending.push_back(AtomicWrite::End(id));
    }

    /// Returns the number of writes whose completion has not been reported yet.
    pub(super) fn writes(&self) -> usize {
        self.pending.iter().filter(|chunk| matches!(chunk, AtomicWrite::End(_))).count()
    }

    /// Returns the number of pending atomic parts. A crash may keep any prefix of them.
    pub(super) fn chunks(&self) -> usize {
        self.pending.len() - self.writes()
    }

    /// Makes the oldest pending write durable and returns its id. Returns an error if the write contradicts
    /// what is already on disk.
    pub(super) fn complete(&mut self) -> Result<Option<PersistId>, &'static str> {
        while let Some(chunk) = self.pending.pop_front() {
            if let Some(id) = self.write(chunk)? {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Simulates a faulty disk: returns the id of the oldest write as if it were complete, without making it
    /// durable.
    #[cfg(test)]
    pub(super) fn promise(&mut self) -> Option<PersistId> {
        let at = self.pending.iter().position(|chunk| matches!(chunk, AtomicWrite::End(_)))?;
        match self.pending.remove(at) {
            Some(AtomicWrite::End(id)) => Some(id),
            _ => None,
        }
    }

    /// Simulates a crash: the first `surviving` pending atomic parts become durable, and the rest are
    /// discarded.
    pub(super) fn crash(&mut self, surviving: usize) -> Result<(), &'static str> {
        let mut left = surviving;
        while let Some(chunk) = self.pending.pop_front() {
            if matches!(chunk, AtomicWrite::End(_)) {
                continue;
            }
            if left == 0 {
                break;
            }
            left -= 1;
            self.write(chunk)?;
        }
        self.pending.clear();
        Ok(())
    }

    fn write(&mut self, chunk: AtomicWrite) -> Result<Option<PersistId>, &'static str> {
        match chunk {
            AtomicWrite::Vote(vote) => {
                if vote.term < self.vote.term {
                    return Err("the term on disk falls");
                }
                let changed =
                    vote.term == self.vote.term && self.vote.vote.is_some_and(|v| vote.vote != Some(v));
                if changed {
                    return Err("a second vote in one term is written to disk");
                }
                self.vote = vote;
            }
            AtomicWrite::Switch(SnapshotSwitch { snapshot, keeps_suffix }) => {
                let index = snapshot.id.last.index;
                if index <= self.base().index {
                    return Err("the snapshot on disk goes back");
                }
                self.entries.retain(|entry| keeps_suffix && entry.id.index > index);
                self.commit = self.commit.max(index);
                self.snapshot = Some(snapshot);
            }
            AtomicWrite::Record(entries, commit) => {
                let first = entries.first().map_or(0, |entry| entry.id.index);
                self.entries.retain(|entry| entry.id.index < first);
                if first != self.last().index + 1 {
                    return Err("entries are written to disk with a gap before them");
                }
                self.entries.extend(entries.iter().cloned());
                self.commit = self.commit.max(commit);
            }
            AtomicWrite::End(id) => return Ok(Some(id)),
        }
        Ok(None)
    }

    /// Returns the log position just before the first entry: the end of the snapshot, or zero without a
    /// snapshot.
    pub(super) fn base(&self) -> LogId {
        self.snapshot.as_ref().map_or(LogId::ZERO, |snapshot| snapshot.id.last)
    }

    /// Returns the position of the last durable entry, or `base()` if the log is empty.
    pub(super) fn last(&self) -> LogId {
        self.entries.last().map_or(self.base(), |entry| entry.id)
    }

    /// Returns whether `entry` is durable, either in the log or covered by the snapshot.
    pub(super) fn holds(&self, entry: &Entry) -> bool {
        let index = entry.id.index;
        index <= self.base().index || self.entries.iter().any(|own| own == entry)
    }

    /// Returns whether the disk holds exactly this term and vote, or already holds a later term.
    pub(super) fn remembers(&self, vote: HardState) -> bool {
        self.vote.term > vote.term || self.vote == vote
    }

    /// Hashes all state that affects the disk's future behaviour into `hasher`, mapping node ids through
    /// `names`.
    pub(super) fn fingerprint(&self, names: &dyn Fn(NodeId) -> NodeId, hasher: &mut impl Hasher) {
        let vote = |hard: &HardState| (hard.term, hard.vote.map(names));
        // Skip the incarnation number (`life`). It affects only a core that sends `ReadIndex` requests, and
        // that core's own fingerprint includes it.
        let Self { vote: hard, snapshot, entries, commit, life: _, pending, name: _ } = self;
        (vote(hard), snapshot.as_ref().map(|s| s.id), entries, commit, pending.len()).hash(hasher);
        for chunk in pending {
            std::mem::discriminant(chunk).hash(hasher);
            match chunk {
                AtomicWrite::Vote(hard) => vote(hard).hash(hasher),
                AtomicWrite::Switch(switch) => (switch.snapshot.id, switch.keeps_suffix).hash(hasher),
                AtomicWrite::Record(entries, commit) => (entries, commit).hash(hasher),
                // Skip the write id: the write's position in the queue already identifies it.
                AtomicWrite::End(_) => {}
            }
        }
    }
}
