//! Saves a snapshot: streams a view of the state to a temporary file, and renames the file once it is complete
//! and durable.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::mem;

use bytes::Bytes;
use smallvec::smallvec;

use super::block::BLOCK;
use super::snapshot_format as format;
use super::{DiskError, DiskJob, DiskOp, DiskResult, FileName, Identity};
use crate::checksum::Running;
use crate::raft::{SnapshotId, SnapshotMeta, SnapshotPoint};
use crate::replica::View;

/// The number of bytes that are requested from the view at once.
const CHUNK: usize = 256 << 10;
/// Writes of state chunks end at multiples of this page size. To overwrite only part of a page, the operating
/// system would first have to read that page from the disk.
const PAGE: usize = 4096;
/// The default number of bytes that are written between two fsyncs. Frequent small fsyncs avoid stalling the
/// fsyncs of the log for long. A driver may sleep after each fsync to throttle the snapshot.
const SYNC_EVERY: u64 = 256 << 10;
/// The maximum number of bytes between two fsyncs, when `keep_pace` speeds up the snapshot because the log is
/// growing fast.
const MAX_SYNC_EVERY: u64 = 8 << 20;

/// Temporary files with this number or higher are unfinished snapshots. Those with lower numbers are used for
/// other files, such as spare segments.
const UNFINISHED: u64 = 1 << 63;

/// Returns whether `file` is a snapshot file of any kind: complete, obsolete, or still being saved or received.
pub(super) const fn is_snapshot(file: FileName) -> bool {
    match file {
        FileName::Snapshot { .. } | FileName::Incoming { .. } | FileName::SpareSnapshot => true,
        FileName::Temporary(number) => number >= UNFINISHED,
        FileName::Identity
        | FileName::Vote
        | FileName::Promises
        | FileName::Results
        | FileName::Doubted
        | FileName::Segment(_)
        | FileName::Spare(_)
        | FileName::Cut { .. }
        | FileName::Diverged { .. }
        | FileName::Claimed { .. }
        | FileName::Damaged { .. } => false,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Start,
    Write,
    Sync,
    Tail,
    Truncate,
    LastSync,
    Rename,
    SyncDirectory,
    Done,
    Failed,
}

/// A disk job that saves a snapshot. It writes a view of the state to a temporary file in chunks with frequent
/// fsyncs, then renames the file and fsyncs the directory (disk fault 12 in `storage_rows`). The job reuses the
/// [previous snapshot's file](FileName::SpareSnapshot) if that exists.
///
/// Do not save a snapshot at the same log position as the current snapshot, unless the current snapshot [cannot
/// be read](crate::raft::Event::SnapshotUnreadable). The Raft core ignores such a snapshot, but its file would
/// replace the current file.
pub struct SaveSnapshot<V: View> {
    cluster: u128,
    point: SnapshotPoint,
    view: Option<V>,
    phase: Phase,
    file: FileName,
    hash: Running,
    written: u64,
    synced: u64,
    sync_every: u64,
    checksum: u64,
    chunk: Vec<u8>,
    error: Option<DiskError>,
    /// The error with which the view has ended early.
    view_error: Option<String>,
}

impl<V: View> fmt::Debug for SaveSnapshot<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaveSnapshot").field("last", &self.point.last).finish_non_exhaustive()
    }
}

impl<V: View> SaveSnapshot<V> {
    /// Creates a job that saves `view`, which must be the state at the log position `point`.
    pub fn new(identity: &Identity, point: SnapshotPoint, view: V) -> Self {
        Self {
            cluster: identity.cluster.unwrap_or(0),
            file: FileName::Temporary(point.last.index | UNFINISHED),
            point,
            view: Some(view),
            phase: Phase::Start,
            hash: Running::new(0),
            written: 0,
            synced: 0,
            sync_every: SYNC_EVERY,
            checksum: 0,
            chunk: Vec::new(),
            error: None,
            view_error: None,
        }
    }

    /// Sets the number of bytes between two fsyncs to `log_bytes`, clamped to between 256 KiB and 8 MiB. This
    /// lets the snapshot keep up with a log that is growing fast.
    pub(crate) fn keep_pace(&mut self, log_bytes: u64) {
        self.sync_every = log_bytes.clamp(SYNC_EVERY, MAX_SYNC_EVERY);
    }

    /// Returns the error with which the view has [ended early](View::take_error), if that made the job fail.
    pub(crate) fn view_error(&self) -> Option<&str> {
        self.view_error.as_deref()
    }

    /// Returns the metadata of the saved snapshot. Call this after the job has finished.
    pub fn take(self) -> Result<SnapshotMeta, DiskError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        if self.phase != Phase::Done {
            return Err(DiskError::Io(Some(self.file), 0));
        }
        let SnapshotPoint { last, stamp, configuration } = self.point;
        let id = SnapshotId { last, checksum: self.checksum };
        Ok(SnapshotMeta { id, len: self.written, stamp, configuration })
    }

    fn write(&mut self, data: Bytes) -> DiskOp {
        self.hash.update(&data);
        let offset = self.written;
        self.written = self.written.saturating_add(data.len() as u64);
        DiskOp::WriteAt { file: self.file, offset, data: smallvec![data] }
    }

    /// Returns the next chunk to write, or `None` at the end of the state. The first chunk starts with the
    /// file's header.
    fn chunk(&mut self) -> Option<Bytes> {
        let mut out = mem::take(&mut self.chunk);
        if self.written == 0 && out.is_empty() {
            out = format::head(self.cluster, &self.point);
        }
        while out.len() < CHUNK {
            let more = self.view.as_mut().is_some_and(|view| view.read(CHUNK, &mut out));
            if !more {
                let error = self.view.take().and_then(|mut view| view.take_error());
                self.view_error = self.view_error.take().or(error.map(|it| it.to_string()));
                break;
            }
        }
        if self.view.is_some() {
            self.chunk = Vec::with_capacity(2 * CHUNK);
            self.chunk.extend(out.drain(out.len() / PAGE * PAGE..));
        }
        (!out.is_empty()).then(|| Bytes::from(out))
    }

    fn tail(&mut self) -> DiskOp {
        let len = self.written.saturating_add(BLOCK as u64);
        let tail = Bytes::copy_from_slice(&format::tail(len, self.hash.digest()));
        let op = self.write(tail);
        self.checksum = self.hash.digest();
        op
    }
}

impl<V: View> DiskJob for SaveSnapshot<V> {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if self.phase == Phase::Failed {
            return None;
        }
        if let Some(Err(error)) = last {
            self.error = Some(error);
            self.view = None;
            self.phase = Phase::Failed;
            return Some(DiskOp::Remove { file: self.file });
        }
        let file = self.file;
        loop {
            match self.phase {
                Phase::Start => {
                    self.phase = Phase::Write;
                    return Some(DiskOp::Recycle { from: FileName::SpareSnapshot, to: file });
                }
                Phase::Write if self.written.saturating_sub(self.synced) >= self.sync_every => {
                    self.phase = Phase::Sync;
                }
                Phase::Write => match self.chunk() {
                    Some(data) => return Some(self.write(data)),
                    None => self.phase = Phase::Tail,
                },
                Phase::Sync => {
                    self.synced = self.written;
                    self.phase = Phase::Write;
                    return Some(DiskOp::Sync { file });
                }
                Phase::Tail if self.view_error.is_some() && !planted!("failed-export-is-sent") => {
                    self.phase = Phase::Failed;
                    return Some(DiskOp::Remove { file });
                }
                Phase::Tail => {
                    self.phase = Phase::Truncate;
                    return Some(self.tail());
                }
                Phase::Truncate => {
                    self.phase = Phase::LastSync;
                    return Some(DiskOp::Truncate { file, len: self.written });
                }
                Phase::LastSync => {
                    self.phase = Phase::Rename;
                    if !planted!("snapshot-is-not-synced") {
                        return Some(DiskOp::Sync { file });
                    }
                }
                Phase::Rename => {
                    self.phase = Phase::SyncDirectory;
                    return Some(DiskOp::Rename { from: file, to: FileName::snapshot(self.point.last) });
                }
                Phase::SyncDirectory => {
                    self.phase = Phase::Done;
                    return Some(DiskOp::SyncDirectory);
                }
                Phase::Done | Phase::Failed => return None,
            }
        }
    }
}
