//! The on-disk format of log segments and of their records.
//!
//! A segment starts with a 128-byte block that contains its owner, its number and the sequence number of its
//! first record. A record consists of a header block with its own checksum, an optional snapshot switch as
//! CBOR, and the encoded entries. The header contains one checksum that covers both the switch and the entries.
//! The next record starts at the next multiple of [`BLOCK`]. The padding between records is neither written nor
//! read.

use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::block::{self, BLOCK, Fields, Owner, Sealer, Unreadable};
use crate::raft::{LogIndex, SnapshotMeta, SnapshotSwitch, Term};

const SEGMENT_MAGIC: [u8; 4] = *b"QSEG";
/// The magic number at the start of every record. Recovery searches for it when it scans the data after the end
/// of the log.
pub(super) const RECORD_MAGIC: [u8; 4] = *b"QREC";

/// The byte offsets of the fields `switch_len` and `packed_len` within an encoded record header.
#[cfg(any(test, feature = "sim"))]
pub(super) const LENGTHS: [u64; 2] = [80, 88];

/// The header of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) owner: Owner,
    /// The segment's number, which is also part of its file name.
    pub(super) number: u64,
    /// The value of the boot counter when the segment was started.
    pub(super) life: u64,
    /// The sequence number of the segment's first record.
    pub(super) first: u64,
    /// The sequence number of the last record that was known to be fsynced when the segment was started.
    pub(super) synced: u64,
    /// The length of the file that was preallocated and fsynced, in bytes, or 0 if the file was not
    /// preallocated.
    pub(super) allocated: u64,
}

impl SegmentHeader {
    pub(super) fn seal(&self) -> [u8; BLOCK] {
        Sealer::new(SEGMENT_MAGIC)
            .owner(&self.owner)
            .u64(self.number)
            .u64(self.life)
            .u64(self.first)
            .u64(self.synced)
            .u64(self.allocated)
            .seal(0)
    }

    pub(super) fn open(bytes: &[u8]) -> Result<Self, Unreadable> {
        let mut fields = block::open(bytes, SEGMENT_MAGIC, 0)?;
        Ok(Self {
            owner: fields.owner(),
            number: fields.u64(),
            life: fields.u64(),
            first: fields.u64(),
            synced: fields.u64(),
            allocated: fields.u64(),
        })
    }
}

/// The fields of a log record's header. The header's own checksum is added by `seal`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct RecordHeader {
    /// The number of the segment that the record was written to.
    pub(super) segment: u64,
    /// The value of the boot counter when the record was written. This never decreases along the log, so a
    /// record with a lower value than its predecessor is a stale leftover (disk fault 9 in `storage_rows`).
    pub(super) life: u64,
    /// The record's sequence number, which is one more than that of the previous record, even across segments.
    pub(super) sequence: u64,
    /// The sequence number of the last record that was known to be fsynced when this record was created.
    pub(super) synced: u64,
    /// The generation of the latest vote record when this record was created. The record counts only if that
    /// vote is on the disk too.
    pub(super) vote: u64,
    /// The index of the record's first entry, or 0 if it has no entries. If the log already contains this
    /// index, the log is truncated there.
    pub(super) first: LogIndex,
    /// The term of the record's last entry.
    pub(super) last_term: Term,
    /// The number of entries in the record.
    pub(super) count: u64,
    /// The commit index when the record was written. This is only a hint: the true commit index may be higher.
    pub(super) commit: LogIndex,
    /// The length of the encoded snapshot switch in bytes, or 0 if the record has none.
    pub(super) switch_len: u64,
    /// The length of the encoded entries, in bytes.
    pub(super) packed_len: u64,
    /// The checksum of the record's body, which is the snapshot switch followed by the entries.
    pub(super) body: u64,
}

impl RecordHeader {
    pub(super) fn seal(&self, seed: u64) -> [u8; BLOCK] {
        Sealer::new(RECORD_MAGIC)
            .u64(self.segment)
            .u64(self.life)
            .u64(self.sequence)
            .u64(self.synced)
            .u64(self.vote)
            .u64(self.first)
            .u64(self.last_term)
            .u64(self.count)
            .u64(self.commit)
            .u64(self.switch_len)
            .u64(self.packed_len)
            .u64(self.body)
            .seal(seed)
    }

    pub(super) fn open(bytes: &[u8], seed: u64) -> Result<Self, Unreadable> {
        block::open(bytes, RECORD_MAGIC, seed).map(Self::read)
    }

    fn read(mut fields: Fields<'_>) -> Self {
        Self {
            segment: fields.u64(),
            life: fields.u64(),
            sequence: fields.u64(),
            synced: fields.u64(),
            vote: fields.u64(),
            first: fields.u64(),
            last_term: fields.u64(),
            count: fields.u64(),
            commit: fields.u64(),
            switch_len: fields.u64(),
            packed_len: fields.u64(),
            body: fields.u64(),
        }
    }

    /// Returns the length of the record's body in bytes, or `None` if the sum overflows.
    pub(super) fn body_len(&self) -> Option<u64> {
        self.switch_len.checked_add(self.packed_len)
    }
}

/// Returns whether `bytes`, which are not a valid record header, look like a torn header that was written to
/// `segment`. Stale data in a recycled file has a different segment number.
pub(super) fn looks_torn(bytes: &[u8], segment: u64) -> bool {
    bytes.starts_with(&RECORD_MAGIC) && bytes.get(8..16).is_some_and(|number| number == segment.to_le_bytes())
}

/// Encodes a snapshot switch as the CBOR pair `(snapshot, keeps_suffix)`.
pub(super) fn pack_switch(switch: &SnapshotSwitch) -> Vec<u8> {
    let mut out = Vec::new();
    // Serializing these types into a `Vec` cannot fail. If it ever did, write no bytes rather than truncated
    // CBOR.
    if ciborium::into_writer(&(&switch.snapshot, switch.keeps_suffix), &mut out).is_err() {
        out.clear();
    }
    out
}

/// Decodes a snapshot switch that [`pack_switch`] has encoded. Returns `None` if `bytes` is invalid or has
/// trailing data.
pub(super) fn unpack_switch(mut bytes: &[u8]) -> Option<SnapshotSwitch> {
    // A small scratch buffer is enough for the longest field name. By default, ciborium would zero a 4 KiB
    // buffer for each switch.
    let mut scratch = [0; 256];
    let (snapshot, keeps_suffix): (SnapshotMeta, bool) =
        ciborium::de::from_reader_with_buffer(&mut bytes, &mut scratch).ok()?;
    bytes.is_empty().then_some(SnapshotSwitch { snapshot, keeps_suffix })
}

/// Encodes the start of a record into one buffer: the segment header (only for a segment's first record), the
/// record header, and the snapshot switch. The caller writes the encoded entries after this buffer, without
/// copying them.
pub(super) fn head(
    segment: Option<&SegmentHeader>,
    header: &RecordHeader,
    seed: u64,
    switch: &[u8],
) -> Bytes {
    // Allocate exactly the final size, so that `freeze` needs no second allocation.
    let blocks = if segment.is_some() { 2 } else { 1 };
    let mut out = BytesMut::with_capacity(blocks * BLOCK + switch.len());
    if let Some(segment) = segment {
        out.put_slice(&segment.seal());
    }
    out.put_slice(&header.seal(seed));
    out.put_slice(switch);
    out.freeze()
}
