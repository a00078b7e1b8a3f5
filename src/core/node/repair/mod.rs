//! Self-repair, as far as it concerns a node's own files.
//!
//! A node that has forgotten votes or entries must not return under its old disk id. It could help to elect a
//! leader that lacks an acknowledged write. So the node moves its files aside, and starts again as an empty node. It
//! then asks the leader to replace its lost disk, which is a matter for `belonging/`.
//!
//! | file | purpose |
//! | --- | --- |
//! | `rejoining.rs` | gives up the directory, and starts again |
//! | `database.rs` | what differs for a state on disk |
//! | `tests.rs` | tests with one node, whose peers they play |

mod database;
mod rejoining;
#[cfg(test)]
mod tests;

pub(super) use database::is_only_voter;
pub(super) use rejoining::Rejoining;
