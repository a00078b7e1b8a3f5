//! Tests of a leader without peers.

use super::super::*;
use super::membership::{add, change, leader};
use super::one::*;

#[test]
fn leader_without_peers_wakes_only_to_check_a_steady_clock() {
    let mut one = leader(&[1], &[]);
    assert_eq!(one.pass(BEAT), []);
    one.raft.settle_offset(2, 0);
    assert_eq!(one.pass(BEAT), [Action::WakeAt(one.now + 500_000)]);
    assert!(
        one.step(change(vec![add(N2)])).contains(&Action::WakeAt(one.now + BEAT)),
        "a peer needs heartbeats"
    );
}

#[test]
fn read_of_the_only_voter_does_not_wait_for_a_voter_that_the_same_batch_adds() {
    let mut one = leader(&[1], &[]);
    let change = Change { force: true, ..Change::all(vec![add(N2), MemberChange::Promote(N2)]) };
    one.batch(vec![Event::Read { read: 9 }, Event::Reconfigure { proposal: 1, change }]);
    assert!(one.out.contains(&Action::ReadReady { read: 9, index: 2 }));
    assert_eq!(one.raft.configuration().voters, [ME, N2]);
}

#[test]
fn leader_without_peers_wakes_no_more_often_than_it_would_send_heartbeats() {
    let config = Config { election_timeout: 9_000_000, heartbeat_interval: 1_000_000, ..usual() };
    let mut one = One::with(config, &[1], &[], 0, &[]);
    one.lead();
    one.raft.settle_offset(2, 0);
    assert_eq!(one.pass(1_000_000), [Action::WakeAt(one.now + 1_000_000)]);
}

#[test]
fn reads_of_one_batch_share_a_round_while_outgoing_voters_still_count() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.step(change(vec![MemberChange::Demote(N2), MemberChange::Demote(N3)]));
    one.batch(vec![Event::Read { read: 8 }, Event::Read { read: 9 }]);
    assert_eq!(leading(&mut one.raft).round, 1);
}
