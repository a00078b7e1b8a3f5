//! What one command, transaction or script may do.
//!
//! A cluster runs a command on every node, and again at a restart. So it has [`CommandLimits`], which are settings. A command
//! that meets one has changed nothing. Before level 2 they were fixed numbers, which old logs still need.

use crate::command::CommandError;
pub use crate::command::{MAX_KEY, MAX_KEYS, MAX_VALUE};
use crate::replica::MemoryLimit;

/// Most keys that one SCAN reads, whatever its COUNT.
pub const MAX_SCAN_KEYS: usize = 10_000;

/// Most commands of a pipeline. This limit is part of the encoding: every build rejects a longer
/// one.
pub const MAX_PIPELINE: usize = 512;

/// The highest `proto-max-bulk-len`, in bytes.
pub const MAX_BULK_LEN: usize = 512 << 20;

/// Before level 2: the longest reply to a command with several keys, in bytes.
pub const MAX_REPLY: usize = 16 << 20;

/// Before level 2: the most keys that KEYS reads at once.
pub const MAX_LISTED_KEYS: usize = 30_000;

/// Before level 2: the most elements of a command such as ZUNIONSTORE, SINTER or SORT.
pub const MAX_ELEMENTS: usize = 1_000_000;

/// Before level 2: the most bytes of those elements.
pub const MAX_ELEMENT_BYTES: usize = 256 << 20;

/// The other numbers of levels 0 and 1.
pub(super) mod old {
    /// The estimated nanoseconds of a transaction, BITOP or BITFIELD.
    pub(crate) const WORK: u64 = 50_000_000;
    /// The elements that LREM, LPOS or LINSERT compare.
    pub(crate) const SEARCHED: usize = 10_000_000;
    /// The keys of PFCOUNT or PFMERGE.
    pub(crate) const SKETCHES: usize = 4096;
    /// The most entries that one read of streams returns.
    pub(crate) const STREAM_READ_ENTRIES: usize = 100_000;

    /// A read of streams adds no further entry once its reply has this many bytes.
    pub(crate) const STREAM_READ_BYTES: usize = 6 << 20;
    pub(super) const TOO_MUCH: &str = "ERR the command would work on more than 1000000 elements or 256 MiB at once, \
        and nothing was done: divide the work";
}

/// The longest reply that a session keeps: half of what all of them do.
const KEPT_REPLY: usize = 32 << 20;

/// The estimated time that a command spends on one element, in nanoseconds.
const ELEMENT_NANOS: u64 = 200;

/// The estimated working memory that a command needs for one element, in bytes.
const ELEMENT_BYTES: u64 = 32;

pub(super) const TOO_MUCH_WORK: &str = "ERR the work exceeds command-max-work-ms, and nothing was done";
pub(super) const TOO_MUCH_GROWTH: &str = "ERR the memory exceeds command-max-growth, and nothing was done";
const TOO_LONG: &str = "ERR the reply exceeds twice proto-max-bulk-len, and nothing was done";
const TOO_LONG_TO_KEEP: &str = "ERR the reply exceeds the 32 MiB that ONCE can keep, and nothing was done";

/// The ceilings in force. Their defaults decide replies, so they belong to level 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub struct CommandLimits {
    /// The bytes of a string or an element.
    pub value: usize,
    /// The bytes of a request, and of a reply that is written at once.
    pub message: usize,
    /// The bytes by which the data may grow, and those that a command may use meanwhile.
    pub growth: u64,
    /// Estimated nanoseconds.
    pub work: u64,
    /// `stream-node-max-entries`.
    pub(crate) stream_node: u16,
    /// Whether the store is below level 2.
    pub(crate) is_old: bool,
    /// Whether a session keeps the reply.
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

    /// Those of a cluster at level 2 with these settings.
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

    /// A number that only levels 0 and 1 have.
    pub(super) const fn if_old(self, most: usize) -> usize {
        if self.is_old { most } else { usize::MAX }
    }

    /// The bytes of the longest reply.
    #[inline]
    pub(super) fn reply(self) -> usize {
        if self.is_kept { self.message.min(KEPT_REPLY) } else { self.message }
    }

    /// The entries and the bytes behind which a read of streams leaves the rest for the next call.
    pub(super) fn stream_read(self) -> (usize, usize) {
        if self.is_old {
            (old::STREAM_READ_ENTRIES, old::STREAM_READ_BYTES)
        } else {
            (usize::MAX, self.reply() / 2)
        }
    }

    /// The error for a reply that is too long. Levels 0 and 1 have the text `old`.
    pub(super) fn too_long(self, old: &'static str) -> &'static str {
        match self.reply() {
            _ if self.is_old => old,
            most if most < self.message => TOO_LONG_TO_KEEP,
            _ => TOO_LONG,
        }
    }

    /// Refuses a reply of `len` bytes.
    #[inline]
    pub(super) fn check_reply(self, len: usize) -> Checked {
        refuse_if(len > self.reply(), self.too_long("ERR reply exceeds maximum allowed size"))
    }

    /// Refuses work of so many nanoseconds. Levels 0 and 1 have the text `old`.
    pub(super) fn check_cost(self, cost: u64, old: &'static str) -> Checked {
        refuse_if(cost > self.work, if self.is_old { old } else { TOO_MUCH_WORK })
    }

    /// Refuses to handle so many elements with so many bytes. Call it before any change.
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

    /// The same for a command that holds all of them at once.
    pub(super) fn check_held(self, elements: usize, bytes: usize) -> Checked {
        self.check_work(elements, bytes)?;
        self.check_growth((elements as u64).saturating_mul(ELEMENT_BYTES).max(bytes as u64))
    }

    #[inline]
    pub(super) fn check_growth(self, bytes: u64) -> Checked {
        refuse_if(bytes > self.growth, TOO_MUCH_GROWTH)
    }
}
