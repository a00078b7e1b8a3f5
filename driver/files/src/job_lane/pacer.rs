//! Slows down background work, so that it leaves the disk and the processors to clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// Work rests for this multiple of the time that it took. So it uses a tenth of a processor and of the disk
/// at most.
const REST: u32 = 9;

/// The longest rest.
const MAX_REST: Duration = Duration::from_millis(200);

/// A rest consists of naps, so that it ends soon when the work becomes urgent.
const NAP: Duration = Duration::from_millis(5);

/// After this much rest with no request served, the node counts as idle and the work stops resting. It is
/// much longer than a busy disk delays clients, so nodes that share a disk do not mistake each other's stalls
/// for idleness.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The pace of one piece of work.
#[derive(Debug)]
pub(super) struct Pacer {
    /// Grows whenever the event loop serves a client or a leader.
    served: Arc<AtomicU64>,
    /// Its value at the last check.
    seen: u64,
    /// The time rested since it last grew. Working time does not count, because clients may wait for the disk
    /// then.
    quiet: Duration,
    /// The end of the last rest.
    resumed: Instant,
}

impl Pacer {
    pub(super) fn new(served: &Arc<AtomicU64>) -> Self {
        Self { served: Arc::clone(served), seen: 0, quiet: Duration::ZERO, resumed: Instant::now() }
    }

    /// The time since the last rest.
    pub(super) fn worked(&self) -> Duration {
        self.resumed.elapsed()
    }

    /// Rests in proportion to the work since the last rest, unless the work `is_urgent` or the node is idle.
    pub(super) fn rest(&mut self, is_urgent: impl Fn() -> bool) {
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
    fn work_on_an_idle_node_does_not_rest() {
        let served = Arc::default();
        let mut pacer = Pacer { quiet: IDLE_AFTER - NAP, ..Pacer::new(&served) };
        pacer.rest_for(HOUR, || false);
        assert!(pacer.is_quiet());
        served.fetch_add(1, Relaxed);
        assert!(!pacer.is_quiet());
    }

    #[test]
    fn urgent_work_does_not_rest() {
        let mut pacer = Pacer::new(&Arc::default());
        pacer.rest_for(HOUR, || true);
        assert_eq!(pacer.quiet, Duration::ZERO);
    }
}
