//! Finds the records of a segment without relying on the segment's header or on earlier records.

use bytes::Bytes;

use crate::raft::{Entries, SnapshotSwitch};
use crate::storage::block::{BLOCK, Owner, Unreadable, align};
use crate::storage::record::{self, RECORD_MAGIC, RecordHeader};
use crate::storage::{FileName, OpenError};

/// A record whose header is intact.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) offset: u64,
    /// The offset at which the next record starts.
    pub(super) end: u64,
    pub(super) header: RecordHeader,
    /// The snapshot switch and the entries, or `None` if they are damaged.
    pub(super) body: Option<(Option<SnapshotSwitch>, Entries)>,
}

/// Returns the records of segment `number` in the order of their offsets.
///
/// Behind an unreadable header, the search tries each following block. Old data in a recycled file is never
/// mistaken for a record, because checksums are seeded with the owner and the segment number. An item is an
/// error if a record is intact but was written by a newer build.
pub(super) fn records(
    owner: Owner,
    number: u64,
    bytes: &Bytes,
) -> impl Iterator<Item = Result<Record, OpenError>> {
    let (file, seed, mut at) = (FileName::Segment(number), owner.seed(number), BLOCK);
    core::iter::from_fn(move || {
        loop {
            let (offset, block) = (at as u64, bytes.get(at..).filter(|rest| rest.len() >= BLOCK)?);
            at += BLOCK;
            let header = match RecordHeader::open(block, seed) {
                Ok(header) => header,
                Err(Unreadable::Version(found)) => return Some(Err(OpenError::Version { file, found })),
                Err(Unreadable::Absent | Unreadable::Checksum) => continue,
            };
            let len = header.body_len().and_then(|len| usize::try_from(len).ok()).unwrap_or(usize::MAX);
            let (start, stop) = (at, at.saturating_add(len));
            let end = align(stop as u64);
            at = usize::try_from(end).unwrap_or(usize::MAX);
            let intact = bytes.get(start..stop).filter(|it| crate::checksum::of(it, seed) == header.body);
            let what = "the record is of a form that this build does not know";
            let malformed = OpenError::Malformed { file, offset, index: header.first, what };
            let body = intact.map(|_| decode(&header, &bytes.slice(start..stop)).ok_or(malformed));
            return Some(body.transpose().map(|body| Record { offset, end, header, body }));
        }
    })
}

fn decode(header: &RecordHeader, body: &Bytes) -> Option<(Option<SnapshotSwitch>, Entries)> {
    let switch = body.get(..usize::try_from(header.switch_len).ok()?)?;
    let entries = Entries::unpack(header.first, &body.slice(switch.len()..)).ok()?;
    let switch = if switch.is_empty() { None } else { Some(record::unpack_switch(switch)?) };
    (entries.len() as u64 == header.count).then_some((switch, entries))
}

/// Returns whether `block`, which fails its checksum, was probably the header of record `sequence` in segment
/// `number`. Two of three fields must match, so that a single flipped bit cannot hide the record. Old records
/// in a recycled file match only in the magic number.
pub(super) fn resembles_header(block: &[u8], number: u64, sequence: u64) -> bool {
    let has = |at: usize, value: u64| block.get(at..at + 8).is_some_and(|it| it == value.to_le_bytes());
    let signs = [block.starts_with(&RECORD_MAGIC), has(8, number), has(24, sequence)];
    signs.into_iter().filter(|sign| *sign).count() >= 2
}
