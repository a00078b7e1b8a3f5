//! The commands for sorted sets.

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] = &[];
