//! Drops synced data from the page cache.
//!
//! Nothing reads the log or a snapshot before the next start, and their pages would evict those of other
//! programs. Also, allocating a new page costs more than filling it, so reusing the same memory is faster.

use super::Files;
use quorate_core::storage::{DiskOp, FileName};

/// The least number of bytes that are dropped at a time, because each drop is a system call.
const MIN_DROP: u64 = 1 << 20;

/// The range of a sequentially written file that is still in the cache.
#[derive(Debug, Clone, Copy)]
pub struct CachedRange {
    file: Option<FileName>,
    from: u64,
    to: u64,
    page: u64,
}

impl Default for CachedRange {
    fn default() -> Self {
        Self { file: None, from: 0, to: 0, page: rustix::param::page_size() as u64 }
    }
}

impl CachedRange {
    /// The file that was written to last.
    pub fn file(&self) -> Option<FileName> {
        self.file
    }

    /// The size of a page, in bytes.
    pub fn page(&self) -> u64 {
        self.page
    }

    /// Records a write.
    pub fn follow(&mut self, op: &DiskOp) {
        let (file, offset, len) = match op {
            DiskOp::WriteAt { file, offset, data } => {
                (*file, *offset, data.iter().map(|chunk| chunk.len() as u64).sum())
            }
            DiskOp::Zero { file, offset, len } => (*file, *offset, *len),
            _ => return,
        };
        if self.file != Some(file) {
            (self.file, self.from) = (Some(file), offset / self.page * self.page);
        }
        self.to = offset.saturating_add(len);
    }

    /// Drops the range after a sync. The last page stays, or the next write would have to read it from the
    /// disk first.
    pub fn synced(&mut self, disk: &Files) {
        let to = self.to / self.page * self.page;
        if let Some(file) = self.file
            && to >= self.from.saturating_add(MIN_DROP)
        {
            disk.drop_from_cache(file, self.from, to);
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
        let disk = Files::open(dir.path()).unwrap();
        let (one, other) = (FileName::Segment(1), FileName::Segment(2));
        for file in [one, other] {
            disk.perform(&DiskOp::Create { file }).unwrap();
        }
        let mut cached = CachedRange::default();
        let mut write = |file, offset, len| {
            let op = DiskOp::Zero { file, offset, len };
            disk.perform(&op).unwrap();
            cached.follow(&op);
            disk.perform(&DiskOp::Sync { file }).unwrap();
            cached.synced(&disk);
            (cached.from, cached.to)
        };
        assert_eq!(write(one, 0, 5), (0, 5));
        assert_eq!(write(one, 5, MIN_DROP), (MIN_DROP, MIN_DROP + 5), "the last page stays");
        assert_eq!(write(one, MIN_DROP + 5, 1), (MIN_DROP, MIN_DROP + 6));
        assert_eq!(write(other, 1, 2), (0, 3));
        assert_eq!(disk.length(one), Ok(MIN_DROP + 6), "nothing is lost");
    }
}
