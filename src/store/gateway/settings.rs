//! The limits and deadlines of a connection.

use bytes::Bytes;

use crate::command::{CommandError, CommandInfo, MAX_KEY, MAX_VALUE};
use crate::slot;
use crate::time::Micros;

/// Limits of a connection.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Longest value, in bytes. If this and `max_command` have their defaults, and the node
    /// [defers heavy work](crate::node::Node::defer_heavy_work), the store follows `proto-max-bulk-len` instead.
    pub max_value: usize,
    /// Longest key, in bytes.
    pub max_key: usize,
    /// Longest command, in bytes. Also the limit for all pending commands of a connection together.
    pub max_command: usize,
    /// Highest number of pending commands of a connection.
    pub max_pipeline: usize,
    /// Consecutive short commands are sent to the node as one request of at most this many bytes.
    /// Must be at least 256 less than `max_entry_bytes`. With 0, each command is a request of its
    /// own.
    pub max_joined: usize,
    /// While more output than this is waiting, in bytes, no input is read.
    pub output_soft_limit: usize,
    /// If more output than this is waiting, in bytes, the connection is closed.
    pub output_hard_limit: usize,
    /// Whether to answer `MOVED` instead of forwarding to the leader.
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

    /// Checks the keys and values of a command against the limits. Returns the hash slot of its first key, if
    /// redirects need it.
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

/// When to close a silent connection. Times are in microseconds; `None` means never.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadlines {
    /// From the start of the connection to the end of its first command.
    pub first_command: Option<Micros>,
    /// After the last byte, while a command has arrived only in part.
    pub stalled_command: Option<Micros>,
    /// Between commands (Redis's `timeout`).
    pub idle: Option<Micros>,
}

impl Default for Deadlines {
    /// Silent connections stay open, as in Redis, because many clients connect long before they
    /// send a command. Half a command uses memory, so its connection is closed after a minute.
    fn default() -> Self {
        Self { first_command: None, stalled_command: Some(60_000_000), idle: None }
    }
}

/// Reads a number of bytes: digits, with `k`, `m` or `g` for powers of 1,024, also as in `kb` or `KiB`.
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
