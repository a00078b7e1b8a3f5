//! Attributes the wait of a slow command to a cause, and keeps a history of the waits for each cause for the
//! LATENCY command.

use alloc::collections::VecDeque;

use super::Process;
use crate::time::Micros;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::gateway) enum Cause {
    /// The command's own execution in the state machine took long.
    Command,
    /// The command waited for fsyncs of this node's log.
    Disk,
    /// The command waited for other nodes: their disks, the network, or an election.
    Peers,
    /// The command waited behind other commands, of its own connection or of a busy node.
    Queue,
}

impl Cause {
    pub(crate) const NAMES: [&str; 4] = ["command", "disk", "peers", "queue"];
}

/// A reading of the current time and of the process's cumulative time counters. The difference between two
/// readings shows where the time went.
#[derive(Debug, Clone, Copy)]
pub(in crate::gateway) struct Clocks {
    pub(super) at: Micros,
    busy: Micros,
    syncing: Micros,
    syncs: u64,
    leader_work: Micros,
}

impl Clocks {
    pub(crate) fn of(at: Micros, process: &Process) -> Self {
        let leader_work = process.slow_log.leader_work;
        Self {
            at,
            busy: process.busy_us,
            syncing: process.log_sync_us,
            syncs: process.log_syncs,
            leader_work,
        }
    }

    /// Returns whether a remote leader spent more than half of the time `waited` on long commands, between this
    /// reading and `end`.
    pub(super) fn was_leader_busy(self, end: Self, waited: Micros) -> bool {
        end.leader_work.saturating_sub(self.leader_work) > waited / 2
    }

    /// Estimates the cause of a wait of `waited` microseconds, for a request that was sent at this reading and
    /// answered at `end`. The caller has already ruled out the command's own work.
    pub(super) fn blame(self, end: Self, may_write: bool, waited: Micros) -> Cause {
        let held = waited.saturating_sub(end.at.saturating_sub(self.at));
        // Use the average duration of one fsync, because a busy disk is syncing all the time and the total
        // would say nothing. A write waits for up to two fsyncs.
        let sync = end.syncing.saturating_sub(self.syncing).checked_div(end.syncs.saturating_sub(self.syncs));
        if may_write && held < waited / 2 && sync > Some(waited / 3) {
            Cause::Disk
        } else if held.saturating_add(end.busy.saturating_sub(self.busy)) >= waited / 2 {
            Cause::Queue
        } else {
            Cause::Peers
        }
    }
}

/// The history of the waits that had one cause, with durations in milliseconds.
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct History {
    /// The most recent samples, oldest first. Each is a Unix time in seconds and the longest wait within that
    /// second.
    pub(crate) samples: VecDeque<[u64; 2]>,
    pub(crate) longest: u64,
}

impl History {
    const MAX: usize = 160;

    pub(super) fn add(&mut self, second: u64, millis: u64) {
        self.longest = self.longest.max(millis);
        match self.samples.back_mut() {
            Some([last, longest]) if *last == second => *longest = millis.max(*longest),
            _ => self.samples.push_back([second, millis]),
        }
        self.samples.drain(..self.samples.len().saturating_sub(Self::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slowlog_blames_the_cause_that_took_most_of_the_time() {
        let blame = |at, busy, syncing, syncs, may_write| {
            let start = Clocks { at: 0, busy: 0, syncing: 0, syncs: 0, leader_work: 0 };
            start.blame(Clocks { at, busy, syncing, syncs, ..start }, may_write, 260)
        };
        assert_eq!(blame(260, 5, 255, 2, true), Cause::Disk);
        assert_eq!(blame(260, 5, 255, 200, true), Cause::Peers, "many quick syncs");
        assert_eq!(blame(260, 5, 255, 2, false), Cause::Peers, "a read needs no disk");
        assert_eq!(blame(260, 200, 0, 0, true), Cause::Queue);
        assert_eq!(blame(10, 0, 1, 1, true), Cause::Queue, "held back in its connection");
    }
}
