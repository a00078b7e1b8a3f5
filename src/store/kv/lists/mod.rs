//! Commands for lists, one file a family. `end` has what they share.

mod end;
mod moves;
mod pop;
mod positions;
mod push;
mod search;

#[cfg(test)]
mod tests;

pub(super) use moves::destination;
pub(super) use pop::is_pop;

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] =
    &[moves::FAMILY, pop::FAMILY, positions::FAMILY, push::FAMILY, search::FAMILY];
