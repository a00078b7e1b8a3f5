//! Tests of how much of the log stays in memory after a compaction, and of the followers that need the rest.

use super::super::*;
use super::one::*;

/// Returns a follower that has applied `last` entries, and keeps none of them behind a snapshot.
fn follower_at(last: LogIndex) -> One {
    let terms = vec![1; last as usize - 1];
    let mut one = One::with(Config { trailing_bytes: 0, ..usual() }, &[1, 2, 3], &[], 1, &terms);
    one.receive(2, Message::Heartbeat { term: 1, round: 0, commit: last });
    one
}

/// Returns a leader that sends node 3 a snapshot at index 4, of which that node has `written` bytes.
fn sending(trailing_bytes: usize, written: u64) -> (One, SnapshotId) {
    let mut one = leader_with(Config { trailing_bytes, max_uncommitted_bytes: 3 * ENTRY, ..usual() });
    commit_with_node_2(&mut one, 2);
    let snapshot = save(&mut one, 4);
    assert_eq!(chunks(&one.step(Event::Unreachable { peer: N3 })), [(4, 0)]);
    report_of_node_3(&mut one, snapshot, SnapshotProgress::Written(written));
    (one, snapshot)
}

fn held(one: &One) -> usize {
    one.raft.entries(0, LogIndex::MAX).count()
}

#[test]
fn log_is_shortened_only_once_it_exceeds_its_size_by_an_eighth() {
    let mut one = follower_at(20);
    for (keep, expected) in [(9 * ENTRY, 9), (8 * ENTRY, 9), (8 * ENTRY - 1, 7)] {
        one.raft.shorten_log(20, keep);
        assert_eq!(held(&one), expected);
    }
}

#[test]
fn entries_that_are_not_applied_stay_and_count_towards_the_size_of_the_log() {
    for (applied, expected) in [(18, 5), (12, 8)] {
        let mut one = follower_at(20);
        one.raft.shorten_log(applied, 5 * ENTRY);
        assert_eq!(held(&one), expected);
    }
}

#[test]
fn embedder_frees_the_compacted_entries_if_they_are_more_than_1024() {
    for (last, is_handed_out) in [(1024, false), (1025, true)] {
        assert_eq!(follower_at(last).raft.shorten_log(last, 0).is_some(), is_handed_out);
        let mut one = follower_at(last);
        let out = one.step(Event::Snapshotted { snapshot: snapshot_at(&one, last).into() });
        assert_eq!(out.iter().any(|it| matches!(it, Action::Discard(_))), is_handed_out);
    }
}

#[test]
fn leader_keeps_up_to_four_times_the_usual_log_for_a_slow_follower_that_answers() {
    for (lag, silence, expected) in [(8, ET, 8), (9, ET, 2), (8, ET + 1, 2)] {
        let mut one = leader_with(usual());
        commit_with_node_2(&mut one, lag);
        pass_hearing(&mut one, silence, &[2]);
        one.raft.shorten_log(2 + lag, 2 * ENTRY);
        assert_eq!(held(&one), expected, "{lag} {silence}");
    }
}

#[test]
fn entries_after_a_transfer_stay_up_to_the_uncommitted_limit_or_the_size_of_the_new_snapshot() {
    for (trailing_bytes, written, count, len, expected) in
        [(0, 1, 3, 4, 3), (ENTRY, 1, 3, 4, 3), (0, 1, 4, 4, 0), (0, 1, 4, 4 * ENTRY, 4), (0, 0, 3, 4, 0)]
    {
        let (mut one, _) = sending(trailing_bytes, written);
        commit_with_node_2(&mut one, count);
        let snapshot = SnapshotMeta { len: len as u64, ..snapshot_at(&one, 4 + count) }.into();
        one.step(Event::Snapshotted { snapshot });
        assert_eq!(held(&one), expected, "{written} {count} {len}");
    }
}

#[test]
fn entries_after_a_transfer_go_as_the_follower_catches_up_or_when_the_leader_steps_down() {
    for is_deposed in [false, true] {
        let (mut one, snapshot) = sending(0, 1);
        commit_with_node_2(&mut one, 3);
        save(&mut one, 7);
        report_of_node_3(&mut one, snapshot, SnapshotProgress::Installed(4));
        one.pass(BEAT);
        assert_eq!(held(&one), 3);
        if is_deposed {
            one.receive(2, Message::Heartbeat { term: 2, round: 0, commit: 0 });
        } else {
            accepted(&mut one, 3, 7);
            one.pass(BEAT);
            assert!(!progress(&mut one.raft, N3).catches_up);
        }
        assert_eq!(held(&one), 0);
    }
}

#[test]
fn leader_keeps_nothing_for_a_slow_follower_whose_next_entry_is_gone() {
    for (base, expected) in [(2, 8), (3, 2)] {
        let mut one = leader_with(usual());
        commit_with_node_2(&mut one, 8);
        one.raft.log.compact(base, 0);
        one.raft.shorten_log(10, 2 * ENTRY);
        assert_eq!(held(&one), expected);
    }
}

#[test]
fn snapshot_of_another_term_halts_the_core_even_at_the_base_of_the_log() {
    let mut one = follower_at(5);
    one.raft.shorten_log(5, 0);
    let out = one.step(Event::Snapshotted { snapshot: meta(at(2, 5), &[1, 2, 3]).into() });
    assert!(matches!(out[..], [Action::Halt(Fault::Contract(_))]), "{out:?}");
}

#[test]
fn rejection_ends_a_transfer_only_if_the_entries_in_memory_suffice() {
    for (hint, expected) in [(2, &[][..]), (3, &[(3, 1)])] {
        let (mut one, _) = sending(ENTRY, 1);
        let out = one.receive(3, Message::AppendRejected { term: 1, probed: 4, hint: at(1, hint) });
        assert_eq!((appends_to(N3, &out), chunks(&out)), (expected.to_vec(), vec![]));
    }
}

#[test]
fn unreadable_snapshot_is_not_sent() {
    let (mut one, snapshot) = sending(0, 1);
    assert_eq!(chunks(&one.step(Event::Unreachable { peer: N3 })), [(4, 1)]);
    one.step(Event::SnapshotUnreadable { snapshot });
    assert_eq!(
        (chunks(&one.step(Event::Unreachable { peer: N3 })), one.raft.needs_snapshot()),
        (vec![], true)
    );
}

#[test]
fn report_about_another_snapshot_does_not_move_a_transfer() {
    let (mut one, snapshot) = sending(0, 1);
    report_of_node_3(&mut one, SnapshotId { checksum: 8, ..snapshot }, SnapshotProgress::Written(3));
    assert_eq!(one.raft.snapshot_percent(N3), Some(25));
}

#[test]
fn transfer_is_retried_after_an_election_timeout_unless_the_follower_is_silent_for_longer() {
    for (silence, expected) in [(ET - 1, &[][..]), (ET, &[(4, 1)]), (ET + 1, &[])] {
        let (mut one, _) = sending(0, 1);
        assert_eq!(chunks(&pass_hearing(&mut one, silence, &[2])), expected);
    }
}

#[test]
fn entries_stay_in_memory_until_they_are_durable() {
    let mut one = following();
    one.receive(2, append(1, at(0, 1), &[1, 1], 3));
    one.raft.shorten_log(3, 0);
    assert_eq!(held(&one), 2);
}

#[test]
fn leader_keeps_at_most_192_mib_more_for_a_slow_follower() {
    // All entries share these bytes, which are never touched. Each entry takes 16 MiB with its header.
    let data = bytes::Bytes::from(vec![0; (16 << 20) - PACKED_HEADER]);
    for (lag, expected) in [(20, 20), (21, 8)] {
        let mut one = leader_with(Config { max_uncommitted_bytes: usize::MAX, ..usual() });
        one.batch(vec![Event::Propose { proposal: 1, data: data.clone() }; lag as usize]);
        one.sync();
        accepted(&mut one, 2, 2 + lag);
        one.raft.shorten_log(2 + lag, 128 << 20);
        assert_eq!(held(&one), expected);
    }
}

#[test]
fn each_kind_of_compaction_forgets_the_configurations_before_the_log() {
    type Compaction = fn(&mut One);
    let compactions: [Compaction; 3] =
        [|it| _ = save(it, 2), |it| _ = it.raft.shorten_log(2, 0), |it| it.raft.withhold_first_entry()];
    for (row, compact) in compactions.into_iter().enumerate() {
        let mut one = follower_at(2);
        compact(&mut one);
        assert_eq!(one.raft.configurations(0).count(), 1, "row {row}");
    }
}

#[test]
fn embedder_frees_a_long_log_that_the_leader_lets_go_at_a_heartbeat() {
    let mut one = leader_with(usual());
    one.batch(vec![proposal(); 1_023]);
    one.sync();
    accepted(&mut one, 2, 1_025);
    save(&mut one, 1_025);
    one.raft.config.trailing_bytes = 0;
    assert!(one.pass(BEAT).iter().any(|it| matches!(it, Action::Discard(_))));
    assert_eq!((held(&one), one.raft.configurations(0).count()), (0, 1));
}

#[test]
fn snapshot_of_no_entry_is_ignored_and_so_is_an_older_replacement_of_an_unreadable_file() {
    let mut one = follower_at(5);
    assert_eq!(one.raft.snapshot_point(0), None);
    assert_eq!(one.step(Event::Snapshotted { snapshot: meta(at(0, 0), &[1, 2, 3]).into() }), []);
    let snapshot = save(&mut one, 4);
    one.step(Event::SnapshotUnreadable { snapshot });
    assert_eq!(one.step(Event::Snapshotted { snapshot: meta(at(1, 3), &[1, 2, 3]).into() }), []);
}

#[test]
fn leader_has_its_file_checked_if_a_follower_cannot_use_it() {
    let (mut one, id) = sending(0, 1);
    let check = Action::CheckSnapshot { refused_by: N3, snapshot: snapshot_at(&one, 4).into() };
    assert_eq!(report_of_node_3(&mut one, id, SnapshotProgress::Corrupt), [check]);
}

#[test]
fn stalled_transfer_gives_way_to_a_newer_snapshot_at_once_only_if_the_stored_log_has_lost_its_sequel() {
    for (first_on_disk, is_saved, chunk) in
        [(None, true, (4, 1)), (Some(5), true, (4, 1)), (Some(9), true, (8, 0)), (Some(9), false, (4, 1))]
    {
        let (mut one, _) = sending(0, 1);
        commit_with_node_2(&mut one, 4);
        if is_saved {
            save(&mut one, 8);
        }
        one.raft.log.compact(8, 0);
        if let Some(first) = first_on_disk {
            one.raft.set_stored_log(first, first);
        }
        assert_eq!(chunks(&pass_hearing(&mut one, ET, &[2, 3])), [chunk], "{first_on_disk:?} {is_saved}");
    }
}
