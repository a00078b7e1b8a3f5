//! The errors of opening a data directory and of loading a snapshot. Where an operator can fix the problem, the
//! message says how.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use core::fmt;

use super::block::Owner;
use super::{ClusterId, DiskError, FileName, StoredName};
use crate::raft::{DiskId, LogIndex, NodeId};
use crate::replica::RestoreError;

/// The reason why a data directory cannot be opened. The directory has not been modified, unless it belongs to
/// no cluster yet and a disk operation failed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenError {
    /// A disk operation failed. A read error is never treated as an empty log (disk fault 8 in `storage_rows`).
    Disk(DiskError),
    /// The directory belongs to another node.
    WrongNode {
        /// The file that contains the other node's id.
        file: FileName,
        /// The node id that is stored in the file.
        found: NodeId,
        /// The id of the node that tried to open the directory.
        expected: NodeId,
    },
    /// The directory belongs to a cluster with the first of these names, and the settings have the second.
    WrongName(Box<[StoredName; 2]>),
    /// A file carries the id of another disk, so it must have been copied from another data directory.
    WrongDisk {
        /// The file that carries the wrong disk id.
        file: FileName,
        /// The disk id that is stored in the file.
        found: DiskId,
        /// The disk id of this data directory.
        expected: DiskId,
    },
    /// A file belongs to another cluster.
    WrongCluster {
        /// The file that carries the wrong cluster id.
        file: FileName,
        /// The cluster id that is stored in the file.
        found: ClusterId,
        /// The cluster id of this data directory.
        expected: ClusterId,
    },
    /// A file has a format version that this build does not support (disk fault 22 in `storage_rows`).
    Version {
        /// The file with the unsupported version.
        file: FileName,
        /// The format version that is stored in the file.
        found: u16,
    },
    /// Both copies of the identity are unreadable, or the file is missing although there is a log.
    IdentityLost,
    /// The directory does not belong to a cluster yet, but the operation requires a member's directory.
    Unformed,
    /// Every copy of the latest vote is unreadable (disk fault 16 in `storage_rows`).
    VoteLost,
    /// A log record that is known to have been fsynced is unreadable (disk fault 2 in `storage_rows`).
    SyncedRecordLost {
        /// The segment file that should contain the record.
        file: FileName,
        /// The offset of the record in the segment, in bytes.
        offset: u64,
        /// The index of the first log entry that is lost.
        index: LogIndex,
        /// A description of what is wrong at that offset.
        what: &'static str,
    },
    /// A segment file is shorter than the length that was preallocated and fsynced (disk fault 2 in
    /// `storage_rows`).
    SegmentShortened {
        /// The segment file that is too short.
        file: FileName,
        /// The actual length of the file, in bytes.
        found: u64,
        /// The length that was preallocated and fsynced, in bytes.
        expected: u64,
    },
    /// Entries are missing in the middle of the log (disk fault 13 in `storage_rows`).
    Gap {
        /// The segment file in which the log continues after the gap.
        file: FileName,
        /// The offset in the segment, in bytes.
        offset: u64,
        /// The index of the first missing entry.
        expected: LogIndex,
        /// The index of the entry that was found in its place.
        found: LogIndex,
    },
    /// A record has a valid checksum, but this build cannot decode it.
    Malformed {
        /// The segment file that contains the record.
        file: FileName,
        /// The offset of the record in the segment, in bytes.
        offset: u64,
        /// The log index that recovery expected next when it reached the record.
        index: LogIndex,
        /// A description of what could not be decoded.
        what: &'static str,
    },
    /// The snapshot that precedes the log is missing or has the wrong length.
    SnapshotLost {
        /// The name of the snapshot file.
        file: FileName,
        /// The actual length of the file in bytes, or `None` if the file is missing.
        found: Option<u64>,
        /// The length that the log records for the snapshot, in bytes.
        expected: u64,
    },
    /// The state from which a new cluster was to start cannot be saved, for this reason.
    State(String),
    /// `take` was called before the job was done, which is a bug in the caller.
    Unfinished,
}

impl OpenError {
    /// Returns whether this error proves that the disk has lost data. The other errors point to a mistake or a
    /// bug, or may go away.
    pub(crate) const fn is_loss(&self) -> bool {
        match self {
            Self::IdentityLost
            | Self::VoteLost
            | Self::SyncedRecordLost { .. }
            | Self::SegmentShortened { .. }
            | Self::Gap { .. }
            | Self::SnapshotLost { .. } => true,
            Self::Disk(_)
            | Self::WrongNode { .. }
            | Self::WrongName(_)
            | Self::WrongDisk { .. }
            | Self::WrongCluster { .. }
            | Self::Version { .. }
            | Self::Unformed
            | Self::Malformed { .. }
            | Self::State(_)
            | Self::Unfinished => false,
        }
    }

    /// Returns this error's message without the advice to replace the node by hand.
    pub(crate) fn finding(&self) -> String {
        self.to_string().trim_end_matches(CURE).trim_end_matches("; ").into()
    }

    /// Checks that the owner ids `found` in `file` match those of this data directory (disk fault 18 in
    /// `storage_rows`).
    pub(super) fn check_owner(file: FileName, expected: &Owner, found: &Owner) -> Result<(), Self> {
        if found.cluster != expected.cluster {
            return Err(Self::WrongCluster { file, found: found.cluster, expected: expected.cluster });
        }
        if found.node != expected.node {
            return Err(Self::WrongNode { file, found: found.node, expected: expected.node });
        }
        if found.disk != expected.disk {
            return Err(Self::WrongDisk { file, found: found.disk, expected: expected.disk });
        }
        Ok(())
    }
}

/// The advice that is appended to the errors that mean that the disk has lost fsynced data.
const CURE: &str = "this disk lost synced data: remove this node from the cluster and add it again with an empty \
                    data directory, or keep the directory for 'quorate recover' if no majority is left";

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(e) => write!(f, "the data directory cannot be read or repaired: {e}"),
            Self::WrongNode { file, found, expected } => write!(
                f,
                "{file} belongs to node {found}, and this is node {expected}: give each node its own data directory"
            ),
            Self::WrongName(names) => write!(
                f,
                "this directory belongs to the cluster {:?}, but this node was given the name {:?}; nothing was changed: \
                 correct the name, or the path of the directory",
                names[0], names[1]
            ),
            Self::WrongDisk { file, found, expected } => write!(
                f,
                "{file} was written on disk {found}, and this is disk {expected}: do not copy files between data \
                 directories"
            ),
            Self::WrongCluster { file, found, expected } => write!(
                f,
                "{file} belongs to cluster {found:032x}, and this is cluster {expected:032x}: do not copy files \
                 between data directories"
            ),
            Self::Version { file, found } => write!(
                f,
                "{file} has version {found}, which this build does not know: start the build that \
                 wrote it, or a newer one"
            ),
            Self::IdentityLost => {
                write!(f, "identity is missing or unreadable in a directory that was used; {CURE}")
            }
            Self::Unformed => f.write_str("it belongs to no cluster yet, and holds nothing"),
            Self::VoteLost => write!(f, "vote is missing or unreadable; {CURE}"),
            Self::SyncedRecordLost { file, offset, index, what } => {
                write!(f, "{file} at offset {offset}, log index {index}: {what}; {CURE}")
            }
            Self::SegmentShortened { file, found, expected } => {
                write!(f, "{file} has {found} bytes where {expected} were synced: the rest is lost; {CURE}")
            }
            Self::Gap { file, offset, expected, found } => write!(
                f,
                "{file} at offset {offset}: the log goes on with index {found} where {expected} should follow; {CURE}"
            ),
            Self::Malformed { file, offset, index, what } => write!(
                f,
                "{file} at offset {offset}, log index {index}: {what}: start the build that wrote it, or a newer one"
            ),
            Self::SnapshotLost { file, found: None, expected } => {
                write!(f, "{file} ({expected} bytes) is missing; {CURE}")
            }
            Self::SnapshotLost { file, found: Some(found), expected } => {
                write!(f, "{file} has {found} bytes and should have {expected}; {CURE}")
            }
            Self::State(why) => write!(f, "no cluster was created: {why}"),
            Self::Unfinished => f.write_str("the recovery was taken before it was done"),
        }
    }
}

impl core::error::Error for OpenError {}

impl From<DiskError> for OpenError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

/// Why a snapshot cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoadError {
    /// A disk operation failed.
    Disk(DiskError),
    /// The file is damaged, or contains a different snapshot than expected.
    Corrupt {
        /// The name of the snapshot file.
        file: FileName,
        /// A description of the check that failed.
        what: &'static str,
    },
    /// The file has a version that this build does not support.
    Version {
        /// The name of the snapshot file.
        file: FileName,
        /// The format version that is stored in the file.
        found: u16,
    },
    /// The checksums match, but the state machine rejects the bytes.
    Restore(RestoreError),
    /// The log starts from a [checkpoint](crate::raft::SnapshotMeta::is_checkpoint), so the state is in a
    /// database and there is no file to load.
    InDatabase,
    /// `take` was called before the job was done, which is a bug in the caller.
    Unfinished,
}

impl LoadError {
    /// The description of an intact snapshot that was copied from another cluster.
    pub(super) const FOREIGN: &str = "it belongs to another cluster";

    /// Returns whether this error proves that the disk has lost data. See [`OpenError::is_loss`].
    pub(crate) fn is_loss(&self) -> bool {
        match self {
            Self::Corrupt { what, .. } => *what != Self::FOREIGN,
            Self::Disk(error) => matches!(error, DiskError::NotFound(_)),
            Self::Version { .. } | Self::Restore(_) | Self::InDatabase | Self::Unfinished => false,
        }
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(e) => e.fmt(f),
            Self::Corrupt { file, what } => write!(f, "{file} is corrupt: {what}"),
            Self::Version { file, found } => {
                write!(f, "{file} has version {found}, which this build does not know")
            }
            Self::Restore(e) => e.fmt(f),
            Self::InDatabase => f.write_str(
                "this directory holds only the log of a node whose state is in a database; nothing was changed; \
                 start the program that wrote it, with its database",
            ),
            Self::Unfinished => f.write_str("the loading was taken before it was done"),
        }
    }
}

impl core::error::Error for LoadError {}

impl From<DiskError> for LoadError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}
