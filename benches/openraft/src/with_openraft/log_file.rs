//! An append-only file with group commit. A dedicated thread writes it, and all appends that arrive during one
//! fdatasync share the next.
//!
//! An fdatasync is slower if the file system also has to record a new file length, or that a preallocated block
//! is now in use. To avoid both, the file is preallocated, and short writes are padded with zeros that
//! initialize the following blocks. Quorate's log uses the same two techniques.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};

use rustix::fs::{FallocateFlags, fallocate};

/// The file grows in steps of this many bytes.
const GROWTH: u64 = 64 << 20;
/// The number of zero bytes appended to a short write that reaches uninitialized blocks.
const ZEROS_AHEAD: usize = 256 << 10;
/// A write of at least this many bytes is not padded with zeros, because writing the blocks twice would cost
/// more than it saves.
const LONG_WRITE: usize = 32 << 10;

struct Append {
    bytes: Vec<u8>,
    on_synced: Box<dyn FnOnce(io::Result<()>) + Send>,
}

/// A handle to the thread that writes the log file. Dropping the handle blocks until the file is closed.
pub struct LogFile {
    // Fields are dropped in declaration order. The sender must come first, because the thread only exits once
    // the channel is closed.
    appends: Sender<Append>,
    _thread: JoinOnDrop,
}

impl LogFile {
    /// Creates the file, and starts its thread.
    pub fn create(path: &Path) -> io::Result<Self> {
        let writer = Writer { file: File::create_new(path)?, end: 0, initialized: 0, allocated: 0 };
        let (appends, queue) = mpsc::channel();
        let thread = thread::Builder::new().name("openraft-log".into()).spawn(move || writer.run(&queue))?;
        Ok(Self { appends, _thread: JoinOnDrop(Some(thread)) })
    }

    /// Queues `bytes` for writing. The writer thread calls `on_synced` once an fdatasync has made them durable.
    pub fn append(
        &self,
        bytes: Vec<u8>,
        on_synced: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        let append = Append { bytes, on_synced: Box::new(on_synced) };
        self.appends.send(append).map_err(|_| io::Error::other("the log's thread has ended"))
    }
}

struct JoinOnDrop(Option<JoinHandle<()>>);

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        let _ = self.0.take().map(JoinHandle::join);
    }
}

struct Writer {
    file: File,
    /// The file offset at which the next record is written.
    end: u64,
    /// The offset up to which the file has been written, with either records or zero padding.
    initialized: u64,
    /// The preallocated length of the file, in bytes.
    allocated: u64,
}

impl Writer {
    fn run(mut self, queue: &Receiver<Append>) {
        let (mut bytes, mut waiting) = (Vec::new(), Vec::new());
        while let Ok(first) = queue.recv() {
            bytes.clear();
            for append in std::iter::once(first).chain(queue.try_iter()) {
                bytes.extend_from_slice(&append.bytes);
                waiting.push(append.on_synced);
            }
            let result = self.write_and_sync(&mut bytes);
            for on_synced in waiting.drain(..) {
                on_synced(result.as_ref().copied().map_err(|error| io::Error::other(error.to_string())));
            }
            if result.is_err() {
                return;
            }
        }
    }

    fn write_and_sync(&mut self, bytes: &mut Vec<u8>) -> io::Result<()> {
        let start = self.end;
        self.end += bytes.len() as u64;
        if self.end > self.initialized && bytes.len() < LONG_WRITE {
            bytes.resize(bytes.len() + ZEROS_AHEAD, 0);
        }
        self.initialized = self.initialized.max(start + bytes.len() as u64);
        while self.allocated < self.initialized {
            fallocate(&self.file, FallocateFlags::empty(), self.allocated, GROWTH)?;
            self.allocated += GROWTH;
        }
        self.file.write_all_at(bytes, start)?;
        self.file.sync_data()
    }
}
