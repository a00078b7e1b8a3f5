//! The work on a node's data directory: log writes, snapshots, and the reading of old files.
//!
//! | file | purpose |
//! | --- | --- |
//! | `disk.rs`, `job.rs` | log writes, and all other disk work |
//! | `space.rs` | backpressure when the log has no free space |
//! | `transfers.rs` | sends and receives snapshots |
//! | `database.rs` | runs the jobs of a state that is on disk |
//! | `checkups.rs` | asks a database for its condition, and acts on its damage |
//! | `reserve.rs` | keeps copies of a database from filling the disk |
//! | `stored_log.rs` | reads and keeps old entries for lagging followers |
//! | `rebuilding.rs` | loads the state again after a command has panicked |
//! | `scrub.rs` | finds damaged files, and replaces them from memory |

pub(super) mod checkups;
pub(super) mod database;
pub(super) mod disk;
pub(super) mod job;
mod rebuilding;
pub(super) mod reserve;
pub(super) mod scrub;
pub(super) mod space;
pub(super) mod stored_log;
#[cfg(test)]
mod tests;
pub(super) mod transfers;
