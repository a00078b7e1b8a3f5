//! Commands for sorted sets.
//!
//! ```text
//! add             ZADD and ZINCRBY
//! members         ZCARD, ZSCORE, ZMSCORE, ZRANK and ZREVRANK
//! ranges          ZRANGE and its older forms, ZRANGESTORE, ZCOUNT and ZLEXCOUNT
//! remove          ZREM and the ZREMRANGEBY commands
//! pop             ZPOPMIN, ZPOPMAX and ZMPOP, and their blocking forms
//! sample          ZRANDMEMBER and ZSCAN
//! combine         ZUNION, ZINTER, ZDIFF, their STORE forms, and ZINTERCARD
//! algebra         computes the unions, intersections and differences for `combine`
//! interval        converts a range by rank, score or name into a range of ranks
//! tests           test helpers, and tests that span several commands
//! ```

mod add;
mod algebra;
mod combine;
mod interval;
mod members;
mod pop;
mod ranges;
mod remove;
mod sample;

#[cfg(test)]
mod tests;

use core::ops::Range;

pub(in crate::kv) use add::{adds, zadd};

use crate::command::{CommandError, KeyPositions};
use crate::kv::encoding::Family;
use crate::kv::limits::CommandLimits;
use crate::kv::store::SortedSetRef;

pub(in crate::kv) const FAMILIES: &[Family] = &[
    add::FAMILY,
    combine::FAMILY,
    members::FAMILY,
    pop::FAMILY,
    ranges::FAMILY,
    remove::FAMILY,
    sample::FAMILY,
];

/// The maximum number of members that a sorted-set command may name and still be joined into a pipeline.
const MAX_JOINED: usize = 16;

/// Normalizes a computed score before it is stored: -0.0 becomes 0.0, as in Redis's compact encoding of sorted
/// sets.
fn stored(score: f64) -> f64 {
    if score == 0.0 { 0.0 } else { score }
}

/// Fails if the members at `ranks` are too many or too long for one command's work limit.
fn check_run(
    command_limits: CommandLimits,
    set: SortedSetRef<'_>,
    ranks: Range<usize>,
) -> Result<(), CommandError> {
    let len = ranks.len();
    command_limits.check_work(len, 0)?;
    // Try the size of the whole set as an upper bound first. Only if that exceeds the limit, walk the range to
    // get its exact size.
    command_limits.check_work(len, set.collection().size()).or_else(|_| {
        command_limits.check_work(len, set.walk(ranks, false).map(|member| member.name.len()).sum())
    })
}

/// Returns the key positions of a command whose keys start at argument `first`, directly after a `numkeys`
/// argument.
const fn counted(first: i32) -> KeyPositions {
    KeyPositions { first, are_counted: true, ..KeyPositions::ALL }
}
