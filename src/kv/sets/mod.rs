//! Commands for sets, one file a family.

mod listing;
mod members;
mod random;
#[cfg(test)]
mod tests;

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] = &[listing::FAMILY, members::FAMILY, random::FAMILY];
