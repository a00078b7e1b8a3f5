//! What was written and synced does not stay in the system's memory.
//!
//! Nothing reads the log or a snapshot before the next start. Their pages would push out what other
//! programs need. And each new page of a growing cache costs more than the bytes that go into it, so the
//! same memory is better used again and again.

use super::Disk;
use quorate::storage::{DiskOp, FileName};

/// Synced bytes are let go of by at least so many: each time costs a system call.
const LET_GO: u64 = 1 << 20;

/// The newest part of a file that is written from its start to its end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Trail {
    file: Option<FileName>,
    from: u64,
    to: u64,
    page: u64,
}

impl Default for Trail {
    fn default() -> Self {
        Self { file: None, from: 0, to: 0, page: rustix::param::page_size() as u64 }
    }
}

impl Trail {
    /// The file that was written to last.
    pub(crate) fn file(&self) -> Option<FileName> {
        self.file
    }

    /// The size of a page, in bytes.
    pub(crate) fn page(&self) -> u64 {
        self.page
    }

    /// Takes note of a write.
    pub(crate) fn follow(&mut self, op: &DiskOp) {
        let (file, offset, len) = match op {
            DiskOp::WriteAt { file, offset, data } => {
                (*file, *offset, data.iter().map(|piece| piece.len() as u64).sum())
            }
            DiskOp::Zero { file, offset, len } => (*file, *offset, *len),
            _ => return,
        };
        if self.file != Some(file) {
            (self.file, self.from) = (Some(file), offset / self.page * self.page);
        }
        self.to = offset.saturating_add(len);
    }

    /// All that was written is synced. The last page stays: without it, the system would have to read it
    /// from the disk before the next write changes the rest of it.
    pub(crate) fn synced(&mut self, disk: &Disk) {
        let to = self.to / self.page * self.page;
        if let Some(file) = self.file
            && to >= self.from.saturating_add(LET_GO)
        {
            disk.let_go(file, self.from, to);
            self.from = to;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_followed_through_one_file_after_the_other() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        let (one, other) = (FileName::Segment(1), FileName::Segment(2));
        for file in [one, other] {
            disk.perform(&DiskOp::Create { file }).unwrap();
        }
        let mut trail = Trail::default();
        let mut write = |file, offset, len| {
            let op = DiskOp::Zero { file, offset, len };
            disk.perform(&op).unwrap();
            trail.follow(&op);
            disk.perform(&DiskOp::Sync { file }).unwrap();
            trail.synced(&disk);
            (trail.from, trail.to)
        };
        assert_eq!(write(one, 0, 5), (0, 5));
        assert_eq!(write(one, 5, LET_GO), (LET_GO, LET_GO + 5), "the last page stays");
        assert_eq!(write(one, LET_GO + 5, 1), (LET_GO, LET_GO + 6));
        assert_eq!(write(other, 1, 2), (0, 3));
        assert_eq!(disk.length(one), Ok(LET_GO + 6), "nothing is lost");
    }
}
