//! Tests of a leader that reads old entries from its disk for a lagging follower. Whole clusters test the same
//! in the simulator's module `comeback`.

use super::super::progress::Progress;
use super::super::*;
use super::one::*;

/// Returns a leader whose memory holds only the last two of its 22 entries, and a copy of all entries. Node 2 has
/// all of them, and node 3 has the first three.
fn leader_with_a_stored_log() -> (One, Vec<Entry>) {
    stored_log_with(usual())
}

fn stored_log_with(config: Config) -> (One, Vec<Entry>) {
    let mut leader = One::with(config, &[1, 2, 3], &[], 0, &[]);
    leader.lead();
    leader.raft.set_stored_log(1, 1);
    for proposal in 1..=20 {
        leader.step(Event::Propose { proposal, data: "0123456789".into() });
    }
    leader.sync();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 22 });
    leader.receive(3, Message::AppendAccepted { term: 1, matched: 3 });
    let disk = leader.raft.entries(1, 22).cloned().collect();
    leader.raft.shorten_log(22, 2 * (PACKED_HEADER + 10));
    assert_eq!(leader.raft.status().first_index, 21);
    (leader, disk)
}

fn reads(actions: &[Action]) -> Vec<(LogIndex, LogIndex)> {
    let read = |action: &Action| match *action {
        Action::ReadEntries { from, last, .. } => Some((from, last)),
        _ => None,
    };
    actions.iter().filter_map(read).collect()
}

#[test]
fn leader_reads_the_entries_that_have_left_its_memory_and_sends_them() {
    let (mut leader, disk) = leader_with_a_stored_log();
    // The read includes entry 3, whose term the append must name.
    assert_eq!(reads(&leader.step(Event::Unreachable { peer: N3 })), [(3, 20)]);
    let out = leader.step(Event::EntriesRead { to: N3, from: 3, entries: disk[2..20].to_vec().into() });
    let message =
        Message::Append { term: 1, previous: at(1, 3), entries: disk[3..20].to_vec().into(), commit: 22 };
    assert!(out.contains(&Action::Send { to: N3, message }), "{out:?}");
    assert!(!leader.raft.is_snapshot_awaited());
}

#[test]
fn follower_waits_for_a_snapshot_if_the_read_fails() {
    let (mut leader, _) = leader_with_a_stored_log();
    leader.step(Event::Unreachable { peer: N3 });
    let out = leader.step(Event::EntriesRead { to: N3, from: 3, entries: Entries::default() });
    assert_eq!((reads(&out), leader.raft.is_snapshot_awaited()), (vec![], true));
}

#[test]
fn leader_keeps_no_entries_for_a_follower_that_is_silent() {
    let (mut leader, _) = leader_with_a_stored_log();
    for _ in 0..8 {
        leader.pass(ET / 6);
        leader.receive(2, Message::AppendAccepted { term: 1, matched: 22 });
    }
    leader.raft.set_stored_log(1, 22);
    let snapshot = leader.raft.snapshot_point(22).map(|point| SnapshotMeta {
        configuration: point.configuration,
        stamp: point.stamp,
        ..meta(at(1, 22), &[1, 2, 3])
    });
    leader.step(Event::Snapshotted { snapshot: snapshot.expect("entry 22 is applied").into() });
    let out = leader.step(Event::Unreachable { peer: N3 });
    assert_eq!((reads(&out), leader.raft.needed_entries().count()), (vec![], 0), "{out:?}");
}

/// Delivers the entries from index `from` to index `last` as the result of a read for node 3.
fn deliver(leader: &mut One, disk: &[Entry], from: usize, last: usize) -> Vec<Action> {
    let entries = disk[from - 1..last].to_vec().into();
    leader.step(Event::EntriesRead { to: N3, from: from as LogIndex, entries })
}

fn needed(leader: &One) -> Vec<LogIndex> {
    leader.raft.needed_entries().collect()
}

#[test]
fn entries_from_the_disk_obey_the_size_of_an_append_and_the_window() {
    for (max_append_bytes, len) in [(1, 1), (2 * (PACKED_HEADER + 10), 2)] {
        let (mut leader, disk) =
            stored_log_with(Config { max_append_bytes, max_inflight_appends: 2, ..usual() });
        leader.step(Event::Unreachable { peer: N3 });
        let end = |appends: usize| (3 + appends * len) as LogIndex;
        assert_eq!(appends_to(N3, &deliver(&mut leader, &disk, 3, 20)), [(3, len)], "one probe");
        assert_eq!(appends_to(N3, &accepted(&mut leader, 3, end(1))), [(end(1), len), (end(2), len)]);
        assert_eq!(appends_to(N3, &accepted(&mut leader, 3, end(2))), [(end(3), len)]);
    }
}

#[test]
fn leader_reads_on_where_a_short_read_has_ended_and_then_sends_from_memory() {
    let (mut leader, disk) = leader_with_a_stored_log();
    leader.step(Event::Unreachable { peer: N3 });
    deliver(&mut leader, &disk, 3, 5);
    assert_eq!(progress(&mut leader.raft, N3).told, 5, "the probe commits no more than it carries");
    assert_eq!(reads(&accepted(&mut leader, 3, 5)), [(6, 20)]);
    assert_eq!(appends_to(N3, &deliver(&mut leader, &disk, 6, 19)), [(5, 14)]);
    assert_eq!(appends_to(N3, &deliver(&mut leader, &disk, 20, 20)), [(19, 1), (20, 2)]);
}

#[test]
fn leader_waits_for_the_read_that_it_has_asked_for() {
    let (mut leader, disk) = leader_with_a_stored_log();
    leader.step(Event::Unreachable { peer: N3 });
    let out = deliver(&mut leader, &disk, 2, 20);
    assert_eq!((reads(&out), appends_to(N3, &out)), (vec![], vec![]));
    assert_eq!(appends_to(N3, &deliver(&mut leader, &disk, 3, 20)), [(3, 17)]);
}

#[test]
fn read_that_returns_other_entries_counts_as_failed() {
    let (mut leader, disk) = leader_with_a_stored_log();
    leader.step(Event::Unreachable { peer: N3 });
    let out = leader.step(Event::EntriesRead { to: N3, from: 3, entries: disk[1..20].to_vec().into() });
    assert_eq!((reads(&out), appends_to(N3, &out)), (vec![], vec![]));
    assert_eq!(leader.raft.stored.map(|it| it.first), Some(21));
    leader.raft.set_stored_log(1, 1);
    assert_eq!(reads(&leader.pass(0)), [(3, 20)], "the wrong entries are not kept");
}

#[test]
fn probe_from_the_disk_is_repeated_without_entries_and_its_previous_timestamp_stays_known() {
    let (mut leader, disk) = leader_with_a_stored_log();
    leader.step(Event::Unreachable { peer: N3 });
    deliver(&mut leader, &disk, 3, 20);
    assert_eq!(appends_to(N3, &leader.step(Event::Unreachable { peer: N3 })), [(3, 0)]);
    let stamps = [at(1, 3), at(2, 3), at(1, 4)].map(|id| leader.raft.stamp_of(id));
    assert_eq!(stamps, [Some(disk[2].stamp), None, None]);
}

#[test]
fn rejected_probes_from_the_disk_go_back_in_doubling_strides() {
    let (mut leader, disk) = leader_with_a_stored_log();
    leader.raft.set_stored_log(7, 7);
    leader.step(Event::Restarted { peer: N3 });
    let mut reject = |probed, hint| {
        let out = leader.receive(3, Message::AppendRejected { term: 1, probed, hint: at(1, hint) });
        for (from, last) in reads(&out) {
            deliver(&mut leader, &disk, from as usize, last as usize);
        }
        progress(&mut leader.raft, N3).next - 1
    };
    assert_eq!(reject(22, 20), 20);
    assert_eq!([20, 19, 17, 13].map(|probed| reject(probed, probed - 1)), [19, 17, 13, 7]);
}

#[test]
fn disk_serves_a_follower_if_it_reaches_back_and_is_shorter_or_already_in_use() {
    let mut raft = following().raft;
    assert!(!raft.has_stored_log());
    raft.set_stored_log(10, 15);
    let stored = raft.stored.unwrap();
    for (next, catches_up, snapshot, is_served) in [
        (15, false, 20, true),
        (14, false, 20, false),
        (11, true, 20, true),
        // Only the snapshot knows the term before the first entry on the disk.
        (10, true, 20, false),
        (10, true, 9, true),
        (9, true, 8, false),
    ] {
        let peer = Progress { catches_up, ..Progress::new(next, 0) };
        assert_eq!(stored.serves(&peer, Some(&meta(at(1, snapshot), &[1]))), is_served, "{next} {snapshot}");
    }
    assert_eq!([8, 9].map(|index| stored.follows(&meta(at(1, index), &[1]))), [false, true]);
}

#[test]
fn follower_of_unknown_progress_needs_entries_only_while_it_answers_and_is_read_for() {
    let (mut leader, _) = leader_with_a_stored_log();
    save(&mut leader, 22);
    assert_eq!(needed(&leader), [3]);
    leader.step(Event::Restarted { peer: N3 });
    assert_eq!(needed(&leader), []);
    leader.receive(3, Message::AppendRejected { term: 1, probed: 22, hint: at(1, 10) });
    pass_hearing(&mut leader, ET, &[2]);
    assert_eq!(needed(&leader), [10]);
    leader.pass(1);
    assert_eq!(needed(&leader), []);
}

#[test]
fn follower_that_catches_up_keeps_its_entries_through_a_silence_until_it_reaches_the_snapshot() {
    let (mut leader, disk) = leader_with_a_stored_log();
    save(&mut leader, 22);
    leader.step(Event::Unreachable { peer: N3 });
    deliver(&mut leader, &disk, 3, 5);
    for (matched, expected) in [(5, &[5][..]), (21, &[21]), (22, &[])] {
        accepted(&mut leader, 3, matched);
        pass_hearing(&mut leader, 2 * ET, &[2]);
        assert_eq!(needed(&leader), expected);
        assert_eq!(progress(&mut leader.raft, N3).reading.is_some(), matched < 22);
    }
}

#[test]
fn follower_goes_on_from_the_disk_after_an_old_snapshot() {
    let (mut leader, disk) = leader_with_a_stored_log();
    let old = SnapshotMeta { stamp: disk[9].stamp, ..meta(at(1, 10), &[1, 2, 3]) };
    leader.step(Event::Snapshotted { snapshot: old.clone().into() });
    leader.raft.set_stored_log(11, 11);
    assert_eq!(chunks(&leader.step(Event::Unreachable { peer: N3 })), [(10, 0)]);
    // A newer snapshot would be shorter than the entries, but the follower stays with the log.
    save(&mut leader, 22);
    leader.raft.set_stored_log(11, 22);
    assert_eq!(needed(&leader), [11]);
    let out = report_of_node_3(&mut leader, old.id, SnapshotProgress::Installed(10));
    assert_eq!((reads(&out), chunks(&out)), (vec![(11, 20)], vec![]));
    assert_eq!(leader.raft.stamp_of(at(1, 10)), Some(old.stamp));
}

#[test]
fn tests_detect_planted_bugs_in_the_stored_log() {
    crate::planted::assert_fails(
        "absent-follower-is-given-a-snapshot",
        leader_keeps_no_entries_for_a_follower_that_is_silent,
    );
}

#[test]
fn leader_reads_entries_only_once_its_own_disk_has_them() {
    let mut leader = super::membership::leader(&[1, 2, 3], &[4]);
    leader.raft.config.trailing_bytes = 0;
    leader.raft.set_stored_log(1, 1);
    leader.step(proposal());
    accepted(&mut leader, 2, 3);
    accepted(&mut leader, 3, 3);
    save(&mut leader, 3);
    assert_eq!(reads(&leader.step(Event::Unreachable { peer: NodeId(4) })), []);
    assert_eq!(reads(&leader.sync()), [(2, 3)]);
}

#[test]
fn stored_log_begins_at_index_1_at_the_earliest_and_at_index_2_if_the_first_entry_is_withheld() {
    for (first, expected) in [(0, [1, 2]), (5, [5, 5])] {
        let mut raft = following().raft;
        raft.set_stored_log(first, first);
        let offered = raft.stored.unwrap().first;
        raft.withhold_first_entry();
        assert_eq!([offered, raft.stored.unwrap().first], expected);
    }
}
