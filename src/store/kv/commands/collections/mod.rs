//! Code that the commands for lists, sets, sorted sets, hashes and streams have in common.
//!
//! The store keeps all five types in the same data structure. Commands that differ only in the type, such as
//! HSCAN, SSCAN and ZSCAN, are therefore implemented once, here.
//!
//! ```text
//! entry     writes stream ids and stream entries to replies
//! listing   replies that list a range of one collection; long replies are streamed in chunks
//! refusal   argument errors that must be reported after the type check, as in Redis
//! sample    random elements: SRANDMEMBER, ZRANDMEMBER and HRANDFIELD
//! scan      HSCAN, SSCAN and ZSCAN
//! score     a sorted-set score as a command argument
//! ```

mod entry;
mod listing;
pub(in crate::kv) mod refusal;
pub(in crate::kv) mod sample;
pub(in crate::kv) mod scan;
mod score;

use core::ops::Range;

pub(in crate::kv) use entry::{write_entry, write_id};
pub(in crate::kv) use listing::{Form, Listing, Lists};
pub(in crate::kv) use sample::Draw;
pub(in crate::kv) use score::Score;

use crate::command::CommandError;
use crate::kv::encoding::{Argv, Byte, Family, OperationSpec};
use crate::kv::limits::CommandLimits;
use crate::kv::store::Kind;

/// The operations that are shared by commands of several types. This family lists no commands, because each
/// command spec is declared in the module of its own type.
pub(in crate::kv) const FAMILY: Family = Family {
    commands: &[],
    operations: &[
        OperationSpec::read::<refusal::Refusal>(),
        OperationSpec::read::<sample::Sample>(),
        OperationSpec::read::<scan::Scan>(),
    ],
    #[cfg(test)]
    examples: &[],
};

/// Encodes the type of a collection as one byte. Only sets, sorted sets and hashes can be decoded, because the
/// shared operations do not apply to lists or streams.
impl Byte for Kind {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Set, Self::SortedSet, Self::Hash].into_iter().find(|kind| *kind as u8 == byte)
    }

    fn show(self, argv: Argv) -> Argv {
        argv
    }
}

/// Returns the name that belongs to `kind`, given the names for a set, a sorted set and a hash.
const fn by_kind(kind: Kind, [set, sorted_set, hash]: [&'static str; 3]) -> &'static str {
    match kind {
        Kind::Set | Kind::List | Kind::Stream => set,
        Kind::SortedSet => sorted_set,
        Kind::Hash => hash,
    }
}

pub(in crate::kv) const POPS_TOO_MUCH: &str =
    "ERR the reply would be longer than 16 MiB, and nothing was done: pop fewer elements";

/// Fails if the reply of a pop, which begins at offset `start` of `out`, exceeds the reply limit. The reply to
/// a write cannot be streamed in chunks. Call this before removing the elements, so that a refused pop loses no
/// data.
pub(in crate::kv) fn check_popped(
    command_limits: CommandLimits,
    out: &[u8],
    start: usize,
) -> Result<(), CommandError> {
    command_limits
        .check_reply(out.len() - start)
        .map_err(|_| CommandError::Limit(command_limits.too_long(POPS_TOO_MUCH)))
}

/// Converts the inclusive indexes `start` and `stop` into a range within a collection of `len` elements. A
/// negative index counts from the end, as in LRANGE.
pub(in crate::kv) fn ranks(start: i64, stop: i64, len: usize) -> Range<usize> {
    let len = len as i64;
    let [start, stop] = [start, stop].map(|index| if index < 0 { index + len } else { index });
    let (start, end) = (start.max(0), stop.saturating_add(1).min(len));
    if start < end { start as usize..end as usize } else { 0..0 }
}
