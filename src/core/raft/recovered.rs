//! The durable state from which a Raft node starts.

use super::{
    Configuration, DiskId, Entries, Entry, EntryKind, HardState, LogId, LogIndex, SnapshotMeta, Stamp,
    Version,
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
}
