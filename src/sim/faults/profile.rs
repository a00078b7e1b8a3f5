//! Fault profiles: how often each kind of fault, and each operator action, occurs in each kind of run.

use std::collections::BTreeSet;

use super::{Errand, Fault, Who, duration};
use crate::rng::Rng;
use crate::sim::cluster::{Crash, Moment};
use crate::sim::disk::DiskFault;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;

/// A kind of run, defined by its fault rates. Each seed scales the profile's rates at random, and disables some
/// kinds of faults entirely.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    /// Very few faults.
    Calm,
    /// The faults used by the tests of MIT's Raft lab: message loss, partitions and restarts.
    Lab,
    /// All kinds of faults, at high rates.
    Wild,
    /// Mostly disk faults: disks fail, fill up, stall, lose data and are swapped.
    Disk,
    /// Mostly process and connection faults: restarts, suspensions, slowdowns and broken connections.
    Churn,
}

/// A row of the fault table: the fault's rate in each profile (calm, lab, wild, disk, churn), and a function
/// that generates the fault. Rates are in tenths of a fault per ten minutes, so 300 means 30 faults.
type Row = ([u64; 5], fn(&mut Rng) -> Fault);

const TABLE: [Row; 25] = [
    ([5, 200, 300, 100, 400], |rng| Fault::Kill { who: who(rng), crash: Crash::Process, down: down(rng) }),
    ([5, 50, 300, 300, 200], |rng| Fault::Kill { who: who(rng), crash: Crash::Power, down: down(rng) }),
    ([2, 50, 300, 400, 200], |rng| Fault::KillWithin {
        who: who(rng),
        crash: if rng.chance(1, 4) { Crash::Process } else { Crash::Power },
        operations: rng.below(40),
        down: down(rng),
    }),
    ([1, 20, 100, 100, 60], |rng| Fault::KillAt {
        who: who(rng),
        moment: if rng.chance(1, 2) { Moment::Cut } else { Moment::Install },
        crash: if rng.chance(1, 4) { Crash::Process } else { Crash::Power },
        operations: rng.below(8),
        down: down(rng),
    }),
    ([0, 20, 30, 40, 40], |rng| Fault::KillAll {
        crash: if rng.chance(1, 2) { Crash::Process } else { Crash::Power },
        down: duration(rng, 10 * MS, 4 * SECOND),
    }),
    ([2, 10, 150, 20, 300], |rng| Fault::Pause { who: who(rng), lasts: duration(rng, 20 * MS, 20 * SECOND) }),
    ([2, 10, 60, 20, 100], |rng| Fault::Slow {
        who: who(rng),
        percent: duration(rng, 200, 20_000),
        lasts: duration(rng, SECOND, 20 * SECOND),
    }),
    ([5, 300, 400, 40, 150], |rng| Fault::Partition {
        shape: rng.next_u64(),
        lasts: duration(rng, 50 * MS, 20 * SECOND),
    }),
    ([5, 100, 200, 40, 100], |rng| Fault::Weather {
        draw: rng.next_u64(),
        lasts: duration(rng, 500 * MS, 30 * SECOND),
    }),
    ([2, 40, 200, 20, 50], |rng| Fault::Clog {
        from: who(rng),
        to: who(rng),
        lasts: duration(rng, 20 * MS, 4 * SECOND),
    }),
    ([5, 100, 300, 50, 400], |rng| Fault::BreakConnections { count: 1 + rng.below(4) }),
    ([1, 20, 50, 20, 50], |rng| Fault::BareMajority {
        leaves_out: rng.next_u64(),
        lasts: duration(rng, SECOND, 30 * SECOND),
    }),
    ([1, 10, 80, 10, 80], |rng| Fault::WallJump { who: who(rng), by_ms: jump(rng) }),
    ([1, 10, 30, 10, 30], |rng| Fault::Drift { who: who(rng), ppm: rng.below(200_001) as i32 - 100_000 }),
    ([0, 0, 20, 60, 10], |rng| Fault::Disk {
        who: who(rng),
        fault: DiskFault::Full,
        // The log preallocates its next segment, so the disk must stay full for a while before a node runs out
        // of space.
        lasts: duration(rng, 4 * SECOND, 100 * SECOND),
    }),
    ([1, 10, 60, 150, 30], |rng| disk(rng, &[DiskFault::Slow])),
    ([0, 0, 10, 40, 3], |rng| disk(rng, &[DiskFault::FailedSync])),
    ([0, 0, 20, 60, 6], |rng| {
        disk(rng, &[DiskFault::FailedRead, DiskFault::FailedWrite, DiskFault::FailedNames])
    }),
    ([0, 0, 10, 20, 2], |rng| disk(rng, &[DiskFault::RottenVoteCopy, DiskFault::RottenIdentityCopy])),
    ([0, 0, 35, 80, 12], |rng| disk(rng, &LOSSES)),
    ([0, 0, 30, 60, 30], |rng| {
        if rng.chance(1, 4) { Fault::Wipe { who: who(rng) } } else { Fault::RollBack { who: who(rng) } }
    }),
    ([0, 0, 15, 40, 8], |rng| Fault::SwapDisks {
        one: who(rng),
        other: who(rng),
        lasts: duration(rng, 500 * MS, 4 * SECOND),
    }),
    ([0, 5, 30, 60, 10], |rng| Fault::DiskWeather {
        who: who(rng),
        draw: rng.next_u64(),
        lasts: duration(rng, SECOND, 30 * SECOND),
    }),
    ([2, 50, 60, 10, 150], |rng| Fault::ClientWeather {
        draw: rng.next_u64(),
        lasts: duration(rng, 500 * MS, 30 * SECOND),
    }),
    ([0, 5, 20, 3, 20], |rng| Fault::WildClock {
        who: who(rng),
        draw: rng.next_u64(),
        lasts: duration(rng, 500 * MS, 20 * SECOND),
    }),
];

/// Returns the names of the coverage counters for all faults that random runs can inject.
pub fn names() -> BTreeSet<&'static str> {
    let mut rng = Rng::new(0);
    // Some rows generate several kinds of faults. Drawing each row 100 times finds them all.
    let draws = TABLE.iter().flat_map(|(_, fault)| core::iter::repeat_n(fault, 100));
    draws.map(|fault| fault(&mut rng).name()).collect()
}

/// Generates a fault from row `kind` of the fault table (modulo its length), with parameters drawn from `rng`.
pub(super) fn of_kind(kind: usize, rng: &mut Rng) -> Fault {
    TABLE[kind % TABLE.len()].1(rng)
}

impl Profile {
    /// All fault profiles.
    pub const ALL: [Self; 5] = [Self::Calm, Self::Lab, Self::Wild, Self::Disk, Self::Churn];

    /// Returns the profile's name as used on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Calm => "calm",
            Self::Lab => "lab",
            Self::Wild => "wild",
            Self::Disk => "disk",
            Self::Churn => "churn",
        }
    }

    /// Returns the name of the coverage counter for runs with this profile.
    pub const fn of_runs(self) -> &'static str {
        match self {
            Self::Calm => "runs: calm",
            Self::Lab => "runs: lab",
            Self::Wild => "runs: wild",
            Self::Disk => "runs: disk",
            Self::Churn => "runs: churn",
        }
    }

    /// Returns the profile with the given command-line name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|profile| profile.name() == name)
    }

    /// Draws a random profile. `Calm` is the least likely, because calm runs find few bugs.
    pub(super) fn draw(rng: &mut Rng) -> Self {
        [
            Self::Calm,
            Self::Lab,
            Self::Lab,
            Self::Wild,
            Self::Wild,
            Self::Wild,
            Self::Disk,
            Self::Disk,
            Self::Churn,
            Self::Churn,
        ][rng.below(10) as usize]
    }

    /// Generates random faults between the times `from` and `to`, sorted by time.
    pub(super) fn faults(self, rng: &mut Rng, from: u64, to: u64) -> Vec<(u64, Fault)> {
        let mut faults = Vec::new();
        for (rates, fault) in TABLE {
            // Vary the mix between runs: each kind of fault has a 25% chance of being disabled and a 25% chance
            // of a tripled rate.
            let share = [0, 10, 10, 30][rng.below(4) as usize];
            let tenths = rates[self as usize] * share / 10 * (to - from) / (600 * SECOND);
            let count = tenths / 10 + u64::from(rng.below(10) < tenths % 10);
            for _ in 0..count {
                faults.push((from + rng.below(to - from), fault(rng)));
            }
        }
        faults.sort_by_key(|(at, _)| *at);
        faults
    }
}

/// The number of operator actions per ten minutes in each profile (calm, lab, wild, disk, churn).
const ERRANDS: [u64; 5] = [6, 30, 150, 60, 300];

impl Profile {
    /// Generates random operator actions between the times `from` and `to`, sorted by time. A third of the runs
    /// have none.
    pub(super) fn errands(self, rng: &mut Rng, from: u64, to: u64) -> Vec<(u64, Errand)> {
        let share = [0, 10, 30][rng.below(3) as usize];
        let count = ERRANDS[self as usize] * share / 10 * (to - from) / (600 * SECOND);
        let mut errands: Vec<_> = (0..count)
            .map(|_| {
                let errand = Errand::draw(rng);
                (from + rng.below(to - from), errand)
            })
            .collect();
        errands.sort_by_key(|(at, _)| *at);
        errands
    }
}

impl Fault {
    /// Returns whether this fault may leave a node without a valid disk of its own.
    pub(in crate::sim) fn costs_a_disk(&self) -> bool {
        match self {
            Self::Wipe { .. } | Self::RollBack { .. } | Self::SwapDisks { .. } => true,
            Self::Disk { fault, .. } => LOSSES.contains(fault),
            _ => false,
        }
    }
}

fn who(rng: &mut Rng) -> Who {
    if rng.chance(1, 3) { Who::Leader } else { Who::Node(rng.below(64)) }
}

fn down(rng: &mut Rng) -> u64 {
    duration(rng, 5 * MS, 10 * SECOND)
}

/// The disk faults after which a node must refuse to start.
const LOSSES: [DiskFault; 12] = [
    DiskFault::RottenRecord,
    DiskFault::RottenSegmentHeader,
    DiskFault::WildLength,
    // The snapshot faults are listed twice, because they are skipped whenever the disk has no snapshot.
    DiskFault::RottenSnapshot,
    DiskFault::RottenSnapshot,
    DiskFault::ShortSnapshot,
    DiskFault::ShortSnapshot,
    DiskFault::RottenVote,
    DiskFault::RottenIdentity,
    DiskFault::UnknownVersion,
    DiskFault::StaleWrite,
    DiskFault::MisdirectedWrite,
];

fn disk(rng: &mut Rng, faults: &[DiskFault]) -> Fault {
    let fault = faults[rng.below(faults.len() as u64) as usize];
    Fault::Disk { who: who(rng), fault, lasts: duration(rng, 100 * MS, 20 * SECOND) }
}

/// Draws a wall clock jump in milliseconds, forward or backward: usually seconds or minutes, occasionally
/// years.
fn jump(rng: &mut Rng) -> i64 {
    let most = if rng.chance(1, 8) { 100_000_000_000 } else { 10_000_000 };
    let by = duration(rng, 10, most) as i64;
    if rng.chance(1, 2) { by } else { -by }
}
