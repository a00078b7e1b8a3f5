//! A backup is a [snapshot file](super::snapshot_format) as a stream: written from a view without a disk,
//! and read without knowing its length.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use super::ClusterId;
use super::block::{BLOCK, Unreadable};
use super::snapshot_format as format;
use crate::checksum::Running;
use crate::raft::SnapshotPoint;
use crate::replica::{RestoreError, View};

/// The bytes of a backup. Read them on another thread than the node's, as those of any [`View`].
pub struct Backup {
    head: Option<Vec<u8>>,
    state: Option<Box<dyn View>>,
    hash: Running,
    len: u64,
}

impl Backup {
    /// A backup of `cluster` at `point`. `state` is the view of a whole replica there.
    pub fn new(cluster: ClusterId, point: &SnapshotPoint, state: impl View) -> Self {
        let head = Some(format::head(cluster, point));
        Self { head, state: Some(Box::new(state)), hash: Running::new(0), len: 0 }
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
            self.state = None;
            out.extend(format::tail(self.len + BLOCK as u64, self.hash.digest()));
        }
        true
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
    /// It does not begin as a snapshot file does.
    Foreign,
    /// Its format has this version, which this build does not know.
    Version(u16),
    /// It does not end as a snapshot file does.
    CutShort,
    /// A checksum is wrong.
    Damaged,
    /// The file is whole, but the state machine refuses it.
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

/// What the file of a verified backup says about itself.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct BackupMeta {
    /// The cluster that it was taken from.
    pub cluster: ClusterId,
    /// The last entry in it, and the members at that entry.
    pub point: SnapshotPoint,
    /// Its length in bytes.
    pub len: u64,
    /// The checksum of the file.
    pub checksum: u64,
}

/// Verifies a backup, and hands the state in it to a function such as
/// [`Restorer::push`](crate::replica::Restorer::push).
pub struct BackupReader<F> {
    push: F,
    head: Option<(ClusterId, SnapshotPoint)>,
    /// The incomplete head, and later the bytes that may be the last block.
    held: Vec<u8>,
    hash: Running,
    len: u64,
    /// Reported only if the checksum is right: damage is the likelier cause.
    refusal: Result<(), RestoreError>,
}

impl<F> fmt::Debug for BackupReader<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupReader").field("read", &self.len).finish_non_exhaustive()
    }
}

impl<F: FnMut(&[u8]) -> Result<(), RestoreError>> BackupReader<F> {
    /// `push` gets bytes before their checksum is verified.
    pub fn new(push: F) -> Self {
        Self { push, head: None, held: Vec::new(), hash: Running::new(0), len: 0, refusal: Ok(()) }
    }

    /// Adds the next bytes of the file. Fails if its beginning is wrong.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), BackupError> {
        self.len += chunk.len() as u64;
        self.held.extend_from_slice(chunk);
        if self.head.is_none() && self.held.len() >= BLOCK {
            self.read_head()?;
        }
        if self.head.is_some() {
            let state = self.held.drain(..self.held.len().saturating_sub(BLOCK));
            self.hash.update(state.as_slice());
            self.refusal = self.refusal.and_then(|()| (self.push)(state.as_slice()));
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

    /// Verifies the file after its last byte.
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
    fn the_state_comes_back_from_pieces_of_any_length() {
        let file = file();
        (1..=file.len()).for_each(|piece| assert_eq!(read(&file, piece).unwrap(), b"the state"));
    }

    #[test]
    fn no_flipped_bit_no_cut_and_no_added_byte_is_accepted() {
        let file = file();
        for bit in 0..8 * file.len() {
            let mut flipped = file.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&flipped, 100).is_err() && read(&file[..bit / 8], 100).is_err(), "bit {bit}");
        }
        assert_eq!(read(&[&file[..], b"\n"].concat(), 100), Err(BackupError::CutShort));
    }
}
