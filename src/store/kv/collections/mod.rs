//! What the commands for lists, sets, sorted sets, hashes and streams have in common.

mod entry;
mod listing;
pub(super) mod refusal;
pub(super) mod sample;
pub(super) mod scan;
mod score;

use core::ops::Range;

pub(super) use entry::{write_entry, write_id};
pub(super) use listing::{Form, Listing, Lists};
pub(super) use sample::Draw;
pub(super) use score::Score;

use super::encoding::{Argv, Byte, Family, OperationSpec};
use super::limits::CommandLimits;
use super::store::Kind;
use crate::command::CommandError;

/// The operations that commands of several types are encoded as. Their rows are with the types.
pub(super) const FAMILY: Family = Family {
    commands: &[],
    operations: &[
        OperationSpec::read::<refusal::Refusal>(),
        OperationSpec::read::<sample::Sample>(),
        OperationSpec::read::<scan::Scan>(),
    ],
    #[cfg(test)]
    examples: &[],
};

/// Any type but a list and a stream.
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

/// The name of a command for a set, a sorted set or a hash.
const fn by_kind(kind: Kind, [set, sorted_set, hash]: [&'static str; 3]) -> &'static str {
    match kind {
        Kind::Set | Kind::List | Kind::Stream => set,
        Kind::SortedSet => sorted_set,
        Kind::Hash => hash,
    }
}

pub(super) const POPS_TOO_MUCH: &str =
    "ERR the reply would be longer than 16 MiB, and nothing was done: pop fewer elements";

/// Refuses a pop whose reply, from `start` on, is too long. That of a write cannot travel in pieces, so call
/// this before the elements are removed.
pub(super) fn check_popped(
    command_limits: CommandLimits,
    out: &[u8],
    start: usize,
) -> Result<(), CommandError> {
    command_limits
        .check_reply(out.len() - start)
        .map_err(|_| CommandError::Limit(command_limits.too_long(POPS_TOO_MUCH)))
}

/// The ranks from `start` to `stop`, both included, among `len` elements. A negative one counts from the end.
pub(super) fn ranks(start: i64, stop: i64, len: usize) -> Range<usize> {
    let len = len as i64;
    let [start, stop] = [start, stop].map(|index| if index < 0 { index + len } else { index });
    let (start, end) = (start.max(0), stop.saturating_add(1).min(len));
    if start < end { start as usize..end as usize } else { 0..0 }
}
