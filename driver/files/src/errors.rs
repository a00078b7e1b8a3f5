//! Converts operating system errors into [`DiskError`]s. A failed fsync is distinguished from other failures,
//! because it may have lost earlier writes.

use std::fs::File;
use std::io;

use quorate_core::storage::{DiskError, FileName};

/// Calls fdatasync on `file`, to make the data written to it durable.
pub(super) fn sync(file: &File) -> Result<(), Failed> {
    file.sync_data().map_err(Failed::InSync)
}

/// An I/O error, tagged with whether it came from an fsync. The distinction matters because a failed fsync may
/// drop the unwritten data, and a later fsync does not retry it (see fsync(2)).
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

/// Converts an operating system error into a `DiskError`. Do not use this directly for a failed fsync, which
/// `Failed::of` handles.
pub(super) fn classify(file: Option<FileName>, error: &io::Error) -> DiskError {
    match (error.kind(), file) {
        (io::ErrorKind::NotFound, Some(file)) => DiskError::NotFound(file),
        (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded, Some(file)) => DiskError::NoSpace(file),
        _ => DiskError::Io(file, error.raw_os_error().unwrap_or(0)),
    }
}
