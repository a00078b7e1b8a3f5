//! The file `results`, in which a node keeps hashes of what its program has computed, and the differences that it has
//! found (`node/guards/builds/`).
//!
//! The file has two halves of 8 KiB, which are overwritten in turn, so that a torn write leaves the earlier content. A
//! half has a block with a generation, a length and a checksum, and then the content. A content that does not fit goes
//! on in a tail of its own behind both halves, which release 0.2.0 does not read. The file only serves warnings, so
//! a node starts without it if it is missing, damaged or another disk's.

use alloc::vec::Vec;

use bytes::Bytes;
use smallvec::smallvec;
use xxhash_rust::xxh3::xxh3_64;

use super::block::{self, BLOCK, Sealer};
use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName, Identity};

const MAGIC: [u8; 4] = *b"QRES";
const FILE: FileName = FileName::Results;
const HALF: usize = 8 << 10;

/// The space for the tail of each half. A fingerprint with the most fields has 43 KiB.
const TAIL: usize = 56 << 10;

fn seed(identity: &Identity) -> u64 {
    identity.owner().map_or(0, |it| it.seed(0))
}

/// A disk job that reads the file.
#[derive(Debug, Default)]
pub(crate) struct ReadResults(pub(crate) Bytes);

impl ReadResults {
    /// Returns the newest intact content with its generation.
    pub(crate) fn newest(&self, identity: &Identity) -> Option<(u64, Vec<u8>)> {
        let halves = self.0.as_chunks::<HALF>().0.iter().take(2).enumerate().filter_map(|(number, half)| {
            let mut fields = block::open(&half[..BLOCK], MAGIC, seed(identity)).ok()?;
            let (generation, len, checksum) = (fields.u64(), fields.u64(), fields.u64());
            let tail = self.0.get(2 * HALF + number * TAIL..).unwrap_or_default();
            let content =
                Vec::from_iter(half[BLOCK..].iter().chain(tail).take(len.try_into().ok()?).copied());
            (xxh3_64(&content) == checksum).then_some((generation, content))
        });
        halves.max()
    }
}

impl DiskJob for ReadResults {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        match last {
            None => return Some(DiskOp::ReadAt { file: FILE, offset: 0, len: 2 * (HALF + TAIL) as u64 }),
            Some(Ok(DiskReply::Bytes(bytes))) => self.0 = bytes,
            Some(_) => {}
        }
        None
    }
}

/// A disk job that writes the file.
#[derive(Debug)]
pub(crate) struct WriteResults(Steps);

impl WriteResults {
    /// Writes `content`, which must fit into a half and its tail. The first `generation` is 1, and creates the file.
    pub(crate) fn new(identity: &Identity, generation: u64, mut content: Bytes) -> Self {
        test_assert!(BLOCK + content.len() <= HALF + TAIL);
        let head = Sealer::new(MAGIC).u64(generation).u64(content.len() as u64).u64(xxh3_64(&content));
        let tail = content.split_off(content.len().min(HALF - BLOCK));
        let (number, mut steps) = (generation % 2, Vec::new());
        if generation <= 1 {
            steps.extend([
                DiskOp::Create { file: FILE },
                DiskOp::Zero { file: FILE, offset: 0, len: 2 * HALF as u64 },
            ]);
        }
        let data = smallvec![head.seal_bytes(seed(identity)), content];
        steps.push(DiskOp::WriteAt { file: FILE, offset: number * HALF as u64, data });
        if !tail.is_empty() {
            let offset = 2 * HALF as u64 + number * TAIL as u64;
            steps.push(DiskOp::WriteAt { file: FILE, offset, data: smallvec![tail] });
        }
        steps.push(DiskOp::Sync { file: FILE });
        if generation <= 1 {
            steps.push(DiskOp::SyncDirectory);
        }
        Self(steps.into_iter().collect())
    }

    pub(crate) fn take(self) -> Result<(), DiskError> {
        self.0.outcome()
    }
}

impl DiskJob for WriteResults {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.0.next(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{DiskId, NodeId};
    use crate::storage::testing::MemoryDisk;

    #[test]
    fn damaged_half_leaves_the_earlier_results_and_another_disk_has_none() {
        let identity = Identity { node: NodeId(1), disk: DiskId(2), cluster: Some(3), boots: 1, name: None };
        let mut disk = MemoryDisk::default();
        for (generation, content) in [(1, "first"), (2, "second"), (3, "third")] {
            disk.finish(WriteResults::new(&identity, generation, content.into())).take().unwrap();
        }
        let read = disk.finish(ReadResults::default());
        assert_eq!(read.newest(&identity), Some((3, b"third".into())));
        assert_eq!(read.newest(&Identity { disk: DiskId(9), ..identity }), None);
        for at in HALF..HALF + BLOCK + "third".len() {
            let mut bytes = read.0.to_vec();
            bytes[at] ^= 1;
            assert_eq!(ReadResults(bytes.into()).newest(&identity), Some((2, b"second".into())));
        }
    }

    #[test]
    fn long_content_goes_on_in_the_tail_of_its_half() {
        let identity = Identity { node: NodeId(1), disk: DiskId(2), cluster: Some(3), boots: 1, name: None };
        let mut disk = MemoryDisk::default();
        for (generation, len) in (1..).zip([9_000, HALF + TAIL - BLOCK, 20, 30_000, HALF - BLOCK]) {
            let content = Vec::from_iter((0..len).map(|at| (at % 251) as u8 ^ generation as u8));
            disk.finish(WriteResults::new(&identity, generation, content.clone().into())).take().unwrap();
            assert_eq!(disk.finish(ReadResults::default()).newest(&identity), Some((generation, content)));
        }
    }
}
