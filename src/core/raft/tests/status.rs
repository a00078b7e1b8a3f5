//! Tests of what a core reports about itself and its peers between two steps.

use super::super::*;
use super::cluster::configuration;
use super::one::*;

#[test]
fn peer_has_answered_only_after_a_reply_to_a_heartbeat_and_only_for_the_given_time() {
    let mut one = leader_with(usual());
    one.pass(BEAT);
    answer_round(&mut one, &[2]);
    one.pass(10);
    assert_eq!([10, 11].map(|time| one.raft.has_answered_within(N2, time)), [false, true]);
    assert!(!one.raft.has_answered_within(N3, ET) && !following().raft.has_answered_within(N2, ET));
}

#[test]
fn peer_is_silent_an_election_timeout_after_the_first_heartbeat_that_it_has_not_answered() {
    let mut one = leader_with(usual());
    one.pass(BEAT);
    let asked = one.now;
    one.pass(BEAT);
    answer_round(&mut one, &[2]);
    assert_eq!(one.raft.silent_peers(asked + ET - 1).count(), 0);
    assert_eq!(Vec::from_iter(one.raft.silent_peers(asked + ET)), [N3]);
}

#[test]
fn follower_hears_its_leader_for_an_election_timeout_and_a_leader_always() {
    let (follower, leader) = (following().raft, leader_with(usual()).raft);
    assert_eq!([ET - 1, ET].map(|now| follower.hears_leader(now)), [true, false]);
    assert_eq!(follower.leader_contact(ET), Some(0));
    assert_eq!((leader.hears_leader(9 * ET), leader.leader_contact(9 * ET)), (true, Some(9 * ET)));
    let started = One::of(&[1, 2, 3], &[], 1, &[]).raft;
    assert_eq!((started.hears_leader(0), started.leader_contact(0)), (false, None));
}

#[test]
fn leader_reports_the_followers_that_lack_an_index_and_whether_they_answer() {
    let mut one = leader_with(usual());
    commit_with_node_2(&mut one, 2);
    pass_hearing(&mut one, ET + 1, &[2]);
    let lagging = [2, 4, 5].map(|index| Vec::from_iter(one.raft.followers_before(index)));
    assert_eq!(lagging, [vec![], vec![false], vec![true, false]]);
    assert_eq!((one.raft.least_matched(), one.raft.committed_bytes_after(3)), (2, ENTRY));
}

#[test]
fn promise_contains_only_what_is_durable() {
    let mut one = One::follower_of(3);
    one.receive(2, Message::Vote { term: 1, last: at(0, 1), transfer: false });
    one.receive(2, append(1, at(0, 1), &[1, 1], 2));
    assert_eq!(one.raft.promise(), Promise { term: 0, vote: None, held: 1 });
    one.sync();
    assert_eq!(one.raft.promise(), Promise { term: 1, vote: Some(N2), held: 2 });
}

#[test]
fn node_was_removed_once_its_removal_is_committed() {
    let (mut one, data) = (following(), configuration(&[2, 3], &[]).to_cbor());
    let entries = Entries::from(Entry { kind: EntryKind::Configuration, data, ..entry(2, 1) });
    for commit in [1, 2] {
        one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries: entries.clone(), commit });
        assert_eq!(one.raft.was_removed(), commit == 2);
    }
}

/// The snapshot may be older than the entry that adds the node again.
#[test]
fn snapshot_without_this_node_is_no_removal() {
    let (mut one, meta) = (following(), meta(at(1, 9), &[2, 3]));
    installing(&mut one, 1, &meta);
    one.step(Event::SnapshotInstalled { snapshot: meta.id });
    assert_eq!((one.raft.status().applied, one.raft.was_removed()), (9, false));
}
