//! The size limits and timeouts of a connection.

use bytes::Bytes;

use crate::command::{CommandError, CommandInfo, MAX_KEY, MAX_VALUE};
use crate::slot;
use crate::time::Micros;

/// The limits of a client connection.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The maximum length of a value, in bytes.
    ///
    /// If this field and `max_command` have their defaults, and the node [defers heavy
    /// work](crate::node::Options::heavy_work), the cluster's `proto-max-bulk-len` setting applies instead.
    pub max_value: usize,
    /// The maximum length of a key, in bytes.
    pub max_key: usize,
    /// The maximum length of a command, in bytes. This also limits the total size of a connection's pending
    /// commands.
    pub max_command: usize,
    /// The maximum number of pending commands on one connection.
    pub max_pipeline: usize,
    /// The maximum size, in bytes, of a request that joins consecutive short commands. Must be at least 256
    /// less than `max_entry_bytes`. With 0, each command is sent as a separate request.
    pub max_joined: usize,
    /// The connection stops reading input while more than this many bytes of output are buffered.
    pub output_soft_limit: usize,
    /// The connection is closed if more than this many bytes of output are buffered.
    pub output_hard_limit: usize,
    /// Whether a follower redirects clients with `MOVED`, instead of forwarding their commands to the leader.
    pub redirect: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_value: MAX_VALUE,
            max_key: MAX_KEY,
            max_command: 16 << 20,
            max_pipeline: 1024,
            max_joined: 16 << 10,
            output_soft_limit: 1 << 20,
            output_hard_limit: 256 << 20,
            redirect: false,
        }
    }
}

impl Settings {
    pub(super) fn follows_cluster(&self) -> bool {
        (self.max_value, self.max_command) == (MAX_VALUE, Self::default().max_command)
    }

    /// Checks the keys and values of a command against the length limits. Returns the hash slot of the first
    /// key for `MOVED` redirects. Without redirects the slot is not needed, and may be 0.
    #[inline(always)]
    pub(super) fn check(
        &self,
        info: &CommandInfo,
        arguments: &[Bytes],
        max_value: usize,
    ) -> Result<u16, CommandError> {
        let longest = arguments.iter().map(Bytes::len).fold(0, usize::max);
        if longest > max_value {
            return Err(CommandError::ValueTooLong);
        }
        if self.redirect || longest > self.max_key {
            return self.check_keys(info, arguments);
        }
        Ok(0)
    }

    fn check_keys(&self, info: &CommandInfo, arguments: &[Bytes]) -> Result<u16, CommandError> {
        if info.keys_in(arguments).any(|(key, _)| key.len() > self.max_key) {
            return Err(CommandError::KeyTooLong);
        }
        Ok(info.keys_in(arguments).next().map_or(0, |(key, _)| slot::of_key(key)))
    }
}

/// The timeouts after which a silent connection is closed, in microseconds. `None` disables a timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadlines {
    /// The time allowed between opening the connection and receiving its first complete command.
    pub first_command: Option<Micros>,
    /// The time allowed without new input while a command has been received only in part.
    pub stalled_command: Option<Micros>,
    /// The idle time allowed between commands (Redis's `timeout` setting).
    pub idle: Option<Micros>,
}

impl Default for Deadlines {
    /// By default, idle connections stay open, as in Redis, because many clients connect long before they send
    /// a command. An incomplete command uses memory, so its connection is closed after a minute of silence.
    fn default() -> Self {
        Self { first_command: None, stalled_command: Some(60_000_000), idle: None }
    }
}

/// Parses a size in bytes: digits with an optional unit `k`, `m` or `g` for powers of 1,024. Units may also be
/// written like `kb` or `KiB`.
pub fn parse_size(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_at(text.trim_end_matches(|c: char| c.is_ascii_alphabetic()).len());
    let shift = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}
