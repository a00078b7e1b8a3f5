//! The core's settings. Each has a finite default.

use core::fmt;

use super::NodeId;
use crate::time::Micros;

/// Settings of one core.
#[derive(Debug, Clone)]
pub struct Config {
    /// The id of this node. Not 0.
    pub id: NodeId,
    /// The seed of all random numbers, together with `id`.
    pub seed: u64,
    /// The election timeout (§5.2): a follower campaigns when it has heard no leader for a random
    /// time between this and twice this. The time is drawn anew for each campaign and each leader.
    /// Microseconds.
    pub election_timeout: Micros,
    /// How often an idle leader sends heartbeats. Microseconds; less than half of
    /// `election_timeout`.
    pub heartbeat_interval: Micros,
    /// How long a leader waits for the next append before it sends the commit index by a message of
    /// its own. This saves one message for each write of a client that writes sequentially.
    /// Microseconds; 0 to send it immediately.
    pub commit_delay: Micros,
    /// Ask for pre-votes before a campaign (dissertation §9.6). On by default.
    pub pre_vote: bool,
    /// A leader steps down when a majority has not answered for an election timeout, and followers
    /// that hear a leader vote for no other (dissertation §6.2, §4.2.3). On by default.
    pub check_quorum: bool,
    /// The longest data of one entry, in bytes.
    pub max_entry_bytes: usize,
    /// The most packed bytes of entries in one append message, unless it has a single longer entry.
    pub max_append_bytes: usize,
    /// The most append messages in flight to one peer.
    pub max_inflight_appends: usize,
    /// The most packed bytes of entries in flight to one peer, unless a single message is longer.
    pub max_inflight_bytes: usize,
    /// The most packed bytes in a leader's log that wait to be committed, and in any node's log
    /// that wait for its own disk. Beyond that, entries are refused.
    pub max_uncommitted_bytes: usize,
    /// The most reads that wait for confirmation.
    pub max_pending_reads: usize,
    /// The longest snapshot chunk in one message, in bytes.
    pub snapshot_chunk_bytes: u64,
    /// The most snapshot chunks in flight to one peer.
    pub max_inflight_chunks: usize,
    /// The length of a read lease (dissertation §6.4.1). After a majority has promised to elect
    /// nobody else, the leader answers reads for this time without asking again. It counts from the
    /// moment at which the leader asked. Microseconds, less than `election_timeout`. `None`, the
    /// default, for no leases.
    ///
    /// A voter promises only leases that are shorter than its own `election_timeout`. Builds
    /// without leases promise none. Without the promises of a majority there is no lease, and reads
    /// ask a majority.
    ///
    /// **This is the only setting whose safety depends on clocks.** While a lease holds, no voter's
    /// monotonic clock may run faster than the leader's by the ratio of the voter's
    /// `election_timeout` to `lease`. And between reading its clock and the step, the leader must
    /// not be delayed by more than their difference. Otherwise another leader may be elected, and a
    /// read may miss its writes.
    ///
    /// A lease ends when the leader loses its majority or its term, restarts, or begins a
    /// leadership transfer.
    ///
    /// A restarted voter forgets its promise, but votes for nobody for one `election_timeout` of
    /// its new settings. The leader drops the promise when it learns that the connection broke
    /// ([`Event::Unreachable`](super::Event::Unreachable)). One case remains: a voter restarts with
    /// an `election_timeout` that is shorter than the lease, and is cut off from the leader at the
    /// same moment. To exclude that, shorten the lease of all nodes before their election timeouts.
    pub lease: Option<Micros>,
    /// A learner that lacks more packed bytes of the log than this cannot be promoted, unless that
    /// is forced (dissertation §4.2.1).
    pub max_promotion_lag_bytes: usize,
    /// Packed bytes of entries to keep before a snapshot, for followers that are a little behind.
    ///
    /// While a follower receives a snapshot, its leader keeps all entries after that snapshot, up
    /// to `max_uncommitted_bytes` or the length of the newest snapshot, whichever is more. Beyond
    /// that, sending the newest snapshot is faster.
    pub trailing_bytes: usize,
}

impl Config {
    /// The defaults for node `id`: an election timeout of 300 ms, a heartbeat every 50 ms, and a
    /// commit delay of 2 ms.
    pub const fn new(id: NodeId, seed: u64) -> Self {
        Self {
            id,
            seed,
            election_timeout: 300_000,
            heartbeat_interval: 50_000,
            // 10 ms makes a sequential writer 5 % slower.
            commit_delay: 2_000,
            pre_vote: true,
            check_quorum: true,
            max_entry_bytes: 16 << 20,
            max_append_bytes: 256 << 10,
            max_inflight_appends: 64,
            max_inflight_bytes: 8 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_pending_reads: 1 << 16,
            snapshot_chunk_bytes: 128 << 10,
            max_inflight_chunks: 4,
            lease: None,
            max_promotion_lag_bytes: 1 << 20,
            trailing_bytes: 4 << 20,
        }
    }

    /// How long a read waits for the nearest majority before the leader asks all peers. If messages
    /// take longer than this, the leader asks all peers at once.
    pub(super) const fn read_patience(&self) -> Micros {
        self.heartbeat_interval / 8
    }

    /// Checks the settings. The error names the first one that cannot work.
    pub const fn validate(&self) -> Result<(), ConfigError> {
        if self.id.0 == 0 {
            return Err(ConfigError("id must not be 0"));
        }
        if self.heartbeat_interval == 0 {
            return Err(ConfigError("heartbeat_interval must not be 0"));
        }
        if self.heartbeat_interval >= self.election_timeout / 2 {
            return Err(ConfigError("heartbeat_interval must be less than half of election_timeout"));
        }
        if let Some(lease) = self.lease {
            if lease == 0 || lease >= self.election_timeout {
                return Err(ConfigError("lease must be from 1 us to less than election_timeout"));
            }
            if !self.check_quorum {
                return Err(ConfigError(
                    "lease needs check_quorum: followers that are not loyal give no lease",
                ));
            }
        }
        if self.max_entry_bytes == 0 || self.max_entry_bytes > 1 << 30 {
            return Err(ConfigError("max_entry_bytes must be from 1 to 1 GiB"));
        }
        if self.max_append_bytes == 0 || self.max_inflight_appends == 0 || self.max_inflight_bytes == 0 {
            return Err(ConfigError(
                "max_append_bytes, max_inflight_appends and max_inflight_bytes must not be 0",
            ));
        }
        if self.max_uncommitted_bytes == 0 || self.max_pending_reads == 0 {
            return Err(ConfigError("max_uncommitted_bytes and max_pending_reads must not be 0"));
        }
        if self.snapshot_chunk_bytes == 0
            || self.snapshot_chunk_bytes > 256 << 10
            || self.max_inflight_chunks == 0
        {
            return Err(ConfigError(
                "snapshot_chunk_bytes must be from 1 to 256 KiB, and max_inflight_chunks not 0",
            ));
        }
        Ok(())
    }
}

/// A setting that cannot work, and what would.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfigError(pub &'static str);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl core::error::Error for ConfigError {}
