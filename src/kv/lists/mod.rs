//! The commands for lists.

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] = &[];
