//! The format of a snapshot file. The file has four parts:
//!
//! 1. A header block with the magic number, the version, the cluster id and the length of part 2.
//! 2. The log position, the timestamps and the cluster configuration, as CBOR.
//! 3. The bytes of the state.
//! 4. A trailer block with the length of the file and the checksum of everything before the trailer.
//!
//! The file does not depend on the node that wrote it, because it is sent to other nodes. Equal states give
//! equal files.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::ClusterId;
use super::block::{self, BLOCK, Sealer, Unreadable};
use crate::raft::{Configuration, LogId, SnapshotPoint, Stamp};

const HEAD_MAGIC: [u8; 4] = *b"QSNP";
const TAIL_MAGIC: [u8; 4] = *b"QEND";
/// The maximum length of a snapshot's CBOR metadata, in bytes. A longer length is treated as corruption.
pub(super) const MAX_POINT: u64 = 16 << 20;

#[derive(Serialize)]
struct PointRef<'a>(&'a LogId, &'a Stamp, &'a Configuration);

#[derive(Deserialize)]
struct Point(LogId, Stamp, Configuration);

/// Encodes the start of a snapshot file: the header block, followed by `point` as CBOR.
pub(super) fn head(cluster: ClusterId, point: &SnapshotPoint) -> Vec<u8> {
    let mut cbor = Vec::new();
    let fields = PointRef(&point.last, &point.stamp, &point.configuration);
    // Serializing into a `Vec` cannot fail. If it ever did, the empty metadata would be rejected when the file
    // is loaded.
    if ciborium::into_writer(&fields, &mut cbor).is_err() {
        cbor.clear();
    }
    seal_head(cluster, &cbor)
}

/// Returns the header block, followed by the already encoded metadata `cbor`.
pub(super) fn seal_head(cluster: ClusterId, cbor: &[u8]) -> Vec<u8> {
    let mut out = Sealer::new(HEAD_MAGIC).u128(cluster).u64(cbor.len() as u64).seal(0).to_vec();
    out.extend_from_slice(cbor);
    out
}

/// Parses the header block of a snapshot file. Returns the cluster id, and the length of the CBOR metadata that
/// follows.
pub(super) fn open_head(bytes: &[u8]) -> Result<(ClusterId, u64), Unreadable> {
    let mut fields = block::open(bytes, HEAD_MAGIC, 0)?;
    Ok((fields.u128(), fields.u64()))
}

/// Decodes a snapshot's CBOR metadata: the last entry that it covers, that entry's timestamps, and the
/// configuration.
pub(super) fn open_point(mut cbor: &[u8]) -> Option<SnapshotPoint> {
    let Point(last, stamp, configuration) = ciborium::from_reader(&mut cbor).ok()?;
    cbor.is_empty().then_some(SnapshotPoint { last, stamp, configuration })
}

/// Encodes the trailer block. `len` is the length of the file including the trailer, and `checksum` covers
/// everything before the trailer.
pub(super) fn tail(len: u64, checksum: u64) -> [u8; BLOCK] {
    Sealer::new(TAIL_MAGIC).u64(len).u64(checksum).seal(0)
}

/// Parses the trailer block, and returns the file length and the checksum that it holds.
pub(super) fn open_tail(bytes: &[u8]) -> Result<(u64, u64), Unreadable> {
    let mut fields = block::open(bytes, TAIL_MAGIC, 0)?;
    Ok((fields.u64(), fields.u64()))
}
