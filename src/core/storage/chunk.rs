//! Disk jobs for transferring a snapshot between nodes: the sender reads the file in chunks, and the receiver
//! writes them. Also has the job that removes a file.

use bytes::Bytes;

use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};
use crate::raft::{SnapshotId, SnapshotMeta};

/// A snapshot that is being received is fsynced about once per this number of bytes. One large fsync at the end
/// would stall the fsyncs of the log.
const SYNC_EVERY: u64 = 1 << 20;

/// A disk job that reads one chunk of a snapshot file.
#[derive(Debug)]
pub struct ReadChunk {
    op: Option<DiskOp>,
    file: FileName,
    expected: u64,
    outcome: Result<Bytes, DiskError>,
}

impl ReadChunk {
    /// Creates a job that reads `len` bytes at `offset` from the file of `snapshot`. The chunk is shorter only
    /// at the end of the file.
    pub fn new(snapshot: &SnapshotMeta, offset: u64, len: u64) -> Self {
        let file = FileName::snapshot(snapshot.id.last);
        let expected = len.min(snapshot.len.saturating_sub(offset));
        let op = (expected > 0).then_some(DiskOp::ReadAt { file, offset, len: expected });
        Self { op, file, expected, outcome: Ok(Bytes::new()) }
    }

    /// Returns the chunk that was read. Call this after the job has finished.
    pub fn take(self) -> Result<Bytes, DiskError> {
        self.outcome
    }
}

impl DiskJob for ReadChunk {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if let Some(result) = last {
            self.outcome = match result {
                Ok(DiskReply::Bytes(bytes)) if bytes.len() as u64 == self.expected => Ok(bytes),
                Ok(_) => Err(DiskError::Io(Some(self.file), 0)),
                Err(error) => Err(error),
            };
        }
        self.op.take()
    }
}

/// A disk job that writes one chunk of a snapshot that is being received.
#[derive(Debug)]
pub struct WriteChunk {
    ops: Steps,
    written: u64,
}

impl WriteChunk {
    /// Creates a job that writes `data` at `offset` into the incoming file of `snapshot`. If `offset` is 0, the
    /// job creates the file first.
    pub fn new(snapshot: SnapshotId, offset: u64, data: Bytes) -> Self {
        let file = FileName::Incoming { index: snapshot.last.index, term: snapshot.last.term };
        let written = offset.saturating_add(data.len() as u64);
        let create = (offset == 0).then_some(DiskOp::Create { file });
        let write = DiskOp::WriteAt { file, offset, data: smallvec::smallvec![data] };
        let sync = (offset / SYNC_EVERY != written / SYNC_EVERY).then_some(DiskOp::Sync { file });
        let ops = create.into_iter().chain([write]).chain(sync).collect();
        Self { ops, written }
    }

    /// Returns the file offset of the end of the written chunk. Call this after the job has finished.
    pub fn take(self) -> Result<u64, DiskError> {
        self.ops.outcome().map(|()| self.written)
    }
}

impl DiskJob for WriteChunk {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.ops.next(last)
    }
}

/// A disk job that removes a file, and fsyncs the directory to make the removal durable.
#[derive(Debug)]
pub struct RemoveFile {
    ops: Steps,
}

impl RemoveFile {
    /// Creates a job that removes `file`. A missing file is not an error.
    pub fn new(file: FileName) -> Self {
        Self { ops: [DiskOp::Remove { file }, DiskOp::SyncDirectory].into_iter().collect() }
    }

    /// Returns whether the removal succeeded. Call this after the job has finished.
    pub fn take(self) -> Result<(), DiskError> {
        self.ops.outcome()
    }
}

impl DiskJob for RemoveFile {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.ops.next(last)
    }
}
