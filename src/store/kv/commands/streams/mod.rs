//! The stream commands.
//!
//! Redis reports many errors of these commands only after it has looked up the key or the consumer group. To
//! report the same errors, an operation carries the client's unparsed arguments, and parses them when it runs.
//! The node that receives the command parses them too, and rejects the errors that do not depend on data.
//! Because the arguments are stored in the log, the behaviour of these parsers must never change for a released
//! opcode.
//!
//! Entry IDs and idle times are derived from the Unix time of the log entry, so all nodes compute the same
//! values.
//!
//! ```text
//! add         XADD and XSETID
//! claim       XCLAIM and XAUTOCLAIM
//! groups      XGROUP
//! info        XINFO
//! pending     XACK and XPENDING
//! range       XRANGE, XREVRANGE and XLEN
//! read        XREAD and XREADGROUP
//! references  XDELEX, XACKDEL, and the options KEEPREF, DELREF and ACKED
//! remove      XTRIM, XDEL, and the trimming options of XADD
//! arguments   parsers for IDs, counts and names
//! lag         the entries-read and lag counters of a consumer group
//! shared      helpers for command specs, errors, replies and costs
//! tests       tests, with recorded replies in tests/
//! ```

mod add;
mod arguments;
mod claim;
mod groups;
mod info;
mod lag;
mod pending;
mod range;
mod read;
mod references;
mod remove;
mod shared;

#[cfg(test)]
mod tests;

pub(in crate::kv) use add::{adds, may_remove_newest};
pub(crate) use read::claim_ms;
pub(in crate::kv) use read::{block_ms, last_ids, with_ids};

use crate::kv::encoding::Family;

pub(in crate::kv) const FAMILIES: &[Family] = &[
    add::FAMILY,
    claim::FAMILY,
    groups::FAMILY,
    info::FAMILY,
    pending::FAMILY,
    range::FAMILY,
    read::FAMILY,
    references::FAMILY,
    remove::FAMILY,
];
