//! Commands for sets.
//!
//! ```text
//! members   SADD, SREM, SMOVE, SISMEMBER, SMISMEMBER and SCARD
//! listing   SMEMBERS and SSCAN
//! random    SPOP and SRANDMEMBER
//! combine   SINTER, SUNION, SDIFF, their STORE forms, and SINTERCARD
//! tests     test helpers
//! ```

mod combine;
mod listing;
mod members;
mod random;
#[cfg(test)]
mod tests;

use crate::kv::encoding::Family;

pub(in crate::kv) const FAMILIES: &[Family] =
    &[combine::FAMILY, listing::FAMILY, members::FAMILY, random::FAMILY];
