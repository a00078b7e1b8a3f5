//! The log, the vote and snapshots as bytes and disk operations. This module does no I/O itself: it
//! plans operations and checks the bytes that were read. The driver performs the operations, and so
//! does the simulator, on a disk that crashes.
//!
//! # The directory
//!
//! | file | content |
//! | --- | --- |
//! | `identity` | node, disk, cluster, boot counter: two copies, written and synced one after the other |
//! | `vote` | term and vote: two copies of each version, in slots that rotate |
//! | `promises` | what the disks of all members have promised, as far as this node knows |
//! | `segment-…` | the log: a header, then records |
//! | `spare-…` | a segment that is allocated ahead |
//! | `snapshot-…` | a state with its position, clocks and configuration |
//! | `spare-snapshot` | the previous snapshot's file, which the next one overwrites |
//! | `incoming-…`, `temporary-…` | incomplete files, which are useless after a crash |
//! | `cut-…` | what recovery cut off the end of the log, for inspection |
//!
//! A [`LogWriter`] turns each [`Persist`](crate::raft::Persist) into one [`DiskBatch`]: first the
//! vote record and its sync, then one record (group commit) and its sync. A record consists of a
//! header of 128 bytes with its own checksum, the snapshot switch if there is one, and the encoded
//! entries, which are not copied. Records start at multiples of 128 bytes. The gaps between them
//! are neither written nor read. To truncate the log, a record is written whose first index is
//! already in the log.
//!
//! # Invariants
//!
//! 1. *Records are numbered* consecutively, across segments and boots. The log is the longest
//!    sequence of valid records without a gap in these numbers, starting with the oldest segment. A
//!    record outside this sequence was never reported durable, or the disk has lost it.
//! 2. *Each record contains the number of the last record that was synced before it was created*
//!    (`synced`), and so do segment headers, vote records and the idle mark that is written when
//!    the log becomes idle. If any valid block shows that a record after the end of the sequence
//!    was synced, the directory is refused. Otherwise the rest is an incomplete write, which is
//!    saved to a `cut-…` file and cleared. A driver may write several batches before it syncs, so
//!    the incomplete write can be in a segment that is not the last. Later segments then contain
//!    nothing that was reported durable, and are kept aside as a whole.
//! 3. *A record is valid in one place only.* Its checksums are seeded with cluster, node, disk and
//!    segment number. Its header contains the segment number and the boot that wrote it. Boots
//!    never decrease along the log, so a leftover record of an earlier boot never follows a newer
//!    record, even if clearing it did not reach the disk. A segment number is never used by two
//!    boots, so a reused file contains no valid record, and needs no zeros.
//! 4. *Each record refers to the last vote that was planned before it.* While that vote is not on
//!    the disk, the record does not count, in whatever order they were written.
//! 5. *The first record of each segment repeats the snapshot that precedes the log.* So the newest
//!    segments are sufficient. The oldest segment is removed when a durable snapshot covers all its
//!    entries **and** the first record of the next segment is durable. Segments are removed one at
//!    a time, and each removal is synced, so that a crash leaves no gap. A later switch covers the
//!    entries between the first repeated snapshot and the oldest remaining segment. Otherwise there
//!    is a [`Gap`](OpenError::Gap).
//! 6. *A snapshot file* is durable under its name before a switch refers to it. It stays until a
//!    switch to a later one is durable and nothing pins it. Then the next snapshot overwrites it.
//! 7. *A slot for votes is reused* only when a later vote is known to be durable, however many are
//!    being written.
//! 8. *Everything is read and checked before anything is written.* [`Recovery`] checks the
//!    directory, [`LoadSnapshot`] (or [`EarlyLoad`], concurrently) the snapshot, and only then
//!    [`Mend`] writes. It can be interrupted at any point and repeated. Whatever is not proven to
//!    be synced is written again, the same bytes in the same place, and synced before anything
//!    depends on it: after a failed sync, it may have been read from memory only.
//!
//! # Assumptions about the disk
//!
//! A successful sync makes the bytes of the file durable, and a sync of the directory its names. A
//! crash may tear an unsynced write anywhere, and keep any subset of such writes and names. A write
//! does not change synced bytes next to it, even in the same sector (like "powersafe overwrite" in
//! SQLite). So records of one segment may share a sector, but not a block of 128 bytes.
//!
//! A failed sync is never retried, even if the disk was only full: written data may be lost
//! although the next sync succeeds. For the log, the vote and the identity, the process ends, and
//! recovery writes again (invariant 8). A file that is not needed yet (a snapshot that is being
//! saved or received, a spare) is created again if the disk was full.
//!
//! # What cannot be detected
//!
//! Corruption of the last record looks like an incomplete write until something proves that the
//! record was synced. Until then, the record is cut off. This window is short: the next record, the
//! next vote or the idle mark ends it. The mark does not prove that it was synced itself, but it
//! contains no entries. Similarly, corruption of both copies of the newest vote is detected only if
//! the log contains a record that was written after it. Otherwise, the previous vote is taken for
//! the newest.

mod backup;
mod block;
mod chunk;
#[cfg(test)]
mod crash_tests;
mod early_load;
mod error;
mod formation;
#[cfg(test)]
mod full_disk_tests;
#[cfg(any(test, feature = "sim"))]
pub mod fuzz;
mod history;
mod identity;
mod log_reader;
mod op;
mod promises;
mod raise;
mod reapply;
mod record;
mod recovery;
mod refounding;
mod repair;
mod replay;
mod segments;
mod snapshot_check;
mod snapshot_format;
mod snapshot_load;
mod snapshot_save;
mod steps;
#[cfg(any(test, feature = "sim"))]
pub mod survey;
pub mod testing;
#[cfg(test)]
mod tests;
mod upkeep;
mod vote;
mod writer;

pub use backup::{Backup, BackupError, BackupMeta, BackupReader};
pub use chunk::{ReadChunk, RemoveFile, WriteChunk};
pub use early_load::EarlyLoad;
pub use error::{LoadError, OpenError};
pub use formation::Formation;
pub use history::HistoryReader;
pub use identity::{ClusterId, Identity, Settings};
pub use op::{BatchId, DiskBatch, DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};
pub use promises::{FoundPromises, ReadPromises, WritePromises};
pub use raise::RaiseIdentity;
pub(crate) use reapply::{Reapply, ReapplyError};
pub use recovery::{Mend, Opened, Recovery};
pub use refounding::{Refounding, Remains};
pub use snapshot_check::CheckSnapshot;
pub use snapshot_load::LoadSnapshot;
pub use snapshot_save::SaveSnapshot;
pub use upkeep::Upkeep;
pub use writer::LogWriter;
