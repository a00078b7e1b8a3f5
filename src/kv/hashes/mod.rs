//! The commands for hashes.

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] = &[];
