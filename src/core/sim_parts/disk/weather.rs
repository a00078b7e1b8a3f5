//! The random behaviour of a simulated disk: its fault rates (`DiskWeather`) and its latencies (`Pace`).

use super::OpKind;
use crate::rng::Rng;
use crate::storage::DiskOp;
use crate::time::Micros;

/// The fault rates and latencies of a simulated disk. Each rate is the number of faults per million operations
/// of that kind. A rate of 0 consumes no random numbers, so a disabled fault does not affect the rest of the
/// run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskWeather {
    /// The rate (per million) of reads and directory listings that fail with EIO. Such a failure halts the
    /// node.
    pub failed_reads: u32,
    /// The rate (per million) of writes that fail with EIO after taking partial effect. Such a failure halts
    /// the node.
    pub failed_writes: u32,
    /// The rate (per million) of fsyncs that fail with EIO. The data may or may not be durable, and the node
    /// halts.
    pub failed_syncs: u32,
    /// The rate (per million) of creations, renames, removals and directory fsyncs that fail with EIO. Such a
    /// failure halts the node.
    pub failed_names: u32,
    /// The rate (per million) of log writes that are acknowledged but never reach the storage medium. The loss
    /// becomes visible after a power failure, if other data on the disk proves that the write was synced. The
    /// node's next start then fails.
    pub stale_writes: u32,
    /// The rate (per million) of log writes that land at the wrong position in the log and overwrite the data
    /// there. As with `stale_writes`, the damage becomes visible after a power failure.
    pub misdirected_writes: u32,
    /// The latency of the disk's operations.
    pub pace: Pace,
}

impl DiskWeather {
    /// A healthy disk: no random faults and normal latency. It loses only unsynced data.
    pub const CALM: Self = Self {
        failed_reads: 0,
        failed_writes: 0,
        failed_syncs: 0,
        failed_names: 0,
        stale_writes: 0,
        misdirected_writes: 0,
        pace: Pace::BRISK,
    };

    /// Roughly the highest fault rates at which a node can still make progress between two faults.
    pub const WILD: Self = Self {
        failed_reads: 2000,
        failed_writes: 200,
        failed_syncs: 200,
        failed_names: 500,
        stale_writes: 500,
        misdirected_writes: 500,
        pace: Pace { percent: 400, stalls: 10, hangs: 100, ..Pace::BRISK },
    };

    /// Returns the number of operations of this `kind`, per million, that fail with EIO.
    pub(super) fn failing(&self, kind: OpKind) -> u32 {
        match kind {
            OpKind::Read => self.failed_reads,
            OpKind::Write => self.failed_writes,
            OpKind::Sync => self.failed_syncs,
            OpKind::Names => self.failed_names,
        }
    }

    /// Draws random fault rates, using those of `self` as upper bounds. Each rate is 0 with a probability of
    /// one half.
    pub fn draw(&self, rng: &mut Rng) -> Self {
        let mut share = |most: u32| if rng.chance(1, 2) { rng.below(u64::from(most) + 1) as u32 } else { 0 };
        let [failed_reads, failed_writes, failed_syncs, failed_names] =
            [self.failed_reads, self.failed_writes, self.failed_syncs, self.failed_names].map(&mut share);
        let [stale_writes, misdirected_writes, stalls] =
            [self.stale_writes, self.misdirected_writes, self.pace.stalls].map(&mut share);
        let hangs = share(self.pace.hangs);
        let spare = self.pace.percent.saturating_sub(Pace::BRISK.percent);
        let percent = Pace::BRISK.percent + share(spare);
        let pace = Pace { percent, stalls, hangs, ..self.pace };
        Self {
            failed_reads,
            failed_writes,
            failed_syncs,
            failed_names,
            stale_writes,
            misdirected_writes,
            pace,
        }
    }
}

/// The latency of a simulated disk. At normal speed an fsync takes 0.1 to 0.3 milliseconds and any other
/// operation a few microseconds. Occasional stalls and hangs take much longer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// The latency as a percentage of the normal latency: 100 for a healthy disk, 1000 for a slow disk.
    pub percent: u32,
    /// The number of operations per thousand that stall.
    pub stalls: u32,
    /// The maximum duration of a stall, in microseconds. Durations are uniformly distributed up to this value.
    pub longest_stall: Micros,
    /// The number of operations per million that hang, which can take far longer than a stall.
    pub hangs: u32,
    /// The maximum duration of a hang, in microseconds. Durations are roughly log-uniform, so short hangs are
    /// more common than long hangs.
    pub longest_hang: Micros,
}

impl Pace {
    /// The latency of a healthy disk, with no stalls or hangs.
    pub const BRISK: Self =
        Self { percent: 100, stalls: 0, longest_stall: 30_000, hangs: 0, longest_hang: 4_000_000 };

    /// Draws the duration of `op`, and returns it together with whether the operation stalls. `op` is `None`
    /// when a disk job takes a step without a disk operation.
    pub(super) fn draw(&self, op: Option<&DiskOp>, rng: &mut Rng) -> (Micros, bool) {
        let (least, spread) = match op {
            Some(DiskOp::Sync { .. } | DiskOp::SyncDirectory) => (100, 200),
            _ => (2, 10),
        };
        let mut stall = 0;
        if rng.chance(u64::from(self.stalls), 1000) {
            stall = rng.below(self.longest_stall);
        }
        if self.hangs > 0 && rng.chance(u64::from(self.hangs), 1_000_000) {
            // Draw a power-of-two range first and then a duration within it, which gives a log-uniform
            // distribution.
            let most = self.longest_hang >> rng.below(12);
            stall += most / 2 + rng.below(most / 2 + 1);
        }
        let usual = (least + rng.below(spread)) * u64::from(self.percent) / 100;
        (usual + stall, stall > 0)
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self::BRISK
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::FileName;

    const SYNC: DiskOp = DiskOp::Sync { file: FileName::Vote };

    fn durations(pace: Pace) -> Vec<Micros> {
        let mut rng = Rng::new(1);
        let mut all: Vec<_> = (0..20_000).map(|_| pace.draw(Some(&SYNC), &mut rng).0).collect();
        all.sort_unstable();
        all
    }

    #[test]
    fn simulated_disk_latency_follows_its_slowness_and_hang_settings() {
        let brisk = durations(Pace::BRISK);
        assert!((100..300).contains(&brisk[0]) && brisk[19_999] < 300);
        let slow = durations(Pace { percent: 1000, ..Pace::BRISK });
        assert!((1000..3000).contains(&slow[0]) && slow[10_000] > 1500);
        let hanging = durations(Pace { hangs: 10_000, ..Pace::BRISK });
        assert!(hanging[10_000] < 300, "most are as ever");
        assert!(hanging[19_999] > 1_000_000 && hanging[19_999] <= 4_000_300, "{}", hanging[19_999]);
        assert!(hanging.iter().any(|d| (2_000..100_000).contains(d)), "and everything between");
    }

    #[test]
    fn random_disk_fault_rates_stay_within_their_upper_bounds() {
        let worst = DiskWeather {
            failed_syncs: 100,
            stale_writes: 7,
            pace: Pace { percent: 500, stalls: 9, ..Pace::BRISK },
            ..DiskWeather::CALM
        };
        let drawn: Vec<_> = (0..100).map(|seed| worst.draw(&mut Rng::new(seed))).collect();
        assert!(drawn.iter().any(|w| w.failed_syncs == 0) && drawn.iter().any(|w| w.failed_syncs > 80));
        for weather in drawn {
            assert!(weather.failed_reads == 0 && weather.failed_syncs <= 100 && weather.stale_writes <= 7);
            assert!((100..=500).contains(&weather.pace.percent) && weather.pace.stalls <= 9);
        }
    }
}
