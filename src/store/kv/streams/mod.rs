//! Commands for streams, one file a family. `arguments`, `lag` and `shared` have what several of them need.
//!
//! Redis finds many errors of these commands only after it has looked at the key or the group. So an operation
//! carries the client's words, and reads them when it runs. The node of the client reads them too, and refuses
//! what needs no data. These parsers are frozen with the opcodes.
//!
//! Ids and idle times come from the Unix time of the log entry, so they are alike on all nodes.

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

pub(super) use add::{adds, may_remove_newest};
pub(crate) use read::claim_ms;
pub(super) use read::{block_ms, last_ids, with_ids};

use super::encoding::Family;

pub(super) const FAMILIES: &[Family] = &[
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
