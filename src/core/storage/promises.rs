//! The file `promises`, in which a node records what each member's disk has acknowledged: its term, vote and
//! last committed entry. This knowledge helps to detect a disk that was rolled back.
//!
//! ```text
//! ┌──────────────────────────────┬──────────────────────────────┐
//! │ one block for each disk      │ the same, of another version │   two halves of 128 blocks
//! └──────────────────────────────┴──────────────────────────────┘
//! ```
//!
//! Each update overwrites the older half, so that an incomplete write leaves the previous version intact.
//! Acknowledged state only grows, so every valid block of either half counts. The file only adds evidence to
//! what other nodes report, so the directory is not refused if part of the file is unreadable.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use smallvec::smallvec;

use super::block::{self, BLOCK, Owner, Sealer};
use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName, Identity};
use crate::raft::{DiskId, MAX_MEMBERS, NodeId, Promise};

const MAGIC: [u8; 4] = *b"QPRM";
const FILE: FileName = FileName::Promises;
const HALF: u64 = (MAX_MEMBERS * BLOCK) as u64;

/// The segment number that seeds this file's checksums. Real segments are numbered from 1, so no log record has
/// the same seed.
const PLACE: u64 = 0;

/// A disk job that reads the `promises` file.
#[derive(Debug, Default)]
pub struct ReadPromises {
    asked: bool,
    bytes: Bytes,
    error: Option<DiskError>,
}

/// The raw content of the `promises` file. The blocks are verified later, by `open`, because their checksums
/// depend on the directory's identity.
#[derive(Debug, Clone, Default)]
pub struct FoundPromises(Bytes);

impl ReadPromises {
    /// Creates a job that reads the directory's `promises` file, if that file exists.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the content of the file. Call this after the job has finished.
    ///
    /// # Errors
    ///
    /// The disk failed. A missing file is not an error.
    pub fn take(self) -> Result<FoundPromises, DiskError> {
        match self.error {
            None | Some(DiskError::NotFound(_)) => Ok(FoundPromises(self.bytes)),
            Some(error) => Err(error),
        }
    }
}

impl DiskJob for ReadPromises {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        match last {
            Some(Ok(DiskReply::Bytes(bytes))) => self.bytes = bytes,
            Some(Ok(_)) => self.error = Some(DiskError::Io(Some(FILE), 0)),
            Some(Err(error)) => self.error = Some(error),
            None => {}
        }
        let first = !core::mem::replace(&mut self.asked, true);
        first.then_some(DiskOp::ReadAt { file: FILE, offset: 0, len: 2 * HALF })
    }
}

impl FoundPromises {
    /// Returns the acknowledged state of each disk, from all blocks that are valid for the directory of
    /// `identity`. A disk may appear twice, once from each half of the file.
    pub fn open(&self, identity: &Identity) -> Vec<(DiskId, Promise)> {
        let Some(owner) = identity.owner() else { return Vec::new() };
        self.0.chunks(BLOCK).filter_map(|block| read(block, &owner)).collect()
    }

    /// Returns whether the file has its full length, so that it can be overwritten in place.
    pub fn is_whole(&self) -> bool {
        self.0.len() as u64 == 2 * HALF
    }
}

fn read(block: &[u8], owner: &Owner) -> Option<(DiskId, Promise)> {
    let mut fields = block::open(block, MAGIC, owner.seed(PLACE)).ok()?;
    let disk = DiskId(fields.u128());
    let (term, vote) = (fields.u64(), NodeId(fields.u64()));
    let vote = Some(vote).filter(|id| id.0 > 0);
    Some((disk, Promise { term, vote, held: fields.u64() }))
}

/// A disk job that writes the acknowledged state of all members' disks to the `promises` file.
#[derive(Debug)]
pub struct WritePromises {
    ops: Steps,
}

impl WritePromises {
    /// Creates a job that writes the first 128 items of `promises` to the file in the directory of `identity`.
    /// `writing` is a counter that selects which half of the file is overwritten, and must increase with each
    /// write. Set `in_place` if the file already exists at its full length.
    pub fn new(
        identity: &Identity,
        promises: impl Iterator<Item = (DiskId, Promise)>,
        writing: u64,
        in_place: bool,
    ) -> Self {
        let mut blocks = BytesMut::new();
        if let Some(owner) = identity.owner() {
            for (disk, promise) in promises.take(MAX_MEMBERS) {
                let vote = promise.vote.map_or(0, |id| id.0);
                let block = Sealer::new(MAGIC).u128(disk.0).u64(promise.term).u64(vote).u64(promise.held);
                blocks.extend_from_slice(&block.seal(owner.seed(PLACE)));
            }
        }
        let write =
            DiskOp::WriteAt { file: FILE, offset: writing % 2 * HALF, data: smallvec![blocks.freeze()] };
        let sync = DiskOp::Sync { file: FILE };
        let ops = if in_place {
            [write, sync].into_iter().collect()
        } else {
            let zero = DiskOp::Zero { file: FILE, offset: 0, len: 2 * HALF };
            [DiskOp::Create { file: FILE }, zero, write, sync, DiskOp::SyncDirectory].into_iter().collect()
        };
        Self { ops }
    }

    /// Returns whether the write succeeded. Call this after the job has finished. After an error, the file has
    /// to be created again.
    ///
    /// # Errors
    ///
    /// The disk failed.
    pub fn take(self) -> Result<(), DiskError> {
        self.ops.outcome()
    }
}

impl DiskJob for WritePromises {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.ops.next(last)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::MemoryDisk;
    use super::*;

    fn identity(disk: u128) -> Identity {
        Identity { node: NodeId(1), disk: DiskId(disk), cluster: Some(7), boots: 3, name: None }
    }

    fn promise(held: u64) -> Promise {
        Promise { term: 4, vote: held.is_multiple_of(2).then_some(NodeId(2)), held }
    }

    fn run(disk: &mut MemoryDisk, job: &mut impl DiskJob) {
        let mut last = None;
        while let Some(op) = job.next(last.take()) {
            last = Some(disk.perform(op));
        }
    }

    fn found(disk: &mut MemoryDisk) -> FoundPromises {
        let mut read = ReadPromises::new();
        run(disk, &mut read);
        read.take().expect("the disk is well")
    }

    fn write(disk: &mut MemoryDisk, held: u64, writing: u64, in_place: bool) {
        let promises = [(DiskId(1), promise(held)), (DiskId(2), promise(held + 1))];
        let mut job = WritePromises::new(&identity(1), promises.into_iter(), writing, in_place);
        run(disk, &mut job);
        assert_eq!(job.take(), Ok(()));
    }

    #[test]
    fn peer_acknowledgements_are_read_from_both_halves_of_their_file() {
        let mut disk = MemoryDisk::default();
        let nothing = found(&mut disk);
        assert!(!nothing.is_whole() && nothing.open(&identity(1)).is_empty());
        write(&mut disk, 10, 0, false);
        write(&mut disk, 20, 1, true);
        let both = found(&mut disk);
        assert!(both.is_whole());
        let held: Vec<u64> = both.open(&identity(1)).iter().map(|(_, promise)| promise.held).collect();
        assert_eq!(held, [10, 11, 20, 21]);
        assert_eq!(both.open(&identity(1))[0], (DiskId(1), promise(10)));
        assert!(both.open(&identity(9)).is_empty(), "it is another directory's");
    }

    #[test]
    fn damaged_block_in_the_peer_acknowledgements_file_is_ignored() {
        let mut disk = MemoryDisk::default();
        write(&mut disk, 10, 0, false);
        let FoundPromises(bytes) = found(&mut disk);
        for at in [0, 5, 40, BLOCK - 1] {
            let mut image = bytes.to_vec();
            image[at] ^= 4;
            let left = FoundPromises(image.into()).open(&identity(1));
            assert_eq!(left, [(DiskId(2), promise(11))], "byte {at}");
        }
        assert_eq!(FoundPromises(bytes.slice(..BLOCK + 7)).open(&identity(1)), [(DiskId(1), promise(10))]);
    }
}
