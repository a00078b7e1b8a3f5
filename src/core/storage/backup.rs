//! Writes and verifies backups. A backup has the format of a [snapshot file](super::snapshot_format), but is
//! handled as a stream: it is produced from an in-memory view of the state without touching the disk, and can
//! be read without knowing its length in advance.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use super::ClusterId;
use super::block::{BLOCK, Unreadable};
use super::snapshot_format as format;
use crate::checksum::Running;
use crate::raft::SnapshotPoint;
use crate::replica::{RestoreError, StateError, View};

/// A stream that produces the bytes of a backup. Like any [`View`], it should be read on a thread other than
/// the node's.
///
/// If the state is [on disk](crate::replica::Durable), reading it may fail. The stream then ends without its
/// trailer, so that no reader accepts the backup, and [`take_error`](View::take_error) returns the cause.
pub struct Backup {
    head: Option<Vec<u8>>,
    state: Option<Box<dyn View>>,
    hash: Running,
    len: u64,
    error: Option<StateError>,
}

impl Backup {
    /// Creates a backup of `cluster` at the log position `point`. `state` must be a view of the whole replica
    /// at that position.
    pub fn new(cluster: ClusterId, point: &SnapshotPoint, state: impl View) -> Self {
        let head = Some(format::head(cluster, point));
        Self { head, state: Some(Box::new(state)), hash: Running::new(0), len: 0, error: None }
    }
}

impl View for Backup {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        let Some(state) = &mut self.state else { return false };
        let start = out.len();
        out.extend(self.head.take().unwrap_or_default());
        let has_more = state.read(target, out);
        let new = out.get(start..).unwrap_or_default();
        self.hash.update(new);
        self.len += new.len() as u64;
        if !has_more {
            (self.error, self.state) = (state.take_error(), None);
            if self.error.is_none() {
                out.extend(format::tail(self.len + BLOCK as u64, self.hash.digest()));
            }
        }
        has_more || out.len() > start
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.error.take()
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("read", &self.len).finish_non_exhaustive()
    }
}

/// Why a backup cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackupError {
    /// The file does not start with the header of a snapshot file.
    Foreign,
    /// The file has this format version, which this build does not support.
    Version(u16),
    /// The file does not end with the trailer of a snapshot file, so it is truncated or its end is damaged.
    CutShort,
    /// A checksum is wrong.
    Damaged,
    /// The file is intact, but the state machine rejects its content.
    State(RestoreError),
}

impl fmt::Display for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Foreign => f.write_str("is not a snapshot of Quorate"),
            Self::Version(version) => write!(f, "has format version {version}; use a newer build"),
            Self::CutShort => f.write_str("is cut short, or its end is damaged; use another copy"),
            Self::Damaged => f.write_str("is damaged: its checksum is wrong; use another copy"),
            Self::State(error) => write!(f, "is of a newer build or of another service: {error}"),
        }
    }
}

impl core::error::Error for BackupError {}

/// The metadata of a backup that has been verified.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct BackupMeta {
    /// The id of the cluster from which the backup was taken.
    pub cluster: ClusterId,
    /// The last log entry that the backup covers, and the cluster's members at that entry.
    pub point: SnapshotPoint,
    /// The length of the file, in bytes.
    pub len: u64,
    /// The checksum of the file.
    pub checksum: u64,
}

/// Verifies a backup as it is streamed in, and passes the serialized state to a callback such as
/// [`Restorer::push`](crate::replica::Restorer::push).
pub struct BackupReader<F> {
    push: F,
    head: Option<(ClusterId, SnapshotPoint)>,
    /// Bytes that are buffered and not yet passed on: first the incomplete header, and later the last 128 bytes
    /// seen, which may turn out to be the trailer.
    held: Vec<u8>,
    hash: Running,
    len: u64,
    /// The first error from the `push` callback. The error is reported only if the checksum matches, because
    /// otherwise corruption is the likely cause.
    refusal: Result<(), RestoreError>,
}

impl<F> fmt::Debug for BackupReader<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupReader").field("read", &self.len).finish_non_exhaustive()
    }
}

impl<F: FnMut(&[u8]) -> Result<(), RestoreError>> BackupReader<F> {
    /// Creates a reader that passes the state's bytes to `push`. Note that `push` receives them before the
    /// checksum has been verified.
    pub fn new(push: F) -> Self {
        Self { push, head: None, held: Vec::new(), hash: Running::new(0), len: 0, refusal: Ok(()) }
    }

    /// Processes the next chunk of the file. Fails if the file's header is invalid.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), BackupError> {
        self.push_through(chunk, |push, state| push(state))
    }

    /// Like `push`, but `pass` gets the state's bytes, together with the reader's own callback.
    pub(super) fn push_through(
        &mut self,
        chunk: &[u8],
        pass: impl FnOnce(&mut F, &[u8]) -> Result<(), RestoreError>,
    ) -> Result<(), BackupError> {
        self.len += chunk.len() as u64;
        self.held.extend_from_slice(chunk);
        if self.head.is_none() && self.held.len() >= BLOCK {
            self.read_head()?;
        }
        if self.head.is_some() {
            let state = self.held.drain(..self.held.len().saturating_sub(BLOCK));
            self.hash.update(state.as_slice());
            self.refusal = self.refusal.and_then(|()| pass(&mut self.push, state.as_slice()));
        }
        Ok(())
    }

    fn read_head(&mut self) -> Result<(), BackupError> {
        let (cluster, len) = format::open_head(&self.held).map_err(|error| match error {
            Unreadable::Absent => BackupError::Foreign,
            Unreadable::Checksum => BackupError::Damaged,
            Unreadable::Version(version) => BackupError::Version(version),
        })?;
        if len > format::MAX_POINT {
            return Err(BackupError::Damaged);
        }
        let end = BLOCK + len as usize;
        if let Some(cbor) = self.held.get(BLOCK..end) {
            self.head = Some((cluster, format::open_point(cbor).ok_or(BackupError::Damaged)?));
            self.hash.update(self.held.drain(..end).as_slice());
        }
        Ok(())
    }

    /// Verifies the length and the checksum after the whole file has been pushed, and returns the backup's
    /// metadata.
    pub fn finish(self) -> Result<BackupMeta, BackupError> {
        let headless = if self.held.len() < BLOCK { BackupError::Foreign } else { BackupError::CutShort };
        let (cluster, point) = self.head.ok_or(headless)?;
        let (len, checksum) = format::open_tail(&self.held).map_err(|_| BackupError::CutShort)?;
        if (len, checksum) != (self.len, self.hash.digest()) {
            return Err(BackupError::Damaged);
        }
        self.refusal.map_err(BackupError::State)?;
        Ok(BackupMeta { cluster, point, len, checksum })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Configuration, LogId, Stamp};

    fn file() -> Vec<u8> {
        let (last, stamp, configuration) = (LogId::new(2, 9), Stamp::default(), Configuration::default());
        let mut backup = Backup::new(7, &SnapshotPoint { last, stamp, configuration }, b"the state".to_vec());
        let mut file = Vec::new();
        while backup.read(4, &mut file) {}
        file
    }

    fn read(file: &[u8], piece: usize) -> Result<Vec<u8>, BackupError> {
        let mut state = Vec::new();
        let mut reader = BackupReader::new(|bytes| {
            state.extend(bytes);
            Ok(())
        });
        file.chunks(piece).try_for_each(|chunk| reader.push(chunk))?;
        let meta = reader.finish()?;
        assert_eq!((meta.cluster, meta.point.last.index, meta.len), (7, 9, file.len() as u64));
        Ok(state)
    }

    #[test]
    fn backup_round_trips_when_read_in_chunks_of_any_size() {
        let file = file();
        (1..=file.len()).for_each(|piece| assert_eq!(read(&file, piece).unwrap(), b"the state"));
    }

    #[test]
    fn backup_with_a_flipped_bit_truncation_or_trailing_byte_is_rejected() {
        let file = file();
        for bit in 0..8 * file.len() {
            let mut flipped = file.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&flipped, 100).is_err() && read(&file[..bit / 8], 100).is_err(), "bit {bit}");
        }
        assert_eq!(read(&[&file[..], b"\n"].concat(), 100), Err(BackupError::CutShort));
    }
}
