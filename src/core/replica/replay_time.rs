//! Makes a snapshot due once the entries since the last one would take long to apply again.
//!
//! A restart applies those entries, and so does the rebuilding of a state after a panic. The size of the log says too little
//! about that time: 12,000 commands of 2 ms take 24 s, and have less than a megabyte.

use crate::time::Micros;

/// The time that the replay of a small state may take, if a supervisor measures all its entries.
const QUICK_REPLAY: Micros = 1_000_000;

/// A replay may also take this many times as long as the last snapshot took. So snapshots add at most a quarter to the work.
const SNAPSHOT_FACTOR: u64 = 4;

/// The time that heavy entries may take at a replay, if only they are measured.
const HEAVY_REPLAY: Micros = 10_000_000;

/// The estimated speed of a snapshot that was not timed.
const BYTES_PER_MICROSECOND: u64 = 50;

/// The measured time of the entries that the last snapshot does not cover.
#[derive(Debug)]
pub(super) struct ReplayTime {
    nanos: u64,
    /// The time that the last snapshot has taken.
    snapshot_time: Micros,
    /// The start of the snapshot that is being saved.
    began: Option<Micros>,
}

impl ReplayTime {
    /// Begins at a snapshot of `len` bytes that another process has saved.
    pub(super) const fn new(len: u64) -> Self {
        Self { nanos: 0, snapshot_time: len / BYTES_PER_MICROSECOND, began: None }
    }

    #[inline]
    pub(super) const fn add(&mut self, nanos: u64) {
        self.nanos = self.nanos.saturating_add(nanos);
    }

    /// Notes that the state is being copied for a snapshot, which may be the slowest part of saving it.
    pub(super) fn begin_copy(&mut self, now: Micros) {
        self.began = Some(now);
    }

    /// Notes that a snapshot with all applied entries is being saved.
    pub(super) fn begin_snapshot(&mut self, now: Micros) {
        self.nanos = 0;
        self.began.get_or_insert(now);
    }

    pub(super) fn end_snapshot(&mut self, now: Micros) {
        if let Some(began) = self.began.take() {
            self.snapshot_time = now - began;
        }
    }

    /// Returns whether a snapshot is due, for a state whose entries are all measured.
    #[inline]
    pub(super) const fn is_long(&self) -> bool {
        self.nanos / 1_000 > QUICK_REPLAY.saturating_add(self.snapshot_time.saturating_mul(SNAPSHOT_FACTOR))
    }

    /// Returns the same for a state of `bytes` bytes, of whose entries only the heavy ones are measured.
    pub(super) const fn is_heavy(&self, bytes: u64) -> bool {
        self.nanos / 1_000 > HEAVY_REPLAY + bytes / BYTES_PER_MICROSECOND
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_may_take_a_second_and_four_times_the_last_snapshot() {
        let mut time = ReplayTime::new(0);
        time.add(1_000_000_000);
        assert!(!time.is_long());
        time.add(1_000);
        assert!(time.is_long());

        time.begin_copy(5_000_000);
        time.begin_snapshot(5_400_000);
        time.end_snapshot(5_500_000);
        time.add(3_000_000_000);
        assert!(!time.is_long());
        time.add(1_000);
        assert!(time.is_long());
    }
}
