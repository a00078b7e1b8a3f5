//! Evicts log and snapshot data from the page cache once it has been fsynced.
//!
//! These files are normally not read again before the next restart, and their pages would push out those of
//! other programs. Eviction also makes writes faster: allocating a new page costs more than filling it, so it
//! pays to reuse the same memory.

use super::Files;
use quorate_core::storage::{DiskOp, FileName};

/// The minimum number of bytes to evict from the page cache at once, because each eviction costs a system call.
const MIN_DROP: u64 = 1 << 20;

/// Tracks the byte range of a sequentially written file that is still in the page cache.
#[derive(Debug, Clone, Copy)]
pub struct CachedRange {
    file: Option<FileName>,
    from: u64,
    to: u64,
    page: u64,
}

impl Default for CachedRange {
    fn default() -> Self {
        Self { file: None, from: 0, to: 0, page: crate::sys::page_size() as u64 }
    }
}

impl CachedRange {
    /// Returns the file that was written most recently.
    pub fn file(&self) -> Option<FileName> {
        self.file
    }

    /// Returns the system's page size in bytes.
    pub fn page(&self) -> u64 {
        self.page
    }

    /// Extends the tracked range by a write operation, or starts a new range if the write goes to another file.
    /// Other operations are ignored.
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

    /// Evicts the tracked range from the page cache, once it is large enough. Call this after an fsync. The
    /// last, partly filled page stays cached, because otherwise the next write would have to read it from disk
    /// first.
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
    fn page_cache_eviction_tracks_the_written_range_of_the_current_file() {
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
