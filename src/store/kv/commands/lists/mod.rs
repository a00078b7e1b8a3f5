//! Commands for lists.
//!
//! ```text
//! push        LPUSH, RPUSH, LPUSHX and RPUSHX
//! pop         LPOP, RPOP and LMPOP, and their blocking forms
//! moves       LMOVE and RPOPLPUSH, and their blocking forms
//! positions   LLEN, LINDEX, LSET, LRANGE and LTRIM
//! search      LPOS, LINSERT and LREM
//! end         helpers that the commands share for working at either end of a list
//! tests       test helpers
//! ```

mod end;
mod moves;
mod pop;
mod positions;
mod push;
mod search;

#[cfg(test)]
mod tests;

pub(in crate::kv) use moves::destination;
pub(in crate::kv) use pop::is_pop;
pub(in crate::kv) use push::adds;

use crate::kv::encoding::Family;

pub(in crate::kv) const FAMILIES: &[Family] =
    &[moves::FAMILY, pop::FAMILY, positions::FAMILY, push::FAMILY, search::FAMILY];
