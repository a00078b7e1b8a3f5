//! Loads a snapshot file: reads it in chunks, verifies it, and rebuilds the state. A snapshot from the leader
//! can be loaded while it is still being received.

use alloc::vec::Vec;
use core::fmt;
use core::mem;

use bytes::Bytes;

use super::block::{BLOCK, Unreadable};
use super::snapshot_format as format;
use super::{ClusterId, DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName, Identity, LoadError};
use crate::checksum::Running;
use crate::raft::{SnapshotId, SnapshotMeta, SnapshotPoint};
use crate::replica::{RestoreError, Restorer};

const CHUNK: u64 = 256 << 10;
const TAIL: u64 = BLOCK as u64;

#[derive(Debug)]
enum Phase {
    /// Reading the file from `offset` on, as far as it has been written.
    Read,
    Sync,
    Rename,
    SyncDirectory,
    Finish,
    Failed,
}

#[derive(Debug)]
struct Wanted {
    /// The cluster that the snapshot must belong to. `None` if the directory belongs to no cluster, in which
    /// case every snapshot is rejected.
    cluster: Option<ClusterId>,
    snapshot: SnapshotMeta,
}

/// A disk job that verifies a snapshot file and restores its state in one pass. A file that was received from
/// the leader is then fsynced and renamed to its final name. If verification fails, a received file is removed,
/// while the node's own snapshot file is kept for inspection.
///
/// The state is returned only after the length and the checksum have been verified (disk fault 14 in
/// `storage_rows`).
pub struct LoadSnapshot<R: Restorer> {
    /// The snapshot that the file must contain, or `None` to accept any snapshot.
    wanted: Option<Wanted>,
    from: FileName,
    /// The full length of the file in bytes. While the file is being received, only its first `written` bytes
    /// exist.
    len: u64,
    written: u64,
    /// The cluster id and the metadata from the file's header, once the header has been parsed.
    found: Option<(ClusterId, SnapshotPoint)>,
    restorer: Option<R>,
    phase: Phase,
    offset: u64,
    asked: u64,
    hash: Running,
    /// A buffer that collects the file's header and metadata. `None` once they have been parsed.
    head: Option<Vec<u8>>,
    /// The bytes of the file's trailer block that have been read so far.
    tail: Vec<u8>,
    /// The restored state, available once the whole file has been read and verified.
    state: Option<R::State>,
    /// The error with which the restorer rejected the bytes. The error is reported only if the checksum
    /// matches, because otherwise the real cause is corruption.
    refused: Option<RestoreError>,
    outcome: Option<Result<R::State, LoadError>>,
}

impl<R: Restorer> fmt::Debug for LoadSnapshot<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoadSnapshot")
            .field("wanted", &self.wanted)
            .field("from", &self.from)
            .finish_non_exhaustive()
    }
}

impl<R: Restorer> LoadSnapshot<R> {
    /// Creates a job that loads `snapshot` from the file `from`, which must be an `Incoming` or a `Snapshot`
    /// file.
    pub fn new(identity: &Identity, snapshot: SnapshotMeta, from: FileName, restorer: R) -> Self {
        let (len, outcome) = (snapshot.len, snapshot.is_checkpoint().then_some(Err(LoadError::InDatabase)));
        Self {
            outcome,
            ..Self::open(Some(Wanted { cluster: identity.cluster, snapshot }), from, len, restorer)
        }
    }

    /// Creates a job that loads `snapshot` from its `Incoming` file while that file is still being received.
    /// The job stops whenever it has read everything written so far. When more has been written, call
    /// [`go_on`](Self::go_on) and run the job again. The job does not rename or remove the file until the file
    /// is complete.
    pub fn growing(identity: &Identity, snapshot: SnapshotMeta, restorer: R) -> Self {
        let SnapshotId { last, .. } = snapshot.id;
        let from = FileName::Incoming { index: last.index, term: last.term };
        Self { written: 0, ..Self::new(identity, snapshot, from, restorer) }
    }

    /// Tells the job that the first `written` bytes of the file are available. Run the job again afterwards.
    pub fn go_on(&mut self, written: u64) {
        self.written = written.min(self.len);
    }

    /// Returns the number of bytes that have been written to the file but not read by this job yet.
    pub fn unread(&self) -> u64 {
        self.written.saturating_sub(self.offset)
    }

    /// Returns whether loading has failed, which can happen before the whole file has been received.
    pub fn has_failed(&self) -> bool {
        matches!(self.phase, Phase::Failed)
    }

    /// Creates a job that loads the file `from` of `len` bytes, whichever snapshot it contains.
    pub(super) fn any(from: FileName, len: u64, restorer: R) -> Self {
        Self::open(None, from, len, restorer)
    }

    fn open(wanted: Option<Wanted>, from: FileName, len: u64, restorer: R) -> Self {
        Self {
            wanted,
            from,
            len,
            written: len,
            found: None,
            restorer: Some(restorer),
            phase: Phase::Read,
            offset: 0,
            asked: 0,
            hash: Running::new(0),
            head: Some(Vec::new()),
            tail: Vec::new(),
            state: None,
            refused: None,
            outcome: None,
        }
    }

    /// Returns the restored state, if the job has finished successfully.
    pub fn state(&self) -> Option<&R::State> {
        self.outcome.as_ref()?.as_ref().ok()
    }

    /// Returns the error, if the job has failed.
    pub(super) fn error(&self) -> Option<&LoadError> {
        self.outcome.as_ref()?.as_ref().err()
    }

    /// Returns the restored state or the error. Call this after the job has finished.
    pub fn take(self) -> Result<R::State, LoadError> {
        self.outcome.unwrap_or(Err(LoadError::Unfinished))
    }

    /// Returns the cluster id, the metadata and the state that were found in the file, if the job has finished
    /// successfully.
    pub(super) fn take_found(self) -> Option<(ClusterId, SnapshotMeta, R::State)> {
        let state = self.outcome?.ok()?;
        let (cluster, SnapshotPoint { last, stamp, configuration }) = self.found?;
        let id = SnapshotId { last, checksum: self.hash.digest() };
        Some((cluster, SnapshotMeta { id, len: self.len, stamp, configuration }, state))
    }

    fn corrupt<T>(&self, what: &'static str) -> Result<T, LoadError> {
        Err(LoadError::Corrupt { file: self.from, what })
    }

    /// Returns the operation that reads the next chunk, or `None` if the job must wait for more of the file to
    /// be written. The last read asks for one extra byte, to detect a file that is too long.
    fn read(&mut self) -> Option<DiskOp> {
        let unread = self.unread();
        if unread == 0 && self.written < self.len {
            return None;
        }
        self.asked = unread.min(CHUNK);
        let is_last = self.offset.saturating_add(self.asked) == self.len;
        let len = self.asked.saturating_add(u64::from(is_last));
        Some(DiskOp::ReadAt { file: self.from, offset: self.offset, len })
    }

    /// Processes a chunk that has been read, and returns the next phase.
    fn take_chunk(&mut self, chunk: &Bytes) -> Result<Phase, LoadError> {
        match (chunk.len() as u64).cmp(&self.asked) {
            core::cmp::Ordering::Less => return self.corrupt("it is too short"),
            core::cmp::Ordering::Greater => return self.corrupt("it is too long"),
            core::cmp::Ordering::Equal => {}
        }
        // The trailer holds the checksum and is not covered by it, so hash only the bytes before the trailer.
        let end = self.len.saturating_sub(TAIL).saturating_sub(self.offset);
        let split = usize::try_from(end).unwrap_or(usize::MAX).min(chunk.len());
        self.hash.update(chunk.get(..split).unwrap_or(&[]));
        self.push(chunk.slice(..split))?;
        self.tail.extend_from_slice(chunk.get(split..).unwrap_or(&[]));
        self.offset = self.offset.saturating_add(self.asked);
        if self.offset < self.len {
            return Ok(Phase::Read);
        }
        self.verify()?;
        self.finish()?;
        Ok(if matches!(self.from, FileName::Incoming { .. }) { Phase::Sync } else { Phase::Finish })
    }

    /// Passes the next bytes of the file to the restorer. The header and the metadata at the start of the file
    /// are first collected and checked against the expected snapshot.
    fn push(&mut self, chunk: Bytes) -> Result<(), LoadError> {
        let Some(mut head) = self.head.take() else {
            self.restore(&chunk);
            return Ok(());
        };
        head.extend_from_slice(&chunk);
        if head.len() < BLOCK {
            self.head = Some(head);
            return Ok(());
        }
        let (cluster, point_len) = match format::open_head(&head) {
            Ok(fields) => fields,
            Err(Unreadable::Version(found)) => return Err(LoadError::Version { file: self.from, found }),
            Err(Unreadable::Absent | Unreadable::Checksum) => {
                return self.corrupt("its header cannot be read");
            }
        };
        if self.wanted.as_ref().is_some_and(|wanted| wanted.cluster != Some(cluster)) {
            return self.corrupt(LoadError::FOREIGN);
        }
        if point_len > format::MAX_POINT.min(self.len) {
            return self.corrupt("its header is too long");
        }
        let start = BLOCK.saturating_add(usize::try_from(point_len).unwrap_or(usize::MAX));
        let Some((all, state)) = head.split_at_checked(start) else {
            self.head = Some(head);
            return Ok(());
        };
        let Some(point) = format::open_point(all.get(BLOCK..).unwrap_or(&[])) else {
            return self.corrupt("its header cannot be read");
        };
        let SnapshotPoint { last, stamp, configuration } = &point;
        if let Some(Wanted { snapshot: wanted, .. }) = &self.wanted
            && (*last, *stamp, configuration) != (wanted.id.last, wanted.stamp, &wanted.configuration)
        {
            return self.corrupt("it covers other entries than expected");
        }
        self.found = Some((cluster, point));
        self.restore(state);
        Ok(())
    }

    fn restore(&mut self, state: &[u8]) {
        let Some(restorer) = self.restorer.as_mut().filter(|_| !state.is_empty()) else { return };
        if let Err(error) = restorer.push(state) {
            self.refused = Some(error);
            self.restorer = None;
        }
    }

    fn verify(&mut self) -> Result<(), LoadError> {
        if self.head.is_some() {
            return self.corrupt("it ends within its header");
        }
        let Ok((len, checksum)) = format::open_tail(&self.tail) else {
            return self.corrupt("its trailer cannot be read");
        };
        if len != self.len {
            return self.corrupt("its length does not match its trailer");
        }
        if checksum != self.hash.digest() {
            return self.corrupt("its checksum does not match its trailer");
        }
        self.hash.update(&mem::take(&mut self.tail));
        let checksum = self.hash.digest();
        if self.wanted.as_ref().is_some_and(|wanted| wanted.snapshot.id.checksum != checksum) {
            return self.corrupt("it is another snapshot than was asked for");
        }
        Ok(())
    }

    /// Finishes restoring the state, after the file has been verified.
    fn finish(&mut self) -> Result<(), LoadError> {
        if let Some(error) = self.refused.take() {
            return Err(LoadError::Restore(error));
        }
        let state = self.restorer.take().map(R::finish).transpose().map_err(LoadError::Restore)?;
        self.state = state;
        Ok(())
    }

    /// Ends the job with `error`. If the file is a completely received snapshot, returns the operation that
    /// removes it.
    fn fail(&mut self, error: LoadError) -> Option<DiskOp> {
        self.restorer = None;
        self.phase = Phase::Failed;
        self.outcome = Some(Err(error));
        let is_received = self.written == self.len && matches!(self.from, FileName::Incoming { .. });
        is_received.then_some(DiskOp::Remove { file: self.from })
    }
}

impl<R: Restorer> DiskJob for LoadSnapshot<R> {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if self.outcome.is_some() {
            return None;
        }
        match last.transpose() {
            // The leader can send a received file again, so a bad sector in it is no reason to halt.
            Err(DiskError::Io(..))
                if matches!((&self.phase, self.from), (Phase::Read, FileName::Incoming { .. })) =>
            {
                return self.fail(LoadError::Corrupt { file: self.from, what: "the disk cannot read it" });
            }
            Err(error) => return self.fail(error.into()),
            Ok(Some(DiskReply::Bytes(chunk))) => match self.take_chunk(&chunk) {
                Ok(phase) => self.phase = phase,
                Err(error) => return self.fail(error),
            },
            Ok(Some(DiskReply::Files(_))) => return self.fail(DiskError::Io(Some(self.from), 0).into()),
            Ok(Some(DiskReply::Done) | None) => {}
        }
        match self.phase {
            Phase::Read => self.read(),
            Phase::Sync => {
                self.phase = Phase::Rename;
                Some(DiskOp::Sync { file: self.from })
            }
            Phase::Rename => {
                self.phase = Phase::SyncDirectory;
                let own = |wanted: &Wanted| FileName::snapshot(wanted.snapshot.id.last);
                Some(DiskOp::Rename { from: self.from, to: self.wanted.as_ref().map_or(self.from, own) })
            }
            Phase::SyncDirectory => {
                self.phase = Phase::Finish;
                Some(DiskOp::SyncDirectory)
            }
            Phase::Finish => {
                self.outcome = Some(self.state.take().ok_or(LoadError::Unfinished));
                None
            }
            Phase::Failed => None,
        }
    }
}
