//! Detects a disk that has failed, hangs, is slow or is full.
//!
//! If the process is suspended during an fsync, for example by `kill -STOP`, the fsync appears to last as long
//! as the suspension. That time is not attributed to the disk.

use std::time::Duration;

use quorate::internal::methods::*;
use quorate::node::{Event, Fault, Garbage, Job};
use quorate::replica::StateMachine;
use quorate::storage::DiskError;
use quorate::time::Micros;

use crate::event_loop::EventLoop;
use crate::timed::Timed;
use quorate_files::internal::sync_times::STALLED;

/// An fsync of the log that takes at least this many microseconds is logged as a warning, because it delays
/// elections and clients.
const SLOW_SYNC: Micros = 200_000;

/// The maximum delay, in microseconds, between the end of an fsync and the next disk check or health report
/// that reads its duration.
const READ_WITHIN: Micros = 2_000_000;

/// The time at which the process last resumed after being suspended (SIGCONT), if ever.
#[derive(Debug, Default, Clone, Copy)]
pub(in crate::event_loop) struct Resumption(Option<Micros>);

impl Resumption {
    /// Returns whether the suspension of the process may have overlapped an fsync that took `time` and whose
    /// duration is read at `now`.
    pub(in crate::event_loop) fn explains(self, now: Micros, time: Micros) -> bool {
        self.0.is_some_and(|at| now.saturating_sub(at) < READ_WITHIN.saturating_add(time))
    }

    /// Returns the part of `wait`, which ends at `now`, that passed after the process resumed.
    pub(in crate::event_loop) fn limit(self, now: Micros, wait: Duration) -> Duration {
        self.0.map_or(wait, |at| wait.min(Duration::from_micros(now.saturating_sub(at))))
    }
}

impl<S: StateMachine> EventLoop<Timed<S>> {
    pub(in crate::event_loop) fn resumption(&mut self) -> Resumption {
        if self.signal.take_resumption() {
            self.pulse.resumption = Resumption(Some(self.now.mono));
        }
        self.pulse.resumption
    }
}

impl<S> EventLoop<Timed<S>>
where
    S: StateMachine,
    Job<Timed<S>>: Send,
    Garbage<Timed<S>>: Send,
{
    /// Halts the node with a disk fault if a disk thread has died. Also logs a warning if an fsync hangs or was
    /// slow (row 6 of `storage_rows`).
    #[cold]
    pub(in crate::event_loop) fn check_lanes(&mut self) {
        if !self.log.is_alive() || !self.jobs.are_alive() {
            if let Some(cause) = self.jobs.take_panic() {
                std::panic::resume_unwind(cause);
            }
            self.fault = Some(Fault::Disk(DiskError::Io(None, 0)));
        }
        self.check_disk_space();
        let (now, resumption) = (self.now.mono, self.resumption());
        let stalled = self.log.times().stalled().filter(|_| !self.seen.full_log);
        let stalled = stalled.map(|time| resumption.limit(now, time)).filter(|time| *time >= STALLED);
        if let Some(time) = stalled.filter(|_| !self.seen.stalled_log) {
            self.stderr
                .warn(format_args!("the disk hangs: a write of the log has waited for {} s", time.as_secs()));
        }
        self.seen.stalled_log = stalled.is_some();
        let longest = self.log.times().take_recent_max_us();
        if longest >= SLOW_SYNC && !resumption.explains(now, longest) {
            self.stderr.warn(format_args!("the disk is slow: a sync of the log took {} ms", longest / 1000));
        }
    }

    /// Notifies the node when the disk becomes full or has free space again. A full disk is not treated as a
    /// disk failure.
    pub(in crate::event_loop) fn check_disk_space(&mut self) {
        if self.jobs.lack_descriptors(self.node.gauges().is_stopping()) != self.seen.no_descriptors {
            self.seen.no_descriptors = !self.seen.no_descriptors;
            self.events.push(Event::Descriptors(!self.seen.no_descriptors));
        }
        let is_full = self.log.is_full() || self.jobs.wait_for_room();
        if is_full != self.seen.full_log {
            self.seen.full_log = is_full;
            self.events.push(Event::DiskRoom(!is_full));
        }
    }
}

#[test]
fn time_while_the_process_was_suspended_does_not_count_as_fsync_latency() {
    let (pause, wait) = (Resumption(Some(10_000_000)), Duration::from_secs(9));
    assert!(pause.explains(10_030_000, 5_225_000));
    assert!(!pause.explains(20_000_000, 5_225_000) && !Resumption(None).explains(0, 5_225_000));
    assert_eq!(pause.limit(11_000_000, wait), Duration::from_secs(1));
    assert_eq!(pause.limit(30_000_000, wait), wait);
}
