//! Writes log segments in whole pages on behalf of the log thread, either [directly](super::direct) or through
//! the [page cache](super::page_cache).
//!
//! The space after the newest record is unused, so each write is padded with zeros, for two reasons:
//!
//! * Padding to the end of the page avoids a read. A recycled segment is not cached, so the kernel would have
//!   to read the page from disk before changing part of it.
//! * Where space is only reserved (`fallocate`), the padding goes further. The first fsync of a reserved block
//!   must also record that the block is now written, which doubles its duration. Initializing many blocks at
//!   once pays that cost once for many short records.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use quorate_core::storage::{DiskError, DiskOp, DiskReply, DiskResult, FileName};

use super::direct::Direct;
use super::page_cache::CachedRange;
use crate::directory::{Files, ZERO_CHUNK, ZEROS};

/// A record of at least this many bytes is only padded to the end of its page. Zeroing further ahead would
/// write the blocks twice, which for long records costs more than it saves.
const LONG_RECORD: u64 = 32 << 10;

/// The log thread's access to the data directory. Adds zero padding and direct I/O to writes to log segments.
#[derive(Debug)]
pub struct LogDisk {
    disk: Files,
    /// Whether `O_DIRECT` may be used.
    direct_io: bool,
    /// The `O_DIRECT` writer for the current segment. `None` if direct I/O is unavailable, if a direct write
    /// has failed, or if a record has gone beyond the segment's last whole page.
    direct: RefCell<Option<Direct>>,
    cached: Cell<CachedRange>,
    /// The length of the current segment, in bytes.
    length: Cell<u64>,
    /// The offset in the current segment from which space is reserved but has never been written.
    written: Cell<u64>,
    /// The value of [`Files::times_emptied`] when the current segment was opened.
    times_emptied: Cell<u64>,
}

impl LogDisk {
    pub fn new(disk: Files, direct_io: bool) -> Self {
        Self {
            disk,
            direct_io,
            direct: RefCell::default(),
            cached: Cell::default(),
            length: Cell::new(0),
            written: Cell::new(0),
            times_emptied: Cell::new(0),
        }
    }

    /// Performs a disk operation. A write to a segment may stay buffered in memory until the next operation of
    /// another kind, or until [`flush`](Self::flush).
    pub fn perform(&self, op: &DiskOp) -> DiskResult {
        if let DiskOp::WriteAt { file: file @ FileName::Segment(_), offset, data } = op {
            return self.append(op, *file, *offset, data);
        }
        self.flush()?;
        let mut cached = self.cached.get();
        let done = self.disk.perform(op)?;
        match op {
            DiskOp::Sync { file: FileName::Segment(_) } if self.direct.borrow().is_none() => {
                cached.synced(&self.disk);
            }
            DiskOp::Sync { .. } | DiskOp::SyncDirectory | DiskOp::WriteAt { .. } => {}
            // After a rename, removal or similar operation, the segment's name may refer to a different file,
            // so forget the cached range.
            _ => cached = CachedRange::default(),
        }
        self.cached.set(cached);
        Ok(done)
    }

    /// Passes all buffered writes to the operating system, without an fsync.
    pub fn flush(&self) -> Result<(), DiskError> {
        self.with_direct(Direct::flush).unwrap_or(Ok(()))
    }

    /// Returns whether writes to the current segment bypass the page cache.
    pub fn is_direct(&self) -> bool {
        self.direct.borrow().as_ref().is_some_and(|direct| !direct.fell_back)
    }

    /// Runs `work` on the `O_DIRECT` writer, or returns `None` if there is no such writer. An error drops the
    /// writer, so the rest of the segment is written through the page cache.
    fn with_direct(
        &self,
        work: impl FnOnce(&mut Direct) -> Result<(), DiskError>,
    ) -> Option<Result<(), DiskError>> {
        let mut direct = self.direct.borrow_mut();
        Some(work(direct.as_mut()?).inspect_err(|_| *direct = None))
    }

    fn append(&self, write: &DiskOp, file: FileName, offset: u64, data: &[Bytes]) -> DiskResult {
        self.follow(write, file)?;
        let end = data.iter().fold(offset, |end, chunk| end + chunk.len() as u64);
        let zeros = self.zeros_behind(offset, end);
        let padded = end + zeros.len() as u64;
        if padded > self.length.get() || !padded.is_multiple_of(self.cached.get().page()) {
            self.flush()?;
            self.direct.take();
        }
        if let Some(written) = self.with_direct(|direct| direct.write(offset, data, zeros.len())) {
            return written.map(|()| DiskReply::Done);
        }
        let data = data.iter().cloned().chain([Bytes::from_static(zeros)]).collect();
        self.disk.perform(&DiskOp::WriteAt { file, offset, data })
    }

    /// Records a write to the segment `file`. If the previous write went to a different segment, flushes that
    /// segment and switches to `file` first.
    fn follow(&self, write: &DiskOp, file: FileName) -> Result<(), DiskError> {
        let (mut cached, times_emptied) = (self.cached.get(), self.disk.times_emptied());
        if self.times_emptied.replace(times_emptied) != times_emptied {
            // The node has repaired itself, and its new log uses the names of the old segments again.
            cached = CachedRange::default();
        }
        if cached.file() != Some(file) {
            self.flush()?;
            self.length.set(self.disk.length(file)?);
            self.written.set(self.disk.written(file)?);
            self.direct.replace(match self.direct.take() {
                Some(direct) => direct.reopen(file),
                None if self.direct_io => Direct::open(&self.disk, file),
                None => None,
            });
        }
        cached.follow(write);
        self.cached.set(cached);
        Ok(())
    }

    /// Returns the zero padding to write after a record that spans `start..end`. The padding never extends the
    /// file.
    fn zeros_behind(&self, start: u64, end: u64) -> &'static [u8] {
        let is_new = end > self.written.get();
        let unit =
            if is_new && end - start < LONG_RECORD { ZERO_CHUNK as u64 } else { self.cached.get().page() };
        let whole = end.next_multiple_of(unit).min(self.length.get()).max(end);
        if is_new {
            self.written.set(whole);
        }
        usize::try_from(whole - end).ok().and_then(|len| ZEROS.get(..len)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: FileName = FileName::Segment(1);

    fn written(file_len: u64, offset: u64) -> Bytes {
        let dir = tempfile::tempdir().unwrap();
        let disk = Files::open(dir.path()).unwrap();
        disk.perform(&DiskOp::Create { file: FILE }).unwrap();
        let old = [Bytes::from(vec![b'x'; file_len as usize])].into_iter().collect();
        disk.perform(&DiskOp::WriteAt { file: FILE, offset: 0, data: old }).unwrap();
        let log = LogDisk::new(disk.clone(), true);
        let data = [Bytes::from_static(b"record")].into_iter().collect();
        log.perform(&DiskOp::WriteAt { file: FILE, offset, data }).unwrap();
        log.perform(&DiskOp::Sync { file: FILE }).unwrap();
        let Ok(DiskReply::Bytes(all)) = disk.perform(&DiskOp::ReadAt { file: FILE, offset: 0, len: 1 << 20 })
        else {
            panic!("it is there")
        };
        all
    }

    #[test]
    fn log_record_is_padded_with_zeros_to_the_end_of_its_page() {
        let page = crate::sys::page_size();
        let all = written(3 * page as u64, 5);
        assert_eq!(&all[..11], b"xxxxxrecord");
        assert!(all[11..page].iter().all(|byte| *byte == 0));
        assert!(all[page..].iter().all(|byte| *byte == b'x'));
    }

    #[test]
    fn zero_padding_never_extends_the_segment_file() {
        assert_eq!(&written(7, 5)[..], b"xxxxxrecord");
        let page = crate::sys::page_size() as u64;
        assert_eq!(written(page - 1, 0).len() as u64, page - 1);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn log_writer_fills_preallocated_space_with_zeros_in_whole_chunks() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Files::open(dir.path()).unwrap();
        disk.perform(&DiskOp::Create { file: FILE }).unwrap();
        let half = ZERO_CHUNK as u64 / 2;
        disk.reserve(FILE, 0, 5 * half).unwrap();
        let log = LogDisk::new(disk.clone(), true);
        let ends: Vec<_> = [0, half, 2 * half, 4 * half]
            .into_iter()
            .map(|offset| {
                let data = [Bytes::from_static(b"record")].into_iter().collect();
                log.perform(&DiskOp::WriteAt { file: FILE, offset, data }).unwrap();
                log.perform(&DiskOp::Sync { file: FILE }).unwrap();
                log.written.get() / half
            })
            .collect();
        assert_eq!(ends, [2, 2, 4, 5]);
        assert_eq!(disk.length(FILE), Ok(5 * half));
    }

    #[test]
    fn log_writes_survive_segment_switches_renames_and_file_growth() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, page) = (Files::open(dir.path()).unwrap(), crate::sys::page_size());
        let (next, spare) = (FileName::Segment(2), FileName::Spare(1));
        for file in [FILE, next, spare] {
            std::fs::write(disk.path(file), vec![0; page]).unwrap();
        }
        let log = LogDisk::new(disk.clone(), true);
        let write = |file, offset, record: &[u8]| {
            let data = [Bytes::copy_from_slice(record)].into_iter().collect();
            log.perform(&DiskOp::WriteAt { file, offset, data }).unwrap();
        };
        write(FILE, 0, b"first");
        write(next, 0, b"replaced");
        log.perform(&DiskOp::Rename { from: spare, to: next }).unwrap();
        write(next, 0, b"new");
        write(next, 3, &vec![b'y'; page]);
        log.flush().unwrap();
        assert!(std::fs::read(disk.path(FILE)).unwrap().starts_with(b"first\0"));
        assert_eq!(std::fs::read(disk.path(next)).unwrap(), [b"new", &vec![b'y'; page][..]].concat());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn retry_after_failed_direct_write_uses_the_page_cache() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, page) = (Files::open(dir.path()).unwrap(), crate::sys::page_size());
        std::fs::write(disk.path(FILE), vec![0; page]).unwrap();
        let log = LogDisk::new(disk.clone(), true);
        let commit = |offset, record: &'static [u8]| {
            let data = [Bytes::from_static(record)].into_iter().collect();
            log.perform(&DiskOp::WriteAt { file: FILE, offset, data })?;
            log.perform(&DiskOp::Sync { file: FILE }).map(drop)
        };
        commit(0, b"first").unwrap();
        log.direct.replace(Some(Direct::without_space(&disk, FILE)));
        assert!(log.is_direct());
        assert_eq!(commit(5, b"second"), Err(DiskError::NoSpace(FILE)));
        assert_eq!(commit(5, b"second"), Ok(()));
        assert!(!log.is_direct());
        assert!(std::fs::read(disk.path(FILE)).unwrap().starts_with(b"firstsecond\0"));
    }
}
