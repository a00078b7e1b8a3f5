//! Log entries, log positions, and the binary encoding of entries (the *packed* form) that is used both on the
//! network and on disk.
//!
//! An entry is a header of 32 bytes, followed by its data. Decoding CBOR would cost ten times as much, so
//! messages use CBOR only for their headers.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Deref;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::time::Millis;

/// A Raft term (§5.1). The term is 0 before the first election.
pub type Term = u64;

/// An index into the log; the first entry has index 1.
pub type LogIndex = u64;

/// The id of a node, unique within its cluster. Never 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The position of an entry: its term and its index.
///
/// Positions are ordered as in §5.4.1: a log is at least as up to date as another one if its last
/// position is not lower.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct LogId {
    /// The term in which the entry was created.
    pub term: Term,
    /// The entry's index.
    pub index: LogIndex,
}

impl LogId {
    /// The position before the first entry.
    pub const ZERO: Self = Self { term: 0, index: 0 };

    /// Creates a position from a term and an index.
    pub const fn new(term: Term, index: LogIndex) -> Self {
        Self { term, index }
    }
}

impl fmt::Debug for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

/// The two timestamps of a log entry. The leader sets them when it appends the entry, so they are the same on
/// every node.
///
/// Neither timestamp ever decreases from one entry to the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Stamp {
    /// The log time, in milliseconds. Up to cluster version 2, log time is Unix time and follows the wall
    /// clocks of the majority. From version 3 on, it continues from that value by elapsed time, and ignores
    /// changes to wall clocks.
    pub unix_ms: Millis,
    /// The total time, in milliseconds, for which the cluster has served since it was formed. This clock stands still
    /// without a leader, and while a replica's writes wait for long. Sessions and idempotency keys expire by it.
    pub cluster_ms: Millis,
}

/// The type of a log entry, which determines the meaning of its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EntryKind {
    /// An empty entry. A new leader appends a no-op to commit the entries of earlier terms (§5.4.2, §8).
    NoOp,
    /// A command for the embedder's state machine. The bytes are opaque to Raft.
    Command,
    /// A [`Configuration`](super::Configuration), as CBOR.
    Configuration,
    /// An upgrade of the cluster version. The data is the new [`Version`](super::Version), as CBOR.
    Version,
    /// A clock correction. The data is an `i64`: the number of milliseconds by which Unix time is ahead of log
    /// time from this entry on. Used only from cluster version 3 on.
    Clock,
}

impl EntryKind {
    const fn to_byte(self) -> u8 {
        match self {
            Self::NoOp => 0,
            Self::Command => 1,
            Self::Configuration => 2,
            Self::Version => 3,
            Self::Clock => 4,
        }
    }

    const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::NoOp),
            1 => Some(Self::Command),
            2 => Some(Self::Configuration),
            3 => Some(Self::Version),
            4 => Some(Self::Clock),
            _ => None,
        }
    }
}

/// An entry of the Raft log. Clones share the same data.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The term and index of the entry.
    pub id: LogId,
    /// The type of the entry, which determines the meaning of `data`.
    pub kind: EntryKind,
    /// The time at which the leader appended the entry.
    pub stamp: Stamp,
    /// The payload.
    pub data: Bytes,
}

impl Entry {
    /// Returns the encoded size of the entry in bytes, including its header. The byte limits for the log and
    /// for replication count this size.
    pub(crate) fn packed_len(&self) -> usize {
        PACKED_HEADER + self.data.len()
    }

    /// Writes the entry's fixed-size header to `out`. In the encoding, the data follows the header.
    #[inline]
    pub(super) fn pack_header(&self, out: &mut BytesMut) {
        // The cast cannot truncate: the size of an entry is limited when it is proposed or decoded.
        let first = u64::from(self.data.len() as u32) | u64::from(self.kind.to_byte()) << 32;
        let words = [first, self.id.term, self.stamp.unix_ms, self.stamp.cluster_ms];
        out.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}({} bytes)", self.id, self.kind, self.data.len())
    }
}

/// An immutable sequence of consecutive entries. Cloning only increments a reference count.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Entries(Option<Arc<[Entry]>>);

impl Entries {
    /// Returns an empty sequence.
    pub fn empty() -> Self {
        Self(None)
    }

    /// Returns the position of the last entry, or `None` if the sequence is empty.
    pub fn last_id(&self) -> Option<LogId> {
        self.last().map(|e| e.id)
    }

    /// Returns the number of bytes that [`pack`](Self::pack) writes.
    pub(crate) fn packed_len(&self) -> usize {
        self.iter().map(Entry::packed_len).sum()
    }

    /// Encodes the entries and appends them to `out`. Indexes are not encoded: the enclosing message or log
    /// record stores the index of the first entry.
    pub fn pack(&self, out: &mut BytesMut) {
        out.reserve(self.packed_len());
        for e in self.iter() {
            e.pack_header(out);
            out.put_slice(&e.data);
        }
    }

    /// Decodes all of `packed`, which [`pack`](Self::pack) wrote. `first` is the index of the first entry. The
    /// data of each entry is a slice of `packed`, not a copy.
    pub fn unpack(first: LogIndex, packed: &Bytes) -> Result<Self, UnpackError> {
        // The entries are checked and counted first, so that they can be built in their final allocation.
        let (mut rest, mut count) = (&packed[..], 0_usize);
        while !rest.is_empty() {
            let (len, header) = take_u32(rest.split_off(..PACKED_HEADER).ok_or(UnpackError::Truncated)?);
            let (kind, _) = take_u32(header);
            u8::try_from(kind).ok().and_then(EntryKind::from_byte).ok_or(UnpackError::Kind(kind))?;
            rest.split_off(..len as usize).ok_or(UnpackError::Truncated)?;
            count += 1;
            first.checked_add(count as u64).ok_or(UnpackError::Index)?;
        }
        let mut end = 0;
        let entry = |at| {
            let (len, rest) = take_u32(&packed[end..][..PACKED_HEADER]);
            let (kind, rest) = take_u32(rest);
            let (term, rest) = take_u64(rest);
            let (unix_ms, rest) = take_u64(rest);
            let (cluster_ms, _) = take_u64(rest);
            let start = end + PACKED_HEADER;
            end = start + len as usize;
            Entry {
                id: LogId::new(term, first + at as u64),
                kind: EntryKind::from_byte(kind as u8).unwrap_or(EntryKind::NoOp),
                stamp: Stamp { unix_ms, cluster_ms },
                data: packed.slice(start..end),
            }
        };
        Ok(Self((count > 0).then(|| (0..count).map(entry).collect())))
    }
}

/// The size of an encoded entry's header, in bytes. The header holds the data length, the kind, the term and
/// both timestamps, all little-endian.
pub const PACKED_HEADER: usize = 32;

fn take_u32(b: &[u8]) -> (u32, &[u8]) {
    let (head, rest) = b.split_first_chunk().unwrap_or((&[0; 4], &[]));
    (u32::from_le_bytes(*head), rest)
}

fn take_u64(b: &[u8]) -> (u64, &[u8]) {
    let (head, rest) = b.split_first_chunk().unwrap_or((&[0; 8], &[]));
    (u64::from_le_bytes(*head), rest)
}

/// An error from decoding entries with `Entries::unpack`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum UnpackError {
    /// The input ends in the middle of an entry.
    Truncated,
    /// This build does not know the kind of an entry.
    Kind(u32),
    /// The entry indexes would overflow a `u64`.
    Index,
}

impl fmt::Display for UnpackError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("the bytes end within an entry"),
            Self::Kind(kind) => write!(f, "entry kind {kind} is unknown to this version"),
            Self::Index => f.write_str("the entries' indexes pass the end of the number range"),
        }
    }
}

impl core::error::Error for UnpackError {}

impl Deref for Entries {
    type Target = [Entry];
    #[inline]
    fn deref(&self) -> &[Entry] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl From<Entry> for Entries {
    fn from(entry: Entry) -> Self {
        Self(Some(Arc::new([entry])))
    }
}

impl From<Vec<Entry>> for Entries {
    fn from(entries: Vec<Entry>) -> Self {
        Self((!entries.is_empty()).then(|| entries.into()))
    }
}

impl FromIterator<Entry> for Entries {
    fn from_iter<I: IntoIterator<Item = Entry>>(iter: I) -> Self {
        let entries: Arc<[Entry]> = iter.into_iter().collect();
        Self((!entries.is_empty()).then_some(entries))
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(term: Term, index: LogIndex, data: &'static [u8]) -> Entry {
        let stamp = Stamp { unix_ms: 5, cluster_ms: 6 };
        Entry { id: LogId::new(term, index), kind: EntryKind::Command, stamp, data: Bytes::from_static(data) }
    }

    #[test]
    fn entries_round_trip_through_pack_and_unpack() {
        let run: Entries = [entry(1, 7, b"a"), entry(2, 8, b""), entry(2, 9, b"long")].into_iter().collect();
        let mut out = BytesMut::new();
        run.pack(&mut out);
        assert_eq!(out.len(), run.packed_len());
        assert_eq!(Entries::unpack(7, &out.freeze()), Ok(run));
    }

    #[test]
    fn unpacking_truncated_input_fails_or_returns_a_prefix() {
        let run: Entries = [entry(1, 1, b"abc"), entry(1, 2, b"defg")].into_iter().collect();
        let mut out = BytesMut::new();
        run.pack(&mut out);
        let whole = out.freeze();
        for cut in 0..whole.len() {
            match Entries::unpack(1, &whole.slice(..cut)) {
                Ok(prefix) => assert!(run.starts_with(&prefix) && prefix.len() < run.len()),
                Err(e) => assert_eq!(e, UnpackError::Truncated),
            }
        }
    }

    #[test]
    fn unpack_error_reports_the_unknown_entry_kind() {
        let mut image = BytesMut::zeroed(PACKED_HEADER);
        image[4] = 9;
        assert_eq!(Entries::unpack(1, &image.freeze()), Err(UnpackError::Kind(9)));
    }

    #[test]
    fn log_ids_order_by_term_then_index() {
        assert!(LogId::new(2, 1) > LogId::new(1, 9));
        assert!(LogId::new(2, 3) > LogId::new(2, 2));
    }
}
