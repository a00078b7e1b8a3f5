//! Detects states in which a node must not serve, although Raft itself sees nothing wrong. Each guard is a room of its own.
//!
//! | file | purpose |
//! | --- | --- |
//! | `duplicates.rs` | detects two processes that run on copies of one directory |
//! | `promises.rs` | detects a directory that was rolled back |
//! | `divergence/` | detects nodes whose states differ |
//! | `builds/` | guards a user's program against its other builds |
//! | `verdict.rs` | halts a node so that a restart does not undo it |
//! | `catalog.rs` | refuses requests while the list of users may be outdated |
//! | `tests.rs` | tests with one node, whose peers they play |

pub(super) mod builds;
pub(super) mod catalog;
pub(crate) mod divergence;
pub(super) mod duplicates;
pub(super) mod promises;
#[cfg(test)]
mod tests;
pub(super) mod verdict;
