//! The exclusive lock on a data directory (`storage_rows` 17). Two processes that write to the same
//! log would destroy it.

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

/// The lock file. It contains the id of the process that holds it, for error messages.
pub const NAME: &str = "lock";

/// The file that marks a directory while a restore or a recovery fills it.
pub const UNFINISHED: &str = "unfinished-restore";

/// A lock that is held until this value is dropped. The kernel also releases it when the process
/// ends for any reason.
#[derive(Debug)]
pub struct DirectoryLock {
    _file: File,
}

/// Why this process cannot use a data directory.
#[derive(Debug)]
#[non_exhaustive]
pub enum LockError {
    /// It cannot be created or opened.
    Directory {
        /// Which one.
        path: PathBuf,
        /// What the system says.
        error: io::Error,
    },
    /// Another process has it.
    Held {
        /// Which one.
        path: PathBuf,
        /// The id of the other process, if it is known.
        holder: Option<u32>,
    },
    /// A restore or a recovery into it did not finish.
    Unfinished {
        /// Which one.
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
                "cannot use the data directory {}: {error}; give it and its files to this process's user with chown -R, or \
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
    /// Locks `directory`, or returns which process uses it. Never waits.
    pub fn take(directory: &Path) -> Result<Self, LockError> {
        let failed = |error| LockError::Directory { path: directory.to_owned(), error };
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let mut file = options.open(directory.join(NAME)).map_err(failed)?;
        lock(directory, &mut file, FlockOperation::NonBlockingLockExclusive)?;
        // The id is only for error messages. A full disk must not keep a node from starting.
        let _ = file.set_len(0).and_then(|()| file.rewind());
        let _ = writeln!(file, "{}", std::process::id());
        Ok(Self { _file: file })
    }

    /// Prevents nodes from using `directory` until this value is dropped, without writing anything.
    /// For commands that only read it. Returns `None` if the directory has no lock file, because no
    /// node ever used it. Never waits.
    pub fn share(directory: &Path) -> Result<Option<Self>, LockError> {
        let mut file = match File::open(directory.join(NAME)) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(LockError::Directory { path: directory.to_owned(), error }),
        };
        lock(directory, &mut file, FlockOperation::NonBlockingLockShared)?;
        Ok(Some(Self { _file: file }))
    }
}

fn lock(directory: &Path, file: &mut File, how: FlockOperation) -> Result<(), LockError> {
    match rustix::fs::flock(&*file, how) {
        Ok(()) => Ok(()),
        Err(Errno::WOULDBLOCK) => {
            let mut text = String::new();
            // Only for the message: a holder that has not written its id yet is simply not named.
            let holder = file.read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
            let holder = holder.filter(|&holder| is_another(holder));
            Err(LockError::Held { path: directory.to_owned(), holder })
        }
        Err(error) => Err(LockError::Directory { path: directory.to_owned(), error: error.into() }),
    }
}

/// Whether this is the id of another process that is visible from here. Ids in another container also start
/// at 1, so such an id may match no process here, or this one.
fn is_another(process: u32) -> bool {
    let number = i32::try_from(process).ok().and_then(Pid::from_raw);
    process != std::process::id()
        && number.is_some_and(|number| test_kill_process(number) != Err(Errno::SRCH))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_17_a_second_holder_is_refused_and_told_who_holds_it() {
        let dir = tempfile::tempdir().unwrap();
        let first = DirectoryLock::take(dir.path()).unwrap();
        let error = DirectoryLock::take(dir.path()).unwrap_err().to_string();
        assert!(error.contains(dir.path().to_str().unwrap()), "{error}");
        // The holder has this process's id, so it is taken to be in another container.
        assert!(error.contains("in use by another process, perhaps in another container"), "{error}");
        std::fs::write(dir.path().join(NAME), format!("{}\n", std::os::unix::process::parent_id())).unwrap();
        let error = DirectoryLock::take(dir.path()).unwrap_err().to_string();
        assert!(
            error.contains(&format!("in use by process {}", std::os::unix::process::parent_id())),
            "{error}"
        );
        drop(first);
        DirectoryLock::take(dir.path()).unwrap();
    }

    #[test]
    fn row_17_a_reader_keeps_nodes_out_and_writes_nothing() {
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
