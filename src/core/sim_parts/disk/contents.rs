//! Models the contents of one file in two versions: what a reader sees through the page cache, and what is
//! durable on the storage medium.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Counts, DiskFault};
use crate::rng::Rng;

/// The sector size in bytes. In a power failure, each sector of a write may survive or be lost independently.
const SECTOR: usize = 512;

/// The contents of one file. A change becomes durable when it is synced, or by chance in a power failure.
///
/// Normally only one copy of the bytes is stored, along with an undo log of the unsynced changes. An fsync just
/// clears the undo log, and a power failure uses it to reconstruct the durable bytes.
#[derive(Debug, Clone, Default)]
pub(super) struct Contents {
    seen: Vec<u8>,
    unsynced: Vec<Unsynced>,
    /// The undo data: the bytes that the unsynced changes overwrote, concatenated in the order of the changes.
    replaced: Vec<u8>,
    /// A separate copy of the durable bytes. It exists only after a failed fsync, when undoing the unsynced
    /// changes would not yield what is on the storage medium.
    medium: Option<Vec<u8>>,
    /// The pending damage from lost or misdirected writes, which becomes visible after a power failure.
    astray: Vec<Astray>,
}

/// An unsynced change to a file, with the information needed to undo it.
#[derive(Debug, Clone)]
struct Unsynced {
    change: Change,
    len_before: usize,
    /// The number of bytes that the change overwrote or cut off, starting at its offset.
    overwritten: usize,
}

#[derive(Debug, Clone)]
enum Change {
    Truncate { len: usize },
    Write { offset: usize, data: Bytes },
}

/// The damage from a lost or misdirected write: the wrong `bytes` that the storage medium holds at `offset`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Astray {
    pub(super) fault: DiskFault,
    pub(super) offset: usize,
    pub(super) bytes: Vec<u8>,
}

impl Astray {
    /// Returns whether the damaged range overlaps the `len` bytes at `offset`.
    pub(super) fn touches(&self, offset: u64, len: u64) -> bool {
        let start = self.offset as u64;
        start < offset + len && offset < start + self.bytes.len() as u64
    }
}

/// How much of an unsynced change survives a power failure.
#[derive(Clone, Copy)]
enum Fate {
    Lost,
    /// The file grew, but the data was not written. A reader finds zeros.
    LengthOnly,
    Whole,
    /// Only the bytes before this offset within the write were persisted.
    Torn(usize),
    /// A random subset of the sectors was persisted. The value is the seed that selects them.
    Sectors(u64),
}

impl Contents {
    /// Creates a file whose `bytes` are already durable.
    pub(super) fn durable(bytes: Vec<u8>) -> Self {
        Self { seen: bytes, ..Self::default() }
    }

    /// Returns the bytes that a reader sees, including unsynced changes.
    pub(super) fn seen(&self) -> &[u8] {
        &self.seen
    }

    /// Truncates the file to `len` bytes. Does nothing if the file is not longer than that.
    pub(super) fn truncate(&mut self, len: usize) {
        let len_before = self.seen.len();
        let Some(cut) = self.seen.get(len..).filter(|cut| !cut.is_empty()) else { return };
        self.astray.retain(|astray| !astray.touches(len as u64, cut.len() as u64));
        let overwritten = cut.len();
        self.replaced.extend_from_slice(cut);
        self.seen.truncate(len);
        self.unsynced.push(Unsynced { change: Change::Truncate { len }, len_before, overwritten });
    }

    /// Writes `data` at `offset`; a gap before it reads as zeros.
    pub(super) fn write(&mut self, offset: usize, data: Bytes) {
        self.astray.retain(|astray| !astray.touches(offset as u64, data.len() as u64));
        let len_before = self.seen.len();
        let before = self.seen.get(offset..len_before.min(offset + data.len())).unwrap_or_default();
        let overwritten = before.len();
        self.replaced.extend_from_slice(before);
        put(&mut self.seen, offset, &data);
        self.unsynced.push(Unsynced { change: Change::Write { offset, data }, len_before, overwritten });
    }

    /// Records the damage of a lost or misdirected write, which becomes visible after a power failure.
    pub(super) fn leads_astray(&mut self, astray: Astray) {
        self.astray.push(astray);
    }

    /// Removes and returns the pending damage from lost or misdirected writes.
    pub(super) fn take_astray(&mut self) -> Vec<Astray> {
        core::mem::take(&mut self.astray)
    }

    /// Makes all changes durable.
    pub(super) fn sync(&mut self) {
        for Unsynced { change, .. } in self.unsynced.drain(..) {
            if let Some(medium) = &mut self.medium {
                apply(medium, &change, Fate::Whole);
            }
        }
        self.replaced.clear();
    }

    /// Simulates a failed fsync. Only some of the data reaches the storage medium, but the page cache marks all
    /// of it clean, so no later fsync writes it again (*Can Applications Recover from fsync Failures?*,
    /// ATC'20).
    pub(super) fn sync_failed(&mut self, rng: &mut Rng) {
        if self.unsynced.is_empty() {
            return;
        }
        let mut medium = self.medium.take().unwrap_or_else(|| self.taken_back(self.seen.clone()));
        for Unsynced { change, .. } in self.unsynced.drain(..) {
            apply(&mut medium, &change, Fate::draw(&change, rng));
        }
        self.replaced.clear();
        self.medium = Some(medium);
    }

    /// Simulates a power failure: a random subset of the unsynced changes survives, each possibly only in part.
    pub(super) fn crash(&mut self, rng: &mut Rng, counts: &mut Counts) {
        let seen = core::mem::take(&mut self.seen);
        let mut medium = self.medium.take().unwrap_or_else(|| self.taken_back(seen));
        for Unsynced { change, .. } in self.unsynced.drain(..) {
            let fate = Fate::draw(&change, rng);
            match fate {
                Fate::Whole => {}
                Fate::Lost => counts.lost_changes += 1,
                Fate::LengthOnly | Fate::Torn(_) | Fate::Sectors(_) => counts.torn_writes += 1,
            }
            apply(&mut medium, &change, fate);
        }
        self.replaced.clear();
        self.seen = medium;
    }

    /// Returns a copy of the file with all unsynced changes lost.
    pub(super) fn without_unsynced(&self) -> Self {
        Self::durable(self.durable_bytes().into_owned())
    }

    /// Returns the bytes of the file without its unsynced changes.
    pub(super) fn durable_bytes(&self) -> Cow<'_, [u8]> {
        match &self.medium {
            Some(medium) => Cow::Borrowed(medium),
            None if self.unsynced.is_empty() => Cow::Borrowed(&self.seen),
            None => Cow::Owned(self.taken_back(self.seen.clone())),
        }
    }

    /// Returns whether the file has no unsynced changes.
    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Corrupts the file by overwriting it with `bytes` at `offset`, both in the page cache and on the storage
    /// medium. Bytes past the end of the file are ignored.
    pub(super) fn spoil(&mut self, offset: usize, bytes: &[u8]) {
        overlay(&mut self.seen, offset, bytes);
        if let Some(medium) = &mut self.medium {
            overlay(medium, offset, bytes);
        }
    }

    /// Corrupts the file by cutting it to `len` bytes, both in the page cache and on the storage medium. The
    /// file must have no unsynced changes.
    pub(super) fn shorten(&mut self, len: usize) {
        self.seen.truncate(len);
        if let Some(medium) = &mut self.medium {
            medium.truncate(len);
        }
    }

    /// Returns whether a failed fsync left bytes that readers see, but that are not on the storage medium and
    /// that no later fsync will write.
    pub(super) fn is_cache_only(&self) -> bool {
        self.medium.as_ref().is_some_and(|medium| *medium != self.seen)
    }

    /// Undoes all unsynced changes in `bytes`, which must be the file's current contents, and returns the
    /// result.
    fn taken_back(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        let mut replaced = self.replaced.as_slice();
        for Unsynced { change, len_before, overwritten } in self.unsynced.iter().rev() {
            let (earlier, before) = replaced.split_at(replaced.len() - overwritten);
            replaced = earlier;
            bytes.resize(*len_before, 0);
            match change {
                Change::Truncate { len: offset } | Change::Write { offset, .. } => {
                    overlay(&mut bytes, *offset, before);
                }
            }
        }
        bytes
    }
}

impl Fate {
    fn draw(change: &Change, rng: &mut Rng) -> Self {
        let len = match change {
            Change::Truncate { .. } => return if rng.chance(1, 2) { Self::Whole } else { Self::Lost },
            Change::Write { data, .. } => data.len(),
        };
        match rng.below(8) {
            0..3 => Self::Whole,
            3..5 => Self::Lost,
            5 => Self::LengthOnly,
            6 => Self::Torn(rng.below(len as u64) as usize),
            _ => Self::Sectors(rng.next_u64()),
        }
    }
}

/// Overwrites `bytes` with `data` at `offset`. Data beyond the end of `bytes` is dropped.
fn overlay(bytes: &mut [u8], offset: usize, data: &[u8]) {
    let end = bytes.len().min(offset.saturating_add(data.len()));
    if let Some(place) = bytes.get_mut(offset..end) {
        place.copy_from_slice(&data[..place.len()]);
    }
}

fn put(bytes: &mut Vec<u8>, offset: usize, data: &[u8]) {
    if bytes.len() < offset {
        bytes.resize(offset, 0);
    }
    let (over, beyond) = data.split_at(data.len().min(bytes.len() - offset));
    overlay(bytes, offset, over);
    bytes.extend_from_slice(beyond);
}

fn apply(bytes: &mut Vec<u8>, change: &Change, fate: Fate) {
    let (offset, data) = match change {
        Change::Write { offset, data } => (offset, data),
        Change::Truncate { len } => {
            if matches!(fate, Fate::Whole) {
                bytes.truncate(*len);
            }
            return;
        }
    };
    match fate {
        Fate::Lost => {}
        Fate::Whole => put(bytes, *offset, data),
        Fate::Torn(at) => put(bytes, *offset, &data[..at]),
        Fate::LengthOnly => bytes.resize(bytes.len().max(offset + data.len()), 0),
        Fate::Sectors(seed) => {
            let mut rng = Rng::new(seed);
            let mut start = 0;
            while start < data.len() {
                // Sector boundaries are relative to the file, not to the write, so the first chunk may be
                // shorter than 512 bytes.
                let end = data.len().min(start + SECTOR - (offset + start) % SECTOR);
                if rng.chance(1, 2) {
                    put(bytes, offset + start, &data[start..end]);
                }
                start = end;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn crashed(mut file: Contents, seed: u64) -> Vec<u8> {
        file.crash(&mut Rng::new(seed), &mut Counts::default());
        assert!(file.is_synced());
        file.seen().to_vec()
    }

    #[test]
    fn synced_bytes_survive_every_crash() {
        let mut file = Contents::default();
        file.write(0, vec![1; 2000].into());
        file.sync();
        file.write(1000, vec![2; 1000].into());
        for seed in 0..200 {
            let after = crashed(file.clone(), seed);
            assert_eq!(after.len(), 2000);
            assert_eq!(after[..1000], [1; 1000], "seed {seed}");
            assert!(after[1000..].iter().all(|b| [1, 2].contains(b)));
        }
    }

    #[test]
    fn unsynced_write_can_be_kept_lost_torn_or_zeroed_in_a_crash() {
        let mut file = Contents::default();
        file.write(0, vec![7; 1500].into());
        let outcomes: BTreeSet<Vec<u8>> = (0..500).map(|seed| crashed(file.clone(), seed)).collect();
        assert!(outcomes.contains(&vec![]), "lost");
        assert!(outcomes.contains(&vec![7; 1500]), "whole");
        assert!(outcomes.contains(&vec![0; 1500]), "the length without the bytes");
        assert!(outcomes.iter().any(|o| o.len() % SECTOR != 0 && o.len() < 1500), "torn within a sector");
        assert!(outcomes.iter().any(|o| o.starts_with(&[0; SECTOR]) && o.ends_with(&[7])), "a hole");
    }

    #[test]
    fn crash_may_keep_a_later_write_and_lose_an_earlier_write() {
        let mut file = Contents::default();
        file.write(0, vec![1; 10].into());
        file.write(10, vec![2; 10].into());
        assert!((0..500).any(|seed| {
            let after = crashed(file.clone(), seed);
            after.len() == 20 && after[..10] == [0; 10] && after[10..] == [2; 10]
        }));
    }

    #[test]
    fn data_lost_by_failed_fsync_stays_readable_but_never_becomes_durable() {
        let mut file = Contents::default();
        file.write(0, vec![1; 100].into());
        let lost = (0..100).find_map(|seed| {
            let mut file = file.clone();
            file.sync_failed(&mut Rng::new(seed));
            file.without_unsynced().seen().is_empty().then_some(file)
        });
        let mut file = lost.expect("some seed loses the write");
        assert_eq!(file.seen(), [1; 100]);
        file.sync();
        file.crash(&mut Rng::new(0), &mut Counts::default());
        assert_eq!(file.seen(), []);
    }

    #[test]
    fn crash_may_undo_an_unsynced_truncation() {
        let mut file = Contents::durable(vec![9; 10]);
        file.truncate(4);
        let outcomes: BTreeSet<Vec<u8>> = (0..50).map(|seed| crashed(file.clone(), seed)).collect();
        assert_eq!(outcomes, BTreeSet::from([vec![9; 4], vec![9; 10]]));
    }

    #[test]
    fn undoing_random_unsynced_changes_restores_the_synced_contents() {
        let mut rng = Rng::new(1);
        for _ in 0..300 {
            let mut file = Contents::durable((0..rng.below(60)).map(|_| rng.next_u64() as u8).collect());
            let before = file.seen().to_vec();
            for _ in 0..rng.below(6) {
                let (offset, len) = (rng.below(80) as usize, rng.below(40) as usize);
                match rng.below(6) {
                    0 => file.truncate(offset),
                    _ => file.write(offset, vec![rng.next_u64() as u8; len].into()),
                }
            }
            assert_eq!(file.without_unsynced().seen(), before);
            file.sync();
            let synced = file.seen().to_vec();
            assert_eq!(file.without_unsynced().seen(), synced);
        }
    }

    #[test]
    fn simulated_disk_forgets_a_lost_write_once_it_is_overwritten() {
        let mut file = Contents::durable(vec![0; 1000]);
        let astray = Astray { fault: DiskFault::StaleWrite, offset: 100, bytes: vec![9; 50] };
        file.leads_astray(astray.clone());
        file.write(150, vec![1; 10].into());
        assert_eq!(file.clone().take_astray(), [astray]);
        file.write(149, vec![1; 10].into());
        assert_eq!(file.take_astray(), []);
    }
}
