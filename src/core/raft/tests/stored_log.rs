//! Tests of a leader that reads old entries from its disk for a lagging follower. Whole clusters test the same
//! in the simulator's module `comeback`.

use super::super::*;
use super::one::*;

/// Returns a leader whose memory holds only the last two of its 22 entries, and a copy of all entries. Node 2 has
/// all of them, and node 3 has the first three.
fn leader_with_a_stored_log() -> (One, Vec<Entry>) {
    let mut leader = One::of(&[1, 2, 3], &[], 0, &[]);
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

#[test]
fn tests_detect_planted_bugs_in_the_stored_log() {
    crate::planted::assert_fails(
        "absent-follower-is-given-a-snapshot",
        leader_keeps_no_entries_for_a_follower_that_is_silent,
    );
}
