//! Throttles background work by sleeping between its steps, so that the disk and the CPU stay available to
//! clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// The ratio of sleeping time to working time. With 9, background work uses at most a tenth of one CPU and of
/// the disk's time.
const REST: u32 = 9;

/// The maximum duration of one sleep between steps of work.
const MAX_REST: Duration = Duration::from_millis(200);

/// A sleep is split into intervals of this length, so that it ends promptly when the work becomes urgent.
const NAP: Duration = Duration::from_millis(5);

/// The node counts as idle, and throttling stops, once the work has slept this long without any request being
/// served.
///
/// The value is much longer than the delays that a busy disk causes. Otherwise a node whose clients are stalled
/// by another node on the same disk would appear idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// Throttles one background task, by sleeping in proportion to the time that the task has worked.
#[derive(Debug)]
pub(crate) struct Pacer {
    /// A counter that the event loop increments whenever it serves a client or the leader.
    served: Arc<AtomicU64>,
    /// The value of `served` at the last check.
    seen: u64,
    /// The time slept since `served` last changed. Working time is not counted, because clients may be blocked
    /// on the disk during it, which would make the node appear idle.
    quiet: Duration,
    /// The time at which the last sleep ended.
    resumed: Instant,
}

impl Pacer {
    pub(crate) fn new(served: &Arc<AtomicU64>) -> Self {
        Self { served: Arc::clone(served), seen: 0, quiet: Duration::ZERO, resumed: Instant::now() }
    }

    /// Returns the time worked since the last sleep.
    pub(crate) fn worked(&self) -> Duration {
        self.resumed.elapsed()
    }

    /// Sleeps in proportion to the time worked since the last sleep. Returns early if `is_urgent` returns true
    /// or the node is idle.
    pub(crate) fn rest(&mut self, is_urgent: impl Fn() -> bool) {
        self.rest_for((self.worked() * REST).min(MAX_REST), is_urgent);
        self.resumed = Instant::now();
    }

    fn rest_for(&mut self, time: Duration, is_urgent: impl Fn() -> bool) {
        let begun = Instant::now();
        while !is_urgent() {
            let left = time.saturating_sub(begun.elapsed());
            if left.is_zero() || self.is_quiet() {
                break;
            }
            let nap = NAP.min(left);
            thread::sleep(nap);
            self.quiet += nap;
        }
    }

    fn is_quiet(&mut self) -> bool {
        let served = self.served.load(Relaxed);
        if served != self.seen {
            (self.seen, self.quiet) = (served, Duration::ZERO);
        }
        self.quiet >= IDLE_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn background_work_is_not_throttled_while_the_node_is_idle() {
        let served = Arc::default();
        let mut pacer = Pacer { quiet: IDLE_AFTER - NAP, ..Pacer::new(&served) };
        pacer.rest_for(HOUR, || false);
        assert!(pacer.is_quiet());
        served.fetch_add(1, Relaxed);
        assert!(!pacer.is_quiet());
    }

    #[test]
    fn urgent_background_work_is_not_throttled() {
        let mut pacer = Pacer::new(&Arc::default());
        pacer.rest_for(HOUR, || true);
        assert_eq!(pacer.quiet, Duration::ZERO);
    }
}
