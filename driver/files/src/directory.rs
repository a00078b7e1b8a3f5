//! Performs [`DiskOp`]s on the files of one data directory. `directory/damaged.rs` has the folders for
//! damaged files, `directory/hold.rs` notices a deleted directory, and `directory/tests.rs` the tests.
//!
//! The log thread and the job threads share one [`Files`], with a common table of open file handles. When one
//! thread renames or removes a file, the table is updated for all, so no other thread keeps writing to the old
//! file.

mod damaged;
mod hold;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::storage::{DiskBatch, DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};

use self::hold::Hold;
use crate::descriptors::Shortage;
use crate::directory_lock::{DirectoryLock, LockError, UNFINISHED};
use crate::errors::{Failed, classify, sync};
use crate::history;
use crate::space::{self, Reclaimer};
use crate::sys::{self, Directory};

/// The default length of a log segment, in bytes.
#[doc(hidden)]
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// The maximum number of file handles that are kept open, and the same for a member of a group.
const MAX_OPEN: usize = 64;
const FEW_OPEN: usize = 8;

/// The maximum number of zero bytes that one write call writes.
pub(crate) const ZERO_CHUNK: usize = 256 << 10;

/// The number of zero bytes written between two fsyncs while zeroing a file. One large fsync at the end would
/// delay the fsyncs of the log.
const ZERO_SYNC: u64 = 4 << 20;

/// The source of writes of zeros. An array in a static would be stored in the executable, byte for byte.
pub(crate) static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; ZERO_CHUNK]);

/// The data directory of one node. The directory stays locked until all clones of this value are dropped.
///
/// All methods block, and are safe to call from several threads. [`Lanes`](crate::Lanes) runs them on
/// background threads.
#[derive(Debug, Clone)]
pub struct Files {
    shared: Arc<Shared>,
    reclaimer: Option<Reclaimer>,
    /// Present in the clones of the job threads, which can afford to wait.
    shortage: Option<Arc<Shortage>>,
    /// Present in the clones that the threads of a `Lanes` hold.
    _claim: Option<Arc<Claim>>,
}

/// The exclusive use of a directory by one node. The lock file cannot ensure that, because clones of a [`Files`]
/// share their lock.
#[derive(Debug)]
struct Claim(Arc<Shared>);

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.is_claimed.store(false, Ordering::Release);
    }
}

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    hold: Mutex<Arc<Hold>>,
    open: Mutex<BTreeMap<FileName, Arc<File>>>,
    max_open: AtomicUsize,
    /// Whether the directory may be modified. If false, only listing and reading are allowed.
    writable: bool,
    history: Arc<history::History>,
    /// The number of folders for damaged files that have been created.
    emptied: AtomicU64,
    /// Whether a [`Claim`] exists.
    is_claimed: AtomicBool,
}

impl Files {
    /// Opens a data directory and locks it for this process. Creates it if it does not exist. If a driver's
    /// `start_on_disk` keeps a log within that directory, this opens that log.
    ///
    /// # Errors
    ///
    /// The directory cannot be created or written, another node uses it, or a restore into it did not
    /// finish.
    pub fn open(path: &Path) -> Result<Self, LockError> {
        Self::open_to_fill(&crate::layout::log_folder(path))?.finished()
    }

    /// Like `open`, but also accepts a directory that an interrupted restore left incomplete. Used by the
    /// restore itself.
    #[doc(hidden)]
    pub fn open_to_fill(path: &Path) -> Result<Self, LockError> {
        let failed = |error| LockError::Directory { path: path.to_owned(), error };
        make_directory(path).map_err(failed)?;
        let lock = DirectoryLock::take(path)?;
        Self::locked(path, Some(lock), true).map_err(failed)
    }

    /// Opens an existing data directory read-only. Nothing is written, not even the lock file. If the directory
    /// [is locked](Self::is_locked), no node can use it until all clones are dropped.
    ///
    /// # Errors
    ///
    /// The directory cannot be read, a node uses it, or a restore into it did not finish.
    pub fn open_to_read(path: &Path) -> Result<Self, LockError> {
        let failed = |error| LockError::Directory { path: path.to_owned(), error };
        // Check that the path is a readable directory. `read_dir` fails for a regular file.
        fs::read_dir(path).map_err(failed)?;
        let lock = DirectoryLock::share(path)?;
        Self::locked(path, lock, false).map_err(failed)?.finished()
    }

    fn finished(self) -> Result<Self, LockError> {
        let path = self.shared.path.clone();
        match fs::exists(path.join(UNFINISHED)) {
            Ok(false) => Ok(self),
            Ok(true) => Err(LockError::Unfinished { path }),
            Err(error) => Err(LockError::Directory { path, error }),
        }
    }

    fn locked(path: &Path, lock: Option<DirectoryLock>, writable: bool) -> io::Result<Self> {
        // The program may change its working directory later.
        let (path, directory) = (std::path::absolute(path)?, Directory::open(path)?);
        let open = Mutex::new(BTreeMap::new());
        let history = Arc::new(history::History::new(path.clone()));
        Ok(Self {
            shared: Arc::new(Shared {
                path,
                hold: Mutex::new(Arc::new(Hold { directory, lock })),
                open,
                max_open: AtomicUsize::new(MAX_OPEN),
                writable,
                history,
                emptied: AtomicU64::new(0),
                is_claimed: AtomicBool::new(false),
            }),
            reclaimer: None,
            shortage: None,
            _claim: None,
        })
    }

    #[doc(hidden)]
    pub fn history(&self) -> Arc<history::History> {
        Arc::clone(&self.shared.history)
    }

    /// Returns a handle to the same directory that passes removed files to `reclaimer`, which frees their space
    /// in the background.
    pub(crate) fn reclaimed_by(&self, reclaimer: Reclaimer) -> Self {
        Self { reclaimer: Some(reclaimer), ..self.clone() }
    }

    /// Returns a handle to the same directory whose operations wait for free descriptors.
    pub(crate) fn waiting_in(self, shortage: Arc<Shortage>) -> Self {
        Self { shortage: Some(shortage), ..self }
    }

    fn patiently<T>(&self, attempt: impl Fn() -> Result<T, DiskError>) -> Result<T, DiskError> {
        self.shortage.as_ref().map_or_else(&attempt, |it| it.outwait(&attempt))
    }

    fn opened(&self, name: FileName) -> Result<Arc<File>, DiskError> {
        self.patiently(|| self.file(name).map_err(|e| classify(Some(name), &e)))
    }

    /// Returns a handle to the same directory for the threads of one node. Further calls fail until that handle and
    /// all its clones are dropped.
    pub(crate) fn claim(&self) -> io::Result<Self> {
        if self.shared.is_claimed.swap(true, Ordering::Acquire) {
            let text = format!(
                "the data directory {} is in use by another node of this process, so this node was not started; \
                 shut the other node down and wait until it has ended, or give this node a directory of its own",
                self.shared.path.display()
            );
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, text));
        }
        if let Some(lock) = &self.hold().lock {
            lock.claim();
        }
        Ok(Self { _claim: Some(Arc::new(Claim(Arc::clone(&self.shared)))), ..self.clone() })
    }

    /// Returns whether the directory is locked against use by nodes. This is false only if it was opened
    /// read-only and has no lock file.
    pub fn is_locked(&self) -> bool {
        self.hold().lock.is_some()
    }

    /// Blocks until all other clones of this value are dropped. Dropping this last clone then releases the
    /// lock, so the directory can be opened again.
    #[doc(hidden)]
    pub fn wait_until_unshared(&self) {
        while Arc::strong_count(&self.shared) > 1 {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }

    /// Performs the operations of an `Action::Log` in order, and returns the result for `Event::DiskDone`.
    ///
    /// # Errors
    ///
    /// Returns the error of the first operation that fails. Do not perform any later batch after an error,
    /// because the node halts.
    pub fn write_batch(&self, batch: &DiskBatch) -> Result<(), DiskError> {
        batch.ops.iter().try_for_each(|op| self.perform(op).map(drop))
    }

    /// Runs the job of an `Action::Job` to completion, and returns it for `Event::JobDone`. The job stores its
    /// own result, including any error.
    pub fn finish<J: DiskJob>(&self, mut job: J) -> J {
        self.run(&mut job);
        job
    }

    /// Performs the operations of `job` on the calling thread, until it has none left.
    pub fn run(&self, job: &mut impl DiskJob) {
        let mut last = None;
        while let Some(op) = job.next(last) {
            last = Some(self.perform(&op));
        }
    }

    /// Performs one disk operation, blocking until it is complete.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error. A full disk is reported as [`DiskError::NoSpace`], or as
    /// [`DiskError::NotSynced`] if it was an fsync that failed.
    pub fn perform(&self, op: &DiskOp) -> DiskResult {
        self.patiently(|| self.attempt(op))
    }

    fn attempt(&self, op: &DiskOp) -> DiskResult {
        let done = |()| DiskReply::Done;
        if !self.shared.writable && !matches!(op, DiskOp::List | DiskOp::ReadAt { .. }) {
            return Err(DiskError::Io(None, sys::READ_ONLY));
        }
        let in_folder =
            |file: &FileName, result: io::Result<()>| result.map(done).map_err(|e| classify(Some(*file), &e));
        match op {
            DiskOp::Create { file: folder @ FileName::Damaged { .. } } => {
                in_folder(folder, self.create_folder(*folder))
            }
            DiskOp::Sync { file: folder @ FileName::Damaged { .. } } => {
                in_folder(folder, self.sync_folder(*folder))
            }
            DiskOp::Remove { file: folder @ FileName::Damaged { .. } } => {
                in_folder(folder, self.remove_folder(*folder))
            }
            DiskOp::SetAside { file, folder } => in_folder(file, self.set_aside(*file, *folder)),
            DiskOp::List => self.list().map(DiskReply::Files).map_err(|e| hold::of_listing(&e)),
            DiskOp::ReadAt { file, offset, len } => self
                .read_at(*file, *offset, *len)
                .map(DiskReply::Bytes)
                .map_err(|e| classify(Some(*file), &e)),
            DiskOp::Create { file } => self.create(*file).map(done).map_err(|e| classify(Some(*file), &e)),
            DiskOp::Recycle { from, to } => {
                self.recycle(*from, *to).map(done).map_err(|e| classify(Some(*from), &e))
            }
            DiskOp::WriteAt { file, offset, data } => {
                self.write_at(*file, *offset, data).map(done).map_err(|e| classify(Some(*file), &e))
            }
            DiskOp::Zero { file, offset, len } => {
                self.zero(*file, *offset, *len).map(done).map_err(|e| e.of(*file))
            }
            DiskOp::Truncate { file, len } => self
                .file(*file)
                .map_err(Failed::Otherwise)
                .and_then(|open| space::shorten(&open, *len))
                .map(done)
                .map_err(|e| e.of(*file)),
            DiskOp::Sync { file } => {
                let open = self.file(*file).map_err(Failed::Otherwise);
                open.and_then(|open| sync(&open)).map(done).map_err(|e| e.of(*file))
            }
            DiskOp::Rename { from, to } => {
                self.rename(*from, *to).map(done).map_err(|e| classify(Some(*from), &e))
            }
            DiskOp::Remove { file } => self.remove(*file).map(done).map_err(|e| classify(Some(*file), &e)),
            DiskOp::SyncDirectory => self.hold().directory.sync().map(done).map_err(|e| classify(None, &e)),
            // A newer `quorate-core` may add operations. Fail them, so that they are never reported as done.
            _ => Err(DiskError::Io(None, sys::UNSUPPORTED)),
        }
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<FileName, Arc<File>>> {
        // No critical section leaves the table inconsistent, so poisoning is ignored.
        self.shared.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[doc(hidden)]
    pub fn path(&self, file: FileName) -> PathBuf {
        self.shared.path.join(file.to_string())
    }

    /// Returns the path of the data directory.
    pub fn directory(&self) -> &Path {
        &self.shared.path
    }

    /// Returns the cached handle of the file `name`, and opens the file first if necessary.
    fn file(&self, name: FileName) -> io::Result<Arc<File>> {
        let mut open = self.table();
        if let Some(file) = open.get(&name) {
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(OpenOptions::new().read(true).write(self.shared.writable).open(self.path(name))?);
        self.keep(&mut open, name, &file);
        Ok(file)
    }

    fn list(&self) -> io::Result<Vec<(FileName, u64)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.shared.path)? {
            let entry = entry?;
            let Some(name) = entry.file_name().to_str().and_then(FileName::parse) else { continue };
            match sys::entry_metadata(&entry) {
                Ok(data) if data.is_file() => files.push((name, data.len())),
                Ok(_) => {}
                // Another thread removed the file after its directory entry was read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        files.extend(self.list_folders()?.into_iter().map(|folder| (folder, 0)));
        files.sort_unstable();
        Ok(files)
    }

    fn read_at(&self, name: FileName, offset: u64, len: u64) -> io::Result<Bytes> {
        let file = self.file(name)?;
        // Limit the buffer to what the file holds, so that a huge `len` cannot cause a huge allocation.
        let there = file.metadata()?.len().saturating_sub(offset).min(len);
        let there = usize::try_from(there).map_err(|_| io::Error::from(io::ErrorKind::OutOfMemory))?;
        let mut bytes = vec![0; there];
        let mut filled = 0;
        while filled < there {
            match sys::read_at(&file, &mut bytes[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(n) => filled += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        bytes.truncate(filled);
        Ok(bytes.into())
    }

    fn create(&self, name: FileName) -> io::Result<()> {
        let mut options = sys::private_file();
        options.read(true).write(true).create(true).truncate(true);
        let file = Arc::new(options.open(self.path(name))?);
        self.keep(&mut self.table(), name, &file);
        Ok(())
    }

    fn recycle(&self, from: FileName, to: FileName) -> io::Result<()> {
        match sys::link_count(&self.path(from)) {
            // The file has another hard link, for example in a backup, so its contents must not be overwritten.
            // Unlink it and create a new file instead.
            Ok(2..) => self.remove(from)?,
            Ok(_) => return self.rename(from, to),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        self.create(to)
    }

    fn write_at(&self, name: FileName, offset: u64, data: &[Bytes]) -> io::Result<()> {
        let file = self.file(name)?;
        match data {
            [one] => sys::write_all_at(&file, one, offset),
            chunks => sys::write_chunks(&file, offset, chunks),
        }
    }

    fn zero(&self, name: FileName, offset: u64, len: u64) -> Result<(), Failed> {
        let file = self.file(name)?;
        let end = offset.checked_add(len).ok_or(io::Error::from(io::ErrorKind::InvalidInput))?;
        let (mut at, mut unsynced) = (offset, 0);
        while at < end {
            let chunk = (end - at).min(ZERO_CHUNK as u64);
            sys::write_all_at(&file, &ZEROS[..chunk as usize], at)?;
            at += chunk;
            unsynced += chunk;
            if unsynced >= ZERO_SYNC {
                sync(&file)?;
                unsynced = 0;
            }
        }
        Ok(())
    }

    /// Performs a [`DiskOp::Truncate`] as background work: shrinks the file in small steps, and calls `rest`
    /// between them so that the caller can sleep.
    pub(crate) fn truncate_at_leisure(&self, name: FileName, len: u64, rest: &mut dyn FnMut()) -> DiskResult {
        let file = self.opened(name)?;
        space::shorten_at_leisure(&file, len, rest).map(|()| DiskReply::Done).map_err(|e| e.of(name))
    }

    /// Returns the free space of the file system in bytes, or `None` if it cannot be determined.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        self.hold().directory.free_bytes()
    }

    /// Returns the length of the file `name` in bytes.
    pub(crate) fn length(&self, name: FileName) -> Result<u64, DiskError> {
        let length = self.opened(name)?.metadata().map(|it| it.len());
        length.map_err(|e| classify(Some(name), &e))
    }

    /// Returns the offset of the first byte that is [reserved](Self::reserve) but not yet written, or the
    /// file's length if there is no such byte.
    pub(crate) fn written(&self, name: FileName) -> Result<u64, DiskError> {
        if let Ok(open) = self.file(name)
            && let Some(hole) = sys::first_hole(&open)
        {
            return Ok(hole);
        }
        self.length(name)
    }

    /// Asks the kernel to evict the byte range `from..to` of a file from the page cache. The range must already
    /// be fsynced.
    pub(crate) fn drop_from_cache(&self, name: FileName, from: u64, to: u64) {
        if let (Ok(file), Some(len)) = (self.file(name), NonZeroU64::new(to - from)) {
            sys::drop_from_cache(&file, from, len);
        }
    }

    /// Performs a [`DiskOp::ReadAt`] on the storage medium, for a job that reads a file from its start. The
    /// page cache may hold an intact copy of damaged data, so the file is evicted first. What has been read is
    /// evicted too, because nothing needs it again.
    pub(crate) fn read_past_cache(&self, file: FileName, offset: u64, len: u64) -> DiskResult {
        if offset == 0 {
            self.check_handle(file).map_err(|e| classify(Some(file), &e))?;
            self.drop_from_cache(file, 0, self.length(file)?);
        }
        let read = self.perform(&DiskOp::ReadAt { file, offset, len });
        self.drop_from_cache(file, offset - offset % (64 << 10), offset.saturating_add(len));
        read
    }

    /// Fails if the open handle of `name` is not the file of that name any more, because another program has
    /// replaced the file. The next start would read that other file, which lacks the later writes.
    fn check_handle(&self, name: FileName) -> io::Result<()> {
        let mut open = self.table();
        let Some(handle) = open.get(&name) else { return Ok(()) };
        if sys::is_same_file(handle, &self.path(name))? {
            return Ok(());
        }
        open.remove(&name);
        Err(io::ErrorKind::NotFound.into())
    }

    /// Extends a file that ends at `offset` by `len` zero bytes. Uses `fallocate` where possible, which avoids
    /// writing the zeros, but makes the first fsync of each reserved block slower.
    pub(crate) fn reserve(&self, name: FileName, offset: u64, len: u64) -> DiskResult {
        if self.length(name)? <= offset {
            let open = self.opened(name)?;
            if sys::reserve(&open, offset, len).map_err(|e| classify(Some(name), &e))? {
                return Ok(DiskReply::Done);
            }
        }
        self.perform(&DiskOp::Zero { file: name, offset, len })
    }

    fn rename(&self, from: FileName, to: FileName) -> io::Result<()> {
        if to == FileName::SpareSnapshot {
            self.shared.history.keep(from);
        }
        // Keep the replaced file open, so that its space is freed after the rename and outside the lock, as in
        // `remove`.
        let replaced = self.hold_through_unlink(to);
        {
            let mut open = self.table();
            if !sys::CAN_UNLINK_OPEN_FILES {
                open.remove(&to);
            }
            fs::rename(self.path(from), self.path(to))?;
            let moved = open.remove(&from);
            open.remove(&to);
            if let Some(file) = moved {
                self.keep(&mut open, to, &file);
            }
        }
        self.free_space(replaced);
        Ok(())
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        self.shared.history.keep(name);
        // Keep the file open, so that the unlink returns quickly. Its space is then freed outside the lock.
        let handle = self.hold_through_unlink(name);
        let removed = {
            let mut open = self.table();
            open.remove(&name);
            fs::remove_file(self.path(name))
        };
        self.free_space(handle);
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Returns a handle to a file that is about to be removed or replaced, if the system lets the file stay open.
    fn hold_through_unlink(&self, name: FileName) -> Option<Arc<File>> {
        if sys::CAN_UNLINK_OPEN_FILES { self.file(name).ok() } else { None }
    }

    /// Frees the space of a file that has been unlinked. This can be slow, so do not call it while the table of
    /// open files is locked.
    fn free_space(&self, file: Option<Arc<File>>) {
        // If another thread still holds the handle, the space is freed when that thread closes it.
        if let Some(file) = file.and_then(Arc::into_inner) {
            space::free(file, self.reclaimer.as_ref());
        }
    }

    /// Adds a file handle to the table of open files. A full table is cleared first, which is acceptable because
    /// that is rare and reopening a file is cheap.
    fn keep(&self, open: &mut BTreeMap<FileName, Arc<File>>, name: FileName, file: &Arc<File>) {
        if open.len() >= self.shared.max_open.load(Ordering::Relaxed) {
            open.clear();
        }
        open.insert(name, Arc::clone(file));
    }

    pub(crate) fn keep_few_open(&self) {
        self.shared.max_open.store(FEW_OPEN, Ordering::Relaxed);
    }
}

/// Creates a directory and any missing ancestors. Fsyncs the parent of each new directory, so that the new
/// entry survives a crash.
pub fn make_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    if !parent.is_dir() {
        make_directory(parent)?;
    }
    match sys::private_directory().create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        Err(error) => Err(error),
        Ok(()) => Directory::open(parent)?.sync(),
    }
}
