//! Tests of a leader that makes node 3 take its state, although that node has the whole log.

use super::super::*;
use super::one::*;

/// Returns a leader that has committed entry 3 without node 3, which must get that entry within a snapshot.
fn overwriting() -> One {
    let mut one = leader_with(usual());
    assert_eq!(one.raft.overwrite(Some(N3)), 3);
    let out = one.step(proposal());
    assert_eq!((appends_to(N2, &out), appends_to(N3, &out)), (vec![(2, 1)], vec![]));
    one.sync();
    accepted(&mut one, 2, 3);
    one
}

#[test]
fn overwrite_waits_for_a_snapshot_that_covers_the_withheld_entry() {
    let mut one = overwriting();
    assert_eq!((one.raft.tend_overwrite(2), one.raft.is_snapshot_awaited()), (Some(0), false));
    assert_eq!((one.raft.tend_overwrite(3), one.raft.is_snapshot_awaited()), (Some(0), true));
    for (index, expected) in [(2, &[][..]), (3, &[(3, 0)])] {
        one.raft.offer_snapshot(Some(snapshot_at(&one, index)));
        assert_eq!(one.raft.is_snapshot_awaited(), index == 2);
        assert_eq!(chunks(&one.pass(0)), expected);
    }
}

#[test]
fn overwrite_reports_the_written_bytes_until_the_follower_refuses_the_snapshot() {
    let mut one = overwriting();
    let snapshot = save(&mut one, 3);
    report_of_node_3(&mut one, snapshot, SnapshotProgress::Written(3));
    assert_eq!((one.raft.tend_overwrite(3), one.raft.snapshot_percent(N3)), (Some(3), Some(75)));
    report_of_node_3(&mut one, snapshot, SnapshotProgress::Corrupt);
    assert_eq!(one.raft.tend_overwrite(3), None);
}

#[test]
fn follower_gets_entries_again_only_after_it_has_installed_the_snapshot() {
    let mut one = overwriting();
    let snapshot = save(&mut one, 3);
    one.step(proposal());
    for reply in [
        Message::AppendAccepted { term: 1, matched: 2 },
        Message::AppendRejected { term: 1, probed: 3, hint: at(1, 2) },
    ] {
        let out = one.receive(3, reply);
        assert_eq!((appends_to(N3, &out), chunks(&out)), (vec![], vec![]));
    }
    assert_eq!(
        appends_to(N3, &report_of_node_3(&mut one, snapshot, SnapshotProgress::Installed(3))),
        [(3, 1)]
    );
    one.raft.overwrite(None);
    assert_eq!(appends_to(N3, &one.pass(0)), [], "the end of the overwrite repeats nothing");
}

#[test]
fn overwrite_that_is_given_up_sends_the_withheld_entries() {
    let mut one = overwriting();
    save(&mut one, 3);
    one.raft.overwrite(None);
    assert_eq!(appends_to(N3, &one.pass(0)), [(2, 1)]);
}

#[test]
fn follower_that_has_installed_the_snapshot_waits_for_no_other() {
    let mut one = overwriting();
    let offered = snapshot_at(&one, 3);
    one.raft.tend_overwrite(3);
    one.raft.offer_snapshot(Some(offered.clone()));
    one.pass(0);
    report_of_node_3(&mut one, offered.id, SnapshotProgress::Installed(3));
    one.raft.offer_snapshot(None);
    assert!(!one.raft.is_snapshot_awaited());
}

#[test]
fn snapshot_whose_next_entries_are_gone_serves_an_overwrite_only_if_its_transfer_has_begun() {
    for has_begun in [false, true] {
        let mut one = overwriting();
        one.raft.tend_overwrite(3);
        commit_with_node_2(&mut one, 1);
        one.raft.offer_snapshot(Some(snapshot_at(&one, 3)));
        if has_begun {
            one.pass(0);
        }
        one.raft.log.compact(4, 0);
        assert_eq!(one.raft.overwrite_awaits_snapshot(), !has_begun);
    }
}

#[test]
fn leader_keeps_no_entries_in_memory_that_it_sends_within_the_snapshot() {
    let mut one = overwriting();
    save(&mut one, 3);
    one.raft.shorten_log(3, ENTRY / 2);
    assert_eq!(one.raft.status().first_index, 4);
}
