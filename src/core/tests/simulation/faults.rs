//! The faults that random runs inject, and their end.

use quorate_core::internal::sim_parts::disk::DiskFault;
use quorate_core::internal::sim_parts::journal::Trap;
use quorate_core::storage::DiskOp;

use crate::world::{Input, World};
use crate::{MS, SECOND};

/// The most by which a wrong clock runs too fast or too slowly, in parts per million.
const MAX_DRIFT: u64 = 50_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Kill,
    Stop,
    Partition,
    /// A link carries bytes that are no frame.
    Garbage,
    Snapshot,
    /// Two disks hang.
    HungDisks,
    /// One host or all lose their power within a write, which tears it.
    PowerCut,
    /// A read, a write, an fsync or a change of a name fails.
    FailedDisk,
    /// One disk or all fill up.
    FullDisk,
    /// The wall clocks of one host or of all jump by up to an hour, and their clocks change their rates.
    WrongClock,
    /// A method of the database fails.
    FailedDatabase,
}

impl Fault {
    pub const ALL: [Self; 11] = [
        Self::Kill,
        Self::Stop,
        Self::Partition,
        Self::Garbage,
        Self::Snapshot,
        Self::HungDisks,
        Self::PowerCut,
        Self::FailedDisk,
        Self::FullDisk,
        Self::WrongClock,
        Self::FailedDatabase,
    ];
}

impl World {
    /// Injects one of `faults`, or lets an operator free some disks and start all nodes.
    pub fn strike(&mut self, faults: &[Fault]) {
        if self.rng.chance(1, 3) {
            for host in &mut self.hosts {
                if self.rng.chance(1, 2) {
                    host.drive.disk.set_capacity(None);
                }
            }
            return self.start_all();
        }
        self.strike_one(faults);
    }

    /// Injects one of `faults`.
    pub fn strike_one(&mut self, faults: &[Fault]) {
        let (fault, host) = (faults[self.rng.below(faults.len() as u64) as usize], self.any_host());
        let count = match fault {
            Fault::HungDisks => 2,
            Fault::PowerCut | Fault::FullDisk | Fault::WrongClock if self.rng.chance(1, 3) => {
                self.hosts.len()
            }
            _ => 1,
        };
        let longest = [SECOND, 20 * SECOND][self.rng.below(2) as usize];
        let duration = self.rng.below(longest);
        for next in host..host + count {
            self.inject(fault, next % self.hosts.len(), duration);
        }
    }

    pub fn inject(&mut self, fault: Fault, at: usize, duration: u64) {
        self.log(at, format_args!("fault {fault:?}"));
        let (host, rng, until) = (&mut self.hosts[at], &mut self.rng, self.now + duration);
        match fault {
            Fault::Kill => self.kill(at),
            Fault::Stop => host.tell(Input::Stop),
            Fault::Partition => host.cut_until = host.cut_until.max(until),
            Fault::Garbage => self.garble(at),
            Fault::Snapshot => host.tell(Input::TakeSnapshot),
            Fault::HungDisks => host.drive.hangs_until = host.drive.hangs_until.max(until),
            Fault::PowerCut => {
                // A write takes microseconds, so a cut at a random time would seldom meet one.
                let patience = rng.below(2) * (2 * self.network.delay + MS);
                self.run_at_most(patience, |it| it.is_writing(at));
                self.crash(at);
            }
            Fault::FailedDisk => {
                use DiskFault::{FailedNames, FailedRead, FailedSync, FailedWrite};
                let fault = [FailedRead, FailedWrite, FailedSync, FailedNames][rng.below(4) as usize];
                host.drive.disk.strike(fault, rng);
            }
            Fault::FullDisk if rng.chance(1, 3) => host.drive.log_is_full_until = until,
            Fault::FullDisk => _ = host.drive.disk.strike(DiskFault::Full, rng),
            Fault::WrongClock => {
                let drift = rng.below(2 * MAX_DRIFT) as i32 - MAX_DRIFT as i32;
                host.clock = host.clock.at_another_rate(self.now, drift);
                host.clock.wall_ahead_ms = (rng.below(7_200_000) as i64 - 3_600_000) >> rng.below(16);
                self.calls.allow_for_drift(drift);
            }
            Fault::FailedDatabase => {
                host.database.lock().trap = Some(Trap { from: None, later: rng.below(30) })
            }
        }
    }

    fn is_writing(&self, host: usize) -> bool {
        let mut operations = self.hosts[host].process.iter().flat_map(|it| it.operations());
        operations.any(|op| matches!(op, DiskOp::WriteAt { .. }))
    }

    /// Lets all faults end, and starts all nodes.
    pub fn heal(&mut self) {
        let end = self.end_faults();
        self.run_for(end - self.now);
        for _ in 0..2 {
            self.run_for(2 * SECOND);
            self.start_all();
        }
    }

    /// Repairs all disks and databases, and returns when the other faults end. Clocks stay wrong.
    pub fn end_faults(&mut self) -> u64 {
        let mut end = self.now;
        for host in &mut self.hosts {
            host.drive.disk.disarm();
            host.drive.disk.set_capacity(None);
            host.database.lock().trap = None;
            end = end.max(host.cut_until).max(host.drive.hangs_until).max(host.drive.log_is_full_until);
        }
        end
    }
}
