//! The file `results`, in which a node keeps hashes of what its program has computed, and the differences that it has
//! found (`node/guards/builds/`).
//!
//! The file has two halves of 8 KiB, which are overwritten in turn, so that a torn write leaves the earlier content. A
//! half has a block with a generation, a length and a checksum, and then the content. The file only serves warnings, so
//! a node starts without it if it is missing, damaged or another disk's.

use bytes::Bytes;
use smallvec::smallvec;
use xxhash_rust::xxh3::xxh3_64;

use super::block::{self, BLOCK, Sealer};
use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName, Identity};

const MAGIC: [u8; 4] = *b"QRES";
const FILE: FileName = FileName::Results;
const HALF: usize = 8 << 10;

fn seed(identity: &Identity) -> u64 {
    identity.owner().map_or(0, |it| it.seed(0))
}

/// A disk job that reads the file.
#[derive(Debug, Default)]
pub(crate) struct ReadResults(pub(crate) Bytes);

impl ReadResults {
    /// Returns the newest intact content with its generation.
    pub(crate) fn newest(&self, identity: &Identity) -> Option<(u64, &[u8])> {
        let halves = self.0.as_chunks::<HALF>().0.iter().filter_map(|half| {
            let mut fields = block::open(&half[..BLOCK], MAGIC, seed(identity)).ok()?;
            let (generation, len, checksum) = (fields.u64(), fields.u64(), fields.u64());
            let content = half[BLOCK..].get(..usize::try_from(len).ok()?)?;
            (xxh3_64(content) == checksum).then_some((generation, content))
        });
        halves.max()
    }
}

impl DiskJob for ReadResults {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        match last {
            None => return Some(DiskOp::ReadAt { file: FILE, offset: 0, len: 2 * HALF as u64 }),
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
    /// Writes `content`, which must fit into a half. The first `generation` is 1, and creates the file.
    pub(crate) fn new(identity: &Identity, generation: u64, content: Bytes) -> Self {
        test_assert!(BLOCK + content.len() <= HALF);
        let head = Sealer::new(MAGIC).u64(generation).u64(content.len() as u64).u64(xxh3_64(&content));
        let data = smallvec![head.seal_bytes(seed(identity)), content];
        let write = DiskOp::WriteAt { file: FILE, offset: generation % 2 * HALF as u64, data };
        let sync = DiskOp::Sync { file: FILE };
        if generation > 1 {
            return Self([write, sync].into_iter().collect());
        }
        let zero = DiskOp::Zero { file: FILE, offset: 0, len: 2 * HALF as u64 };
        Self([DiskOp::Create { file: FILE }, zero, write, sync, DiskOp::SyncDirectory].into_iter().collect())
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
        assert_eq!(read.newest(&identity), Some((3, &b"third"[..])));
        assert_eq!(read.newest(&Identity { disk: DiskId(9), ..identity }), None);
        for at in HALF..HALF + BLOCK + "third".len() {
            let mut bytes = read.0.to_vec();
            bytes[at] ^= 1;
            assert_eq!(ReadResults(bytes.into()).newest(&identity), Some((2, &b"second"[..])));
        }
    }
}
