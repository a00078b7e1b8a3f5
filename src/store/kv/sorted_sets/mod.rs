//! Commands for sorted sets, one file a family.
//!
//! `interval` turns ranges of ranks, scores and names into ranks. `algebra` computes unions,
//! intersections and differences for the commands in `combine`.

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

pub(super) use add::zadd;

use crate::command::{CommandError, KeyPositions};
use crate::kv::encoding::Family;
use crate::kv::limits::CommandLimits;
use crate::kv::store::SortedSetRef;

pub(super) const FAMILIES: &[Family] = &[
    add::FAMILY,
    combine::FAMILY,
    members::FAMILY,
    pop::FAMILY,
    ranges::FAMILY,
    remove::FAMILY,
    sample::FAMILY,
];

/// The most members of a command that may be part of a pipeline.
const MAX_JOINED: usize = 16;

/// The score that is stored for a computed one. Redis's compact sets drop the sign of a zero.
fn stored(score: f64) -> f64 {
    if score == 0.0 { 0.0 } else { score }
}

/// Refuses to handle the members of these ranks in one step, if they are too many or too long.
fn check_run(
    command_limits: CommandLimits,
    set: SortedSetRef<'_>,
    ranks: Range<usize>,
) -> Result<(), CommandError> {
    let len = ranks.len();
    command_limits.check_work(len, 0)?;
    // The size of the whole set usually decides, and saves the walk.
    command_limits.check_work(len, set.collection().size()).or_else(|_| {
        command_limits.check_work(len, set.walk(ranks, false).map(|member| member.name.len()).sum())
    })
}

/// The positions of keys that start at `first`, behind their number.
const fn counted(first: i32) -> KeyPositions {
    KeyPositions { first, are_counted: true, ..KeyPositions::ALL }
}
