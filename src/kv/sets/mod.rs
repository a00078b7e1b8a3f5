//! The commands for sets.

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] = &[];
