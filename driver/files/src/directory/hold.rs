//! Checks that a running node's open files are still those that its next start would find.

use std::io::{self, ErrorKind};
use std::sync::{Arc, PoisonError};

use quorate_core::storage::{DiskError, DiskReply, DiskResult, FileName};

use super::Files;
use crate::directory_lock::{DirectoryLock, LockError, UNFINISHED};
use crate::errors::classify;
use crate::sys::{self, Directory};

/// The open directory, and the lock on it.
#[derive(Debug)]
pub(super) struct Hold {
    pub(super) directory: Directory,
    pub(super) lock: Option<DirectoryLock>,
}

/// Converts the error of a listing. A missing directory counts as a missing identity.
pub(super) fn of_listing(error: &io::Error) -> DiskError {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => DiskError::NotFound(FileName::Identity),
        _ => classify(None, error),
    }
}

impl Files {
    pub(super) fn hold(&self) -> Arc<Hold> {
        Arc::clone(&self.shared.hold.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Lists the directory for a scrub. Leaves out each file that another program has replaced, because the node still
    /// writes to the old one. This does not wait for descriptors, since the next listing follows in a second.
    pub(crate) fn list_own(&self) -> DiskResult {
        let mut files = self.renew_hold().and_then(|()| self.list()).map_err(|error| of_listing(&error))?;
        files.retain(|(name, _)| {
            self.table()
                .get(name)
                .is_none_or(|open| sys::is_same_file(open, &self.path(*name)).unwrap_or(true))
        });
        Ok(DiskReply::Files(files))
    }

    /// Locks the directory again if its lock file was deleted, or if it was created again. A directory with other data,
    /// such as a restored backup, counts as missing, so that the node does not repair it.
    fn renew_hold(&self) -> io::Result<()> {
        let (hold, path) = (self.hold(), &self.shared.path);
        if hold.lock.as_ref().is_none_or(|it| it.guards(path)) {
            return Ok(());
        }
        if (!hold.directory.is_at(path)? && self.path(FileName::Identity).exists())
            || path.join(UNFINISHED).exists()
        {
            return Err(ErrorKind::NotFound.into());
        }
        let lock = DirectoryLock::take(path).map_err(|error| match error {
            LockError::Directory { error, .. } => error,
            LockError::Held { .. } | LockError::Unfinished { .. } => ErrorKind::NotFound.into(),
        })?;
        lock.claim();
        let renewed = Hold { directory: Directory::open(path)?, lock: Some(lock) };
        *self.shared.hold.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(renewed);
        Ok(())
    }
}
