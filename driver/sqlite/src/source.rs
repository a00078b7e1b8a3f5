//! The files of a database: locks their directory, decides whether the checksums hold, and opens connections.
//!
//! Release 0.1.8 writes the database without its checksums, and may run again after a newer build. It empties the lock file
//! at each start. So a mark in that file says that the checksums are current. Without the mark, the database's structure is
//! checked, and its checksums are computed from what it holds.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use quorate_core::internal::Damaged;
use quorate_core::replica::StateError;
use quorate_files::internal::system;
use rusqlite::{Connection, ErrorCode, OpenFlags};

use crate::activity::Activity;
use crate::checksums::Checksums;
use crate::files::{self, Patience, sync_directory};
use crate::space::Allowance;
use crate::vfs::{Db, Environment};
use crate::{DATA, WAL};

/// The folder for temporary files, which each start empties.
pub(crate) const TEMPORARY: &str = "temporary";

pub(crate) const LOCK: &str = "data.lock";
const MARK: &[u8] = b"data.checksums is current\n";

pub(crate) type Register = fn(&Connection) -> rusqlite::Result<()>;

/// The lock on a database's directory.
pub(crate) struct Lock {
    file: File,
    /// The process whose node uses the database, or 0.
    user: AtomicU32,
}

impl Lock {
    /// Creates and locks `directory`, and deletes the temporary files of an earlier process.
    pub(crate) fn take(directory: &Path) -> Result<Self, StateError> {
        fs::create_dir_all(directory.join(TEMPORARY))?;
        directory.parent().map_or(Ok(()), sync_directory)?;
        let file = files::open(&directory.join(LOCK))?;
        // A child that this process is starting shares the lock of an earlier value until its `exec`.
        let mut attempts = 1;
        while !system::try_lock(&file, system::Lock::Exclusive)? {
            if attempts == 20 {
                return Err("another node is using it; give each node its own directory".into());
            }
            attempts += 1;
            thread::sleep(Duration::from_millis(10));
        }
        for entry in fs::read_dir(directory.join(TEMPORARY))? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(b".tmp") {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(Self { file, user: AtomicU32::new(0) })
    }

    /// Takes note that a node of this process uses the database. Until then, the program may fork to become a daemon.
    pub(crate) fn claim(&self) {
        self.user.store(std::process::id(), Relaxed);
    }

    pub(crate) fn is_gone(&self, directory: &Path) -> bool {
        files::is_gone(&self.file, &directory.join(LOCK))
    }

    pub(crate) fn is_marked(&self) -> io::Result<bool> {
        Ok(self.file.metadata()?.len() > 0)
    }

    pub(crate) fn set_mark(&self, is_marked: bool) -> io::Result<()> {
        if is_marked { files::write_at(&self.file, 0, MARK) } else { self.file.set_len(0) }?;
        self.file.sync_all()
    }
}

impl Drop for Lock {
    /// Closing the file would not release the lock while a forked child shares it.
    fn drop(&mut self) {
        if self.user.load(Relaxed) == std::process::id() {
            system::unlock(&self.file);
        }
    }
}

/// What each connection to one database file needs.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) directory: PathBuf,
    pub(crate) checksums: Arc<Checksums>,
    pub(crate) patience: Patience,
    pub(crate) register: Register,
    /// Counts and limits the steps of the connection that writes.
    pub(crate) activity: Arc<Activity>,
}

impl Source {
    pub(crate) fn connect(&self, access: OpenFlags) -> rusqlite::Result<Db> {
        let writes = access.contains(OpenFlags::SQLITE_OPEN_READ_WRITE);
        let environment = Environment {
            activity: if writes { Arc::clone(&self.activity) } else { Arc::default() },
            allowance: Allowance::within(&self.directory),
            checksums: Some(Arc::clone(&self.checksums)),
            temporary: std::env::var_os("SQLITE_TMPDIR").is_none().then(|| self.directory.join(TEMPORARY)),
            patience: self.patience.clone(),
            ..Environment::default()
        };
        let db = Db::open(&self.directory.join(DATA), access | OpenFlags::SQLITE_OPEN_NO_MUTEX, environment)?;
        (self.register)(&db)?;
        Ok(db)
    }

    /// Returns the failure or the damage that the VFS has seen in place of `error`, if there is any.
    pub(crate) fn explain(&self, error: impl Into<StateError>) -> StateError {
        if let Err(failure) = self.checksums.check_writes() {
            return failure.into();
        }
        self.checksums.check().map_or_else(Into::into, |()| error.into())
    }

    /// Returns whether the database or its write-ahead log was deleted, moved or replaced.
    pub(crate) fn is_gone(&self) -> bool {
        files::is_gone(self.checksums.data(), &self.directory.join(DATA))
            || files::is_gone(self.checksums.wal(), &self.directory.join(WAL))
    }
}

/// Returns the damage that `error` shows, where no checksum could tell.
pub(crate) fn as_damage(error: &rusqlite::Error) -> Option<Damaged> {
    let is_damage =
        matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase));
    is_damage.then(|| Damaged(error.to_string()))
}

/// Checks the pages of all tables and indexes, and returns the first fault. This reads the whole database.
///
/// The other findings of `quick_check`, such as a violated constraint, are no damage, because every node may have them.
pub(crate) fn structural_damage(db: &Connection) -> Option<String> {
    match db.query_row("PRAGMA main.quick_check(1)", [], |row| row.get::<_, String>(0)) {
        Ok(text) => text.strip_prefix("*** in database main ***").map(|it| it.trim().into()),
        Err(error) if error.sqlite_extended_error_code() == Some(rusqlite::ffi::SQLITE_CORRUPT_VTAB) => None,
        Err(error) => as_damage(&error).map(|it| it.0),
    }
}

/// Removes the file `name` if it exists, and makes that durable.
pub(crate) fn remove(directory: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(directory.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }?;
    sync_directory(directory)
}
