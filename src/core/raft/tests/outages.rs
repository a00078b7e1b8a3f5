//! The no-ops by which a leader marks the times in which it could not serve.

use alloc::vec::Vec;

use super::super::EntryKind::{self, Command, NoOp};
use super::super::Event;
use super::one::{BEAT, One, commit_with_node_2, leader_with, pass_hearing, proposal, usual};

fn leader() -> One {
    let mut one = leader_with(usual());
    one.raft.mark_outages();
    one
}

/// Returns the kinds of the entries that a proposal appends.
fn propose(one: &mut One) -> Vec<EntryKind> {
    let before = one.raft.last_id().index;
    one.step(proposal());
    (before + 1..=one.raft.last_id().index)
        .map(|it| one.raft.log.entry(it).expect("it is in memory").kind)
        .collect()
}

fn beat(one: &mut One, count: u64) {
    (0..count).for_each(|_| _ = pass_hearing(one, BEAT, &[2, 3]));
}

#[test]
fn idle_or_busy_leader_has_no_outage() {
    let mut one = leader();
    beat(&mut one, 100);
    for _ in 0..100 {
        commit_with_node_2(&mut one, 1);
        beat(&mut one, 1);
    }
    assert_eq!(propose(&mut one), [Command]);
    assert_eq!(one.raft.last_id().index, 103);
}

#[test]
fn suspension_is_marked_whether_a_heartbeat_or_a_proposal_comes_first() {
    for beats in [0, 1, 5] {
        let mut one = leader();
        one.now += 10_000_000;
        beat(&mut one, beats);
        assert_eq!([propose(&mut one), propose(&mut one)], [vec![NoOp, Command], vec![Command]]);
    }
    let mut one = leader_with(usual());
    one.now += 10_000_000;
    assert_eq!(propose(&mut one), [Command], "most states do not ask for outages");
}

#[test]
fn each_entry_is_marked_while_nothing_is_committed() {
    let mut one = leader();
    propose(&mut one);
    beat(&mut one, 20);
    assert_eq!(propose(&mut one), [Command]);
    for _ in 0..3 {
        beat(&mut one, 1);
        assert_eq!(propose(&mut one), [NoOp, Command]);
    }
    commit_with_node_2(&mut one, 1);
    beat(&mut one, 2);
    commit_with_node_2(&mut one, 1);
    beat(&mut one, 1);
    assert_eq!(propose(&mut one), [Command]);
}

#[test]
fn time_with_a_full_disk_is_marked() {
    let mut one = One::with(usual(), &[1], &[], 0, &[]);
    one.raft.mark_outages();
    one.pass(1_000_000);
    one.sync();
    one.sync();
    one.step(Event::DiskRoom(false));
    one.pass(500_000);
    one.step(Event::DiskRoom(true));
    assert_eq!(propose(&mut one), [NoOp, Command]);
}
