//! The operations on files that differ between systems, and the wait for a file descriptor.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use quorate_files::internal::system;

const PAUSE: Duration = Duration::from_millis(20);

/// The number of repetitions without a visible shortage, which may have ended just after the attempt.
const REPETITIONS: usize = 10;

/// Says whether a running node uses the database. Such a node outlives a shortage of descriptors in its process.
#[derive(Clone, Default)]
pub(crate) struct Patience(Arc<AtomicBool>);

impl Patience {
    pub(crate) fn set(&self, waits: bool) {
        self.0.store(waits, Relaxed);
    }

    /// Repeats `attempt`, which opens files, for as long as it fails and the process lacks descriptors.
    pub(crate) fn outwait<T, E>(&self, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let mut repetitions = 0;
        loop {
            let result = attempt();
            if result.is_ok() || !self.0.load(Relaxed) || repetitions == REPETITIONS {
                return result;
            }
            repetitions += usize::from(!lacks_descriptors());
            thread::sleep(PAUSE);
        }
    }
}

/// SQLite's errors do not name their cause, so this tries to open as many files as a database needs.
fn lacks_descriptors() -> bool {
    let opened = (0..8).map(|_| File::open("/dev/null")).collect::<io::Result<Vec<_>>>();
    opened.is_err_and(|it| it.raw_os_error().is_some_and(|code| system::NO_DESCRIPTORS.contains(&code)))
}

/// Opens a file for reading and writing, and creates it if it is missing.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(path)
}

/// Closes `directory` and its files to other users. SQLite gives each later file of a database the mode of that database.
///
/// Only an owner can change a mode, and a mounted volume often belongs to root. The modes of the files then do the job.
pub(crate) fn make_private(directory: &Path) -> io::Result<()> {
    #[cfg(unix)]
    for path in
        [Ok(directory.into())].into_iter().chain(directory.read_dir()?.map(|it| it.map(|it| it.path())))
    {
        use std::os::unix::fs::PermissionsExt;
        let path: std::path::PathBuf = path?;
        if path.is_symlink() && path != directory {
            continue;
        }
        let mode = PermissionsExt::from_mode(path.metadata()?.permissions().mode() & 0o700);
        match std::fs::set_permissions(path, mode) {
            Err(error) if error.kind() != ErrorKind::PermissionDenied => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    #[cfg(not(unix))]
    let _ = directory;
    Ok(())
}

/// Fills `buffer` from `offset` on, with zeros beyond the end of the file.
pub(crate) fn read_at(file: &File, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
    while !buffer.is_empty() {
        match system::read_at(file, buffer, offset) {
            Ok(0) => break,
            Ok(len) => {
                offset += len as u64;
                buffer = &mut buffer[len..];
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.fill(0);
    Ok(())
}

pub(crate) fn write_at(file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    system::write_all_at(file, bytes, offset)
}

pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    system::Directory::open(directory)?.sync()
}

/// Returns whether `file` was deleted, and has no hard link.
pub(crate) fn has_no_name(file: &File) -> bool {
    #[cfg(unix)]
    return file.metadata().is_ok_and(|it| std::os::unix::fs::MetadataExt::nlink(&it) == 0);
    #[cfg(not(unix))]
    (file, false).1
}

/// Returns whether `file` was deleted, moved or replaced, so that `path` does not name it.
pub(crate) fn is_gone(file: &File, path: &Path) -> bool {
    system::is_same_file(file, path)
        .map_or_else(|error| error.kind() == ErrorKind::NotFound, |is_same| !is_same)
}
