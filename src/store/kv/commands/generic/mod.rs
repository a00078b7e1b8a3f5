//! Commands that inspect values of several types, and therefore belong to no single type's module.
//!
//! ```text
//! object    OBJECT and MEMORY USAGE
//! payload   DUMP and RESTORE
//! sort      SORT and SORT_RO: their command specs, parser and costs
//! sorting   the computation of SORT's result
//! pattern   the BY and GET patterns of SORT
//! ```

mod object;
mod pattern;
mod payload;
mod sort;
mod sorting;

pub(in crate::kv) use object::subcommand;

use crate::kv::encoding::Family;

pub(in crate::kv) const FAMILIES: &[Family] = &[object::FAMILY, payload::FAMILY, sort::FAMILY];
