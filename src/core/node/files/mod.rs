//! The work on a node's data directory: log writes, snapshots, and the reading of old files.
//!
//! | file | purpose |
//! | --- | --- |
//! | `disk.rs`, `job.rs` | log writes, and all other disk work |
//! | `space.rs` | whether the log has space, and what else keeps writes from being stored |
//! | `transfers.rs` | sends and receives snapshots |
//! | `database.rs` | runs the jobs of a state that is on disk |
//! | `checkups.rs` | asks a database for its condition, and acts on its damage |
//! | `reserve.rs` | keeps copies of a database from filling the disk |
//! | `stored_log.rs` | reads and keeps old entries for lagging followers |
//! | `rebuilding.rs` | loads the state again after a command has panicked, and keeps a doubted state |
//! | `scrub.rs` | finds damaged files, and replaces them from memory |

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::Member;
use super::context::Situation;
use crate::replica::{SharedDatabase, StateMachine};
use crate::storage::BatchId;

pub(super) mod checkups;
pub(super) mod database;
mod disk;
pub(super) mod job;
mod rebuilding;
pub(super) mod reserve;
pub(super) mod scrub;
mod space;
mod stored_log;
#[cfg(test)]
mod tests;
mod transfers;

/// The disk work that a node has in progress, and what it knows of its files.
pub(super) struct Files<S: StateMachine> {
    disk: disk::DiskWork,
    space: space::Space,
    transfers: transfers::Transfers<S>,
    scrubs: scrub::Scrubs,
    checkups: Option<Box<checkups::Checkups>>,
}

impl<S: StateMachine> Files<S> {
    pub(super) fn new() -> Self {
        Self {
            disk: disk::DiskWork::default(),
            space: space::Space::default(),
            transfers: transfers::Transfers::new(),
            scrubs: scrub::Scrubs::default(),
            checkups: None,
        }
    }

    /// Returns the files of a node whose state is on disk. `shared` is the side of that database that any thread may use.
    pub(super) fn with_database(shared: Option<Arc<dyn SharedDatabase>>) -> Self {
        let mut files = Self { checkups: shared.map(checkups::Checkups::of), ..Self::new() };
        files.disk.copies = Some(Box::default());
        files
    }

    /// Returns the files of a node that starts again in place. That node knows of the log writes that are still running.
    pub(super) fn remains(&mut self) -> Self {
        let checkups = self.checkups.take().map(|it| checkups::Checkups::of(it.database));
        Self { disk: self.disk.remains(), checkups, ..Self::new() }
    }

    /// Takes note of a `member` that has just started. Recovery has read all its files.
    pub(super) fn begin(&mut self, member: &mut Member<S>, node: &Situation) {
        self.disk.offer_stored_log(member, &node.config, &node.options);
        self.scrubs.read_at = node.now.mono;
    }

    /// Returns whether all submitted log writes have completed.
    pub(super) fn is_quiet(&self) -> bool {
        self.disk.is_quiet()
    }

    /// Counts the log writes up to `batch` as completed, without using their result.
    pub(super) fn forget_batch(&mut self, batch: BatchId) {
        self.disk.complete(batch);
    }

    /// Returns the state's own reason, if its view has made the last snapshot fail.
    pub(super) fn view_error(&self) -> Option<&str> {
        self.disk.view_error.as_deref()
    }
}
