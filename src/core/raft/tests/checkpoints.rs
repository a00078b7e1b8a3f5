//! Tests of checkpoints, offered snapshots, and a start from the position of a state on disk. Whole clusters test
//! the same in the simulator's module `on_disk`.

use super::super::testing::{configuration, entries};
use super::super::*;
use super::one::*;
use crate::time::Now;

/// Returns a leader that has reported a checkpoint at its last entry, 22, and the actions of that step. Node 2 has
/// all entries, and node 3 has the first three.
fn checkpointed_leader() -> (One, Vec<Action>) {
    let config = Config { trailing_bytes: 0, ..Config::new(NodeId(1), 1) };
    let mut leader = One::with(config, &[1, 2, 3], &[], 0, &[]);
    leader.lead();
    for proposal in 1..=20 {
        leader.step(Event::Propose { proposal, data: "0123456789".into() });
    }
    leader.sync();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 22 });
    leader.receive(3, Message::AppendAccepted { term: 1, matched: 3 });
    let point = leader.raft.snapshot_point(22).expect("entry 22 is applied").into();
    let out = leader.step(Event::Checkpointed { point });
    leader.sync();
    (leader, out)
}

fn sends_a_snapshot(actions: &[Action]) -> bool {
    actions.iter().any(|it| matches!(it, Action::SendSnapshotChunk { .. }))
}

#[test]
fn checkpoint_is_persisted_as_a_snapshot_without_a_file_and_is_never_sent() {
    let (mut leader, out) = checkpointed_leader();
    assert!(out.iter().any(|it| matches!(it, Action::Persist(Persist { snapshot: Some(_), .. }))), "{out:?}");
    assert_eq!(leader.raft.status().first_index, 23);
    assert!(!sends_a_snapshot(&leader.step(Event::Unreachable { peer: N3 })));
    assert!(!sends_a_snapshot(&leader.pass(ET / 3)));
    assert!(leader.raft.is_snapshot_awaited());
}

#[test]
fn leader_sends_an_offered_snapshot_until_the_offer_is_withdrawn() {
    let (mut leader, _) = checkpointed_leader();
    leader.step(Event::Unreachable { peer: N3 });
    leader.raft.offer_snapshot(Some(meta(at(1, 22), &[1, 2, 3])));
    assert!(!leader.raft.is_snapshot_awaited());
    assert!(sends_a_snapshot(&leader.pass(ET / 3)));
    leader.raft.offer_snapshot(None);
    assert!(leader.raft.is_snapshot_awaited());
    assert!(!sends_a_snapshot(&leader.pass(ET / 3)));
}

#[test]
fn lost_chunk_of_an_offered_snapshot_is_sent_again_before_the_first_checkpoint() {
    let mut recovered = Recovered::formed(DiskId(1), &configuration(&[1, 2, 3], &[]));
    recovered.entries = recovered.entries.iter().chain(entries(2, &[1]).iter()).cloned().collect();
    recovered.vote.term = 1;
    let raft = Raft::resume(Config::new(NodeId(1), 1), recovered, at(1, 2), Now::default());
    let mut leader = One { raft: raft.expect("the log has that entry"), now: 0, out: Vec::new() };
    leader.lead();
    leader.raft.offer_snapshot(Some(meta(at(1, 2), &[1, 2, 3])));
    assert!(sends_a_snapshot(
        &leader.receive(3, Message::AppendRejected { term: 2, probed: 2, hint: at(0, 1) })
    ));
    assert!((0..20).any(|_| {
        leader.receive(3, Message::HeartbeatReply { term: 2, round: 0, wall: 0 });
        sends_a_snapshot(&leader.pass(ET / 3))
    }));
}

#[test]
fn leader_does_not_spin_while_a_follower_waits_for_entries_that_have_left_memory() {
    let config = Config { trailing_bytes: 0, max_inflight_appends: 1, ..Config::new(NodeId(1), 1) };
    let mut leader = One::with(config, &[1, 2, 3], &[], 0, &[]);
    leader.lead();
    leader.receive(3, Message::AppendAccepted { term: 1, matched: 2 });
    (1..=2).for_each(|proposal| _ = leader.step(Event::Propose { proposal, data: "x".into() }));
    leader.sync();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 4 });
    leader.step(Event::Checkpointed { point: leader.raft.snapshot_point(4).expect("applied").into() });
    leader.receive(3, Message::AppendAccepted { term: 1, matched: 3 });
    let out = leader.pass(ET / 12);
    assert!(out.iter().all(|it| !matches!(it, Action::WakeAt(at) if *at <= leader.now)), "{out:?}");
}

#[test]
fn checkpoint_beyond_the_applied_index_halts_the_core() {
    let (mut leader, _) = checkpointed_leader();
    let point =
        SnapshotPoint { last: at(1, 23), ..leader.raft.snapshot_point(22).expect("the base of the log") };
    let out = leader.step(Event::Checkpointed { point: point.into() });
    assert!(out.iter().any(|it| matches!(it, Action::Halt(Fault::Contract(_)))), "{out:?}");
}

#[test]
fn core_resumes_only_at_an_entry_of_its_log_and_applies_only_later_entries() {
    let resume = |applied| {
        let mut recovered = Recovered::formed(DiskId(1), &configuration(&[1, 2, 3], &[]));
        recovered.entries =
            recovered.entries.iter().chain(entries(2, &[1, 1, 2, 2]).iter()).cloned().collect();
        (recovered.vote.term, recovered.commit) = (2, 5);
        Raft::resume(Config::new(NodeId(1), 1), recovered, applied, Now::default())
    };
    assert!(resume(at(2, 3)).is_err() && resume(at(2, 6)).is_err());
    let mut one = One { raft: resume(at(1, 3)).expect("the log has that entry"), now: 0, out: Vec::new() };
    let out = one.step(Event::Wake);
    assert!(out.contains(&Action::Apply(entries(4, &[2, 2]))), "{out:?}");
}

#[test]
fn stalled_transfer_is_given_up_if_it_is_incomplete_and_the_entries_after_it_are_gone() {
    for (written, first_on_disk, is_given_up) in [(2, 25, true), (4, 25, false), (2, 23, false)] {
        let (mut leader, _) = checkpointed_leader();
        let offered = snapshot_at(&leader, 22);
        leader.raft.offer_snapshot(Some(offered.clone()));
        leader.step(Event::Unreachable { peer: N3 });
        report_of_node_3(&mut leader, offered.id, SnapshotProgress::Written(written));
        leader.raft.set_stored_log(first_on_disk, first_on_disk);
        commit_with_node_2(&mut leader, 2);
        let point = leader.raft.snapshot_point(24).expect("entry 24 is applied").into();
        leader.step(Event::Checkpointed { point });
        assert_eq!(sends_a_snapshot(&pass_hearing(&mut leader, ET, &[2, 3])), !is_given_up);
        assert_eq!(leader.raft.is_snapshot_awaited(), is_given_up);
    }
}

#[test]
fn checkpoint_replaces_a_snapshot_at_its_position_but_no_checkpoint_and_nothing_later() {
    let mut leader = leader_with(usual());
    commit_with_node_2(&mut leader, 1);
    save(&mut leader, 3);
    let is_recorded = [2, 3, 3].map(|index| {
        let point = leader.raft.snapshot_point(index).expect("the entry is in memory").into();
        leader.step(Event::Checkpointed { point }).iter().any(|it| matches!(it, Action::Persist(_)))
    });
    assert_eq!(is_recorded, [false, true, false]);
}

#[test]
fn offer_ends_only_if_its_own_file_is_unreadable() {
    let (mut leader, offered) = (leader_with(usual()), meta(at(1, 2), &[1, 2, 3]));
    leader.raft.offer_snapshot(Some(offered.clone()));
    leader.step(Event::SnapshotUnreadable { snapshot: SnapshotId { checksum: 8, ..offered.id } });
    assert_eq!(leader.raft.offered_snapshot(), Some(&offered));
    leader.step(Event::SnapshotUnreadable { snapshot: offered.id });
    assert_eq!(leader.raft.offered_snapshot(), None);
}

#[test]
fn applied_entries_count_as_committed_whatever_the_log_has_recorded() {
    for (recorded, commit) in [(0, 1), (2, 2)] {
        let formed = Recovered::formed_at(DiskId(1), &configuration(&[1], &[]), Version::FIRST, 0);
        let mut recovered = Recovered { commit: recorded, ..formed };
        recovered.skip_through(at(0, 1)).expect("the log has that entry");
        assert_eq!(recovered.commit, commit);
    }
}
