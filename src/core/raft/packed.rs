//! Packed entries in pieces, so that the data of long entries reaches disk and peers without a copy.

use bytes::{BufMut, Bytes, BytesMut};
use smallvec::SmallVec;

use super::{Entries, Entry, PACKED_HEADER};

/// The bytes that [`Entries::pack`] writes, in pieces that are not empty.
#[derive(Debug, Clone, Default)]
pub(crate) struct Packed(SmallVec<[Bytes; 2]>);

impl Packed {
    /// Data of this many bytes is a piece of its own. Shorter data is cheaper to copy than to count
    /// references to, and to pass to the kernel separately.
    pub(crate) const LONG: usize = 4096;

    /// Packs `entries`. Headers and short data share one allocation.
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

    /// The length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    /// `head`, followed by the pieces.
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
    fn pieces_are_the_packed_form_and_share_long_data() {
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
