//! The settings of a node, their defaults and their validation.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::belonging::{check_name, check_peers};
use super::requests;
use crate::codec::forward::{ANSWERED_HEADER, FORWARDED_HEADER};
use crate::codec::peer::MAX_HEADER;
use crate::raft::{ConfigError, DiskId, NodeId, PACKED_HEADER};
use crate::replica;
use crate::storage::{Settings, StoredName};
use crate::time::Micros;

/// The network addresses of a cluster member.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Addresses {
    /// The address to which other nodes connect, as `host:port`.
    pub peer: String,
    /// The address to which clients connect, as `host:port`.
    pub client: String,
}

/// Settings of one node.
#[derive(Debug, Clone)]
pub struct Config {
    /// The settings of the Raft core.
    pub raft: crate::raft::Config,
    /// The name of the cluster: 1 to 255 bytes, which all its nodes share and no other cluster has. It has no default,
    /// because clusters with equal names adopt each other's empty nodes. The data directory stores the name, and a node
    /// halts on the directory of a cluster with another name.
    pub name: String,
    /// The name that the cluster had until now, for a renaming. The data directory may then have this name too, and takes
    /// the new name. Nodes with different names do not connect, so stop all nodes before you start the first again.
    pub renamed_from: Option<String>,
    /// Whether this node wants no vote, and only keeps a copy of the state.
    pub is_learner: bool,
    /// The peers. If all of them have empty directories, they found a cluster. Otherwise this node joins theirs.
    ///
    /// The leader stores this node's own address and role, as these settings give them. A node that is not among its
    /// peers does not know its address, and waits for an operator to add it.
    pub founders: BTreeMap<NodeId, Addresses>,
    /// A random id for this node's disk. Only used if the data directory is empty.
    pub fresh_disk: DiskId,
    /// The default timeout of a request, in microseconds. The reply to a request that times out says whether it
    /// certainly did not run, or whether its outcome is unknown. While a write waits for room behind other
    /// writes of its node, the timeout starts again whenever one of those completes.
    pub request_timeout: Micros,
    /// Whether a follower forwards client requests to the leader. If `false`, it refuses them.
    pub forward: bool,
    /// The length of a log segment in bytes.
    pub segment_bytes: u64,
    /// The number of bytes by which the log must grow before the next snapshot is saved. `None` disables
    /// automatic snapshots, including that at a stop. For a state [on disk](super::Node::open), this is the length of log that is kept.
    pub snapshot_log_bytes: Option<u64>,
    /// The log growth that a snapshot needs in addition to `snapshot_log_bytes`, as a percentage of the last
    /// snapshot's size. With 50, a snapshot of 1 GiB is followed by the next after at least 512 MiB of log.
    pub snapshot_growth_percent: u32,
    /// The maximum number of client sessions that may be open at the same time.
    pub max_sessions: usize,
    /// The maximum number of replies that are kept for one session. This also limits how many commands the
    /// session may have in progress.
    pub session_window: u64,
    /// The maximum total size of the replies that are kept for one session, in bytes. The reply that crosses
    /// the limit is still kept. Must be at most 1 GiB.
    pub session_reply_bytes: usize,
    /// The idle time after which a session expires, in milliseconds. Only time during which the cluster has a
    /// leader counts.
    pub session_ttl_ms: u64,
    /// The work budget of one step, roughly in nanoseconds. Commands and queries each get a budget of this
    /// size.
    pub step_work: u64,
}

impl Config {
    /// Returns the default settings for node `id` of a cluster with the given `founders`. `fresh_disk` and
    /// `seed` must be random. The cluster still needs [a name](Self::named).
    ///
    /// The defaults are:
    ///
    /// * The default settings of the Raft core.
    /// * A request timeout of 5 s, and forwarding to the leader.
    /// * Log segments of 64 MiB.
    /// * A snapshot once the log has grown by 64 MiB and by half of the last snapshot's size.
    /// * Up to 16,384 sessions. Each keeps up to 256 replies or 256 KiB, and expires after an idle hour.
    /// * 2 ms of work in each step.
    pub const fn new(
        id: NodeId,
        founders: BTreeMap<NodeId, Addresses>,
        fresh_disk: DiskId,
        seed: u64,
    ) -> Self {
        Self {
            raft: crate::raft::Config::new(id, seed),
            name: String::new(),
            renamed_from: None,
            is_learner: false,
            founders,
            fresh_disk,
            request_timeout: 5_000_000,
            forward: true,
            segment_bytes: 64 << 20,
            snapshot_log_bytes: Some(64 << 20),
            snapshot_growth_percent: 50,
            max_sessions: 16 << 10,
            session_window: 256,
            session_reply_bytes: 256 << 10,
            session_ttl_ms: 3_600_000,
            step_work: 2_000_000,
        }
    }

    /// Sets the [name](Self::name) of the cluster.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: name.into(), ..self }
    }

    /// Checks all settings.
    ///
    /// # Errors
    ///
    /// The name is missing or invalid, the peers are no valid list, or a limit is out of its range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.raft.validate()?;
        self.replica().validate()?;
        if self.name.is_empty() {
            return Err(ConfigError(
                "the cluster has no name: choose a NAME that all nodes of this cluster share and no other cluster has. \
                 Pass it to a driver's Config::cluster, or add .named(\"NAME\") to a Config of the core",
            ));
        }
        check_name(&self.name)?;
        if self.founders.contains_key(&self.raft.id) {
            check_peers(&self.founders)?;
        }
        Ok(())
    }

    /// Returns the size in bytes of the largest frame payload that a node with these settings sends. Use it as
    /// the limit of [`frame::Decoder`](crate::codec::frame::Decoder).
    pub(crate) const fn max_frame_bytes(&self) -> usize {
        let entry = self.raft.max_entry_bytes + PACKED_HEADER + FORWARDED_HEADER + ANSWERED_HEADER;
        let append = if self.raft.max_append_bytes > entry { self.raft.max_append_bytes } else { entry };
        let forward = requests::BATCH_BYTES + entry;
        let chunk = self.raft.snapshot_chunk_bytes as usize;
        let packed = if append > forward { append } else { forward };
        MAX_HEADER + if packed > chunk { packed } else { chunk }
    }

    pub(crate) fn replica(&self) -> replica::Config {
        replica::Config {
            snapshot_log_bytes: self.snapshot_log_bytes,
            snapshot_growth_percent: self.snapshot_growth_percent,
            max_sessions: self.max_sessions,
            session_window: self.session_window,
            session_reply_bytes: self.session_reply_bytes,
            session_ttl_ms: self.session_ttl_ms,
            step_work: self.step_work,
            ..replica::Config::new(self.raft.clone())
        }
    }

    /// Returns the storage settings for the data directory.
    pub(crate) fn storage(&self) -> Settings {
        // A single log record holds all entries that a step proposes or receives. Proposals are bounded by the
        // limit on uncommitted bytes, and received entries by the limit on bytes in flight.
        let batch = self.raft.max_uncommitted_bytes.max(self.raft.max_inflight_bytes);
        Settings {
            node: self.raft.id,
            fresh_disk: self.fresh_disk,
            segment_bytes: self.segment_bytes,
            grows_slowly: false,
            max_record_bytes: batch + self.raft.max_entry_bytes + PACKED_HEADER,
            name: Some(StoredName::of(&self.name)),
            former_name: self.renamed_from.as_deref().map(StoredName::of),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut Config);

    fn config() -> Config {
        Config::new(NodeId(1), BTreeMap::new(), DiskId(1), 42)
    }

    #[test]
    fn largest_frame_has_room_for_an_entry_an_append_and_a_snapshot_chunk() {
        const LARGE: usize = 100 << 20;
        let changes: [(Change, usize); 3] = [
            (
                |it| it.raft.max_entry_bytes = LARGE,
                requests::BATCH_BYTES + PACKED_HEADER + FORWARDED_HEADER + ANSWERED_HEADER,
            ),
            (|it| it.raft.max_append_bytes = LARGE, 0),
            (|it| it.raft.snapshot_chunk_bytes = 100 << 20, 0),
        ];
        for (change, beside) in changes {
            let mut config = config();
            change(&mut config);
            assert_eq!(config.max_frame_bytes(), MAX_HEADER + LARGE + beside);
        }
    }

    #[test]
    fn log_record_has_room_for_all_proposed_or_received_entries_and_one_more() {
        for (uncommitted, inflight) in [(9 << 20, 1 << 20), (1 << 20, 9 << 20)] {
            let mut config = config();
            config.raft.max_uncommitted_bytes = uncommitted;
            config.raft.max_inflight_bytes = inflight;
            let largest_entry = config.raft.max_entry_bytes + PACKED_HEADER;
            assert_eq!(config.storage().max_record_bytes, (9 << 20) + largest_entry);
        }
    }
}
