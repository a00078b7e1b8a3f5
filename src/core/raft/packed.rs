//! Encodes entries as a list of chunks, so that large payloads reach the disk and peers without being copied.

use bytes::{BufMut, Bytes, BytesMut};
use smallvec::SmallVec;

use super::{Entries, Entry, PACKED_HEADER};

/// The encoding that [`Entries::pack`] writes, split into non-empty chunks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Packed(SmallVec<[Bytes; 2]>);

impl Packed {
    /// The payload size, in bytes, from which a payload becomes a separate chunk instead of being copied.
    /// Copying a smaller payload is cheaper than reference counting it and passing it to the kernel separately.
    pub(crate) const LONG: usize = 4096;

    /// Encodes `entries`. Headers and small payloads are copied into one allocation, and large payloads are
    /// shared.
    pub(crate) fn of(entries: &Entries) -> Self {
        let is_long = |entry: &Entry| entry.data.len() >= Self::LONG;
        let copied = |entry| if is_long(entry) { PACKED_HEADER } else { entry.packed_len() };
        let mut out = BytesMut::with_capacity(entries.iter().map(copied).sum());
        let mut chunks = SmallVec::new();
        for entry in entries.iter() {
            entry.pack_header(&mut out);
            if is_long(entry) {
                chunks.extend([out.split().freeze(), entry.data.clone()]);
            } else {
                out.put_slice(&entry.data);
            }
        }
        if !out.is_empty() {
            chunks.push(out.freeze());
        }
        Self(chunks)
    }

    pub(crate) fn chunks(&self) -> &[Bytes] {
        &self.0
    }

    /// Returns the total length of all chunks, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    /// Returns the chunks with `head` inserted in front of them.
    pub(crate) fn behind(mut self, head: Bytes) -> SmallVec<[Bytes; 2]> {
        self.0.insert(0, head);
        self.0
    }
}

impl From<Bytes> for Packed {
    fn from(packed: Bytes) -> Self {
        Self(Some(packed).filter(|packed| !packed.is_empty()).into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{EntryKind, LogId, Stamp};

    #[test]
    fn entry_encoding_does_not_copy_large_payloads() {
        const LONG: usize = Packed::LONG;
        for (lengths, chunks) in
            [(&[][..], 0), (&[0, LONG - 1], 1), (&[LONG], 2), (&[7, LONG, 3 * LONG, 0, 9], 5)]
        {
            let entry = |(&len, index)| Entry {
                id: LogId::new(2, index),
                kind: EntryKind::Command,
                stamp: Stamp { unix_ms: index, cluster_ms: 5 },
                data: vec![index as u8; len].into(),
            };
            let entries: Entries = lengths.iter().zip(1..).map(entry).collect();
            let mut whole = BytesMut::new();
            entries.pack(&mut whole);
            let packed = Packed::of(&entries);
            assert_eq!(packed.chunks().concat(), whole);
            assert_eq!((packed.len(), packed.chunks().len()), (whole.len(), chunks));
            for long in entries.iter().filter(|entry| entry.data.len() >= LONG) {
                assert!(packed.chunks().iter().any(|chunk| chunk.as_ptr() == long.data.as_ptr()));
            }
        }
    }
}
