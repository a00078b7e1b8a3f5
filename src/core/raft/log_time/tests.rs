//! Tests of the calculations behind log time. `raft/tests/log_time.rs` tests them within a core.

use super::*;
use crate::raft::testing::entry;

/// Returns the observation of the log time `time`, which is `age` milliseconds old.
fn heard(time: Millis, age: Millis) -> Option<Heard> {
    Some(Heard { term: 1, time, at: 0, age: age * 1_000, first: time })
}

fn clock(index: LogIndex, offset: i64) -> Entry {
    Entry { kind: EntryKind::Clock, data: to_bytes(offset), ..entry(index, 1) }
}

#[test]
fn earlier_observation_wins_only_if_it_proves_that_the_later_one_was_delayed() {
    // The earlier observation is of the time 1,000. Within a second, clocks may drift apart by 2 ms.
    for (age, later_time, since, is_delayed) in [
        (1_002, 2_000, 0, false),
        (1_003, 2_000, 0, true),
        (1_003, 2_000, 1_000, true),
        (1_003, 2_000, 1_001, false),
        (70_000, 61_000, 0, true),
        (70_000, 61_001, 0, false),
    ] {
        let (earlier, later) = (heard(1_000, age), heard(later_time, 0));
        let best = if is_delayed { earlier } else { later };
        assert_eq!(Heard::better(earlier, later, since, 0), best, "{age} {later_time} {since}");
        assert_eq!(Heard::better(later, earlier, since, 0), best, "{age} {later_time} {since}");
    }
}

#[test]
fn operator_is_warned_of_a_jump_of_a_second_and_of_a_drift_above_a_millisecond_per_second() {
    for (by_ms, after, warning) in [
        (999, None, None),
        (1_000, None, Some("corrected by 1000 ms")),
        (-1_000, None, Some("corrected by -1000 ms")),
        (60, Some(60_000_000), None),
        (-60, Some(59_999_999), Some("parted by 60 ms in 59 s")),
    ] {
        let trouble = ClockCorrection { by_ms, after }.trouble();
        assert_eq!(trouble.is_some(), warning.is_some(), "{by_ms} {after:?}");
        assert!(trouble.unwrap_or_default().contains(warning.unwrap_or_default()), "{by_ms} {after:?}");
    }
}

#[test]
fn only_the_first_upgrade_to_steady_time_resets_the_offset() {
    for (cluster, is_kept, offset) in [(2, false, None), (3, false, Some(0)), (4, true, None)] {
        let data = Version::new(cluster, 0).to_cbor().into();
        let raise = Entry { kind: EntryKind::Version, data, ..entry(2, 1) };
        assert_eq!(offset_set_by(&raise, is_kept), offset, "version {cluster}");
    }
}

#[test]
fn correction_goes_back_if_it_lowers_the_offset_or_the_former_offset_is_unknown() {
    let mut offsets = Offsets::default();
    for (index, offset) in [(2, 10), (3, 20), (4, 20), (5, 19)] {
        assert!(offsets.note(&clock(index, offset)));
    }
    assert_eq!([2, 3, 4, 5].map(|index| offsets.went_back_at(index)), [true, false, false, true]);
}

#[test]
fn offset_of_a_snapshot_replaces_the_history_up_to_its_index() {
    let mut offsets = Offsets(vec![(2, 10), (3, 20), (4, 30)]);
    offsets.settle(3, 25);
    assert_eq!(offsets.0, [(3, 25), (4, 30)]);
}

#[test]
fn read_time_takes_a_new_index_only_with_a_later_time_and_never_goes_back() {
    for (index, time, expected) in
        [(9, 99, (5, 100)), (9, 100, (5, 100)), (9, 101, (9, 101)), (4, 101, (5, 101))]
    {
        let mut read = ReadTime { index: 5, time: 100 };
        read.advance(index, time);
        assert_eq!((read.index, read.time), expected);
    }
}

#[test]
fn read_is_capped_at_the_first_uncommitted_entry_that_may_prolong_a_life() {
    let (mut log, mut prolonging) = (Log::new(Default::default(), Stamp::default()), Prolonging::default());
    for index in 1..=4 {
        log.push(Entry { stamp: Stamp { unix_ms: 10 * index, cluster_ms: 0 }, ..entry(index, 1) });
    }
    let limits = [0, 1, 2, 3, 4].map(|commit| prolonging.limit(99, &log, commit, |it| it.id.index % 2 == 1));
    assert_eq!(limits, [10, 30, 30, 99, 99]);

    // Entries that were committed before the first read do not count, and no entry is queued twice.
    let mut late = Prolonging::default();
    assert_eq!([2, 2].map(|commit| late.limit(99, &log, commit, |_| true)), [30, 30]);
    assert_eq!(late.queue, [(3, 30), (4, 40)]);
}
