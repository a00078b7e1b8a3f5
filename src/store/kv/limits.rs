//! Limits on the size and the work of one command, transaction or script.
//!
//! A command runs on every node, and again when a node replays its log after a restart, so an oversized command
//! would burden the whole cluster. [`CommandLimits`] holds the limits, which are cluster settings. A command
//! that exceeds a limit fails without changing anything.
//!
//! The store counts work and bytes instead of measuring time, so all nodes refuse the same commands.
//!
//! Below feature level 2 the limits are fixed numbers. They remain here because old logs must replay with the
//! same results.

use crate::command::CommandError;
pub use crate::command::{MAX_KEY, MAX_KEYS, MAX_VALUE};
use crate::internal::MemoryLimit;

/// The maximum number of keys that one SCAN call reads, regardless of its COUNT.
pub const MAX_SCAN_KEYS: usize = 10_000;

/// The maximum number of commands in a pipeline. This limit is part of the encoding: every build rejects a
/// longer pipeline.
pub const MAX_PIPELINE: usize = 512;

/// The highest allowed value of the setting `proto-max-bulk-len`, in bytes.
pub const MAX_BULK_LEN: usize = 512 << 20;

/// The maximum size of the reply to a multi-key command below feature level 2, in bytes.
pub const MAX_REPLY: usize = 16 << 20;

/// The maximum number of keys that KEYS reads at once below feature level 2.
pub const MAX_LISTED_KEYS: usize = 30_000;

/// The maximum number of elements that a command such as ZUNIONSTORE, SINTER or SORT processes below feature
/// level 2.
pub const MAX_ELEMENTS: usize = 1_000_000;

/// The maximum total size of the elements that a command such as ZUNIONSTORE processes below feature level 2,
/// in bytes.
pub const MAX_ELEMENT_BYTES: usize = 256 << 20;

/// The remaining fixed limits, which apply at feature levels 0 and 1.
pub(super) mod old {
    /// The maximum estimated work of a transaction, a BITOP or a BITFIELD, in nanoseconds.
    pub(crate) const WORK: u64 = 50_000_000;
    /// The maximum number of list elements that LREM, LPOS or LINSERT compares.
    pub(crate) const SEARCHED: usize = 10_000_000;
    /// The maximum number of HyperLogLog keys in one PFCOUNT or PFMERGE.
    pub(crate) const SKETCHES: usize = 4096;
    /// The maximum number of entries that one stream read returns.
    pub(crate) const STREAM_READ_ENTRIES: usize = 100_000;

    /// A stream read stops adding entries once its reply has this many bytes.
    pub(crate) const STREAM_READ_BYTES: usize = 6 << 20;
    pub(super) const TOO_MUCH: &str = "ERR the command would work on more than 1000000 elements or 256 MiB at once, \
        and nothing was done: divide the work";
}

/// The maximum size of a reply that a `ONCE` session stores for retries, in bytes. This is half of the space
/// for the replies of all sessions.
const KEPT_REPLY: usize = 32 << 20;

/// The estimated time that a command spends on one element, in nanoseconds.
const ELEMENT_NANOS: u64 = 200;

/// The estimated temporary memory that a command needs for one element, in bytes.
const ELEMENT_BYTES: u64 = 32;

pub(super) const TOO_MUCH_WORK: &str = "ERR the work exceeds command-max-work-ms, and nothing was done";
pub(super) const TOO_MUCH_GROWTH: &str = "ERR the memory exceeds command-max-growth, and nothing was done";
const TOO_LONG: &str = "ERR the reply exceeds twice proto-max-bulk-len, and nothing was done";
const TOO_LONG_TO_KEEP: &str = "ERR the reply exceeds the 32 MiB that ONCE can keep, and nothing was done";

/// The limits that currently apply to one command. The default values affect replies, so they are part of
/// feature level 2 and cannot change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub struct CommandLimits {
    /// The maximum size of a string or of a collection element, in bytes.
    pub value: usize,
    /// The maximum size of a request, and of a reply that is not streamed in chunks, in bytes.
    pub message: usize,
    /// The maximum number of bytes by which one command may grow the data. The same limit applies to the
    /// temporary memory that the command uses.
    pub growth: u64,
    /// The maximum estimated work of one command, in nanoseconds.
    pub work: u64,
    /// The value of the setting `stream-node-max-entries`.
    pub(crate) stream_node: u16,
    /// Whether the store is below feature level 2, where the limits are fixed numbers.
    pub(crate) is_old: bool,
    /// Whether a `ONCE` session stores the reply of the running command, which lowers the reply limit.
    pub(crate) is_kept: bool,
}

type Checked = Result<(), CommandError>;

fn refuse_if(is_beyond: bool, text: &'static str) -> Checked {
    if is_beyond { Err(CommandError::Limit(text)) } else { Ok(()) }
}

impl CommandLimits {
    pub(super) const OLD: Self = Self {
        value: MAX_VALUE,
        message: MAX_REPLY,
        growth: u64::MAX,
        work: old::WORK,
        stream_node: 100,
        is_old: true,
        is_kept: false,
    };

    /// Computes the limits from the settings in `limit`, for a cluster at feature level 2 or higher. A setting
    /// of 0 selects its default.
    pub fn of(limit: &MemoryLimit) -> Self {
        let ([value, growth, work_ms, node], or) =
            (limit.command_limits, |set, default| if set == 0 { default } else { set });
        let value = or(value, 128 << 20).min(MAX_BULK_LEN as u64) as usize;
        let message = (2 * value).max(MAX_REPLY);
        let growth = or(growth, or(limit.bytes, 1 << 30).max(message as u64));
        let work = or(work_ms, 60_000).saturating_mul(1_000_000);
        Self {
            value,
            message,
            growth,
            work,
            stream_node: or(node, 100).min(10_000) as u16,
            is_old: false,
            is_kept: false,
        }
    }

    pub(super) fn at(level: u64, limit: &MemoryLimit) -> Self {
        if level < super::level::COMMAND_LIMITS { Self::OLD } else { Self::of(limit) }
    }

    /// Returns the limit `most` at feature levels 0 and 1, and `usize::MAX` (no limit) at higher levels.
    pub(super) const fn if_old(self, most: usize) -> usize {
        if self.is_old { most } else { usize::MAX }
    }

    /// Returns the maximum size of a reply, in bytes.
    #[inline]
    pub(super) fn reply(self) -> usize {
        if self.is_kept { self.message.min(KEPT_REPLY) } else { self.message }
    }

    /// Returns the number of entries and the number of reply bytes at which a stream read stops, and leaves the
    /// remaining entries for the next call.
    pub(super) fn stream_read(self) -> (usize, usize) {
        if self.is_old {
            (old::STREAM_READ_ENTRIES, old::STREAM_READ_BYTES)
        } else {
            (usize::MAX, self.reply() / 2)
        }
    }

    /// Returns the error text for a reply that is too long. At feature levels 0 and 1, that text is `old`.
    pub(super) fn too_long(self, old: &'static str) -> &'static str {
        match self.reply() {
            _ if self.is_old => old,
            most if most < self.message => TOO_LONG_TO_KEEP,
            _ => TOO_LONG,
        }
    }

    /// Fails if a reply of `len` bytes exceeds the reply limit.
    #[inline]
    pub(super) fn check_reply(self, len: usize) -> Checked {
        refuse_if(len > self.reply(), self.too_long("ERR reply exceeds maximum allowed size"))
    }

    /// Fails if `cost` nanoseconds exceed the work limit. At feature levels 0 and 1, the error text is `old`.
    pub(super) fn check_cost(self, cost: u64, old: &'static str) -> Checked {
        refuse_if(cost > self.work, if self.is_old { old } else { TOO_MUCH_WORK })
    }

    /// Fails if processing `elements` elements with a total size of `bytes` exceeds the work limit. Call this
    /// before changing any data.
    #[inline]
    pub(super) fn check_work(self, elements: usize, bytes: usize) -> Checked {
        if self.is_old {
            return refuse_if(elements > MAX_ELEMENTS || bytes > MAX_ELEMENT_BYTES, old::TOO_MUCH);
        }
        refuse_if(
            (elements as u64).saturating_mul(ELEMENT_NANOS).max(bytes as u64 / 2) > self.work,
            TOO_MUCH_WORK,
        )
    }

    /// Like `check_work`, but also checks the memory limit. Use this for a command that holds all the elements
    /// in memory at once.
    pub(super) fn check_held(self, elements: usize, bytes: usize) -> Checked {
        self.check_work(elements, bytes)?;
        self.check_growth((elements as u64).saturating_mul(ELEMENT_BYTES).max(bytes as u64))
    }

    #[inline]
    pub(super) fn check_growth(self, bytes: u64) -> Checked {
        refuse_if(bytes > self.growth, TOO_MUCH_GROWTH)
    }
}
