//! Encodes and verifies *blocks*. A block is 128 bytes with a magic number, a version, fields and a checksum.
//! The identity, the vote, and the headers of segments and records are all stored as blocks.
//!
//! The positions of the magic number, the version and the checksum (the last eight bytes) are the same in every
//! version. A build can therefore tell a block of a newer version from a corrupt block, and report the version
//! in its error (disk fault 22 in `storage_rows`).

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::ClusterId;
use crate::raft::{DiskId, NodeId};

/// The length of a block in bytes. Log records start at multiples of this length, so that recovery can find
/// their headers by scanning.
pub(super) const BLOCK: usize = 128;
const CHECKED: usize = BLOCK - 8;
/// The format version of all blocks. Only the identity file also has a [later version](super::raise), which it
/// gets after a cluster upgrade.
pub(super) const VERSION: u16 = 1;

/// Rounds `len` up to a multiple of the block size. Saturates at `u64::MAX`.
pub(super) fn align(len: u64) -> u64 {
    len.checked_next_multiple_of(BLOCK as u64).unwrap_or(u64::MAX)
}

/// The cluster, node and disk that a data directory belongs to. These ids are stored in its files and seed
/// every record's checksum, so that foreign data is detected (disk faults 11 and 18 in `storage_rows`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    pub(super) disk: DiskId,
}

impl Owner {
    /// Returns the checksum seed for the records of `segment`. The seed depends on the owner and the segment
    /// number, so a record fails verification in any other segment or directory.
    pub(super) fn seed(&self, segment: u64) -> u64 {
        let mut key = [0; 48];
        let parts: [&[u8]; 4] = [
            &self.cluster.to_le_bytes(),
            &self.disk.0.to_le_bytes(),
            &self.node.0.to_le_bytes(),
            &segment.to_le_bytes(),
        ];
        let mut rest = key.as_mut_slice();
        for part in parts {
            let (head, tail) = rest.split_at_mut(part.len());
            head.copy_from_slice(part);
            rest = tail;
        }
        xxh3_64(&key)
    }
}

/// A builder for a block. Fields are appended one after the other in little-endian, and `seal` adds the
/// checksum.
#[derive(Debug, Clone)]
pub(super) struct Sealer {
    bytes: [u8; BLOCK],
    at: usize,
}

impl Sealer {
    /// Starts a block with the given magic number and format version 1.
    pub(super) fn new(magic: [u8; 4]) -> Self {
        Self::of_version(magic, VERSION)
    }

    /// Starts a block with the given magic number and format `version`.
    pub(super) fn of_version(magic: [u8; 4], version: u16) -> Self {
        Self { bytes: [0; BLOCK], at: 0 }.put(&magic).put(&version.to_le_bytes()).put(&[0; 2])
    }

    /// Appends a field of bytes.
    pub(super) fn put(mut self, field: &[u8]) -> Self {
        let end = self.at + field.len();
        test_assert!(end <= CHECKED, "a block's fields fit it");
        if let Some(space) = self.bytes.get_mut(self.at..end) {
            space.copy_from_slice(field);
        }
        self.at = end;
        self
    }

    /// Appends a `u64` field.
    pub(super) fn u64(self, value: u64) -> Self {
        self.put(&value.to_le_bytes())
    }

    /// Appends a `u128` field.
    pub(super) fn u128(self, value: u128) -> Self {
        self.put(&value.to_le_bytes())
    }

    /// Appends the cluster, disk and node ids of `owner`.
    pub(super) fn owner(self, owner: &Owner) -> Self {
        self.u128(owner.cluster).u128(owner.disk.0).u64(owner.node.0)
    }

    /// Computes the checksum with `seed`, and returns the finished block.
    pub(super) fn seal(mut self, seed: u64) -> [u8; BLOCK] {
        if let Some((checked, checksum)) = self.bytes.split_last_chunk_mut::<8>() {
            *checksum = xxh3_64_with_seed(checked, seed).to_le_bytes();
        }
        self.bytes
    }

    /// Like `seal`, but returns the block as `Bytes` for a disk write.
    pub(super) fn seal_bytes(self, seed: u64) -> Bytes {
        Bytes::copy_from_slice(&self.seal(seed))
    }
}

/// The reason why some bytes cannot be read as a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unreadable {
    /// There is no block of the expected type: the bytes are too short, or the magic number differs.
    Absent,
    /// The magic number matches, but the checksum does not.
    Checksum,
    /// The block is intact, but has a format version that this build does not support.
    Version(u16),
}

/// A cursor that reads the fields of a verified block in the order in which they were written.
#[derive(Debug, Clone)]
pub(super) struct Fields<'a>(&'a [u8]);

/// Verifies the block at the start of `bytes`, and returns its fields. Any format version other than 1 is an
/// error.
pub(super) fn open(bytes: &[u8], magic: [u8; 4], seed: u64) -> Result<Fields<'_>, Unreadable> {
    match open_any(bytes, magic, seed)? {
        (VERSION, fields) => Ok(fields),
        (version, _) => Err(Unreadable::Version(version)),
    }
}

/// Verifies the block at the start of `bytes`, and returns its format version and its fields. Accepts any
/// version.
pub(super) fn open_any(bytes: &[u8], magic: [u8; 4], seed: u64) -> Result<(u16, Fields<'_>), Unreadable> {
    let (block, _) = bytes.split_first_chunk::<BLOCK>().ok_or(Unreadable::Absent)?;
    let Some((fields, checksum)) = block.split_last_chunk::<8>() else { return Err(Unreadable::Absent) };
    let Some((found, rest)) = fields.split_first_chunk::<4>() else { return Err(Unreadable::Absent) };
    if *found != magic {
        return Err(Unreadable::Absent);
    }
    if xxh3_64_with_seed(fields, seed) != u64::from_le_bytes(*checksum) {
        return Err(Unreadable::Checksum);
    }
    let mut rest = Fields(rest);
    let version = u16::from_le_bytes(rest.take());
    let _reserved: [u8; 2] = rest.take();
    Ok((version, rest))
}

/// Rewrites `block` with a future format version and a valid checksum, for tests of how unknown versions are
/// refused.
#[cfg(any(test, feature = "sim"))]
pub(super) fn raise_version(block: &mut [u8; BLOCK]) {
    block[4..6].copy_from_slice(&(VERSION + 8).to_le_bytes());
    if let Some((checked, checksum)) = block.split_last_chunk_mut::<8>() {
        *checksum = xxh3_64(checked).to_le_bytes();
    }
}

impl Fields<'_> {
    /// Reads the next field as `N` bytes.
    pub(super) fn take<const N: usize>(&mut self) -> [u8; N] {
        // The fields of every type of block fit into 128 bytes, so this never reads past the end. If it did, it
        // would yield zeros instead of panicking.
        let (head, rest) = self.0.split_first_chunk().unwrap_or((&[0; N], &[]));
        self.0 = rest;
        *head
    }

    /// Reads the next field as a `u64`.
    pub(super) fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.take())
    }

    /// Reads the next field as a `u128`.
    pub(super) fn u128(&mut self) -> u128 {
        u128::from_le_bytes(self.take())
    }

    /// Reads the next three fields as the cluster, disk and node ids of the block's owner.
    pub(super) fn owner(&mut self) -> Owner {
        let cluster = self.u128();
        let disk = DiskId(self.u128());
        let node = NodeId(self.u64());
        Owner { cluster, node, disk }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_round_trips_and_any_flipped_bit_is_detected() {
        let block = Sealer::new(*b"QTST").u64(7).u128(9).seal(3);
        let mut fields = open(&block, *b"QTST", 3).unwrap();
        assert_eq!((fields.u64(), fields.u128()), (7, 9));
        assert_eq!(open(&block, *b"QTST", 4).unwrap_err(), Unreadable::Checksum);
        assert_eq!(open(&block, *b"QTSU", 3).unwrap_err(), Unreadable::Absent);
        for bit in 0..BLOCK * 8 {
            let mut bad = block;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(open(&bad, *b"QTST", 3).is_err(), "bit {bit}");
        }
        assert_eq!(open(&block[..BLOCK - 1], *b"QTST", 3).unwrap_err(), Unreadable::Absent);
    }

    #[test]
    fn row_22_block_of_an_unknown_version_is_not_reported_as_corrupt() {
        let mut block = Sealer::new(*b"QTST").u64(7).seal(0);
        raise_version(&mut block);
        assert_eq!(open(&block, *b"QTST", 0).unwrap_err(), Unreadable::Version(9));
    }

    #[test]
    fn row_11_checksum_seed_depends_on_cluster_node_disk_and_segment() {
        let owner = Owner { cluster: 1, node: NodeId(1), disk: DiskId(1) };
        let seeds = [
            owner.seed(1),
            owner.seed(2),
            Owner { cluster: 2, ..owner }.seed(1),
            Owner { node: NodeId(2), ..owner }.seed(1),
            Owner { disk: DiskId(2), ..owner }.seed(1),
        ];
        let distinct: alloc::collections::BTreeSet<u64> = seeds.into_iter().collect();
        assert_eq!(distinct.len(), seeds.len());
    }

    #[test]
    fn alignment_does_not_overflow() {
        assert_eq!([align(0), align(1), align(128), align(u64::MAX)], [0, 128, 128, u64::MAX]);
    }
}
