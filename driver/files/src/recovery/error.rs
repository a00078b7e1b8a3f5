//! The errors of a recovery.

use std::path::Path;
use std::{fmt, io};

use quorate_core::storage::{DiskError, LoadError, OpenError};

use crate::directory_lock::LockError;

/// The advice that is appended to errors about an unusable data directory.
pub(super) const TRY_ANOTHER: &str =
    "if the cluster has lost its majority, recover it from another node's directory";

/// The reason why a data directory could not be read or created.
#[derive(Debug)]
pub enum RecoveryError {
    /// The directory cannot be used.
    Directory(String),
    /// The directory has lost synced data, but [salvage](super::Salvage) may still read parts of it.
    Damaged(String),
    /// The directory has nothing to salvage. The caller adds the advice.
    Empty(String),
    /// A disk operation has failed.
    Disk(String),
    /// This build cannot apply an entry.
    Entry(super::BadEntry),
}

impl fmt::Display for RecoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(text) | Self::Damaged(text) | Self::Empty(text) | Self::Disk(text) => {
                f.write_str(text)
            }
            Self::Entry(entry) => write!(
                f,
                "{entry}; nothing was written; use a build that can apply it. Only if its command has ended all nodes, \
                 recover up to index {} instead",
                entry.context.index - 1
            ),
        }
    }
}

impl RecoveryError {
    pub(super) fn disk(path: &Path, error: impl fmt::Display) -> Self {
        Self::Disk(format!("data directory {}: {error}", path.display()))
    }

    pub(super) fn directory(path: &Path, error: impl fmt::Display) -> Self {
        Self::Directory(format!("data directory {}: {error}", path.display()))
    }

    fn damaged(path: &Path, error: impl fmt::Display) -> Self {
        Self::Damaged(format!("data directory {}: {error}; {TRY_ANOTHER}", path.display()))
    }

    pub(super) fn open(path: &Path, error: &OpenError) -> Self {
        match error {
            OpenError::Disk(error) => Self::disk(path, error),
            OpenError::IdentityLost
            | OpenError::VoteLost
            | OpenError::SyncedRecordLost { .. }
            | OpenError::SegmentShortened { .. }
            | OpenError::Gap { .. }
            | OpenError::SnapshotLost { .. } => Self::damaged(path, error),
            error => Self::directory(path, format_args!("{error}; {TRY_ANOTHER}")),
        }
    }

    pub(super) fn load(path: &Path, error: &LoadError) -> Self {
        match error {
            LoadError::Disk(
                error @ (DiskError::Io(..) | DiskError::NoSpace(_) | DiskError::NotSynced(_)),
            ) => Self::disk(path, error),
            LoadError::Corrupt { .. } => Self::damaged(path, error),
            error => Self::directory(path, format_args!("{error}; {TRY_ANOTHER}")),
        }
    }
}

impl From<LockError> for RecoveryError {
    fn from(error: LockError) -> Self {
        Self::Directory(error.to_string())
    }
}

impl From<RecoveryError> for io::Error {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Directory(text) => Self::new(io::ErrorKind::InvalidInput, text),
            RecoveryError::Damaged(text) | RecoveryError::Empty(text) => {
                Self::new(io::ErrorKind::InvalidData, text)
            }
            RecoveryError::Disk(text) => Self::other(text),
            RecoveryError::Entry(_) => {
                let means = crate::advice::advice().choose("--until", "History::seek");
                Self::new(io::ErrorKind::InvalidInput, format!("{error}, with {means}"))
            }
        }
    }
}
