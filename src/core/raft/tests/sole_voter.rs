//! Tests of a leader without peers.

use super::super::*;
use super::membership::{add, leader};
use super::one::*;

#[test]
fn leader_without_peers_wakes_only_to_check_a_steady_clock() {
    let mut one = leader(&[1], &[]);
    assert_eq!(one.pass(BEAT), []);
    one.raft.settle_offset(2, 0);
    assert_eq!(one.pass(BEAT), [Action::WakeAt(one.now + 500_000)]);
}

#[test]
fn read_of_the_only_voter_does_not_wait_for_a_voter_that_the_same_batch_adds() {
    let mut one = leader(&[1], &[]);
    let change = Change { force: true, ..Change::all(vec![add(N2), MemberChange::Promote(N2)]) };
    one.batch(vec![Event::Read { read: 9 }, Event::Reconfigure { proposal: 1, change }]);
    assert!(one.out.contains(&Action::ReadReady { read: 9, index: 2 }));
    assert_eq!(one.raft.configuration().voters, [ME, N2]);
}
