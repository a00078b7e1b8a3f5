//! The settings of a replica.

use crate::raft::{self, ConfigError};

/// The highest `session_reply_bytes`.
const MAX_REPLY_BYTES: usize = 1 << 30;

/// The settings of a replica. A leader writes its session settings into the log with each session,
/// so nodes with different settings decide alike.
#[derive(Debug, Clone)]
pub struct Config {
    /// The settings of the core.
    pub raft: raft::Config,
    /// Save a snapshot when the log since the last one has this many packed bytes. `None` for
    /// never.
    pub snapshot_log_bytes: Option<u64>,
    /// … and at least this percentage of the last snapshot's length.
    pub snapshot_growth_percent: u32,
    /// The most sessions at one time.
    pub max_sessions: usize,
    /// The most replies kept for one session: numbers up to this far above the acknowledged ones
    /// are accepted.
    pub session_window: u64,
    /// The most bytes of replies kept for one session. The reply that exceeds it is still kept. At
    /// most 1 GiB.
    pub session_reply_bytes: usize,
    /// A session expires after being idle for this long, in milliseconds during which the cluster
    /// had a leader.
    pub session_ttl_ms: u64,
    /// The most requests in progress.
    pub max_pending: usize,
    /// The most bytes of replies to reads in one step. The reply that exceeds it is still made, and
    /// the others follow in later steps. Without this limit, short queries could demand more memory
    /// than there is.
    pub read_reply_bytes: usize,
    /// The most [work](super::StateMachine::work) of one step on commands, and again on queries.
    /// Roughly nanoseconds. The command that exceeds it is still done, and the others follow in
    /// later steps. Without this limit, costly commands would delay heartbeats.
    pub step_work: u64,
}

impl Config {
    /// The defaults: a snapshot after 64 MiB of log and half of the last snapshot's length; 16,384
    /// sessions with 256 replies or 256 KiB each that expire after an hour; 65,536 requests in
    /// progress; 8 MiB of replies to reads and 2 ms of work in a step.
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

    /// Checks the settings, except those of the core.
    ///
    /// # Errors
    ///
    /// The first setting that cannot work.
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
