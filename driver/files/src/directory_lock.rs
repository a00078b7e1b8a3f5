//! The lock file that gives one process exclusive use of a data directory. Two processes that wrote to the same
//! log would corrupt it. See disk fault 17 in `src/core/storage/mod.rs`.

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::sys::{self, HOW_TO_GET_ACCESS, Lock};

/// The name of the lock file. The file contains the holder's process id, which is used in error messages.
pub const NAME: &str = "lock";

/// The name of the marker file that exists while a restore or a recovery is still filling the directory.
pub const UNFINISHED: &str = "unfinished-restore";

/// A lock on a data directory, held until this value is dropped. The kernel also releases it when the process
/// ends for any reason.
#[derive(Debug)]
pub struct DirectoryLock {
    file: File,
    /// The process whose node uses the directory, or 0. Only that process releases the lock when it drops this value.
    /// A forked child must not, and neither must the parent of a program that has become a daemon.
    holder: AtomicU32,
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        if self.holder.load(Ordering::Relaxed) == std::process::id() {
            sys::unlock(&self.file);
        }
    }
}

/// The reason why this process cannot use a data directory.
#[derive(Debug)]
#[non_exhaustive]
pub enum LockError {
    /// The directory cannot be created or opened.
    Directory {
        /// The path of the data directory.
        path: PathBuf,
        /// The error from the operating system.
        error: io::Error,
    },
    /// Another process holds the directory's lock.
    Held {
        /// The path of the data directory.
        path: PathBuf,
        /// The id of the other process, if it is known.
        holder: Option<u32>,
    },
    /// The directory is incomplete, because a restore or a recovery into it did not finish.
    Unfinished {
        /// The path of the data directory.
        path: PathBuf,
    },
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory { path, error } if error.kind() == io::ErrorKind::AlreadyExists => {
                write!(f, "the data directory {} is a file; name a directory", path.display())
            }
            Self::Directory { path, error } if error.kind() == ErrorKind::PermissionDenied => write!(
                f,
                "cannot use the data directory {}: {error}; {HOW_TO_GET_ACCESS}, or \
                 name a directory that it can make or write to",
                path.display()
            ),
            Self::Directory { path, error } => write!(
                f,
                "cannot use the data directory {}: {error}; name a directory that this process can make or write to",
                path.display()
            ),
            Self::Held { path, holder: Some(pid) } => write!(
                f,
                "the data directory {} is in use by process {pid}; stop it first, or give this node a directory of its own",
                path.display()
            ),
            Self::Held { path, holder: None } => write!(
                f,
                "the data directory {} is in use by another process, perhaps in another container; stop it first, or give this node a \
                 directory of its own",
                path.display()
            ),
            Self::Unfinished { path } => write!(
                f,
                "the data directory {} is incomplete, because 'snapshot restore' or 'recover' did not finish there; \
                 run that command again, or delete all files in it",
                path.display()
            ),
        }
    }
}

impl std::error::Error for LockError {}

impl DirectoryLock {
    /// Takes the exclusive lock on `directory` without blocking. If another process holds it, the error names
    /// that process where possible.
    pub fn take(directory: &Path) -> Result<Self, LockError> {
        let failed = |error| LockError::Directory { path: directory.to_owned(), error };
        let mut options = sys::private_file();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = options.open(directory.join(NAME)).map_err(failed)?;
        lock(directory, &mut file, Lock::Exclusive)?;
        // Ignore write errors. The process id is only used in error messages, and a full disk must not prevent
        // a node from starting.
        let _ = file.set_len(0).and_then(|()| file.rewind());
        let _ = writeln!(file, "{}", std::process::id());
        Ok(Self { file, holder: AtomicU32::new(0) })
    }

    /// Takes note that a node of this process uses the directory.
    pub(crate) fn claim(&self) {
        self.holder.store(std::process::id(), Ordering::Relaxed);
    }

    /// Returns whether the locked file is still that of `directory`. A deleted lock file keeps no other process out.
    pub(crate) fn guards(&self, directory: &Path) -> bool {
        sys::is_same_file(&self.file, &directory.join(NAME))
            .unwrap_or_else(|it| it.kind() != ErrorKind::NotFound)
    }

    /// Takes a shared lock on `directory` without blocking or writing, for commands that only read it. Nodes
    /// cannot use the directory until the lock is dropped. Returns `None` if there is no lock file, which means
    /// that no node has ever used the directory.
    pub fn share(directory: &Path) -> Result<Option<Self>, LockError> {
        let mut file = match File::open(directory.join(NAME)) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(LockError::Directory { path: directory.to_owned(), error }),
        };
        lock(directory, &mut file, Lock::Shared)?;
        Ok(Some(Self { file, holder: AtomicU32::new(0) }))
    }
}

fn lock(directory: &Path, file: &mut File, kind: Lock) -> Result<(), LockError> {
    let mut locked = sys::try_lock(file, kind);
    // A child that this process is starting shares the lock of an earlier value until its `exec`.
    for _ in 0..20 {
        if !matches!(locked, Ok(false)) {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
        locked = sys::try_lock(file, kind);
    }
    match locked {
        Ok(true) => Ok(()),
        Ok(false) => {
            let mut text = String::new();
            // The holder's process id only improves the error message. If the holder has not written it yet,
            // the message omits it.
            let holder = file.read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
            let holder = holder.filter(|&holder| is_another(holder));
            Err(LockError::Held { path: directory.to_owned(), holder })
        }
        Err(error) => Err(LockError::Directory { path: directory.to_owned(), error }),
    }
}

/// Returns whether `process` is the id of a running process other than the current one. A lock holder in
/// another container has its own id namespace, so its id may match no process here, or even our own id.
fn is_another(process: u32) -> bool {
    process != std::process::id() && sys::is_running(process)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_17_second_lock_attempt_fails_and_names_the_holding_process() {
        let dir = tempfile::tempdir().unwrap();
        let first = DirectoryLock::take(dir.path()).unwrap();
        let error = DirectoryLock::take(dir.path()).unwrap_err().to_string();
        assert!(error.contains(dir.path().to_str().unwrap()), "{error}");
        // The lock file contains our own process id, so the holder is assumed to be in another container.
        assert!(error.contains("in use by another process, perhaps in another container"), "{error}");
        #[cfg(unix)]
        {
            std::fs::write(dir.path().join(NAME), format!("{}\n", std::os::unix::process::parent_id()))
                .unwrap();
            let error = DirectoryLock::take(dir.path()).unwrap_err().to_string();
            assert!(
                error.contains(&format!("in use by process {}", std::os::unix::process::parent_id())),
                "{error}"
            );
        }
        drop(first);
        DirectoryLock::take(dir.path()).unwrap();
    }

    #[test]
    fn row_17_shared_lock_excludes_nodes_and_does_not_modify_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        assert!(DirectoryLock::share(dir.path()).unwrap().is_none());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        let node = DirectoryLock::take(dir.path()).unwrap();
        assert!(matches!(DirectoryLock::share(dir.path()), Err(LockError::Held { .. })));
        drop(node);
        let before = std::fs::read(dir.path().join(NAME)).unwrap();
        let readers = [(); 2].map(|()| DirectoryLock::share(dir.path()).unwrap().unwrap());
        assert!(matches!(DirectoryLock::take(dir.path()), Err(LockError::Held { .. })));
        assert_eq!(std::fs::read(dir.path().join(NAME)).unwrap(), before);
        drop(readers);
    }
}
