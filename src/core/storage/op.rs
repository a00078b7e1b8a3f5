//! The operations that storage needs of a disk. There is one flat directory, and the library
//! chooses the names.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::raft::LogId;

const SPARE_SNAPSHOT: &str = "spare-snapshot";

/// A file in a data directory. [`Display`](fmt::Display) gives its name on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum FileName {
    /// To which node and cluster the directory belongs: `identity`.
    Identity,
    /// Term and vote: `vote`.
    Vote,
    /// What the disks of all members have promised: `promises`.
    Promises,
    /// A segment of the log with its number: `segment-<16 hex>`.
    Segment(u64),
    /// A segment filled with zeros for later use: `spare-<16 hex>`.
    Spare(u64),
    /// A snapshot with its last index and term: `snapshot-<index 16 hex>-<term 16 hex>`.
    Snapshot {
        /// The last log index that it covers.
        index: u64,
        /// The term of that index.
        term: u64,
    },
    /// A snapshot that is not needed any more, which the next one overwrites: `spare-snapshot`.
    SpareSnapshot,
    /// A snapshot that is being received from a leader: `incoming-<index 16 hex>-<term 16 hex>`.
    Incoming {
        /// The last log index that it covers.
        index: u64,
        /// The term of that index.
        term: u64,
    },
    /// What recovery cut off the end of the log, for inspection: `cut-<segment 16 hex>-<offset 16
    /// hex>`.
    Cut {
        /// The segment.
        segment: u64,
        /// The offset of the cut, in bytes.
        offset: u64,
    },
    /// A file that is being written, and is useless before it is renamed: `temporary-<16 hex>`.
    Temporary(u64),
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identity => f.write_str("identity"),
            Self::Vote => f.write_str("vote"),
            Self::Promises => f.write_str("promises"),
            Self::Segment(n) => write!(f, "segment-{n:016x}"),
            Self::Spare(n) => write!(f, "spare-{n:016x}"),
            Self::Snapshot { index, term } => write!(f, "snapshot-{index:016x}-{term:016x}"),
            Self::SpareSnapshot => f.write_str(SPARE_SNAPSHOT),
            Self::Incoming { index, term } => write!(f, "incoming-{index:016x}-{term:016x}"),
            Self::Cut { segment, offset } => write!(f, "cut-{segment:016x}-{offset:016x}"),
            Self::Temporary(n) => write!(f, "temporary-{n:016x}"),
        }
    }
}

impl FileName {
    /// The file of the snapshot whose last entry is `last`.
    pub const fn snapshot(last: LogId) -> Self {
        Self::Snapshot { index: last.index, term: last.term }
    }

    /// Parses the name of a file. Returns `None` for a file that is not part of the storage, which
    /// is never touched.
    pub fn parse(name: &str) -> Option<Self> {
        let hex = |s: &str| (s.len() == 16).then(|| u64::from_str_radix(s, 16).ok()).flatten();
        let pair = |s: &str| s.split_once('-').and_then(|(a, b)| Some((hex(a)?, hex(b)?)));
        let parsed = match name.split_once('-') {
            None if name == "identity" => Self::Identity,
            None if name == "vote" => Self::Vote,
            None if name == "promises" => Self::Promises,
            None => return None,
            Some(_) if name == SPARE_SNAPSHOT => Self::SpareSnapshot,
            Some(("segment", n)) => Self::Segment(hex(n)?),
            Some(("spare", n)) => Self::Spare(hex(n)?),
            Some(("temporary", n)) => Self::Temporary(hex(n)?),
            Some(("snapshot", p)) => pair(p).map(|(index, term)| Self::Snapshot { index, term })?,
            Some(("incoming", p)) => pair(p).map(|(index, term)| Self::Incoming { index, term })?,
            Some(("cut", p)) => pair(p).map(|(segment, offset)| Self::Cut { segment, offset })?,
            Some(_) => return None,
        };
        Some(parsed)
    }
}

/// A disk operation. The operations of one [`DiskBatch`] or job are performed in order, until the
/// first error.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskOp {
    /// Lists the names and lengths of all files, except for those that are not part of the storage.
    List,
    /// Reads up to `len` bytes at `offset`. Fewer are returned only at the end of the file.
    ReadAt {
        /// The file.
        file: FileName,
        /// The position of the first byte.
        offset: u64,
        /// The number of bytes.
        len: u64,
    },
    /// Creates an empty file. An existing one is emptied.
    Create {
        /// The file.
        file: FileName,
    },
    /// Renames `from` to `to`, to be overwritten and then [truncated](Self::Truncate). Its bytes
    /// are useless. Overwriting existing bytes changes no metadata, which syncs of other files
    /// would have to wait for. If `from` does not exist, or has another hard link, such as in a
    /// backup, `to` is created as by [`Create`](Self::Create).
    Recycle {
        /// The old name, which does not exist afterwards.
        from: FileName,
        /// The new name.
        to: FileName,
    },
    /// Writes all `data` at `offset`. Writing only a part is an error.
    WriteAt {
        /// The file, which exists.
        file: FileName,
        /// The position of the first byte.
        offset: u64,
        /// The bytes, in pieces.
        data: SmallVec<[Bytes; 2]>,
    },
    /// Writes `len` zeros at `offset`, so that later writes there change no metadata.
    Zero {
        /// The file, which exists.
        file: FileName,
        /// The position of the first byte.
        offset: u64,
        /// The number of bytes.
        len: u64,
    },
    /// Shortens the file to `len` bytes. A shorter file stays as it is. A driver should free much
    /// space in small pieces, as for [`Remove`](Self::Remove).
    Truncate {
        /// The file, which exists.
        file: FileName,
        /// The new length in bytes.
        len: u64,
    },
    /// Makes the bytes and the length of the file durable (fdatasync).
    Sync {
        /// The file.
        file: FileName,
    },
    /// Renames a file, and replaces an existing `to`. This is durable only after
    /// [`SyncDirectory`](Self::SyncDirectory).
    Rename {
        /// The old name.
        from: FileName,
        /// The new name.
        to: FileName,
    },
    /// Removes a file. A missing file is not an error. A driver should free the space of a long
    /// file in small pieces, because syncs of other files wait meanwhile.
    Remove {
        /// The file.
        file: FileName,
    },
    /// Makes created, renamed and removed names durable.
    SyncDirectory,
}

/// The result of a successful operation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskReply {
    /// The operation returns no data.
    Done,
    /// The result of [`DiskOp::List`]: names, in ascending order, with lengths in bytes.
    Files(Vec<(FileName, u64)>),
    /// The result of [`DiskOp::ReadAt`].
    Bytes(Bytes),
}

/// Why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskError {
    /// The file does not exist.
    NotFound(FileName),
    /// The disk is full. The operation was not done, and may be repeated.
    NoSpace(FileName),
    /// The disk was full during a sync. Data that was written before may be lost, although it can
    /// be read, and although a later sync succeeds (fsync(2)). The file has to be created again, or
    /// the process has to end.
    NotSynced(FileName),
    /// Any other error, with the error number of the operating system, or 0.
    Io(Option<FileName>, i32),
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound(file) => write!(f, "{file} is missing"),
            Self::NoSpace(file) => write!(f, "no space left on the disk for {file}"),
            Self::NotSynced(file) => {
                write!(f, "no space left on the disk to make {file} durable")
            }
            Self::Io(Some(file), code) => write!(f, "input/output error {code} on {file}"),
            Self::Io(None, code) => write!(f, "input/output error {code} on the directory"),
        }
    }
}

impl core::error::Error for DiskError {}

impl DiskError {
    /// Whether the disk was full, so that the operation may succeed later.
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::NoSpace(_) | Self::NotSynced(_))
    }

    /// Converts an error of a [sync](DiskOp::Sync), for drivers that return
    /// [`NoSpace`](Self::NoSpace) for every kind of operation.
    pub fn of_sync(self) -> Self {
        match self {
            Self::NoSpace(file) => Self::NotSynced(file),
            Self::NotSynced(_) | Self::NotFound(_) | Self::Io(..) => self,
        }
    }
}

/// The result of one operation.
pub type DiskResult = Result<DiskReply, DiskError>;

/// The number of a batch of the log lane. It increases by one.
pub type BatchId = u64;

/// Operations of the log lane. Batches are performed in the order of their ids. The driver may
/// perform several before it syncs, and combine equal syncs. It must report a batch only after all
/// syncs of that batch are done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskBatch {
    /// Report this id after all operations are done, or with the first error.
    pub id: BatchId,
    /// The operations, in order.
    pub ops: Vec<DiskOp>,
}

/// A sequence of disk operations in which the next one depends on the result of the last. Recovery,
/// saving and loading a snapshot, and creating a spare segment are jobs. They run concurrently with
/// the log lane.
pub trait DiskJob {
    /// The next operation, given the result of the last (`None` at the start); `None` when the job is done or has failed.
    /// Its outcome stays inside until it is taken by who made the job.
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp>;
}
