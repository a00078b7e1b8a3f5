//! Timing statistics of the log's fsyncs. They feed `INFO` and the metrics, and decide whether the disk is fast
//! enough for the event loop to fsync on its own thread.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::internal::metrics::Page;

use crate::clock::Clock;

/// The upper bounds of the histogram's buckets, in microseconds.
pub const BOUNDS: [u64; 12] =
    [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 100_000, 250_000, 1_000_000, 5_000_000];

/// The average fsync duration, in microseconds, below which a disk counts as fast. On a slower disk, switching
/// to the log thread and back adds little compared with the fsync.
const QUICK: u64 = 2_000;

/// The initial average fsync duration, in microseconds. It makes a disk count as slow until measurements show
/// otherwise.
const ASSUMED: u64 = 4 * QUICK;

/// The duration after which an unfinished log write is considered stalled.
pub const STALLED: Duration = Duration::from_secs(5);

/// Counters for the number and duration of log fsyncs. The totals never decrease.
#[derive(Debug)]
pub struct SyncTimes {
    count: AtomicU64,
    total_us: AtomicU64,
    max_us: AtomicU64,
    /// The duration of the longest fsync since the last call of
    /// [`take_recent_max_us`](Self::take_recent_max_us), in microseconds.
    recent_max_us: AtomicU64,
    /// The exponential moving average of the fsync duration, in microseconds. The latest fsync has a weight of
    /// 1/8.
    average_us: AtomicU64,
    /// The histogram of fsync durations: one counter for each of [`BOUNDS`], and a final counter for longer
    /// fsyncs.
    buckets: [AtomicU64; 13],
    clock: Clock,
    /// The monotonic time at which writing the current group of batches began, or 0 if no write is in progress.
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
    /// Returns the number of fdatasync calls so far.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the total time spent in fdatasync, in microseconds.
    pub fn total_us(&self) -> u64 {
        self.total_us.load(Ordering::Relaxed)
    }

    /// Returns the duration of the longest fsync so far, in microseconds.
    pub fn max_us(&self) -> u64 {
        self.max_us.load(Ordering::Relaxed)
    }

    /// Returns the duration of the longest fsync since the previous call of this method, in microseconds.
    pub fn take_recent_max_us(&self) -> u64 {
        self.recent_max_us.swap(0, Ordering::Relaxed)
    }

    /// Returns whether the moving average of the fsync duration is below `QUICK` (2 ms).
    pub fn are_quick(&self) -> bool {
        self.average_us.load(Ordering::Relaxed) < QUICK
    }

    /// Returns the cumulative histogram: for each of [`BOUNDS`], the number of fsyncs that took at most that
    /// long. Also returns the total number of fsyncs.
    pub fn histogram(&self) -> ([u64; 12], u64) {
        let mut sum = 0;
        let [within @ .., all] = self.buckets.each_ref().map(|bucket| {
            sum += bucket.load(Ordering::Relaxed);
            sum
        });
        (within, all)
    }

    /// Returns how long the log write in progress has taken so far, or `None` if no write is in progress.
    pub fn pending(&self) -> Option<Duration> {
        let began = self.began.load(Ordering::Relaxed);
        (began > 0).then(|| Duration::from_micros(self.clock.mono().saturating_sub(began)))
    }

    /// Returns how long the log write in progress has taken so far, if that is at least `STALLED`.
    pub fn stalled(&self) -> Option<Duration> {
        self.pending().filter(|time| *time >= STALLED)
    }

    /// Writes the metrics of the disk, whose file system has `free_bytes` left.
    pub fn write_metrics(&self, free_bytes: Option<u64>, page: &mut Page) {
        let ((within, count), pending) = (self.histogram(), self.pending().unwrap_or_default());
        page.family("quorate_log_sync_duration_seconds", "How long each fsync of the log took.");
        page.histogram(&[], BOUNDS.into_iter().zip(within), count, self.total_us());
        page.one(
            "quorate_log_sync_pending_seconds",
            "How long the log write in progress has taken, or 0.",
            pending.as_secs_f64(),
        );
        if let Some(bytes) = free_bytes {
            page.one("quorate_data_dir_free_bytes", "Free space for the data directory.", bytes);
        }
    }

    /// Returns whether the last write to a segment bypassed the page cache.
    pub fn was_direct(&self) -> bool {
        self.was_direct.load(Ordering::Relaxed)
    }

    /// Records that writing a group of log batches has started.
    pub(super) fn begin(&self) {
        self.began.store(self.clock.mono().max(1), Ordering::Relaxed);
    }

    /// Records that writing a group of log batches has finished, and whether it used direct I/O.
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
        // Only one thread fsyncs the log at a time, so this separate load and store cannot lose an update.
        let average = self.average_us.load(Ordering::Relaxed);
        self.average_us.store(average - average / 8 + us / 8, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_counts_as_fast_only_after_many_fast_fsyncs_without_a_stall() {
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
