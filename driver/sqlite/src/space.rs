//! Decides whether this node is short of disk space.
//!
//! A commit that finds the disk full halts its node, and all nodes have the same data. So a node tells its leader in time.
//! The leader puts that into the log, and from that entry on all nodes refuse the statements that add data
//! (`node/embedded/space.rs` of the core).

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The bytes that stay free for the logs, for the commands that are on their way, and for deletions. A small disk keeps a
/// quarter of its size instead.
const RESERVE: u64 = 256 << 20;

/// The limits of one command while some node is short of space.
///
/// A deletion needs space too, because each page that it touches goes to the write-ahead log. Rows that lie apart take a
/// page each, and another for each index. The limit counts rows, because only their number is the same on all nodes.
#[derive(Default)]
pub(crate) struct Scarcity {
    rows: u32,
}

impl Scarcity {
    pub(crate) const NO_GROWTH: &str = "the statement was not run, because a node is short of disk space; enlarge that \
                                        disk, or DELETE rows, up to 2,000 in each command";
    pub(crate) const TOO_MANY_ROWS: &str = "nothing was changed, because a node is short of disk space, and a large \
                                            deletion needs space too; DELETE up to 2,000 rows in each command";

    pub(crate) const fn count_row(&mut self) {
        self.rows = self.rows.saturating_add(1);
    }

    pub(crate) const fn is_exceeded(&self) -> bool {
        self.rows > 2_000
    }
}

#[derive(Default)]
pub(crate) struct Space {
    /// The bytes of the database's free pages, as of the last commit on a disk that was nearly short.
    reusable: AtomicU64,
    is_short: AtomicBool,
}

impl Space {
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Relaxed)
    }

    /// Looks at the file system of `directory`. A directory that was deleted has nothing to tell.
    pub(crate) fn measure(&self, directory: &Path, reusable: impl FnOnce() -> Option<u64>) {
        if let Ok(disk) = fs4::statvfs(directory) {
            self.judge(disk.available_space(), disk.total_space(), reusable);
        }
    }

    fn judge(&self, free: u64, total: u64, reusable: impl FnOnce() -> Option<u64>) {
        let reserve = RESERVE.min(total / 4);
        // A shortage ends only well above the reserve, so that it does not begin again with the next command.
        let needed = if self.is_short() { reserve + reserve / 8 } else { reserve };
        if let Some(bytes) = (free < 2 * reserve).then(reusable).flatten() {
            self.reusable.store(bytes, Relaxed);
        }
        // Deleted rows make room for new rows, but not for the logs.
        self.is_short
            .store(free.saturating_add(self.reusable.load(Relaxed)) < needed || free < needed / 4, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortage_begins_at_the_reserve_and_ends_when_enough_is_deleted() {
        let space = Space::default();
        let steps = [
            (256, 0, false),
            (255, 0, true),
            (255, 30, true),
            (255, 40, false),
            (255, 1, false),
            (60, 900, true),
        ];
        for (free, reusable, is_short) in steps {
            space.judge(free << 20, 1 << 40, || Some(reusable << 20));
            assert_eq!(space.is_short(), is_short, "{free} MiB free, {reusable} MiB reusable");
        }
        space.judge(30 << 20, 100 << 20, || Some(0));
        assert!(!space.is_short(), "a small disk has a small reserve");
    }
}
