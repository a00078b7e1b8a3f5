//! Decides when to save a snapshot: when the log has grown enough, and no other snapshot is being
//! saved.

use crate::budget::{self, MemoryBudget, Pressure};

/// The state of saving snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Saves {
    /// A snapshot is being saved.
    pub under_way: bool,
    /// The last attempt failed, and none has succeeded since.
    pub last_failed: bool,
}

/// A restart reads and applies long entries about eight times as fast, per byte, as short ones.
const LONG_ENTRY_SPEEDUP: u64 = 8;

/// A log that is so many times as long as the state calls for a snapshot, however quick a restart would be. So does
/// a state that has shrunk by this factor.
const DISPROPORTION: u64 = 4;

/// Decides when a snapshot is due. Bytes are packed bytes of applied entries.
#[derive(Debug)]
pub(super) struct SnapshotPolicy {
    log_bytes: Option<u64>,
    growth_percent: u32,
    /// The fixed restart cost of an entry, however short. `Some` if `log_bytes` limits the restart
    /// cost and not the length.
    entry_cost: Option<u64>,
    /// Free bytes of the disk at the last report.
    free_bytes: u64,
    /// Length of the last snapshot's file.
    last_len: u64,
    /// The bytes of the state if it counts them, and the most that it has had since the last snapshot.
    size: Option<u64>,
    peak: u64,
    /// The log that was applied since the last snapshot.
    grown: Log,
    /// After a failure, the next attempt waits until `grown` has this many bytes, so that a full
    /// disk is not tried again at once.
    retry_at: u64,
    saving: Saving,
    pub(super) memory_budget: MemoryBudget,
}

/// A part of the log.
#[derive(Debug, Clone, Copy, Default)]
struct Log {
    bytes: u64,
    /// Its restart cost, in bytes of short entries.
    cost: u64,
}

impl Log {
    fn without(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_sub(other.bytes), cost: self.cost.saturating_sub(other.cost) }
    }
}

/// The snapshot that is being saved.
#[derive(Debug)]
enum Saving {
    None,
    /// It was started when the log had grown by this much.
    Since(Log),
    /// A leader's snapshot has replaced the state that is being saved.
    Superseded,
}

impl SnapshotPolicy {
    /// With `log_bytes` of `None`, no snapshot is ever due. `last_len` is the length of the
    /// snapshot that the log follows.
    pub(super) fn new(log_bytes: Option<u64>, growth_percent: u32, last_len: u64) -> Self {
        let (grown, saving, free_bytes) = (Log::default(), Saving::None, u64::MAX);
        Self {
            log_bytes,
            growth_percent,
            entry_cost: None,
            free_bytes,
            last_len,
            size: None,
            peak: 0,
            grown,
            retry_at: 0,
            memory_budget: MemoryBudget::default(),
            saving,
        }
    }

    /// Makes `log_bytes` limit the restart cost: see `Replica::measure_log_by_restart`.
    pub(super) fn measure_by_restart(&mut self, entry_cost: u64) {
        self.entry_cost = Some(entry_cost);
    }

    /// Records the free bytes of the disk.
    pub(super) fn set_free_bytes(&mut self, bytes: u64) {
        self.free_bytes = bytes;
    }

    /// Whether it needs [`set_size`](Self::set_size) after each step, and not only before a snapshot.
    #[inline]
    pub(super) fn follows_size(&self) -> bool {
        self.entry_cost.is_some()
    }

    pub(super) fn set_size(&mut self, bytes: Option<u64>) {
        (self.size, self.peak) = (bytes, self.peak.max(bytes.unwrap_or(0)));
    }

    /// A state that has neither a count nor a snapshot may have any size.
    fn size(&self) -> u64 {
        self.size.unwrap_or(if self.last_len == 0 { u64::MAX } else { self.last_len })
    }

    /// Whether most of the data is gone. A snapshot is cheap then, and frees the log in memory and on disk.
    fn has_shrunk(&self) -> bool {
        self.log_bytes.is_some_and(|limit| self.peak >= limit) && self.size() < self.peak / DISPROPORTION
    }

    /// Records that an entry of this length was applied.
    pub(super) fn applied(&mut self, bytes: usize) {
        let bytes = bytes as u64;
        let cost = self.entry_cost.map_or(bytes, |cost| bytes.min(cost + bytes / LONG_ENTRY_SPEEDUP));
        self.grown.bytes = self.grown.bytes.saturating_add(bytes);
        self.grown.cost = self.grown.cost.saturating_add(cost);
    }

    /// Whether a snapshot is due. The log must also grow by a share of the last snapshot's length.
    /// That keeps the cost of snapshots in proportion to the writes, however large the state
    /// becomes.
    pub(super) fn is_due(&self) -> bool {
        self.is_free() && self.grown.bytes >= self.retry_at && (self.has_grown() || self.has_shrunk())
    }

    /// Whether a requested snapshot can start: it would hold something new, and no other is being
    /// saved.
    pub(super) fn could_take(&self) -> bool {
        self.is_free() && self.grown.bytes > 0
    }

    /// Whether the log has grown by the threshold while the current snapshot is being saved. It cannot be
    /// compacted until that ends. A snapshot that takes too much memory is pressing too.
    pub(super) fn is_pressing(&self) -> bool {
        self.excess().is_some() || self.keeps_much()
    }

    /// A view keeps the old values of the keys that are written meanwhile. They leave holes in the heap.
    fn keeps_much(&self) -> bool {
        let Saving::Since(covered) = self.saving else { return false };
        self.memory_budget.pressure > Pressure::Low
            || (self.log_bytes.is_some()
                && self.grown.without(covered).bytes >= (self.peak / 32).max(2 << 20))
    }

    /// Whether a pressing snapshot does not keep pace: the log has grown by as much as the whole state since, and by
    /// at least `least` bytes. Or memory has no room for further old values.
    #[inline]
    pub(super) fn is_behind(&self, least: u64) -> bool {
        self.excess().is_some_and(|bytes| bytes >= self.peak.max(self.last_len).max(least))
            || (self.memory_budget.pressure == Pressure::Critical && !self.is_free())
    }

    /// The growth of the log since the snapshot became pressing.
    #[inline]
    fn excess(&self) -> Option<u64> {
        let Saving::Since(covered) = self.saving else { return None };
        self.grown.without(covered).bytes.checked_sub(self.threshold()?)
    }

    /// The state of saving, for the status.
    pub(super) fn saves(&self) -> Saves {
        Saves { under_way: !self.is_free(), last_failed: self.retry_at > 0 }
    }

    /// Whether no snapshot is being saved.
    pub(super) fn is_free(&self) -> bool {
        matches!(self.saving, Saving::None)
    }

    /// A snapshot of the current state has started.
    pub(super) fn taken(&mut self) {
        (self.saving, self.peak) = (Saving::Since(self.grown), self.size.unwrap_or(0));
    }

    /// The snapshot is saved, in a file of this length.
    pub(super) fn saved(&mut self, len: u64) {
        if let Saving::Since(covered) = self.saving {
            self.grown = self.grown.without(covered);
            self.last_len = len;
            self.retry_at = 0;
        }
        self.saving = Saving::None;
    }

    /// The snapshot could not be saved. The next attempt waits for another quarter of the
    /// threshold.
    pub(super) fn not_saved(&mut self) {
        if let Saving::Since(_) = self.saving {
            let pause = self.threshold().unwrap_or(0) / 4;
            self.retry_at = self.grown.bytes.saturating_add(pause.max(1));
        }
        self.saving = Saving::None;
    }

    /// A leader's snapshot has replaced the state. A snapshot that is being saved is older, so its
    /// result is ignored.
    pub(super) fn switched(&mut self, len: u64) {
        (self.grown, self.peak) = (Log::default(), 0);
        self.retry_at = 0;
        self.last_len = len;
        if !self.is_free() {
            self.saving = Saving::Superseded;
        }
    }

    /// Whether the growth of the log calls for a snapshot.
    fn has_grown(&self) -> bool {
        let Log { bytes, cost } = self.grown;
        self.log_bytes.is_some_and(|limit| {
            bytes >= limit.max(1)
                && bytes >= self.min_growth()
                && (cost >= limit || self.is_disk_short() || bytes / DISPROPORTION >= self.size())
        })
    }

    /// Whether the disk may be too small for the next snapshot and as much log again. That snapshot
    /// is at most about as long as the last one plus the log since.
    fn is_disk_short(&self) -> bool {
        self.free_bytes <= self.last_len.saturating_add(self.grown.bytes.saturating_mul(2))
    }

    /// The bytes of the log that memory keeps for lagging followers. `None` unless the log on disk
    /// may grow beyond that.
    ///
    /// A snapshot that `is_awaited` by a follower is useless without the entries behind it.
    #[inline]
    pub(super) fn held_bytes(&self, is_awaited: bool) -> Option<usize> {
        let (most, least) =
            (self.entry_cost.and_then(|_| self.threshold())?, self.memory_budget.soft(budget::LOG) as u64);
        let bytes = match self.memory_budget.pressure {
            Pressure::Low | Pressure::High if is_awaited => most,
            Pressure::Low => least.max(self.size() / 8),
            Pressure::High | Pressure::Critical => least / 4,
        };
        Some(usize::try_from(bytes.min(most)).unwrap_or(usize::MAX))
    }

    fn threshold(&self) -> Option<u64> {
        self.log_bytes.map(|bytes| bytes.max(self.min_growth()).max(1))
    }

    fn min_growth(&self) -> u64 {
        let share = u128::from(self.last_len) * u128::from(self.growth_percent) / 100;
        let share = u64::try_from(share).unwrap_or(u64::MAX);
        if planted!("snapshots-ignore-their-size") { 0 } else { share }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_when_the_log_has_grown_by_the_threshold_and_not_before() {
        let mut policy = SnapshotPolicy::new(Some(100), 0, 0);
        policy.applied(99);
        assert!(!policy.is_due());
        policy.applied(1);
        assert!(policy.is_due());
    }

    #[test]
    fn disabled_policy_allows_a_requested_snapshot() {
        let mut policy = SnapshotPolicy::new(None, 0, 0);
        policy.applied(usize::MAX);
        assert!(!policy.is_due());
        assert!(policy.is_free());
    }

    #[test]
    fn trap_24_the_log_must_grow_by_a_share_of_the_last_snapshot() {
        let mut policy = SnapshotPolicy::new(Some(100), 50, 1000);
        policy.applied(499);
        assert!(!policy.is_due());
        policy.applied(1);
        assert!(policy.is_due());
        policy.taken();
        policy.saved(4000);
        for _ in 0..19 {
            policy.applied(100);
            assert!(!policy.is_due(), "a follower that catches up must not snapshot per entry");
        }
        policy.applied(100);
        assert!(policy.is_due());
    }

    #[test]
    fn a_log_of_long_entries_may_grow_as_long_as_a_restart_takes_no_longer() {
        let grown = |entry: usize, entry_cost: Option<u64>| {
            let mut policy = SnapshotPolicy::new(Some(1 << 20), 0, 0);
            entry_cost.into_iter().for_each(|cost| policy.measure_by_restart(cost));
            let mut bytes = 0;
            while !policy.is_due() {
                policy.applied(entry);
                bytes += entry;
            }
            (bytes * 10) >> 20
        };
        assert_eq!([100, 100_000].map(|entry| grown(entry, None)), [10, 10]);
        assert_eq!([100, 1_000, 10_000, 100_000].map(|entry| grown(entry, Some(128))), [10, 39, 72, 80]);
    }

    /// Counterexample: long values filled a disk of 512 MiB before their first snapshot was due.
    #[test]
    fn the_log_grows_beyond_its_limit_only_while_the_disk_can_spare_the_space() {
        let grown = |space: u64, last_len: u64| {
            let mut policy = SnapshotPolicy::new(Some(1_000), 0, last_len);
            policy.measure_by_restart(0);
            while !policy.is_due() {
                policy.applied(80);
                policy.set_free_bytes(space.saturating_sub(policy.grown.bytes));
            }
            policy.grown.bytes
        };
        assert_eq!([u64::MAX, 24_000, 12_000, 0].map(|space| grown(space, 0)), [8_000, 8_000, 4_000, 1_040]);
        assert_eq!(grown(12_000, 6_000), 2_000, "the next snapshot needs space too");
    }

    #[test]
    fn a_small_state_has_a_short_log_however_long_its_entries() {
        let grown = [0, 1_000, 9_000].map(|size| {
            let mut policy = SnapshotPolicy::new(Some(1_000), 0, 0);
            policy.measure_by_restart(0);
            policy.set_size(Some(size));
            while !policy.is_due() {
                policy.applied(200);
            }
            policy.grown.bytes
        });
        assert_eq!(grown, [1_000, 4_000, 8_000]);
    }

    #[test]
    fn a_state_that_has_shrunk_is_saved_once() {
        let mut policy = SnapshotPolicy::new(Some(100), 50, 4_000);
        policy.applied(1);
        let due = [4_000, 1_000, 999].map(|size| {
            policy.set_size(Some(size));
            policy.is_due()
        });
        assert_eq!(due, [false, false, true]);
        policy.taken();
        policy.saved(999);
        assert!(!policy.is_due());
    }

    #[test]
    fn a_snapshot_hurries_first_and_then_holds_the_log() {
        let mut policy = SnapshotPolicy::new(Some(100), 0, 0);
        policy.measure_by_restart(0);
        policy.set_size(Some(300));
        policy.taken();
        let states = [99, 1, 299, 1].map(|bytes| {
            policy.applied(bytes);
            (policy.is_pressing(), policy.is_behind(10))
        });
        assert_eq!(states, [(false, false), (true, false), (true, false), (true, true)]);
        policy.not_saved();
        assert!(!policy.is_behind(10));
    }

    #[test]
    fn however_long_its_entries_the_log_grows_by_the_share_of_the_snapshot() {
        let mut policy = SnapshotPolicy::new(Some(100), 50, 10_000);
        policy.measure_by_restart(0);
        policy.applied(4_999);
        assert!(!policy.is_due());
        policy.applied(1);
        assert!(policy.is_due());
        assert_eq!(policy.held_bytes(false), Some(5_000));
        policy.taken();
        policy.applied(5_000);
        assert!(policy.is_pressing());
        policy.saved(100);
        assert!(policy.is_due(), "what came meanwhile counts, bytes and cost");
    }

    #[test]
    fn entries_applied_during_a_save_count_for_the_next() {
        let mut policy = SnapshotPolicy::new(Some(100), 0, 0);
        policy.applied(100);
        policy.taken();
        policy.applied(150);
        assert!(!policy.is_due() && !policy.is_free());
        policy.saved(10);
        assert!(policy.is_due());
        policy.taken();
        policy.saved(10);
        assert!(!policy.is_due());
    }

    #[test]
    fn one_that_is_still_being_saved_when_the_next_is_due_is_pressing() {
        let mut policy = SnapshotPolicy::new(Some(100), 50, 240);
        policy.applied(500);
        assert!(!policy.is_pressing(), "none is being saved");
        policy.taken();
        policy.applied(119);
        assert!(!policy.is_pressing());
        policy.applied(1);
        assert!(policy.is_pressing());
        policy.saved(10);
        assert!(!policy.is_pressing());
        // With automatic snapshots off, no next one is due, so none is urgent.
        let mut never = SnapshotPolicy::new(None, 50, 240);
        never.taken();
        never.applied(usize::MAX);
        assert!(!never.is_pressing());
        // A superseded snapshot is not urgent either.
        policy.taken();
        policy.switched(10);
        policy.applied(1000);
        assert!(!policy.is_pressing());
    }

    #[test]
    fn a_failure_is_tried_again_later_not_at_once() {
        let mut policy = SnapshotPolicy::new(Some(100), 0, 0);
        policy.applied(100);
        policy.taken();
        assert_eq!(policy.saves(), Saves { under_way: true, last_failed: false });
        policy.not_saved();
        assert_eq!(policy.saves(), Saves { under_way: false, last_failed: true });
        assert!(!policy.is_due());
        policy.applied(24);
        assert!(!policy.is_due());
        policy.applied(1);
        assert!(policy.is_due());
    }

    #[test]
    fn a_failure_of_one_that_was_asked_for_does_not_disturb_a_policy_of_never() {
        let mut policy = SnapshotPolicy::new(None, 0, 0);
        policy.taken();
        policy.not_saved();
        assert!(policy.is_free() && !policy.is_due());
    }

    #[test]
    fn installed_snapshot_resets_the_policy_during_a_save() {
        let mut policy = SnapshotPolicy::new(Some(100), 100, 0);
        policy.applied(100);
        policy.taken();
        policy.switched(300);
        policy.applied(299);
        policy.saved(50);
        assert!(!policy.is_due(), "the older one's length must not count");
        policy.applied(1);
        assert!(policy.is_due(), "the older one's completion must not take off what came after the switch");
    }

    #[test]
    fn trap_24_test_fails_without_its_guard() {
        crate::planted::assert_fails(
            "snapshots-ignore-their-size",
            trap_24_the_log_must_grow_by_a_share_of_the_last_snapshot,
        );
    }
}
