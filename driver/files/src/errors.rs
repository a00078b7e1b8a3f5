//! Turns errors of the operating system into [`DiskError`]s, and keeps those of a sync apart.

use std::fs::File;
use std::io;

use quorate_core::storage::{DiskError, FileName};

/// Makes what was written to a file durable.
pub(super) fn sync(file: &File) -> Result<(), Failed> {
    file.sync_data().map_err(Failed::InSync)
}

/// Where an operation failed. Data that a sync fails to write may be lost, and the next sync does not write
/// it again (fsync(2)).
#[derive(Debug)]
pub(super) enum Failed {
    InSync(io::Error),
    Otherwise(io::Error),
}

impl Failed {
    pub(super) fn of(&self, file: FileName) -> DiskError {
        match self {
            Self::InSync(error) => classify(Some(file), error).of_sync(),
            Self::Otherwise(error) => classify(Some(file), error),
        }
    }
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Self::Otherwise(error)
    }
}

/// Converts an error of the operating system. It must not come from a sync.
pub(super) fn classify(file: Option<FileName>, error: &io::Error) -> DiskError {
    match (error.kind(), file) {
        (io::ErrorKind::NotFound, Some(file)) => DiskError::NotFound(file),
        (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded, Some(file)) => DiskError::NoSpace(file),
        _ => DiskError::Io(file, error.raw_os_error().unwrap_or(0)),
    }
}
