//! The settings of a replica: when to save snapshots, the limits on sessions, and how much one step may do.

use crate::raft::{self, ConfigError};

/// The largest allowed value of `session_reply_bytes`.
const MAX_REPLY_BYTES: usize = 1 << 30;

/// The settings of a replica.
///
/// The leader writes its session settings into the entry that opens a session. All nodes therefore apply the
/// same limits to that session, even if their own settings differ.
#[derive(Debug, Clone)]
pub struct Config {
    /// The settings of the Raft core.
    pub raft: raft::Config,
    /// The number of bytes by which the encoded log must grow after a snapshot before the next snapshot is
    /// saved. `None` disables automatic snapshots. An embedded node also saves one once its commands have taken a second,
    /// plus four times as long as its last snapshot.
    pub snapshot_log_bytes: Option<u64>,
    /// A second condition for an automatic snapshot: the log must also have grown by this percentage of the
    /// last snapshot's size. This keeps a large state from being saved too often.
    pub snapshot_growth_percent: u32,
    /// The maximum number of sessions that can be open at the same time.
    pub max_sessions: usize,
    /// The size of a session's window of sequence numbers, counted from the first number that the client has
    /// not acknowledged. This is also the maximum number of replies that a session stores.
    pub session_window: u64,
    /// The limit on the bytes of replies that one session stores, at most 1 GiB. The reply that crosses the
    /// limit is still stored, and further commands are refused until the client acknowledges some replies.
    pub session_reply_bytes: usize,
    /// The idle time in milliseconds after which a session expires. Only time during which the cluster has a
    /// leader counts.
    pub session_ttl_ms: u64,
    /// The maximum number of requests in progress. Further requests are refused as busy.
    pub max_pending: usize,
    /// The limit on the bytes of read replies that one step produces. The reply that crosses the limit is still
    /// completed, and the remaining reads are answered in later steps. Without this limit, a few short queries
    /// with huge replies could exhaust memory.
    pub read_reply_bytes: usize,
    /// The limit on the estimated [work](super::StateMachine::work) of one step, roughly in nanoseconds.
    /// Commands and queries each have a budget of this size.
    ///
    /// The command that crosses the limit is still completed, and the rest follow in later steps. Without this
    /// limit, expensive commands would delay heartbeats.
    pub step_work: u64,
}

impl Config {
    /// Creates the default settings:
    ///
    /// - A snapshot is saved when the log has grown by 64 MiB and by half of the last snapshot's size.
    /// - Up to 16,384 sessions can be open. Each stores up to 256 replies or 256 KiB, and expires after an idle
    ///   hour.
    /// - Up to 65,536 requests can be in progress.
    /// - A step produces up to 8 MiB of read replies, and has a work budget of 2 ms.
    pub const fn new(raft: raft::Config) -> Self {
        Self {
            raft,
            snapshot_log_bytes: Some(64 << 20),
            snapshot_growth_percent: 50,
            max_sessions: 16 << 10,
            session_window: 256,
            session_reply_bytes: 256 << 10,
            session_ttl_ms: 3_600_000,
            max_pending: 64 << 10,
            read_reply_bytes: 8 << 20,
            step_work: 2_000_000,
        }
    }

    /// Validates the settings, except those of the Raft core.
    ///
    /// # Errors
    ///
    /// Returns an error that names the first invalid setting.
    pub const fn validate(&self) -> Result<(), ConfigError> {
        if self.session_window == 0 {
            return Err(ConfigError("session_window must not be 0"));
        }
        if self.session_reply_bytes == 0 || self.session_reply_bytes > MAX_REPLY_BYTES {
            return Err(ConfigError("session_reply_bytes must be from 1 to 1 GiB"));
        }
        if self.read_reply_bytes == 0 {
            return Err(ConfigError("read_reply_bytes must not be 0"));
        }
        if self.step_work == 0 {
            return Err(ConfigError("step_work must not be 0"));
        }
        if self.max_pending == 0 {
            return Err(ConfigError("max_pending must not be 0"));
        }
        Ok(())
    }
}
