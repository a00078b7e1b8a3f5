//! Entries are encoded once: the disk and all other nodes get the same bytes, and a follower writes
//! exactly the bytes that it received from the leader. A frame that goes to several peers is made once,
//! too.

use alloc::collections::VecDeque;

use bytes::Bytes;

use crate::codec::frame::Frame;
use crate::codec::peer::PeerMessage;
use crate::raft::{Entries, Entry, Message, Packed};

/// The number of cached runs: what a turn persists, and what it sends to peers that are a little
/// behind.
const RUNS: usize = 8;

/// The most cached bytes, unless the newest run alone has more.
const BYTES: usize = 4 << 20;

/// Recently packed runs of entries.
#[derive(Debug, Default)]
pub(super) struct Packing {
    recent: VecDeque<(Entries, Bytes)>,
    bytes: usize,
    /// The last append with entries, and its frame. The next peer usually gets the same.
    sealed: Option<(Message, Frame)>,
}

impl Packing {
    /// Encodes a message.
    pub(super) fn seal(&mut self, message: &PeerMessage) -> Frame {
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

    /// The packed form of `entries`, from the cache if it is there.
    pub(super) fn pack(&mut self, entries: &Entries) -> Packed {
        if let Some(packed) = self.recent.iter().rev().find_map(|(run, packed)| part(run, packed, entries)) {
            return packed.into();
        }
        let packed = Packed::of(entries);
        // Several pieces mean long entries. Packing those again copies none of their data.
        if let [whole] = packed.chunks() {
            self.remember(entries.clone(), whole.clone());
        }
        packed
    }

    /// Caches `packed` as the packed form of `entries`.
    pub(super) fn remember(&mut self, entries: Entries, packed: Bytes) {
        self.bytes += packed.len();
        self.recent.push_back((entries, packed));
        while self.recent.len() > RUNS || (self.bytes > BYTES && self.recent.len() > 1) {
            if let Some((_, old)) = self.recent.pop_front() {
                self.bytes = self.bytes.saturating_sub(old.len());
            }
        }
    }
}

/// Whether two appends are equal. Entries with the same id are equal, so their data is not
/// compared.
fn is_same(a: &Message, b: &Message) -> bool {
    let key = |message: &Message| match message {
        Message::Append { term, previous, entries, commit } => {
            Some((*term, *previous, *commit, entries.len(), entries.last_id()))
        }
        _ => None,
    };
    key(a) == key(b)
}

/// The bytes of `wanted` within a packed `run`, if it is a part of it. Comparing the first and last
/// id is enough: by the log matching property (§5.3), the entries between them are equal too.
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
    fn a_part_of_a_run_is_a_slice_of_its_bytes() {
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
    fn another_term_or_a_longer_run_is_packed_anew() {
        let mut packing = Packing::default();
        packing.pack(&run(1, 5..=9));
        for other in [run(2, 5..=9), run(1, 5..=10), run(1, 4..=9)] {
            assert_eq!(packing.pack(&other).chunks().concat(), fresh(&other));
        }
    }

    #[test]
    fn memory_is_bounded_in_runs_and_bytes() {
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
