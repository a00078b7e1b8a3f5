//! The limits of commands.

pub use crate::command::{MAX_KEY, MAX_KEYS, MAX_VALUE};

/// Longest reply to a command with several keys, in bytes. A reply with one value can be slightly
/// longer than [`MAX_VALUE`].
pub const MAX_REPLY: usize = 16 << 20;

/// Most keys that KEYS reads at once. That takes about 10 ms if none is in the processor's cache.
/// With more keys, use SCAN.
pub const MAX_LISTED_KEYS: usize = 30_000;

/// Most keys that one SCAN reads, whatever its COUNT.
pub const MAX_SCAN_KEYS: usize = 10_000;

/// Most commands of a pipeline. This limit is part of the encoding: every build rejects a longer
/// one.
pub const MAX_PIPELINE: usize = 512;

/// Most elements that a command reads, writes or removes if it cannot work in pieces, such as ZUNIONSTORE,
/// SINTER or SORT. All other commands wait while it runs.
pub const MAX_ELEMENTS: usize = 1_000_000;

/// Most bytes of those elements.
pub const MAX_ELEMENT_BYTES: usize = 256 << 20;
