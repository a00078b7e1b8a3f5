//! Keeps the database from filling its disk, which the node's log needs too.
//!
//! * A node that runs short tells its leader in time. If the leader is short, or no majority has space, the leader puts
//!   that into the log, and from that entry on the statements that add data are refused (`node/embedded/space.rs` of
//!   the core).
//! * One command can still need more than is free. Its writes then fail while a reserve is left. At the leader that
//!   fails the command. A follower rolls back, and waits for space.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use quorate_files::internal::system::disk_space;

/// The bytes that stay free for the logs, for the commands that are on their way, and for deletions. A small disk keeps a
/// quarter of its size instead.
const RESERVE: u64 = 256 << 20;

/// The limits of one command while the cluster is short of space.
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

/// The bytes that a rehearsal leaves free, or an eighth of a small disk. A replay leaves half as much, so that a
/// follower whose disk is like the leader's can repeat whatever the leader has done.
const LAST_RESERVE: u64 = 64 << 20;

/// The bytes that a command writes between two looks at the disk.
const STRIDE: u64 = 1 << 20;

/// Stops the writes of one command before the disk is full.
#[derive(Default)]
pub(crate) struct Allowance {
    directory: PathBuf,
    /// The number of halves of the reserve that the running command leaves, or 0 between two commands.
    halves: AtomicU64,
    written: AtomicU64,
}

impl Allowance {
    pub(crate) fn within(directory: &Path) -> Self {
        Self { directory: directory.into(), ..Self::default() }
    }

    pub(crate) fn begin(&self, is_rehearsal: bool) {
        self.halves.store(1 + u64::from(is_rehearsal), Relaxed);
        self.written.store(0, Relaxed);
    }

    pub(crate) fn end(&self) {
        self.halves.store(0, Relaxed);
    }

    /// Counts a write of `len` bytes, or refuses it. `growth` returns the further bytes that the next checkpoint needs.
    pub(crate) fn spend(&self, len: u64, growth: impl FnOnce() -> u64) -> io::Result<()> {
        let (halves, before) = (self.halves.load(Relaxed), self.written.fetch_add(len, Relaxed));
        if halves > 0
            && before / STRIDE != (before + len) / STRIDE
            && let Ok(disk) = disk_space(&self.directory)
            && disk.free < growth() + LAST_RESERVE.min(disk.total / 8) / 2 * halves
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

#[derive(Default)]
pub(crate) struct Space {
    /// The bytes of the database's free pages, as of the last commit on a disk that was nearly short.
    reusable: AtomicU64,
    is_short: AtomicBool,
    is_rehearsing: AtomicBool,
}

impl Space {
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Relaxed)
    }

    /// Looks at the file system of `directory`. A directory that was deleted has nothing to tell.
    pub(crate) fn measure(&self, directory: &Path, reusable: impl FnOnce() -> Option<u64>) {
        if let Ok(disk) = disk_space(directory) {
            self.judge(disk.free, disk.total, reusable);
        }
    }

    /// Runs `rehearse`, and keeps the last verdict meanwhile. A command that does not fit gives its space back. If that
    /// space counted, the node would hand its leadership over, and each successor would try the same command.
    pub(crate) fn without_verdicts<T>(&self, rehearse: impl FnOnce() -> T) -> T {
        self.is_rehearsing.store(true, Relaxed);
        let result = rehearse();
        self.is_rehearsing.store(false, Relaxed);
        result
    }

    fn judge(&self, free: u64, total: u64, reusable: impl FnOnce() -> Option<u64>) {
        if self.is_rehearsing.load(Relaxed) {
            return;
        }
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
        space.without_verdicts(|| space.judge(0, 100 << 20, || Some(0)));
        assert!(!space.is_short(), "a rehearsal may give its space back");
    }
}
