//! Measures the syncs of the log, for INFO, the metrics, and the choice of the thread that syncs.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::clock::Clock;

/// The upper bounds of the histogram's buckets, in microseconds.
pub const BOUNDS: [u64; 12] =
    [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 100_000, 250_000, 1_000_000, 5_000_000];

/// A disk is quick while its syncs take less than this on average. Beyond that, two wake-ups of threads
/// add little to a sync. Microseconds.
const QUICK: u64 = 2_000;

/// The average that is assumed before the first sync, in microseconds.
const ASSUMED: u64 = 4 * QUICK;

/// A write of the log that takes longer has stalled.
pub const STALLED: Duration = Duration::from_secs(5);

/// The number and duration of log syncs. No value ever decreases.
#[derive(Debug)]
pub struct SyncTimes {
    count: AtomicU64,
    total_us: AtomicU64,
    max_us: AtomicU64,
    /// The longest sync since the last [`take_recent_max_us`](Self::take_recent_max_us).
    recent_max_us: AtomicU64,
    /// A moving average, in which the last sync has a weight of one eighth.
    average_us: AtomicU64,
    /// The number of syncs between each two of [`BOUNDS`], and above the last.
    buckets: [AtomicU64; 13],
    clock: Clock,
    /// When the current group began, or 0.
    began: AtomicU64,
    was_direct: AtomicBool,
}

impl Default for SyncTimes {
    fn default() -> Self {
        let zero = || AtomicU64::new(0);
        let average_us = AtomicU64::new(ASSUMED);
        Self {
            count: zero(),
            total_us: zero(),
            max_us: zero(),
            recent_max_us: zero(),
            average_us,
            buckets: Default::default(),
            clock: Clock::start(),
            began: zero(),
            was_direct: AtomicBool::new(false),
        }
    }
}

impl SyncTimes {
    /// Calls of fdatasync so far.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Microseconds spent in them.
    pub fn total_us(&self) -> u64 {
        self.total_us.load(Ordering::Relaxed)
    }

    /// The longest sync, in microseconds.
    pub fn max_us(&self) -> u64 {
        self.max_us.load(Ordering::Relaxed)
    }

    /// The longest sync since the last call of this function, in microseconds.
    pub fn take_recent_max_us(&self) -> u64 {
        self.recent_max_us.swap(0, Ordering::Relaxed)
    }

    /// Whether recent syncs were fast.
    pub fn are_quick(&self) -> bool {
        self.average_us.load(Ordering::Relaxed) < QUICK
    }

    /// How many syncs took at most each of [`BOUNDS`], and how many there were.
    pub fn histogram(&self) -> ([u64; 12], u64) {
        let mut sum = 0;
        let [within @ .., all] = self.buckets.each_ref().map(|bucket| {
            sum += bucket.load(Ordering::Relaxed);
            sum
        });
        (within, all)
    }

    /// How long the current group has taken so far.
    pub fn pending(&self) -> Option<Duration> {
        let began = self.began.load(Ordering::Relaxed);
        (began > 0).then(|| Duration::from_micros(self.clock.mono().saturating_sub(began)))
    }

    /// How long the current group has taken so far, if it has stalled.
    pub fn stalled(&self) -> Option<Duration> {
        self.pending().filter(|time| *time >= STALLED)
    }

    /// Whether the last write to a segment bypassed the page cache.
    pub fn was_direct(&self) -> bool {
        self.was_direct.load(Ordering::Relaxed)
    }

    /// Marks the start of a group.
    pub(super) fn begin(&self) {
        self.began.store(self.clock.mono().max(1), Ordering::Relaxed);
    }

    /// Marks the end of a group.
    pub(super) fn end(&self, was_direct: bool) {
        self.was_direct.store(was_direct, Ordering::Relaxed);
        self.began.store(0, Ordering::Relaxed);
    }

    pub(super) fn add(&self, us: u64) {
        self.buckets[BOUNDS.partition_point(|bound| *bound < us)].fetch_add(1, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
        self.total_us.fetch_add(us, Ordering::Relaxed);
        self.max_us.fetch_max(us, Ordering::Relaxed);
        self.recent_max_us.fetch_max(us, Ordering::Relaxed);
        // Only one thread syncs at a time: nothing is lost between the load and the store.
        let average = self.average_us.load(Ordering::Relaxed);
        self.average_us.store(average - average / 8 + us / 8, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_has_to_show_that_it_is_quick_and_one_stall_counts() {
        let times = SyncTimes::default();
        assert!(!times.are_quick());
        (0..20).for_each(|_| times.add(100));
        assert!(times.are_quick());
        times.add(50_000);
        assert!(!times.are_quick());
        (0..40).for_each(|_| times.add(100));
        assert!(times.are_quick());
    }
}
