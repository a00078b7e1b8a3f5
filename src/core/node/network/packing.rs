//! Caches encoded (*packed*) log entries, so that each entry is encoded only once.
//!
//! Entries have the same encoding on disk and on the wire. The leader therefore writes and sends the same
//! bytes, and a follower writes exactly the bytes that it received. The cache holds a few recent *runs* of
//! consecutive entries, and serves any range within a run as a slice. An append that goes to several peers is
//! also framed only once.

use alloc::collections::VecDeque;

use bytes::Bytes;

use crate::codec::frame::Frame;
use crate::codec::peer::PeerMessage;
use crate::raft::{Entries, Entry, Message, Packed};

/// The maximum number of cached runs of entries. This covers the entries that one step persists, plus those
/// that it sends to peers that lag slightly.
const RUNS: usize = 8;

/// The maximum size of the cache in bytes. The newest run of entries is kept even if it is larger.
const BYTES: usize = 4 << 20;

/// A cache of recently encoded runs of consecutive log entries.
#[derive(Debug, Default)]
pub(in crate::node) struct Packing {
    recent: VecDeque<(Entries, Bytes)>,
    bytes: usize,
    /// The last non-empty append message and its encoded frame. The next peer usually gets an identical
    /// message, and reuses the frame.
    sealed: Option<(Message, Frame)>,
}

impl Packing {
    /// Encodes a peer message as a frame, reusing cached bytes for the entries of an append.
    pub(in crate::node) fn seal(&mut self, message: &PeerMessage) -> Frame {
        let PeerMessage::Raft(append @ Message::Append { entries, .. }) = message else {
            return message.seal_chunks(|entries| self.pack(entries));
        };
        if let Some((last, frame)) = &self.sealed
            && is_same(last, append)
        {
            return frame.clone();
        }
        let frame = message.seal_chunks(|entries| self.pack(entries));
        if !entries.is_empty() {
            self.sealed = Some((append.clone(), frame.clone()));
        }
        frame
    }

    /// Returns the encoding of `entries`. The result is a slice of a cached run if possible; otherwise the
    /// entries are encoded and cached.
    pub(in crate::node) fn pack(&mut self, entries: &Entries) -> Packed {
        if let Some(packed) = self.recent.iter().rev().find_map(|(run, packed)| part(run, packed, entries)) {
            return packed.into();
        }
        let packed = Packed::of(entries);
        // Only cache an encoding that is one contiguous buffer. Several chunks mean large entries, whose data
        // is referenced and not copied, so encoding them again is cheap.
        if let [whole] = packed.chunks() {
            self.remember(entries.clone(), whole.clone());
        }
        packed
    }

    /// Caches `packed` as the encoding of `entries`, and evicts the oldest runs if the cache exceeds its
    /// limits.
    pub(in crate::node) fn remember(&mut self, entries: Entries, packed: Bytes) {
        self.bytes += packed.len();
        self.recent.push_back((entries, packed));
        while self.recent.len() > RUNS || (self.bytes > BYTES && self.recent.len() > 1) {
            if let Some((_, old)) = self.recent.pop_front() {
                self.bytes = self.bytes.saturating_sub(old.len());
            }
        }
    }
}

/// Returns whether two append messages are equal. Entries with the same term and index are identical, so their
/// data need not be compared.
fn is_same(a: &Message, b: &Message) -> bool {
    let key = |message: &Message| match message {
        Message::Append { term, previous, entries, commit } => {
            Some((*term, *previous, *commit, entries.len(), entries.last_id()))
        }
        _ => None,
    };
    key(a) == key(b)
}

/// Returns the encoding of `wanted` as a slice of `packed`, which encodes `run`. Returns `None` if `run` does
/// not contain all of `wanted`.
///
/// Comparing the ids of the first and the last entry is enough: by the Log Matching property (§5.3), the
/// entries between them are equal too.
fn part(run: &Entries, packed: &Bytes, wanted: &Entries) -> Option<Bytes> {
    let (first, last) = (wanted.first()?, wanted.last()?);
    let start = place(run, first)?;
    let end = place(run, last)?;
    if start == 0 && end + 1 == run.len() {
        return Some(packed.clone());
    }
    let from: usize = run.get(..start)?.iter().map(Entry::packed_len).sum();
    let len: usize = run.get(start..=end)?.iter().map(Entry::packed_len).sum();
    (from + len <= packed.len()).then(|| packed.slice(from..from + len))
}

/// Returns the position within `run` of the entry that has the same term and index as `entry`.
fn place(run: &Entries, entry: &Entry) -> Option<usize> {
    let first = run.first()?;
    let at = usize::try_from(entry.id.index.checked_sub(first.id.index)?).ok()?;
    (run.get(at)?.id == entry.id).then_some(at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{EntryKind, LogId, Stamp};

    fn run(term: u64, indexes: core::ops::RangeInclusive<u64>) -> Entries {
        let entry = |index| Entry {
            id: LogId::new(term, index),
            kind: EntryKind::Command,
            stamp: Stamp::default(),
            data: Bytes::from(vec![term as u8; index as usize]),
        };
        indexes.map(entry).collect()
    }

    fn fresh(entries: &Entries) -> Bytes {
        let mut out = bytes::BytesMut::new();
        entries.pack(&mut out);
        out.freeze()
    }

    #[test]
    fn subrange_of_cached_entries_reuses_their_encoded_bytes() {
        let mut packing = Packing::default();
        let whole = packing.pack(&run(1, 5..=9)).chunks()[0].clone();
        for (from, to) in [(5, 9), (5, 5), (6, 8), (9, 9), (7, 9)] {
            let part = packing.pack(&run(1, from..=to)).chunks()[0].clone();
            assert_eq!(part, fresh(&run(1, from..=to)));
            assert!(whole.as_ptr_range().contains(&part.as_ptr()), "{from}..={to} was packed again");
        }
    }

    #[test]
    fn an_append_to_several_peers_is_encoded_once() {
        let append = |term, to, commit| {
            let previous = LogId::new(1, 4);
            PeerMessage::Raft(Message::Append { term, previous, entries: run(1, 5..=to), commit })
        };
        let mut packing = Packing::default();
        let first = packing.seal(&append(1, 9, 3));
        let again = packing.seal(&append(1, 9, 3));
        assert_eq!(first.0[0].as_ptr(), again.0[0].as_ptr());
        for other in [append(2, 9, 3), append(1, 8, 3), append(1, 9, 4)] {
            assert_eq!(packing.seal(&other), other.seal(fresh));
        }
    }

    #[test]
    fn encoding_cache_misses_when_the_term_or_entry_range_differs() {
        let mut packing = Packing::default();
        packing.pack(&run(1, 5..=9));
        for other in [run(2, 5..=9), run(1, 5..=10), run(1, 4..=9)] {
            assert_eq!(packing.pack(&other).chunks().concat(), fresh(&other));
        }
    }

    #[test]
    fn encoded_entry_cache_is_limited_by_count_and_by_bytes() {
        let mut packing = Packing::default();
        for index in 1..100 {
            packing.pack(&run(index, 1..=3));
        }
        assert_eq!(packing.recent.len(), RUNS);
        packing.remember(run(1, 1..=1), Bytes::from(vec![0; BYTES + 1]));
        assert_eq!(packing.recent.len(), 1);
        assert_eq!(packing.bytes, BYTES + 1);
    }
}
