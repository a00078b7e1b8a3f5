//! Commands for sets, one file a family.

mod combine;
mod listing;
mod members;
mod random;
#[cfg(test)]
mod tests;

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] = &[combine::FAMILY, listing::FAMILY, members::FAMILY, random::FAMILY];
