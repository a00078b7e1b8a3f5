//! Tests of nodes that are about to stop, and of leaders that have lost their vote.

use super::super::*;
use super::membership::{N4, acknowledge, change, leader};
use super::one::*;

const TO_ANY: Event = Event::Transfer { transfer: 7, to: None };

fn retiring() -> One {
    let mut one = leader_with(usual());
    one.raft.retire();
    one
}

/// Returns a leader whose removal is committed, and that has told node 2 to take over.
fn removed() -> One {
    let mut one = leader_with(usual());
    one.step(change(vec![MemberChange::Remove(ME)]));
    assert!(sent(&acknowledge(&mut one)).contains(&(N2, Message::TimeoutNow { term: 1 })));
    one
}

fn timed_out(successor: NodeId) -> Action {
    Action::TransferEnded { transfer: 7, outcome: Err(TransferFailed::TimedOut(successor)) }
}

#[test]
fn only_a_retiring_leader_gives_each_successor_one_election_timeout() {
    let (mut staying, mut going) = (leader_with(usual()), retiring());
    staying.step(TO_ANY);
    assert!(pass_hearing(&mut staying, ET, &[2, 3]).contains(&timed_out(N2)));
    going.step(TO_ANY);
    assert!(sent(&pass_hearing(&mut going, ET, &[2, 3])).contains(&(N3, Message::TimeoutNow { term: 1 })));
    assert!(!pass_hearing(&mut going, ET - BEAT, &[2, 3]).contains(&timed_out(N3)));
    assert!(pass_hearing(&mut going, BEAT, &[2, 3]).contains(&timed_out(N3)));
    assert_eq!((staying.raft.has_successor(), going.raft.has_successor()), (true, false));
}

#[test]
fn departing_leader_moves_on_from_a_lost_successor_only_if_that_cannot_be_campaigning() {
    for (mut one, was_told, lost, successor) in [
        (retiring(), false, &[N2][..], N3),
        (retiring(), false, &[], N2),
        (retiring(), false, &[N3, N2], N2),
        (retiring(), true, &[N2], N2),
        (leader_with(usual()), false, &[N2], N2),
    ] {
        if !was_told {
            // The successor is told only when it has this entry.
            one.step(proposal());
        }
        one.step(TO_ANY);
        for &peer in lost {
            one.step(Event::Unreachable { peer });
        }
        assert_eq!(one.raft.transferring(), Some(successor), "{was_told} {lost:?}");
    }
}

#[test]
fn only_a_removed_leader_takes_a_closed_link_for_the_campaign_of_its_successor() {
    let mut member = retiring();
    assert!(!member.raft.awaits_successor());
    member.step(TO_ANY);
    for (mut one, is_member) in [(member, true), (removed(), false)] {
        assert!(one.raft.awaits_successor());
        one.step(Event::Unreachable { peer: N2 });
        assert_eq!(one.raft.awaits_successor(), is_member);
        one.raft.retire();
        pass_hearing(&mut one, ET, &[2, 3]);
        assert_eq!(one.raft.transferring(), is_member.then_some(N3));
    }
}

#[test]
fn retiring_follower_does_not_take_over() {
    let mut one = following();
    one.raft.retire();
    one.receive(2, Message::TimeoutNow { term: 1 });
    assert_eq!((one.role(), one.raft.is_changing_leader()), (Role::Follower, false));
}

#[test]
fn retiring_successor_passes_the_leadership_on() {
    let mut one = following();
    one.receive(2, Message::TimeoutNow { term: 1 });
    one.raft.retire();
    one.sync();
    one.receive(2, Message::VoteReply { term: 2, granted: true, wall: 0 });
    assert!(one.raft.is_changing_leader() && !one.raft.has_successor());
    acknowledge(&mut one);
    assert!(!one.raft.is_changing_leader() && one.raft.has_successor());
    one.step(TO_ANY);
    assert_eq!((one.raft.transferring(), one.raft.is_changing_leader()), (Some(N2), true));
}

#[test]
fn retiring_follower_starts_no_pre_vote() {
    let mut one = following();
    one.raft.retire();
    assert_eq!((sent(&one.pass(2 * ET)), one.role()), (vec![], Role::Follower));
}

#[test]
fn commit_of_its_removal_does_not_redirect_the_transfer_of_a_leader() {
    let mut one = leader_with(usual());
    one.step(change(vec![MemberChange::Remove(ME)]));
    one.step(Event::Transfer { transfer: 7, to: Some(N3) });
    acknowledge(&mut one);
    assert_eq!(one.raft.transferring(), Some(N3));
}

#[test]
fn removed_leader_gives_each_successor_one_turn_and_awaits_the_last_until_that_is_told() {
    let mut one = leader_with(usual());
    one.step(change(vec![MemberChange::Remove(ME)]));
    one.step(proposal());
    accepted(&mut one, 2, 3);
    accepted(&mut one, 3, 3);
    one.step(Event::Unreachable { peer: N2 });
    one.step(Event::Unreachable { peer: N3 });
    accepted(&mut one, 2, 4);
    assert_eq!((one.raft.transferring(), one.raft.awaits_successor()), (Some(N3), true));
}

#[test]
fn next_successor_does_not_count_as_told_because_the_first_was() {
    let mut one = leader(&[1, 2, 3, 4], &[]);
    one.raft.retire();
    one.step(proposal());
    accepted(&mut one, 2, 3);
    assert!(sent(&one.step(TO_ANY)).contains(&(N2, Message::TimeoutNow { term: 1 })));
    one.receive(2, Message::Retiring { term: 1 });
    one.step(Event::Unreachable { peer: N3 });
    assert_eq!(one.raft.transferring(), Some(N4));
}

#[test]
fn retiring_follower_is_not_chosen_and_does_not_disturb_the_transfer_to_another() {
    let mut one = leader_with(usual());
    one.receive(2, Message::Retiring { term: 1 });
    one.step(TO_ANY);
    assert_eq!(one.receive(2, Message::Retiring { term: 1 }), []);
    assert_eq!(one.raft.transferring(), Some(N3));
}

#[test]
fn leader_whose_removal_is_not_committed_leads_on_after_a_failed_transfer() {
    let mut one = leader_with(usual());
    one.step(change(vec![MemberChange::Remove(ME)]));
    one.step(TO_ANY);
    assert!(pass_hearing(&mut one, ET, &[2, 3]).contains(&timed_out(N2)));
    assert_eq!(one.role(), Role::Leader);
}

#[test]
fn peer_that_has_only_answered_a_heartbeat_can_be_a_successor() {
    let mut one = One::leader_of(3);
    one.pass(BEAT);
    assert!(!one.raft.has_successor());
    answer_round(&mut one, &[2]);
    assert!(one.raft.has_successor());
}
