//! Tracks when keys were last used, for OBJECT IDLETIME.
//!
//! The result differs between nodes: a node sees all writes, but only the reads that it has answered itself.
//! The tracking uses bounded memory, so it is approximate. When information is missing, it errs towards a more
//! recent use.
//!
//! All times are seconds of log time.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::Relaxed;

use crate::raft::LogIndex;
use crate::time::Millis;

/// The number of slots in the table of last read times. Keys whose hashes collide share a slot.
const SLOTS: usize = 1 << 16;

const MAX_MARKS: usize = 4096;
const MAX_RESTORED: usize = 1 << 16;

#[derive(Default)]
pub(in crate::kv) struct IdleTimes {
    /// The time of the last read for each slot. The table is atomic, because queries and forks write to it
    /// without mutable access to the store.
    reads: Option<Arc<[AtomicU32; SLOTS]>>,
    /// Maps log indexes to times, so that a key's version gives the time of its last write. Each pair says that
    /// the entries from its index up to the next pair's index were applied no later than its time.
    marks: Vec<(LogIndex, u32)>,
    next_mark: Millis,
    /// The IDLETIME options of the most recently restored keys (RESTORE), by the key's version and hash.
    restored: BTreeMap<(LogIndex, u64), u64>,
}

impl IdleTimes {
    /// Returns a tracker for a fork of the store. The fork's reads are recorded in this tracker's table.
    pub(in crate::kv::store) fn fork(&self) -> Self {
        Self { reads: self.reads.clone(), next_mark: Millis::MAX, ..Self::default() }
    }

    #[inline]
    pub(in crate::kv) fn note_entry(&mut self, index: LogIndex, now: Millis) {
        if now >= self.next_mark {
            self.mark(index, now);
        }
    }

    #[cold]
    fn mark(&mut self, index: LogIndex, now: Millis) {
        if self.marks.len() == MAX_MARKS {
            // The list is full, so merge two adjacent marks. Choose the pair whose time span is smallest
            // relative to its age, which keeps the relative error of idle times low.
            let worth = |at: &usize| {
                let [before, after] = [at - 1, at + 1].map(|at| u64::from(self.marks[at].1));
                (now / 1000).saturating_sub(after) / after.saturating_sub(before).max(1)
            };
            let at = (1..MAX_MARKS - 1).max_by_key(worth).unwrap_or(1);
            self.marks[at].1 = self.marks.remove(at + 1).1;
        }
        self.marks.push((index, (now / 1000) as u32));
        self.next_mark = (now - now % 1000).saturating_add(1000);
        self.reads =
            self.reads.take().or_else(|| (0..SLOTS).map(|_| 0.into()).collect::<Arc<[_]>>().try_into().ok());
    }

    #[inline]
    pub(in crate::kv::store) fn note_read(&self, place: u64, now: Millis) {
        if let Some(reads) = &self.reads {
            reads[slot(place)].store((now / 1000) as u32, Relaxed);
        }
    }

    pub(in crate::kv::store) fn restore(&mut self, version: LogIndex, place: u64, idle: u64) {
        self.restored.insert((version, place), idle);
        if self.restored.len() > MAX_RESTORED {
            self.restored.pop_first();
        }
    }

    /// Returns the number of seconds since the last write or read of the key with this `version` and the hash
    /// `place`.
    pub(in crate::kv::store) fn of(&self, version: LogIndex, place: u64, now: Millis) -> u64 {
        let mark = self.marks.partition_point(|(index, _)| *index <= version).saturating_sub(1);
        let Some((&(_, written), reads)) = self.marks.get(mark).zip(self.reads.as_ref()) else { return 0 };
        let read = reads[slot(place)].load(Relaxed);
        let before = self.restored.get(&(version, place)).filter(|_| read <= written);
        (now / 1000).saturating_sub(read.max(written).into()) + before.unwrap_or(&0)
    }
}

/// Maps a key's hash to a slot of the read table. Uses the middle bits, because the highest bits may be the
/// key's cluster hash slot.
fn slot(place: u64) -> usize {
    (place >> 16) as usize % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_estimate_is_accurate_to_one_percent() {
        let mut times = IdleTimes::default();
        (1..=6000).for_each(|second| times.note_entry(second, 1000 * second));
        for version in 1..6000 {
            let truth = 6000 - version;
            assert!((truth - truth / 100..=truth).contains(&times.of(version, 0, 6_000_000)), "{version}");
        }
        times.restore(6000, 0, 77);
        assert_eq!(times.of(6000, 0, 6_003_000), 80);
        times.note_read(0, 6_002_000);
        assert_eq!(times.of(6000, 0, 6_003_000), 1);
    }
}
