//! Self-repair: replaces a member whose disk has lost data, without an operator.
//!
//! A node that has forgotten votes or entries must not return under its old disk id. It could help to elect a
//! leader that lacks an acknowledged write. So the node moves its files aside, starts again as an empty node,
//! and asks to be replaced in each handshake. The leader then takes the steps of `quorate member replace`:
//!
//! | step | log entry | why |
//! | --- | --- | --- |
//! | 1 | write the record `repair` to the catalog | its commit proves a majority without the lost disk |
//! | 2 | remove the member | Raft needs the old disk gone before its id returns |
//! | 3 | add the new disk as a learner | |
//! | 4 | promote it, if it had a vote | |
//! | 5 | delete the record | |
//!
//! A removal takes effect as soon as it is appended. Without step 1, the leader of two voters would go on alone,
//! and acknowledge writes on a single disk. Each step follows from the record and the membership, so a new leader
//! simply goes on. There is one record, and therefore one repair at a time.
//!
//! | file | purpose |
//! | --- | --- |
//! | `plan.rs` | the record, and the pure function for the next step |
//! | `leading.rs` | the leader's side |
//! | `rejoining.rs` | the side of the node that has lost its data |
//! | `database.rs` | what differs for a state on disk |

mod database;
mod leading;
mod plan;
mod rejoining;

pub(super) use database::{DatabaseRepair, is_only_voter};
pub(super) use leading::Repairs;
pub(super) use rejoining::Rejoining;
