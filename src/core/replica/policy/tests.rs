//! Tests of when a snapshot is due or urgent, and of what waits for it.

use super::*;

#[test]
fn snapshot_is_due_exactly_when_log_growth_reaches_the_threshold() {
    let mut policy = SnapshotPolicy::new(Some(100), 0, 0);
    policy.applied(99);
    assert!(!policy.is_due());
    policy.applied(1);
    assert!(policy.is_due());
}

#[test]
fn disabling_automatic_snapshots_still_allows_a_manual_snapshot() {
    let mut policy = SnapshotPolicy::new(None, 0, 0);
    policy.applied(usize::MAX);
    assert!(!policy.is_due());
    assert!(policy.is_free());
}

#[test]
fn trap_24_snapshot_interval_grows_with_the_snapshot_size() {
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
fn log_grows_longer_between_snapshots_when_entries_are_large() {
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

/// Regression test: with long values, the log filled a 512 MiB disk before the first snapshot was due.
#[test]
fn log_may_exceed_its_size_limit_only_while_the_disk_has_free_space() {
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
fn snapshot_is_due_early_when_the_log_is_much_larger_than_the_state() {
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
fn snapshot_is_due_when_the_state_shrinks_below_a_quarter() {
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
fn slow_snapshot_first_becomes_urgent_and_then_blocks_writes() {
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
fn snapshot_policy_based_on_restart_time_respects_the_growth_percentage() {
    let mut policy = SnapshotPolicy::new(Some(100), 50, 10_000);
    policy.measure_by_restart(0);
    policy.applied(4_999);
    assert!(!policy.is_due());
    policy.applied(1);
    assert!(policy.is_due());
    assert_eq!(policy.held_bytes(false, true), Some(5_000));
    policy.taken();
    policy.applied(5_000);
    assert!(policy.is_pressing());
    policy.saved(100);
    assert!(policy.is_due(), "what came meanwhile counts, bytes and cost");
}

#[test]
fn entries_applied_during_a_save_count_toward_the_next_snapshot() {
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
fn running_snapshot_becomes_urgent_when_the_next_snapshot_is_due() {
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
    // With automatic snapshots disabled, no further snapshot becomes due, so the running snapshot never
    // becomes urgent.
    let mut never = SnapshotPolicy::new(None, 50, 240);
    never.taken();
    never.applied(usize::MAX);
    assert!(!never.is_pressing());
    // A running snapshot does not become urgent once a leader's snapshot has made it obsolete.
    policy.taken();
    policy.switched(10);
    policy.applied(1000);
    assert!(!policy.is_pressing());
}

#[test]
fn failed_snapshot_is_retried_only_after_further_log_growth() {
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
fn log_in_memory_has_the_same_budget_whatever_its_size_on_disk() {
    for log_bytes in [Some(64 << 20), Some(1 << 30), None] {
        let mut policy = SnapshotPolicy::new(log_bytes, 50, 0);
        policy.memory_budget.limit = Some(256 << 20);
        assert_eq!([false, true].map(|is_awaited| policy.held_bytes(is_awaited, true)), [Some(8 << 20); 2]);
    }
}

#[test]
fn full_node_takes_writes_during_a_snapshot_until_their_copies_cost_too_much() {
    let mut policy = SnapshotPolicy::new(None, 50, 0);
    policy.memory_budget.limit = Some(256 << 20);
    policy.memory_budget.measure(226 << 20, 0);
    policy.taken();
    let states = [230, 235, 241].map(|used| {
        policy.memory_budget.measure(used << 20, 0);
        (policy.is_behind(0), policy.stops_applying())
    });
    assert_eq!(states, [(false, false), (true, false), (true, true)]);
    policy.saved(1);
    assert!(!policy.is_behind(0) && !policy.stops_applying());
}

#[test]
fn failed_manual_snapshot_is_not_retried_if_automatic_snapshots_are_off() {
    let mut policy = SnapshotPolicy::new(None, 0, 0);
    policy.taken();
    policy.not_saved();
    assert!(policy.is_free() && !policy.is_due());
}

#[test]
fn installing_a_snapshot_resets_the_log_growth_counter() {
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
fn trap_24_tests_detect_a_planted_bug_in_the_snapshot_interval() {
    crate::planted::assert_fails(
        "snapshots-ignore-their-size",
        trap_24_snapshot_interval_grows_with_the_snapshot_size,
    );
}

#[test]
fn snapshot_becomes_urgent_when_the_log_has_grown_by_a_32nd_of_the_data_and_by_2_mib() {
    for (size, growth) in [(0, 2 << 20), (320 << 20, 10 << 20)] {
        let mut policy = SnapshotPolicy::new(Some(1 << 30), 0, 0);
        policy.set_size(Some(size));
        policy.taken();
        policy.applied(growth - 1);
        assert!(!policy.is_pressing());
        policy.applied(1);
        assert!(policy.is_pressing());
    }
}

#[test]
fn fork_may_copy_the_headroom_and_the_spare_bytes_but_an_unbounded_write_may_copy_everything() {
    let mut policy = SnapshotPolicy::new(None, 0, 0);
    assert!(!policy.lacks_memory_for_fork(u64::MAX));
    policy.memory_budget.limit = Some(64 << 20);
    let most = (policy.memory_budget.headroom().unwrap() + budget::SPARE) / COPIED_PER_NANOSECOND;
    assert_eq!([most, most + 1].map(|work| policy.lacks_memory_for_fork(work)), [false, true]);
    policy.memory_budget.limit = Some(1 << 30);
    assert_eq!(
        [LONGEST_ESTIMATE - 1, LONGEST_ESTIMATE].map(|it| policy.lacks_memory_for_fork(it)),
        [false, true]
    );
}

#[test]
fn pause_doubles_with_each_failure_in_a_row() {
    let mut policy = SnapshotPolicy::new(None, 0, 0);
    for pause in [1, 2, 4, 8, 16, 32, 64, 128, 256, 256] {
        policy.pause(1_000, 1);
        assert_eq!([pause - 1, pause].map(|time| policy.pauses_at(1_000 + time)), [true, false]);
    }
    policy.forget_failures();
    policy.pause(2_000, 1);
    assert!(!policy.pauses_at(2_001));
}

#[test]
fn log_stays_in_memory_for_a_follower_that_awaits_a_snapshot_unless_the_disk_can_serve_it() {
    let mut policy = SnapshotPolicy::new(None, 0, 0);
    assert_eq!(policy.held_bytes(false, false), None);
    policy.measure_by_restart(0);
    let cases = [
        (Pressure::Low, [Some(32 << 20), None, Some(32 << 20)]),
        (Pressure::High, [Some(8 << 20), None, Some(8 << 20)]),
        (Pressure::Critical, [Some(8 << 20); 3]),
    ];
    for (pressure, expected) in cases {
        policy.memory_budget.pressure = pressure;
        let held = [(false, false), (true, false), (true, true)];
        assert_eq!(
            held.map(|(is_awaited, is_readable)| policy.held_bytes(is_awaited, is_readable)),
            expected
        );
    }
}

#[test]
fn heavy_entry_waits_only_for_a_running_snapshot_and_only_if_its_copies_might_not_fit() {
    let mut policy = SnapshotPolicy::new(None, 0, 0);
    policy.memory_budget.limit = Some(64 << 20);
    let most = policy.memory_budget.headroom().unwrap() / COPIED_PER_NANOSECOND;
    assert!(!policy.holds_back(most + 1));
    policy.taken();
    let found = [most, most + 1].map(|work| (policy.holds_back(work), policy.stops_applying()));
    assert_eq!(found, [(false, false), (true, true)]);
}

#[test]
fn log_beyond_the_threshold_stays_only_on_disk_after_a_failed_snapshot() {
    let mut policy = SnapshotPolicy::new(Some(100), 0, 0);
    assert_eq!(policy.held_bytes(false, true), Some(32 << 20));
    policy.taken();
    policy.not_saved();
    assert_eq!(policy.held_bytes(false, true), Some(100));
}

#[test]
fn writes_wait_only_once_the_excess_has_reached_the_last_snapshot_and_the_least_growth() {
    for (last_len, least) in [(300, 10), (10, 300)] {
        let mut policy = SnapshotPolicy::new(Some(100), 0, last_len);
        policy.taken();
        let found = [399, 1].map(|bytes| {
            policy.applied(bytes);
            policy.is_behind(least)
        });
        assert_eq!(found, [false, true]);
    }
}

#[test]
fn any_memory_pressure_makes_a_running_snapshot_urgent() {
    let mut policy = SnapshotPolicy::new(None, 0, 0);
    policy.memory_budget.pressure = Pressure::High;
    assert!(!policy.is_pressing());
    policy.taken();
    assert!(policy.is_pressing());
}

#[test]
fn failure_is_reported_until_a_snapshot_is_saved_or_received() {
    for end in [SnapshotPolicy::saved, SnapshotPolicy::switched] {
        let mut policy = SnapshotPolicy::new(None, 0, 0);
        policy.taken();
        policy.not_saved();
        assert!(policy.saves().last_failed);
        policy.taken();
        end(&mut policy, 1);
        assert!(!policy.saves().last_failed);
    }
}

#[test]
fn limit_of_0_still_needs_an_entry_between_two_snapshots() {
    let mut policy = SnapshotPolicy::new(Some(0), 0, 0);
    assert!(!policy.is_due());
    policy.taken();
    assert!(!policy.is_pressing());
}

#[test]
fn log_in_memory_may_be_an_eighth_of_a_large_state() {
    assert_eq!(SnapshotPolicy::new(None, 0, 800 << 20).held_bytes(false, true), Some(100 << 20));
}
