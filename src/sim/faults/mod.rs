//! Fault injection for simulator runs. A [`Plan`] lists a run's faults with their times, and the nemesis (the
//! fault injector, as in Jepsen) carries them out.
//!
//! A plan is plain data, generated from a seed and a [`Profile`]. A failing plan can be shrunk by removing
//! faults, nodes, clients or time, which gives a smaller run that may still fail. Faults select their nodes by
//! role or number, and a fault that is impossible when it is due is skipped, so every subset of a plan is a
//! valid plan.
//!
//! Most random faults are those that a node must survive according to `storage/mod.rs`. The others (damage
//! to synced data, a wiped disk, a restored backup) affect only a minority of nodes, and the affected node must
//! then refuse to run. A node that participates although its disk has lost data is a violation.
//!
//! * `plan.rs` generates plans, `profile.rs` has the fault rates, and `quirk.rs` has extreme node settings.
//! * `nemesis.rs` starts and ends the faults, and `weather.rs` generates random network and disk conditions.
//! * `operator.rs` changes the membership, transfers leadership and stops nodes.
//! * `disks.rs` damages, wipes and swaps disks.
//! * `set_back.rs` rolls disks back, and `copy.rs` starts copies of data directories.
//! * `witnesses.rs` tracks which peers must be able to detect a rollback.
//! * `replacement.rs` replaces a node that was rejected after a rollback.
//! * `silence.rs` checks that a healthy majority makes progress.

mod copy;
mod disks;
mod nemesis;
mod operator;
mod plan;
mod profile;
mod quirk;
mod replacement;
mod set_back;
mod silence;
mod weather;
mod witnesses;

pub use disks::Disks;
pub use nemesis::Nemesis;
pub use operator::Operator;
pub use plan::{Manner, Plan, Population};
pub use profile::{Profile, names};
pub use quirk::Quirk;
#[cfg(any(test, feature = "planted-bugs"))]
pub(in crate::sim) use set_back::time_of_a_small_loss;

use crate::rng::Rng;
use crate::sim::cluster::{Crash, Moment};
use crate::sim::disk::DiskFault;
use crate::time::Micros;

/// Selects the node that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Who {
    /// The current leader, or the first node if there is no leader.
    Leader,
    /// The node at this index, modulo the number of nodes.
    Node(u64),
}

/// A fault that can be injected into a simulated cluster. Durations are in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant says what its fields are")]
pub enum Fault {
    /// A process is killed, or its machine loses power. The node restarts after `down`.
    Kill { who: Who, crash: Crash, down: Micros },
    /// A node crashes in the middle of a disk operation, after completing `operations` more operations. It
    /// restarts after `down`.
    KillWithin { who: Who, crash: Crash, operations: u64, down: Micros },
    /// A node crashes `operations` disk operations after the next occurrence of `moment`, such as a snapshot
    /// installation. This tests data that is seldom written.
    KillAt { who: Who, moment: Moment, crash: Crash, operations: u64, down: Micros },
    /// All nodes crash at the same time, and restart after `down`.
    KillAll { crash: Crash, down: Micros },
    /// A process is suspended, as by `SIGSTOP`. Its events are queued until it resumes.
    Pause { who: Who, lasts: Micros },
    /// A node is slowed down: all its work takes `percent` percent of the usual time.
    Slow { who: Who, percent: u64, lasts: Micros },
    /// The network is partitioned. `shape` is the seed that determines which links are cut.
    Partition { shape: u64, lasts: Micros },
    /// Message delays, loss and duplication change in all or part of the network. `draw` is the seed that
    /// determines how.
    Weather { draw: u64, lasts: Micros },
    /// The link from `from` to `to` holds back all frames, and then delivers them at once.
    Clog { from: Who, to: Who, lasts: Micros },
    /// `count` client connections are broken.
    BreakConnections { count: u64 },
    /// Nodes are isolated until only a bare majority is connected, so that every remaining voter is needed for
    /// a quorum.
    BareMajority { leaves_out: u64, lasts: Micros },
    /// The wall clock of a machine jumps by `by_ms` milliseconds.
    WallJump { who: Who, by_ms: i64 },
    /// The clocks of a machine run fast by `ppm` parts per million, or slow if `ppm` is negative.
    Drift { who: Who, ppm: i32 },
    /// A disk fault. If it damages stored data, the process is killed first. A full or slow disk recovers after
    /// `lasts`.
    Disk { who: Who, fault: DiskFault, lasts: Micros },
    /// The machine's disk is replaced by an empty one.
    Wipe { who: Who },
    /// A disk is replaced by an older image of itself, or a second process is started on such an image. The
    /// run's seed and the time of the fault determine the details, such as the image's age and which other
    /// nodes restart.
    RollBack { who: Who },
    /// A disk becomes slow, and randomly hangs and fails. `draw` is the seed that determines the rates.
    DiskWeather { who: Who, draw: u64, lasts: Micros },
    /// Client connections become slow, and break with data in transit. `draw` is the seed that determines the
    /// rates.
    ClientWeather { draw: u64, lasts: Micros },
    /// The clocks of a machine run up to ten times too fast or too slow, and its wall clock jumps. `draw` is
    /// the seed that determines by how much.
    WildClock { who: Who, draw: u64, lasts: Micros },
    /// The disks of two machines are swapped for the duration `lasts`.
    SwapDisks { one: Who, other: Who, lasts: Micros },
}

impl Fault {
    /// Returns the name of this fault's coverage counter.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Kill { crash: Crash::Process, .. } => "fault: kill",
            Self::Kill { crash: Crash::Power, .. } => "fault: power failure",
            Self::KillWithin { .. } => "fault: crash within an operation",
            Self::KillAt { moment, .. } => moment.name(),
            Self::KillAll { .. } => "fault: restart of all at once",
            Self::Pause { .. } => "fault: pause",
            Self::Slow { .. } => "fault: slow node",
            Self::Partition { .. } => "fault: partition",
            Self::Weather { .. } => "fault: weather",
            Self::Clog { .. } => "fault: clogged link",
            Self::BreakConnections { .. } => "fault: client connections broken",
            Self::BareMajority { .. } => "fault: bare majority",
            Self::WallJump { .. } => "fault: wall clock jumps",
            Self::Drift { .. } => "fault: clock drifts",
            Self::Disk { fault, .. } => match fault {
                DiskFault::FailedRead => "fault: EIO on read",
                DiskFault::FailedWrite => "fault: EIO on write",
                DiskFault::FailedSync => "fault: failed sync",
                DiskFault::FailedNames => "fault: EIO on names",
                DiskFault::Full => "fault: full disk",
                DiskFault::Slow => "fault: slow disk",
                DiskFault::RottenRecord => "fault: rot in a record",
                DiskFault::RottenSegmentHeader => "fault: rot in a segment's header",
                DiskFault::WildLength => "fault: wild length in a record",
                DiskFault::RottenSnapshot => "fault: rot in a snapshot",
                DiskFault::ShortSnapshot => "fault: snapshot cut short",
                DiskFault::RottenVoteCopy => "fault: rot in a copy of the vote",
                DiskFault::RottenVote => "fault: rot in both copies of the vote",
                DiskFault::RottenIdentityCopy => "fault: rot in a copy of the identity",
                DiskFault::RottenIdentity => "fault: rot in both copies of the identity",
                DiskFault::UnknownVersion => "fault: unknown version",
                DiskFault::StaleWrite => "fault: stale write",
                DiskFault::MisdirectedWrite => "fault: misdirected write",
                DiskFault::Wiped => "fault: wiped disk",
                DiskFault::RolledBack => "fault: rolled-back disk",
            },
            Self::Wipe { .. } => "fault: wiped disk",
            Self::RollBack { .. } => "fault: rolled-back disk",
            Self::DiskWeather { .. } => "fault: weather of a disk",
            Self::ClientWeather { .. } => "fault: weather of clients",
            Self::WildClock { .. } => "fault: wild clock",
            Self::SwapDisks { .. } => "fault: exchanged disks",
        }
    }
}

/// An administrative action that the simulated operator performs on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Errand {
    /// A new machine is started and added as a learner.
    Admit,
    /// A learner is promoted to voter.
    Promote,
    /// A voter becomes a learner.
    Demote,
    /// A member is removed.
    Remove,
    /// Several promotions, demotions and removals are requested in a single membership change.
    Several,
    /// A joint configuration that does not end automatically is ended.
    Leave,
    /// Leadership is transferred to another node.
    Transfer,
    /// A process is stopped gracefully and started again later.
    Stop,
}

impl Errand {
    /// Draws a random operator action. Additions are more frequent than removals, because some added nodes are
    /// never promoted to voter.
    pub fn draw(rng: &mut Rng) -> Self {
        match rng.below(20) {
            0..5 => Self::Admit,
            5..10 => Self::Promote,
            10..11 => Self::Demote,
            11..14 => Self::Remove,
            14..16 => Self::Several,
            16..17 => Self::Leave,
            17..19 => Self::Transfer,
            _ => Self::Stop,
        }
    }
}

/// Draws a duration between `least` and roughly `most` from a log-uniform distribution, so that both short and
/// long durations are common.
fn duration(rng: &mut Rng, least: Micros, most: Micros) -> Micros {
    let doublings = most.checked_div(least).unwrap_or(1).max(1).ilog2();
    let magnitude = least << rng.below(u64::from(doublings) + 1);
    magnitude + rng.below(magnitude)
}

/// Draws a run's baseline network conditions, which apply while no fault changes them.
pub(super) fn usual_weather(plan: &Plan, rng: &mut Rng) -> crate::sim::network::Weather {
    use crate::sim::network::Weather;
    let is_fair = match plan.profile {
        Profile::Calm | Profile::Disk => true,
        Profile::Lab | Profile::Wild | Profile::Churn => rng.chance(1, 2),
    };
    if is_fair { Weather::FAIR } else { weather::weather(rng) }
}
