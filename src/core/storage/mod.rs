//! Stores the log, the vote and snapshots so that they survive a crash at any moment, and detects when the disk
//! has lost or corrupted them.
//!
//! This module does no I/O itself: it plans disk operations, and checks the bytes that were read. The driver
//! performs the operations on real files. The simulator performs the same operations on a disk that crashes. In
//! this module, to *sync* means to call fsync or fdatasync.
//!
//! # The directory
//!
//! | file | content |
//! | --- | --- |
//! | `identity` | node id, disk id, cluster id and boot counter: two copies, written and synced one after the other |
//! | `vote` | term and vote: two copies of each version, in slots that are used in rotation |
//! | `doubted` | a backup of the last state that has differed from the cluster's |
//! | `promises` | the term, vote and committed index that each member's disk is known to have acknowledged |
//! | `results` | hashes of what a user's program has computed, and the peers that differ |
//! | `segment-…` | the log: a header, then records |
//! | `spare-…` | a preallocated file that will become a segment |
//! | `snapshot-…` | a state with its log position, timestamps and configuration |
//! | `spare-snapshot` | the previous snapshot's file, which the next snapshot overwrites |
//! | `incoming-…`, `temporary-…` | incomplete files, which are useless after a crash |
//! | `cut-…` | what recovery cut off the end of the log, kept for inspection |
//! | `diverged-…`, `claimed-…` | an empty file that keeps the node from starting, and says why |
//! | `damaged/…/` | the files of an earlier disk that lost data, until the cluster has taken the node back |
//!
//! A `LogWriter` turns each [`Persist`](crate::raft::Persist) into one [`DiskBatch`]: first the vote record
//! and its sync, then one log record (group commit) and its sync. A record consists of a header of 128 bytes
//! with its own checksum, an optional *snapshot switch* (which makes the log continue from a new snapshot), and
//! the encoded entries, which are not copied. Records start at multiples of 128 bytes. The gaps between them
//! are neither written nor read. To truncate the log, the writer appends a record whose first index is already
//! in the log.
//!
//! # Invariants
//!
//! 1. *Records are numbered* consecutively, across segments and boots. The log is the longest sequence of valid
//!    records without a gap in these numbers, starting with the oldest segment. A record outside this sequence
//!    was never reported durable, or the disk has lost it.
//! 2. *Each record contains the number of the last record that was synced before it was created* (`synced`). So
//!    do segment headers, vote records, and the *idle mark*, an empty record that is written when the log
//!    becomes idle. If any valid block shows that a record after the end of the sequence was synced, the
//!    directory is refused. Otherwise the rest is an incomplete write, which is saved to a `cut-…` file and
//!    cleared. A driver may write several batches before it syncs, so the incomplete write can be in a segment
//!    that is not the last. Later segments then contain nothing that was reported durable, and are set aside as
//!    a whole.
//! 3. *A record is valid only where it was written.* Its checksums are seeded with the cluster, node, disk and
//!    segment number. Its header contains the segment number and the boot that wrote it. Boot numbers never
//!    decrease along the log, so a leftover record of an earlier boot never follows a newer record, even if
//!    clearing it did not reach the disk. A segment number is never used by two boots, so a reused file
//!    contains no valid record, and need not be zeroed.
//! 4. *Each record refers to the last vote that was planned before it.* A record does not count unless that
//!    vote is on the disk, whichever of the two was written first.
//! 5. *The first record of each segment repeats the switch to the snapshot that precedes the log*, so recovery
//!    needs only the newest segments. The oldest segment is removed when a durable snapshot covers all its
//!    entries **and** the first record of the next segment is durable. Segments are removed one at a time, and
//!    each removal is synced, so that a crash leaves no gap. If entries are missing between the first repeated
//!    snapshot and the oldest remaining segment, a later switch must cover them. Otherwise there is a
//!    [`Gap`](OpenError::Gap).
//! 6. *A snapshot file* is durable under its final name before a switch refers to it. The file stays until a
//!    switch to a later snapshot is durable and nothing pins it. Then the next snapshot overwrites it. A
//!    switch to a *checkpoint* refers to no file, because the state is in the user's database.
//! 7. *A vote slot is reused* only when a later vote is known to be durable, however many votes are being
//!    written.
//! 8. *Everything is read and checked before anything is written.* [`Recovery`] checks the directory,
//!    [`LoadSnapshot`] (or `EarlyLoad`, concurrently) checks the snapshot, and only then does `RepairLog` write
//!    its repairs. The repair can be interrupted at any point and repeated. Whatever is not proven to be synced
//!    is written again, with the same bytes at the same offset, and synced before anything depends on it. The
//!    reason is that after a failed sync, such data may exist only in the page cache.
//!
//! # Assumptions about the disk
//!
//! A successful sync of a file makes its bytes durable, and a sync of the directory makes its file names
//! durable. A crash may tear an unsynced write anywhere, and may keep any subset of the unsynced writes and
//! name changes. A write does not change synced bytes next to it, even in the same sector (like "powersafe
//! overwrite" in SQLite). Records of one segment may therefore share a sector, but not a block of 128 bytes.
//!
//! A failed sync is never retried, even if the disk was only full, because written data may be lost although
//! the next sync succeeds. If the file is part of the log, the vote or the identity, the process ends, and
//! recovery writes the data again (invariant 8). A file that is not needed yet (a spare, or a snapshot that is
//! being saved or received) is created again if the disk was full.
//!
//! # Disk faults
//!
//! A node repairs what a crash normally leaves behind. It halts if it cannot go on safely, and it refuses to
//! start if its directory has lost synced data. With self-repair, a node that has lost data asks to be replaced
//! instead. The exit codes are those of the server.
//!
//! Comments and tests refer to these cases by their numbers. For example, the tests of case 7 in
//! `tests/simulated/storage_rows.rs` have names that begin with `row_07`.
//!
//! 1. **A crash tears the last write.** At the next start, the node cuts the incomplete tail off the log, keeps
//!    it in a file named `cut-…`, and reports that. The tail was never acknowledged, because its fsync had not
//!    finished.
//! 2. **A record is damaged that is known to have been fsynced.** The node may have acknowledged that record,
//!    so it does not cut it off. It refuses to start with exit code 2.
//! 3. **The last record is damaged after the writes have stopped.** Each record says which earlier records were
//!    fsynced, and that is how a node tells case 2 from case 1. The last record has no successor to say so.
//!    Therefore a node writes a mark when its log becomes idle, and damage before that mark counts as case 2.
//! 4. **An fsync fails.** The node halts with exit code 3. It does not retry, because the data may be lost even
//!    if a second fsync succeeds.
//! 5. **After a failed fsync, some bytes are only in the page cache.** The next start can read them although
//!    the disk does not have them. So the node writes and fsyncs them again before anything depends on them.
//! 6. **An fsync is slow, or hangs.** A leader does not wait for its own disk if a majority of the other disks
//!    has the write, and it transfers its leadership when its disk hangs. If a majority of the disks is slow,
//!    writes wait. A follower whose disk hangs serves its clients through the leader.
//! 7. **The disk is full.** A follower with a full disk takes no more entries and forwards reads to the leader,
//!    and a leader hands over. If too few disks are left for a majority, writes are refused while reads
//!    continue. Writes resume by themselves when there is space: grow the volume. Some file systems need free
//!    space even to overwrite a file: btrfs, and XFS after `cp --reflink`. On those, the log waits for space,
//!    and so does a start. If it is the fsync that finds no space (`ENOSPC`, `EDQUOT`), the written bytes may
//!    be lost. The node then writes a snapshot or a spare segment again from its beginning. For the files
//!    `vote` and `identity`, this counts as a failed fsync (case 4). A start that finds a torn tail, and no
//!    space for the `cut-…` file, halts with exit code 3. It changes nothing that was acknowledged.
//! 8. **A read fails.** A running node counts that as damage, and replaces the file from its memory. A follower
//!    asks again for a snapshot that it has received and cannot read. A node whose memory lacks the state, for
//!    example at its start, halts with exit code 3. It never takes the error for the end of the log, so the
//!    next start finds everything.
//! 9. **A reused segment still has old records.** A node overwrites old segment files instead of creating new
//!    ones. A record from a file's earlier use is recognised as such, and marks the end of the log.
//! 10. **A record states a wrong length.** The checksum of its header, or the length of the file, reveals that
//!     before the node relies on the length.
//! 11. **The disk puts a write in the wrong place, or keeps the old contents.** The page cache hides this at
//!     first. Once the node reads from the disk itself, for example after a power failure, it is case 2.
//! 12. **A crash loses the name of a new file.** The node creates the file again. A file either has its name
//!     and all its bytes, or does not exist.
//! 13. **The node crashes after saving a snapshot, before the log refers to it.** That snapshot changes
//!     nothing, and the node starts from the earlier state and the log. If the log has a gap, the node refuses
//!     to start.
//! 14. **A snapshot is damaged or truncated.** The node refuses to start, and writes nothing. A snapshot that
//!     arrives damaged from the leader is not installed.
//! 15. **A client retries a write after the nodes have restarted from a snapshot.** The snapshot includes the
//!     sessions, so the retry gets its old reply and does not run again.
//! 16. **The stored term and vote are damaged.** They are stored twice, and one copy is enough. If both are
//!     lost, the node refuses to start.
//! 17. **A second process opens the directory.** It is refused, and told which process holds the directory.
//! 18. **The directory is that of another node or cluster, or has lost its identity.** The node says which it
//!     is, and ends with exit code 2. If it is the cluster that refuses the node, the exit code is 4.
//! 19. **The directory was wiped, rolled back or copied.** The node halts with exit code 4, and names the
//!     remedy.
//! 20. **The only node of a cluster crashes.** With no other disk to rely on, such a node commits a write only
//!     after its own fsync. The next start therefore finds every acknowledged write.
//! 21. **The state of a node differs from that of the others.** Nodes compare digests, which are hashes of
//!     their whole state. Any difference is logged, and shown by `quorate status`. A node whose digest differs
//!     from that of a majority creates the file `diverged-…`, and halts with exit code 5. It does so at each
//!     start until you replace it, and `quorate recover` refuses its directory.
//! 22. **A file has an unknown format version,** for example because a newer build wrote it. The node names the
//!     file and refuses to start. It does not take the file for damaged.
//!
//! # What cannot be detected
//!
//! Corruption of the last record looks like an incomplete write until something proves that the record was
//! synced. Until then, recovery cuts the record off. This window is short: the next record, the next vote or
//! the idle mark ends it. Nothing proves that the idle mark itself was synced, but it contains no entries.
//! Similarly, corruption of both copies of the newest vote is detected only if the log contains a record that
//! was written after that vote. Otherwise, the previous vote is taken to be the newest.
//!
//! # The files
//!
//! | purpose | files |
//! | --- | --- |
//! | disk operations, jobs and errors | `op.rs`, `steps.rs`, `error.rs` |
//! | formats | `block.rs`, `record.rs`, `snapshot_format.rs` |
//! | the small files | `identity.rs`, `vote.rs`, `promises.rs`, `results.rs`, `verdict.rs` |
//! | the backup of a doubted state | `doubted.rs` |
//! | locking out older builds after an upgrade | `raise.rs` |
//! | writing the log | `writer.rs`, `writer/`, `segments.rs`, `upkeep.rs` |
//! | reading old entries for a follower | `spans.rs` |
//! | finding damage in a running node; giving up a directory | `scrub.rs`, `set_aside.rs` |
//! | initializing a directory | `formation.rs`, `refounding.rs` |
//! | reading and repairing a directory at startup | `recovery.rs`, `log_reader.rs`, `replay.rs`, `reapply.rs`, `repair.rs` |
//! | rebuilding the state of a running node | `rebuild.rs` |
//! | saving, loading and verifying snapshots | `snapshot_save.rs`, `snapshot_load.rs`, `early_load.rs`, `snapshot_check.rs` |
//! | sending snapshots between nodes | `chunk.rs` |
//! | backups and point-in-time recovery | `backup.rs`, `export.rs`, `history.rs` |
//! | rebuilding a log from several damaged directories | `salvage/` |
//! | test support | `testing.rs`, `survey.rs`, `fuzz.rs` |
//! | tests | `tests.rs`, `crash_tests.rs`, `full_disk_tests.rs` |

pub(crate) mod backup;
mod block;
mod chunk;
#[cfg(test)]
mod crash_tests;
mod doubted;
mod early_load;
mod error;
pub(crate) mod export;
pub(crate) mod formation;
#[cfg(test)]
mod full_disk_tests;
#[cfg(any(test, feature = "sim"))]
pub mod fuzz;
pub(crate) mod history;
pub(crate) mod identity;
mod log_reader;
pub(crate) mod name;
mod op;
pub(crate) mod promises;
pub(crate) mod raise;
mod reapply;
mod rebuild;
mod record;
pub(crate) mod recovery;
pub(crate) mod refounding;
mod repair;
mod replay;
mod results;
pub(crate) mod salvage;
mod scrub;
mod segments;
mod set_aside;
pub(crate) mod snapshot_check;
mod snapshot_format;
pub(crate) mod snapshot_load;
pub(crate) mod snapshot_save;
mod spans;
mod steps;
#[cfg(any(test, feature = "sim"))]
pub mod survey;
pub mod testing;
#[cfg(test)]
mod tests;
mod upkeep;
mod verdict;
mod vote;
mod writer;

pub use backup::{Backup, BackupError, BackupMeta};
pub(crate) use chunk::{ReadChunk, RemoveFile, WriteChunk};
pub(crate) use doubted::KeepDoubted;
pub(crate) use early_load::EarlyLoad;
pub use error::{LoadError, OpenError};
pub(crate) use formation::Formation;
pub(crate) use identity::Settings;
pub use identity::{ClusterId, Identity};
pub(crate) use name::StoredName;
pub use op::{BatchId, DiskBatch, DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};
pub(crate) use promises::{FoundPromises, ReadPromises, WritePromises};
pub(crate) use raise::RaiseIdentity;
pub(crate) use reapply::{Reapply, ReapplyError};
pub(crate) use rebuild::{Rebuild, RebuildError};
pub(crate) use recovery::{Opened, Recovery, RepairLog};
pub(crate) use refounding::{has_skipped, is_successor};
pub(crate) use results::{ReadResults, WriteResults};
pub(crate) use scrub::{Damage, RewriteIdentity, Scrub};
pub(crate) use set_aside::{SetAside, home_of, is_of_cluster};
pub(crate) use snapshot_check::CheckSnapshot;
pub(crate) use snapshot_load::LoadSnapshot;
pub(crate) use snapshot_save::SaveSnapshot;
pub(crate) use spans::ReadEntries;
pub(crate) use upkeep::Upkeep;
pub(crate) use verdict::StoreVerdict;
pub(crate) use writer::LogWriter;
