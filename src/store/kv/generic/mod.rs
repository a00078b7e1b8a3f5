//! Commands that look into values of several types.

mod object;
mod pattern;
mod payload;
mod sort;
mod sorting;

pub(super) use object::subcommand;

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] = &[object::FAMILY, payload::FAMILY, sort::FAMILY];
