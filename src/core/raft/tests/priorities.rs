//! Tests of leadership priorities: when a leader yields to a preferred voter, and who campaigns first.

use super::super::*;
use super::membership::acknowledge;
use super::one::*;

/// The longest probation, which is 64 times the first.
const LONGEST: Micros = 64 * 20 * ET;

/// Returns a follower that knows the `priorities` of the nodes 1 to 3.
fn with_priorities(priorities: [Priority; 3]) -> One {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.raft.set_priorities([ME, N2, N3].into_iter().zip(priorities).collect());
    one
}

/// Returns a leader that has seen the given `reigns` before its own, each with its leader and its length.
fn leader_after(priorities: [Priority; 3], reigns: &[(u64, Micros)]) -> One {
    let mut one = with_priorities(priorities);
    for (&(leader, length), term) in reigns.iter().zip(1..) {
        one.receive(leader, Message::Heartbeat { term, round: 0, commit: 0 });
        one.now += length;
    }
    one.now += ET;
    one.lead();
    acknowledge(&mut one);
    one
}

/// Runs at most `most` health checks, in which `peers` answer. Returns the number of the check at which the leader
/// yields, and its successor.
fn yields(one: &mut One, most: u64, peers: &[u64]) -> Option<(u64, NodeId)> {
    (1..=most).find_map(|check| {
        let out = pass_hearing(one, ET, peers);
        out.iter().find_map(|it| if let Action::Yielding { to } = it { Some((check, *to)) } else { None })
    })
}

#[test]
fn leader_yields_to_the_highest_priority_after_twenty_checks() {
    for (priorities, expected) in
        [([1, 3, 2], Some((20, N2))), ([1, 2, 3], Some((20, N3))), ([2, 2, 1], None)]
    {
        let mut one = leader_after(priorities, &[]);
        assert_eq!(yields(&mut one, 21, &[2, 3]), expected);
        assert_eq!(one.raft.transferring(), expected.map(|it| it.1));
    }
}

#[test]
fn health_is_checked_only_once_per_election_timeout() {
    let mut one = leader_after([1, 2, 1], &[]);
    for _ in 0..6 {
        pass_hearing(&mut one, BEAT, &[2]);
    }
    assert_eq!(yields(&mut one, 20, &[2]), Some((19, N2)));
}

#[test]
fn probation_begins_again_after_a_lost_link_a_restart_a_silence_or_a_lag() {
    type Lapse = fn(&mut One);
    let lapses: [Lapse; 4] = [
        |one| _ = one.step(Event::Unreachable { peer: N3 }),
        |one| _ = one.step(Event::Restarted { peer: N3 }),
        |one| _ = yields(one, 1, &[2]),
        |one| {
            commit_with_node_2(one, 1);
            yields(one, 2, &[2, 3]);
        },
    ];
    for (row, lapse) in lapses.into_iter().enumerate() {
        let mut one = leader_after([1, 1, 2], &[]);
        yields(&mut one, 3, &[3]);
        lapse(&mut one);
        acknowledge(&mut one);
        assert_eq!(yields(&mut one, 20, &[3]), Some((20, N3)), "row {row}");
    }
}

#[test]
fn probation_doubles_with_each_failed_transfer_but_the_first() {
    let mut one = leader_after([1, 2, 1], &[]);
    // One further check notices each failure.
    for checks in [20, 1 + 20, 1 + 40] {
        assert_eq!(yields(&mut one, 50, &[2]), Some((checks, N2)));
    }
}

#[test]
fn probation_doubles_with_the_second_lost_leadership_unless_that_has_lasted_long() {
    for (reigns, checks) in [
        (&[(2, 0), (2, 0), (3, 0)][..], 20),
        (&[(2, 0), (3, ET), (2, LONGEST - 1), (3, 0)], 40),
        (&[(2, 0), (3, ET), (2, LONGEST), (3, 0)], 20),
    ] {
        assert_eq!(yields(&mut leader_after([1, 2, 1], reigns), 50, &[2]), Some((checks, N2)), "{reigns:?}");
    }
}

#[test]
fn leadership_that_passes_between_equals_is_no_failure() {
    let mut one = leader_after([1, 2, 2], &[(2, 0), (3, 0), (2, 0), (3, 0)]);
    assert_eq!(yields(&mut one, 20, &[2]), Some((20, N2)));
}

#[test]
fn only_different_priorities_forgive_the_failures() {
    for (priority, checks) in [(2, 40), (3, 20)] {
        let mut one = leader_after([1, 2, 1], &[(2, 0), (3, 0), (2, 0)]);
        one.raft.set_priorities([(ME, 1), (N2, priority), (N3, 1)].into());
        assert_eq!(yields(&mut one, 50, &[2]), Some((checks, N2)));
    }
}

#[test]
fn leader_of_priority_0_yields_at_once_to_the_steadiest_voter() {
    let mut one = leader_after([0, 2, 1], &[(2, 0)]);
    // Node 2 has lost the leadership once, and each transfer fails. A voter without failures comes first, and a
    // voter with two must pass its probation.
    for successor in [N3, N2, N3] {
        assert_eq!(yields(&mut one, 1, &[2, 3]), Some((1, successor)));
    }
    assert_eq!(yields(&mut one, 3, &[2, 3]), None);
}

#[test]
fn voter_waits_an_election_timeout_longer_for_a_preferred_voter_other_than_its_leader() {
    for (leader, least) in [(2, ET), (3, 2 * ET)] {
        let mut one = with_priorities([1, 2, 1]);
        one.receive(leader, Message::Heartbeat { term: 1, round: 0, commit: 0 });
        assert!((least..least + ET).contains(&one.raft.election_at), "leader {leader}");
    }
}

#[test]
fn new_priorities_delay_the_election_that_is_already_planned() {
    assert!(with_priorities([1, 2, 1]).raft.election_at >= 2 * ET);
}

#[test]
fn next_leadership_starts_the_probation_again_and_counts_a_successful_transfer_as_no_failure() {
    let mut one = leader_after([1, 2, 1], &[]);
    assert_eq!(yields(&mut one, 20, &[2]), Some((20, N2)));
    one.receive(2, Message::Heartbeat { term: 2, round: 0, commit: 0 });
    one.lead();
    acknowledge(&mut one);
    assert_eq!(yields(&mut one, 20, &[2]), Some((20, N2)));
}

#[test]
fn preferred_voter_does_not_redirect_a_transfer() {
    let mut one = leader_after([0, 2, 1], &[]);
    one.step(Event::Transfer { transfer: 7, to: Some(N3) });
    one.pass(BEAT);
    assert_eq!(one.raft.transferring(), Some(N3));
}

#[test]
fn successor_is_chosen_by_its_committed_entries_and_then_by_its_priority() {
    for (is_committed, successor) in [(false, N3), (true, N2)] {
        let mut one = leader_after([1, 1, 2], &[]);
        one.step(proposal());
        accepted(&mut one, 2, 3);
        if is_committed {
            one.sync();
        }
        one.step(Event::Transfer { transfer: 7, to: None });
        assert_eq!(one.raft.transferring(), Some(successor));
    }
}
