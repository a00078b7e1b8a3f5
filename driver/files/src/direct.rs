//! Appends to a log segment with `O_DIRECT`, bypassing the page cache.
//!
//! With the page cache, the kernel allocates pages for each record, looks them up again for the fsync, and
//! later frees them. This module instead collects the records of one fsync in its own buffer, which the disk
//! reads directly. The fsync is still needed, to flush the disk's own cache.
//!
//! `O_DIRECT` can only write whole pages. The last, partly filled page therefore stays in the buffer, and is
//! written again with the next record, as the page cache would do.

use std::fs::File;
use std::io;

use bytes::Bytes;
use memmap2::MmapMut;
use quorate_core::storage::{DiskError, DiskOp, DiskReply, FileName};

use super::errors::classify;
use crate::directory::{Files, ZERO_CHUNK};
use crate::sys;

/// The size of the write buffer in bytes. It equals one huge page, so that a write comes from contiguous
/// physical memory.
const BUFFER: usize = 2 << 20;

/// The number of buffer bytes available for records. The remainder is reserved for the zero padding after them.
const RECORDS: usize = BUFFER - ZERO_CHUNK;

/// A buffered `O_DIRECT` writer for the tail of a log segment. Drop it after any error, because the buffered
/// data may not have reached the file.
#[derive(Debug)]
pub struct Direct {
    disk: Files,
    name: FileName,
    file: File,
    page: usize,
    buffer: MmapMut,
    /// The file offset that corresponds to the start of the buffer. Always a multiple of `page`.
    start: u64,
    /// The number of bytes of record data in the buffer.
    len: usize,
    /// The file offset up to which the next flush must write, or 0 if there is nothing to flush.
    due: u64,
    /// Whether the kernel rejected the last direct write, so that it was repeated through the page cache.
    pub(super) fell_back: bool,
}

impl Direct {
    /// Opens the segment `name` for direct I/O. Returns `None` if direct I/O is unavailable, in which case the
    /// caller should write through the page cache.
    pub fn open(disk: &Files, name: FileName) -> Option<Self> {
        Self::of(disk, name, sys::open_direct(&disk.path(name))?)
    }

    fn of(disk: &Files, name: FileName, file: File) -> Option<Self> {
        let (buffer, page) = (sys::aligned_buffer(BUFFER).ok()?, sys::page_size());
        Some(Self {
            disk: disk.clone(),
            name,
            file,
            page,
            buffer,
            start: 0,
            len: 0,
            due: 0,
            fell_back: false,
        })
    }

    /// Returns a writer to `/dev/full`, on which every write fails as on a full disk.
    #[cfg(all(test, target_os = "linux"))]
    pub fn without_space(disk: &Files, name: FileName) -> Self {
        Self::of(disk, name, File::options().write(true).open("/dev/full").unwrap()).unwrap()
    }

    /// Switches the writer to the segment `name`. Call [flush](Self::flush) first. The buffer is reused,
    /// because allocating a new buffer would delay the next write.
    pub fn reopen(self, name: FileName) -> Option<Self> {
        Some(Self { file: sys::open_direct(&self.disk.path(name))?, name, start: 0, len: 0, ..self })
    }

    /// Buffers the record `data` at `offset`, followed by `zeros` bytes of padding. The padding must be at most
    /// [`ZERO_CHUNK`] bytes, and must end on a page boundary. The next [flush](Self::flush) writes both to the
    /// file.
    pub fn write(&mut self, offset: u64, data: &[Bytes], zeros: usize) -> Result<(), DiskError> {
        self.seek(offset)?;
        for mut rest in data.iter().map(|chunk| &chunk[..]) {
            while !rest.is_empty() {
                if self.len == RECORDS {
                    self.flush()?;
                }
                let (now, later) = rest.split_at(rest.len().min(RECORDS - self.len));
                self.buffer[self.len..][..now.len()].copy_from_slice(now);
                (self.len, rest) = (self.len + now.len(), later);
                self.due = self.due.max(self.end());
            }
        }
        self.due = self.due.max(self.end() + zeros as u64);
        Ok(())
    }

    fn end(&self) -> u64 {
        self.start + self.len as u64
    }

    /// Moves the write position to the file offset `offset`.
    ///
    /// Usually this only skips a few bytes of alignment within the current page, which are filled with zeros.
    /// For any other offset, the buffer is flushed, and the start of the target page is read from the file so
    /// that rewriting the page preserves it.
    fn seek(&mut self, offset: u64) -> Result<(), DiskError> {
        if (self.end()..=self.end().next_multiple_of(self.page as u64)).contains(&offset) {
            let len = (offset - self.start) as usize;
            self.buffer[self.len..len].fill(0);
            self.len = len;
            return Ok(());
        }
        self.flush()?;
        let len = offset % self.page as u64;
        (self.start, self.len) = (offset - len, len as usize);
        match self.disk.perform(&DiskOp::ReadAt { file: self.name, offset: self.start, len })? {
            DiskReply::Bytes(earlier) if earlier.len() == self.len => {
                self.buffer[..self.len].copy_from_slice(&earlier);
                Ok(())
            }
            _ => Err(DiskError::Io(Some(self.name), sys::DEVICE_FAILED)),
        }
    }

    /// Writes the buffered bytes to the file. They only become durable with a later fsync.
    pub fn flush(&mut self) -> Result<(), DiskError> {
        if self.due == 0 {
            return Ok(());
        }
        let pages = &mut self.buffer[..(self.due - self.start) as usize];
        pages[self.len..].fill(0);
        self.fell_back = false;
        match sys::write_all_at(&self.file, pages, self.start) {
            // `O_DIRECT` rejected the alignment: the device's blocks are larger than a page, or a short write
            // ended in the middle of a block. Fall back to the page cache.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                self.fell_back = true;
                let data = [Bytes::copy_from_slice(pages)].into_iter().collect();
                self.disk.perform(&DiskOp::WriteAt { file: self.name, offset: self.start, data })?;
            }
            written => written.map_err(|error| classify(Some(self.name), &error))?,
        }
        let whole = self.len / self.page * self.page;
        self.buffer.copy_within(whole..self.len, 0);
        (self.start, self.len, self.due) = (self.start + whole as u64, self.len - whole, 0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::rng::Rng;

    const FILE: FileName = FileName::Segment(1);

    #[test]
    fn direct_writes_produce_the_same_file_as_plain_writes() {
        for seed in 0..6 {
            let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::stream(seed, 0));
            let disk = Files::open(dir.path()).unwrap();
            let (path, mut expected) = (disk.path(FILE), vec![b'x'; 4 * BUFFER]);
            std::fs::write(&path, &expected).unwrap();
            let file =
                sys::open_direct(&path).unwrap_or_else(|| File::options().write(true).open(&path).unwrap());
            let mut direct = Direct::of(&disk, FILE, file).unwrap();
            let mut offset = 128 * rng.below(100) as usize;
            while offset < 2 * BUFFER {
                let len = match rng.below(40) {
                    0 => BUFFER,
                    1 => (RECORDS - direct.len.next_multiple_of(128)).max(1),
                    _ => 1 + rng.below(9_000) as usize,
                };
                let record: Bytes = (offset..offset + len).map(|at| (at % 251) as u8).collect();
                let end = offset + len;
                let padded = end.next_multiple_of(if rng.below(8) == 0 { ZERO_CHUNK } else { direct.page });
                let chunks = [record.slice(..len / 3), record.slice(len / 3..)];
                direct.write(offset as u64, &chunks, padded - end).unwrap();
                expected[offset..end].copy_from_slice(&record);
                expected[end..padded].fill(0);
                if rng.below(3) == 0 {
                    direct.flush().unwrap();
                }
                // In a tenth of the cases, reuse the same offset, as happens when a record is retried after a
                // full disk.
                if rng.below(10) > 0 {
                    offset = end.next_multiple_of(128);
                }
            }
            direct.flush().unwrap();
            assert!(std::fs::read(&path).unwrap() == expected, "seed {seed}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn direct_write_to_a_full_disk_returns_no_space_error() {
        let dir = tempfile::tempdir().unwrap();
        let mut direct = Direct::without_space(&Files::open(dir.path()).unwrap(), FILE);
        direct.write(0, &[Bytes::from_static(b"record")], direct.page - 6).unwrap();
        assert_eq!(direct.flush(), Err(DiskError::NoSpace(FILE)));
    }
}
