//! The settings of the Raft core. Every limit has a finite default.

use core::fmt;

use super::NodeId;
use crate::time::Micros;

/// The settings of one Raft node.
#[derive(Debug, Clone)]
pub struct Config {
    /// The id of this node. Must not be 0.
    pub id: NodeId,
    /// The seed for all random numbers. The seed is combined with `id`, so nodes with the same seed still draw
    /// different election timeouts.
    pub seed: u64,
    /// The election timeout, in microseconds (§5.2). A follower starts an election when it has not heard from a
    /// leader for a random time between this value and twice this value. A new random time is drawn for each
    /// campaign and each new leader.
    pub election_timeout: Micros,
    /// The interval between a leader's heartbeats, in microseconds. Must be less than half of
    /// `election_timeout`.
    pub heartbeat_interval: Micros,
    /// How long, in microseconds, a leader waits for the next append to carry a new commit index, before it
    /// sends the index in a separate message. Waiting saves one message per write for a client that writes
    /// sequentially. With 0, the commit index is sent immediately.
    pub commit_delay: Micros,
    /// Whether a node asks for pre-votes before it starts an election (dissertation §9.6). On by default.
    pub pre_vote: bool,
    /// Whether a leader steps down when a majority has not responded for an election timeout. Also makes
    /// followers refuse to vote while they hear from a leader (dissertation §6.2, §4.2.3). On by default.
    pub check_quorum: bool,
    /// The maximum size of one entry's data, in bytes.
    pub max_entry_bytes: usize,
    /// The maximum encoded size, in bytes, of the entries in one append message. A single entry may exceed the
    /// limit.
    pub max_append_bytes: usize,
    /// The maximum number of unacknowledged append messages to one peer.
    pub max_inflight_appends: usize,
    /// The maximum encoded size, in bytes, of the unacknowledged entries sent to one peer. A single message may
    /// exceed the limit.
    pub max_inflight_bytes: usize,
    /// The maximum encoded size, in bytes, of a leader's uncommitted entries. The same limit applies on every
    /// node to the entries that are waiting for its own disk. Entries beyond the limit are refused.
    pub max_uncommitted_bytes: usize,
    /// The maximum number of reads that may wait for confirmation at the same time.
    pub max_pending_reads: usize,
    /// The maximum size of the snapshot chunk in one message, in bytes.
    pub snapshot_chunk_bytes: u64,
    /// The maximum number of unacknowledged snapshot chunks to one peer.
    pub max_inflight_chunks: usize,
    /// The duration of a read lease, in microseconds (dissertation §6.4.1). Must be less than
    /// `election_timeout`. The default, `None`, disables leases.
    ///
    /// A voter that grants a lease agrees not to elect another leader for this time. Once a majority has
    /// granted the lease, the leader answers reads without contacting its peers. The leader counts the duration
    /// from the moment at which it sent the request.
    ///
    /// A voter grants only leases that are shorter than its own `election_timeout`, and builds without lease
    /// support grant none. Without a lease from a majority, reads are confirmed by a round of heartbeats as
    /// usual.
    ///
    /// **This is the only setting whose safety depends on clocks.** While a lease holds, no voter's monotonic
    /// clock may run faster than the leader's by the ratio of the voter's `election_timeout` to `lease`. The
    /// leader must also not be delayed by more than the difference of these two values between reading its
    /// clock and running the step. Otherwise another leader may be elected, and a read may miss that leader's
    /// writes.
    ///
    /// A lease ends when the leader loses its majority or its term, restarts, or begins a leadership transfer.
    ///
    /// A restarted voter forgets the lease that it granted, but does not vote for one `election_timeout` of its
    /// new settings. The leader discards the grant when it learns that the connection broke
    /// ([`Event::Unreachable`](super::Event::Unreachable)). One unsafe case remains: a voter restarts with an
    /// `election_timeout` that is shorter than the lease, and is cut off from the leader at the same moment. To
    /// avoid that case, shorten the lease on all nodes before you shorten their election timeouts.
    pub lease: Option<Micros>,
    /// The maximum lag, in encoded bytes of log entries, at which a learner can be promoted to voter
    /// (dissertation §4.2.1). A forced change ignores the limit.
    pub max_promotion_lag_bytes: usize,
    /// The encoded size, in bytes, of the entries that stay in memory although a snapshot covers them. These
    /// entries let a slightly lagging follower catch up without a snapshot.
    ///
    /// While a follower receives a snapshot, its leader also keeps all entries after that snapshot, up to
    /// `max_uncommitted_bytes` or the size of the newest snapshot, whichever is larger. Beyond that size,
    /// sending the newest snapshot is faster than sending the entries.
    pub trailing_bytes: usize,
}

impl Config {
    /// Returns the default settings for node `id`, including an election timeout of 300 ms, a heartbeat
    /// interval of 50 ms and a commit delay of 2 ms.
    pub const fn new(id: NodeId, seed: u64) -> Self {
        Self {
            id,
            seed,
            election_timeout: 300_000,
            heartbeat_interval: 50_000,
            // Kept short: with a delay of 10 ms, a client that writes sequentially is 5 % slower.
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

    /// Returns how long a leader waits for the nearest majority to confirm a read, before it asks all peers. If
    /// round trips take longer than this, the leader asks all peers from the start.
    pub(super) const fn read_patience(&self) -> Micros {
        self.heartbeat_interval / 8
    }

    /// Checks the settings, and returns an error that describes the first invalid setting.
    pub const fn validate(&self) -> Result<(), ConfigError> {
        if self.id.0 == 0 {
            return Err(ConfigError("id must not be 0"));
        }
        if self.heartbeat_interval == 0 {
            return Err(ConfigError("heartbeat_interval must not be 0"));
        }
        if self.heartbeat_interval >= self.election_timeout / 2 {
            return Err(ConfigError(
                "heartbeat_interval must be less than half of election_timeout; both are in microseconds",
            ));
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

/// An error that describes an invalid setting or an inconsistent recovered state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfigError(pub &'static str);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl core::error::Error for ConfigError {}
