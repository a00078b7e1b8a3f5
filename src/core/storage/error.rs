//! Why a directory or a snapshot cannot be used, and what an operator can do.

use core::fmt;

use super::block::Owner;
use super::{ClusterId, DiskError, FileName};
use crate::raft::{DiskId, LogIndex, NodeId};
use crate::replica::RestoreError;

/// Why a data directory cannot be opened. Nothing in the directory was changed, except if it
/// belongs to no cluster yet and the disk failed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenError {
    /// The disk failed. This is never treated as an empty log (`storage_rows` 8).
    Disk(DiskError),
    /// The directory belongs to another node.
    WrongNode {
        /// The file that says so.
        file: FileName,
        /// The node in the file.
        found: NodeId,
        /// The node that was started.
        expected: NodeId,
    },
    /// A file belongs to another disk, so it was copied here.
    WrongDisk {
        /// The file.
        file: FileName,
        /// The disk in the file.
        found: DiskId,
        /// This disk.
        expected: DiskId,
    },
    /// A file belongs to another cluster.
    WrongCluster {
        /// The file.
        file: FileName,
        /// The cluster in the file.
        found: ClusterId,
        /// This cluster.
        expected: ClusterId,
    },
    /// A file has a version that this build does not support (`storage_rows` 22).
    Version {
        /// The file.
        file: FileName,
        /// Its version.
        found: u16,
    },
    /// Both copies of the identity are unreadable, or the file is missing although there is a log.
    IdentityLost,
    /// The directory belongs to no cluster, but the command needs one that does.
    Unformed,
    /// Every copy of the last vote is unreadable (`storage_rows` 16).
    VoteLost,
    /// A record that was synced is unreadable (`storage_rows` 2).
    SyncedRecordLost {
        /// The segment.
        file: FileName,
        /// Its offset in the segment, in bytes.
        offset: u64,
        /// The first log index that is lost.
        index: LogIndex,
        /// The reason.
        what: &'static str,
    },
    /// A segment is shorter than the length that was allocated and synced (`storage_rows` 2).
    SegmentShortened {
        /// The segment.
        file: FileName,
        /// Its length in bytes.
        found: u64,
        /// The length that was synced.
        expected: u64,
    },
    /// The log has a gap (`storage_rows` 13).
    Gap {
        /// The segment after the gap.
        file: FileName,
        /// The offset in the segment, in bytes.
        offset: u64,
        /// The index that is missing.
        expected: LogIndex,
        /// The index that was found instead.
        found: LogIndex,
    },
    /// A record has a valid checksum, but this build cannot decode it.
    Malformed {
        /// The segment.
        file: FileName,
        /// Its offset in the segment, in bytes.
        offset: u64,
        /// The log index.
        index: LogIndex,
        /// The reason.
        what: &'static str,
    },
    /// The snapshot that precedes the log is missing or has the wrong length.
    SnapshotLost {
        /// The file.
        file: FileName,
        /// Its length in bytes, or `None` if it is missing.
        found: Option<u64>,
        /// The correct length in bytes.
        expected: u64,
    },
    /// `take` was called before the job was done, which is a bug in the caller.
    Unfinished,
}

impl OpenError {
    /// Whether a file is this directory's (`storage_rows` 18).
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

/// What to do about a disk that lost what it promised.
const CURE: &str = "this disk lost synced data: remove this node from the cluster and add it again with an empty \
                    data directory";

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(e) => write!(f, "the data directory cannot be read or repaired: {e}"),
            Self::WrongNode { file, found, expected } => write!(
                f,
                "{file} belongs to node {found}, and this is node {expected}: give each node its own data directory"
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
    /// The disk failed.
    Disk(DiskError),
    /// The file is not the expected snapshot.
    Corrupt {
        /// The file.
        file: FileName,
        /// The reason.
        what: &'static str,
    },
    /// The file has a version that this build does not support.
    Version {
        /// The file.
        file: FileName,
        /// The version.
        found: u16,
    },
    /// The checksums match, but the state machine rejects the bytes.
    Restore(RestoreError),
    /// `take` was called before the job was done, which is a bug in the caller.
    Unfinished,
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
