//! The durable state from which a Raft node starts.

use super::{
    ConfigError, Configuration, DiskId, Entries, Entry, EntryKind, HardState, LogId, LogIndex, SnapshotMeta,
    SnapshotPoint, Stamp, Version,
};

/// The durable state from which a Raft node starts: the contents of its disk, or [`Recovered::formed`] on the
/// first start.
#[derive(Debug, Clone)]
pub struct Recovered {
    /// The id of this node's disk. A member with this node's id but a different disk id is treated as a
    /// different node.
    pub disk: DiskId,
    /// The stored term and vote.
    pub vote: HardState,
    /// The snapshot that precedes the log, if any. The embedder must already have loaded the snapshot's state.
    pub snapshot: Option<SnapshotMeta>,
    /// The consecutive log entries after the snapshot, or from index 1 if there is no snapshot.
    pub entries: Entries,
    /// The last commit index that was stored. On startup the value is clamped to the range of the log.
    pub commit: LogIndex,
    /// The incarnation number: a value that differs for every start on this disk, such as a counter of starts.
    /// The node uses it to ignore late replies to `ReadIndex` requests that it sent before a restart.
    pub life: u64,
}

impl Recovered {
    /// Returns the initial state for a founding member of a new cluster: one committed entry at index 1 and
    /// term 0, which contains `configuration`. Every member must have this entry on disk before any member
    /// votes.
    ///
    /// The cluster has the [first version](Version::FIRST) until it is upgraded. To start at a later version,
    /// use [`formed_at`](Self::formed_at).
    pub fn formed(disk: DiskId, configuration: &Configuration) -> Self {
        let entry = Entry {
            id: LogId::new(0, 1),
            kind: EntryKind::Configuration,
            stamp: Stamp::default(),
            data: configuration.to_cbor(),
        };
        Self {
            disk,
            vote: HardState::default(),
            snapshot: None,
            entries: [entry].into_iter().collect(),
            commit: 1,
            life: 1,
        }
    }

    /// Like [`formed`](Self::formed), but adds a second entry that upgrades the cluster to `version`, so that
    /// all commands of that version work from the start.
    ///
    /// `secret` is the key for the state machine's hash functions. Generate it randomly, and pass the same
    /// value to all members.
    pub fn formed_at(disk: DiskId, configuration: &Configuration, version: Version, secret: u128) -> Self {
        let (formed, mut data) = (Self::formed(disk, configuration), version.to_cbor());
        if version.has_secret() {
            data.extend(secret.to_le_bytes());
        }
        let raise = Entry {
            id: LogId::new(0, 2),
            kind: EntryKind::Version,
            stamp: Stamp::default(),
            data: data.into(),
        };
        Self { entries: formed.entries.iter().cloned().chain([raise]).collect(), commit: 2, ..formed }
    }

    /// Returns whether the log can go on from `position`: it is the end of the snapshot, or one of the entries.
    pub(crate) fn holds(&self, position: LogId) -> bool {
        let start = self.snapshot.as_ref().map_or(LogId::ZERO, |it| it.id.last);
        position == start || self.entries.iter().any(|entry| entry.id == position)
    }

    /// Removes the entries up to `applied`, and returns the timestamps and the configuration at that position.
    pub(crate) fn skip_through(&mut self, applied: LogId) -> Result<SnapshotPoint, ConfigError> {
        if !self.holds(applied) {
            return Err(ConfigError("the applied position is not in the recovered log"));
        }
        let (skipped, rest) = self.entries.split_at(self.entries.partition_point(|it| it.id <= applied));
        let snapshot = self.snapshot.as_ref();
        let stamp = skipped.last().map(|it| it.stamp).or(snapshot.map(|it| it.stamp)).unwrap_or_default();
        let configuration = match skipped.iter().rfind(|it| it.kind == EntryKind::Configuration) {
            Some(entry) => Configuration::from_cbor(&entry.data)
                .map_err(|_| ConfigError("the recovered log holds a configuration that cannot be read"))?,
            None => snapshot.map(|it| it.configuration.clone()).unwrap_or_default(),
        };
        self.entries = rest.iter().cloned().collect();
        // Only committed entries are applied, whatever commit index the log has recorded.
        self.commit = self.commit.max(applied.index);
        Ok(SnapshotPoint { last: applied, stamp, configuration })
    }
}
