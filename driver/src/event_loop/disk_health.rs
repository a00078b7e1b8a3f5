//! Notices a disk that has failed, hangs, is slow or is full.

use quorate::node::{Event, Fault, Garbage, Job};
use quorate::replica::StateMachine;
use quorate::storage::DiskError;
use quorate::time::Micros;

use super::EventLoop;
use crate::timed::Timed;

/// A longer sync of the log is logged as a warning, because it delays elections and clients. Microseconds.
const SLOW_SYNC: Micros = 200_000;

impl<S> EventLoop<Timed<S>>
where
    S: StateMachine,
    Job<Timed<S>>: Send,
    Garbage<Timed<S>>: Send,
{
    /// Treats a dead disk thread as a failed disk, and logs slow syncs as warnings (`storage_rows` 6).
    #[cold]
    pub(super) fn check_lanes(&mut self) {
        if !self.log.is_alive() || !self.jobs.are_alive() {
            self.fault = Some(Fault::Disk(DiskError::Io(None, 0)));
        }
        self.check_disk_space();
        let stalled = self.log.times().stalled().filter(|_| !self.seen.full_log);
        if let Some(time) = stalled.filter(|_| !self.seen.stalled_log) {
            self.stderr
                .warn(format_args!("the disk hangs: a write of the log has waited for {} s", time.as_secs()));
        }
        self.seen.stalled_log = stalled.is_some();
        let longest = self.log.times().take_recent_max_us();
        if longest >= SLOW_SYNC {
            self.stderr.warn(format_args!("the disk is slow: a sync of the log took {} ms", longest / 1000));
        }
    }

    /// Notifies the node when the disk becomes full or has space again. A full disk has not failed.
    pub(super) fn check_disk_space(&mut self) {
        let is_full = self.log.is_full() || self.jobs.wait_for_room();
        if is_full != self.seen.full_log {
            self.seen.full_log = is_full;
            self.events.push(Event::DiskRoom(!is_full));
        }
    }
}
