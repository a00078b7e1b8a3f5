//! Tests of when a node regards itself as removed. Its host may then delete its data.

use super::super::*;
use super::cluster::configuration;
use super::one::*;

/// Appends and commits a configuration of `voters`.
fn configure(one: &mut One, voters: &[u64]) {
    let previous = one.raft.last_id();
    let commit = previous.index + 1;
    let entries = configuring(commit, &configuration(voters, &[]));
    one.receive(2, Message::Append { term: 1, previous, entries, commit });
}

/// Delivers the last message that a leader sends to a removed node.
fn dismiss(one: &mut One) {
    let last = one.raft.last_id();
    one.receive(2, append(1, last, &[], last.index));
}

fn is_removed_after_a_silence(one: &mut One) -> bool {
    one.pass(2 * ET);
    one.raft.is_removed()
}

#[test]
fn joining_node_can_be_removed_only_after_it_has_been_added() {
    for was_added in [false, true] {
        let mut one = One::of(&[2, 3], &[], 1, &[]);
        if was_added {
            configure(&mut one, &[1, 2, 3]);
            configure(&mut one, &[2, 3]);
        }
        dismiss(&mut one);
        assert_eq!(is_removed_after_a_silence(&mut one), was_added);
    }
}

#[test]
fn dismissal_is_void_after_a_further_heartbeat_or_a_snapshot_with_this_node() {
    let snapshot = meta(at(1, 9), &[1, 2, 3]);
    for (event, is_removed) in [
        (Event::Wake, true),
        (Event::Receive { from: N2, message: Message::Heartbeat { term: 1, round: 0, commit: 2 } }, false),
        (Event::SnapshotInstalled { snapshot: snapshot.id }, false),
    ] {
        let mut one = following();
        configure(&mut one, &[2, 3]);
        installing(&mut one, 1, &snapshot);
        dismiss(&mut one);
        one.step(event.clone());
        assert_eq!(is_removed_after_a_silence(&mut one), is_removed, "{event:?}");
    }
}

#[test]
fn node_that_resumes_after_its_removal_knows_from_its_snapshot_that_it_was_a_member() {
    let recovered = Recovered {
        disk: DiskId(1),
        vote: HardState { term: 1, vote: None },
        snapshot: Some(meta(at(1, 2), &[1, 2, 3])),
        entries: configuring(3, &configuration(&[2, 3], &[])),
        commit: 0,
        life: 1,
    };
    assert!(Raft::resume(usual(), recovered, at(1, 3), Now::default()).unwrap().was_removed());
}

#[test]
fn news_of_a_removal_ends_a_pre_vote_and_holds_until_a_leader_is_heard() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.raft.sleep_after(Some(0));
    one.pass(2 * ET);
    one.receive(2, Message::AppendRejected { term: 0, probed: 0, hint: at(1, 5) });
    assert_eq!((one.role(), one.raft.is_removed()), (Role::Follower, true));
    one.receive(2, Message::Heartbeat { term: 1, round: 0, commit: 1 });
    assert!(!is_removed_after_a_silence(&mut one));
}
