//! SORT, OBJECT and MEMORY: commands that look into values of any type.

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] = &[];
