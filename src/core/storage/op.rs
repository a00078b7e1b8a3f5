//! The interface between the storage and its driver: file names, disk operations, and their results. All files
//! that a node uses are in one flat directory, and the library chooses their names.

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
    /// The file `identity`, which records the node and the cluster that the directory belongs to.
    Identity,
    /// The file `vote`, which holds the current term and vote.
    Vote,
    /// The file `promises`, which records the term, vote and committed index that each member's disk has
    /// acknowledged.
    Promises,
    /// The log segment with this number: `segment-<16 hex>`.
    Segment(u64),
    /// A preallocated file that will become a log segment: `spare-<16 hex>`.
    Spare(u64),
    /// A snapshot with its last index and term: `snapshot-<index 16 hex>-<term 16 hex>`.
    Snapshot {
        /// The index of the last log entry that the snapshot covers.
        index: u64,
        /// The term of the last log entry that the snapshot covers.
        term: u64,
    },
    /// The file of an obsolete snapshot, which is kept so that the next snapshot can overwrite it:
    /// `spare-snapshot`.
    SpareSnapshot,
    /// A snapshot that is being received from a leader: `incoming-<index 16 hex>-<term 16 hex>`.
    Incoming {
        /// The index of the last log entry that the snapshot covers.
        index: u64,
        /// The term of the last log entry that the snapshot covers.
        term: u64,
    },
    /// Bytes that recovery has cut off the end of the log, kept for inspection:
    /// `cut-<segment 16 hex>-<offset 16 hex>`.
    Cut {
        /// The number of the segment from which the bytes were cut.
        segment: u64,
        /// The offset in that segment at which the cut was made, in bytes.
        offset: u64,
    },
    /// A file that is being written, and is useless before it is renamed: `temporary-<16 hex>`.
    Temporary(u64),
    /// The folder that holds the files of a disk which has lost data: `damaged/<cluster 16 hex>-<disk 16 hex>`.
    ///
    /// Only a node that [repairs itself](crate::node::Options::self_repair) uses such a folder, so other drivers
    /// can ignore it. A driver lists each folder like an empty file. `Create` creates the folder unless it
    /// exists, `Sync` makes its list of files durable, and `Remove` deletes it with everything in it.
    Damaged {
        /// The lower 64 bits of the id of the disk's cluster, or 0 for an intact directory or a second copy.
        cluster: u64,
        /// The lower 64 bits of the disk's id, or after a 0 a number that has bits of both ids.
        disk: u64,
    },
    /// An empty file which says that this node's state has differed from the majority's: `diverged-<index 16 hex>`.
    Diverged {
        /// The log index at which the states differed.
        index: u64,
    },
    /// An empty file which says that this node has founded a cluster although an older cluster counts it as a
    /// member: `claimed-<node 16 hex>`.
    Claimed {
        /// The id of the node of the older cluster that has called.
        by: u64,
    },
    /// The file `results`, which has hashes of the state and the replies, so that a replay can be checked.
    Results,
    /// The file `doubted`, which is a backup of the last state that has differed from the cluster's.
    Doubted,
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identity => f.write_str("identity"),
            Self::Vote => f.write_str("vote"),
            Self::Promises => f.write_str("promises"),
            Self::Results => f.write_str("results"),
            Self::Doubted => f.write_str("doubted"),
            Self::Segment(n) => write!(f, "segment-{n:016x}"),
            Self::Spare(n) => write!(f, "spare-{n:016x}"),
            Self::Snapshot { index, term } => write!(f, "snapshot-{index:016x}-{term:016x}"),
            Self::SpareSnapshot => f.write_str(SPARE_SNAPSHOT),
            Self::Incoming { index, term } => write!(f, "incoming-{index:016x}-{term:016x}"),
            Self::Cut { segment, offset } => write!(f, "cut-{segment:016x}-{offset:016x}"),
            Self::Temporary(n) => write!(f, "temporary-{n:016x}"),
            Self::Damaged { cluster, disk } => write!(f, "damaged/{cluster:016x}-{disk:016x}"),
            Self::Diverged { index } => write!(f, "diverged-{index:016x}"),
            Self::Claimed { by } => write!(f, "claimed-{by:016x}"),
        }
    }
}

impl FileName {
    /// Returns the file name of the snapshot whose last entry is `last`.
    pub const fn snapshot(last: LogId) -> Self {
        Self::Snapshot { index: last.index, term: last.term }
    }

    /// Parses a file name. Returns `None` for a name that the storage does not use; such files are never
    /// touched.
    pub fn parse(name: &str) -> Option<Self> {
        let hex = |s: &str| (s.len() == 16).then(|| u64::from_str_radix(s, 16).ok()).flatten();
        let pair = |s: &str| s.split_once('-').and_then(|(a, b)| Some((hex(a)?, hex(b)?)));
        if let Some(ids) = name.strip_prefix("damaged/") {
            return pair(ids).map(|(cluster, disk)| Self::Damaged { cluster, disk });
        }
        let parsed = match name.split_once('-') {
            None if name == "identity" => Self::Identity,
            None if name == "vote" => Self::Vote,
            None if name == "promises" => Self::Promises,
            None if name == "results" => Self::Results,
            None if name == "doubted" => Self::Doubted,
            None => return None,
            Some(_) if name == SPARE_SNAPSHOT => Self::SpareSnapshot,
            Some(("segment", n)) => Self::Segment(hex(n)?),
            Some(("spare", n)) => Self::Spare(hex(n)?),
            Some(("diverged", n)) => Self::Diverged { index: hex(n)? },
            Some(("claimed", n)) => Self::Claimed { by: hex(n)? },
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
        /// The file to read from.
        file: FileName,
        /// The file offset of the first byte to read.
        offset: u64,
        /// The maximum number of bytes to read.
        len: u64,
    },
    /// Creates an empty file. If the file already exists, it is truncated.
    Create {
        /// The file to create.
        file: FileName,
    },
    /// Reuses the disk space of an obsolete file: renames `from` to `to`, which will be overwritten and then
    /// [truncated](Self::Truncate). The old content does not matter. Overwriting allocated space changes no
    /// file system metadata, so fsyncs of other files are not delayed. If `from` does not exist, or has another
    /// hard link (for example in a backup), `to` is created as by [`Create`](Self::Create).
    Recycle {
        /// The name of the obsolete file. This name does not exist after the operation.
        from: FileName,
        /// The name under which the file is reused.
        to: FileName,
    },
    /// Writes all of `data` at `offset`. A partial write is an error.
    WriteAt {
        /// The file to write to, which must exist.
        file: FileName,
        /// The file offset of the first byte to write.
        offset: u64,
        /// The buffers to write, one after the other.
        data: SmallVec<[Bytes; 2]>,
    },
    /// Writes `len` zeros at `offset`. This preallocates the space, so that later writes there change no file
    /// system metadata.
    Zero {
        /// The file to write to, which must exist.
        file: FileName,
        /// The file offset of the first byte to zero.
        offset: u64,
        /// The number of zero bytes to write.
        len: u64,
    },
    /// Shortens the file to `len` bytes. A shorter file stays as it is. As for [`Remove`](Self::Remove), a
    /// driver should free a large amount of space in small steps.
    Truncate {
        /// The file to truncate, which must exist.
        file: FileName,
        /// The new length in bytes.
        len: u64,
    },
    /// Makes the bytes and the length of the file durable (fdatasync).
    Sync {
        /// The file to make durable.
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
    /// Removes a file. A missing file is not an error. A driver should free the space of a large file in small
    /// steps, because freeing space delays the fsyncs of other files.
    Remove {
        /// The file to remove.
        file: FileName,
    },
    /// Moves a file into a [folder for damaged files](FileName::Damaged), without replacing any file there. The
    /// move is durable after a [`Sync`](Self::Sync) of the folder and a [`SyncDirectory`](Self::SyncDirectory).
    SetAside {
        /// The file to move.
        file: FileName,
        /// The folder to move it into, which must exist.
        folder: FileName,
    },
    /// Fsyncs the directory, which makes earlier file creations, renames and removals durable.
    SyncDirectory,
}

/// The result of a successful operation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskReply {
    /// The operation succeeded, and returns no data.
    Done,
    /// The result of [`DiskOp::List`]: the name and the length in bytes of each file, sorted by name.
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
    /// The disk was full during an fsync. Data that was written earlier may be lost, even if it can still be
    /// read and a later fsync succeeds (see fsync(2)). The file must be written again from scratch, or the
    /// process must exit.
    NotSynced(FileName),
    /// Any other I/O error. Holds the affected file (`None` for the directory), and the operating system's
    /// error number or 0.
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
    /// Returns whether the error was caused by a full disk, so that the operation may succeed later.
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::NoSpace(_) | Self::NotSynced(_))
    }

    /// Converts [`NoSpace`](Self::NoSpace) into `NotSynced`, and leaves other errors unchanged. Apply this to
    /// the error of a [sync](DiskOp::Sync) if the driver reports `NoSpace` for every kind of operation.
    pub fn of_sync(self) -> Self {
        match self {
            Self::NoSpace(file) => Self::NotSynced(file),
            Self::NotSynced(_) | Self::NotFound(_) | Self::Io(..) => self,
        }
    }
}

/// The result of one operation.
pub type DiskResult = Result<DiskReply, DiskError>;

/// The sequence number of a `DiskBatch`. Each batch has the number of the previous batch plus one.
pub type BatchId = u64;

/// A batch of disk operations that write the log and the vote. Batches must be performed in the order of their
/// ids. The driver may perform the writes of several batches before it fsyncs, and may merge fsyncs of the same
/// file. It must report a batch as done only after all fsyncs of that batch have finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskBatch {
    /// The id that the driver reports when all operations have finished, or together with the first error.
    pub id: BatchId,
    /// The operations to perform, in order.
    pub ops: Vec<DiskOp>,
}

/// A sequence of disk operations in which each operation may depend on the result of the previous operation.
/// Recovery, saving and loading a snapshot, and creating a spare segment are jobs. Jobs run concurrently with
/// the batches that write the log.
pub trait DiskJob {
    /// Returns the next operation to perform, given the result of the previous operation (`None` on the first
    /// call). Returns `None` when the job has finished or failed. The job keeps its outcome until the code that
    /// created it takes the outcome out.
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp>;
}
