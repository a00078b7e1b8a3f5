//! Tests of connections on which one message takes longer than an election timeout, so that heartbeats are late.

use super::super::*;
use super::one::*;

const SIGN_OF_LIFE: Message = Message::AppendAccepted { term: 1, matched: 0 };

/// Lets `micros` pass, and delivers part of a message from `peer`. Returns the messages that this causes.
fn bytes_after(one: &mut One, micros: Micros, peer: NodeId) -> Vec<(NodeId, Message)> {
    one.now += micros;
    sent(&one.step(Event::Contact { peer }))
}

/// Returns a follower that has just received bytes from node 2 in place of an overdue heartbeat.
fn patient() -> One {
    let mut one = following();
    assert_eq!(bytes_after(&mut one, 2 * BEAT, N2), [(N2, SIGN_OF_LIFE)]);
    one
}

fn pre_vote(from: NodeId, term: Term) -> Event {
    Event::Receive { from, message: Message::PreVote { term, last: at(0, 1) } }
}

#[test]
fn follower_sends_a_sign_of_life_in_each_interval_once_two_heartbeats_are_missing() {
    let mut one = following();
    one.now += BEAT;
    one.receive(2, Message::Heartbeat { term: 1, round: 0, commit: 1 });
    let signs = [2 * BEAT - 1, 1, BEAT - 1, 1].map(|micros| bytes_after(&mut one, micros, N2).len());
    assert_eq!(signs, [0, 1, 0, 1]);
}

#[test]
fn follower_sends_no_sign_of_life_to_another_peer_or_before_its_term_is_durable() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.receive(2, Message::Heartbeat { term: 1, round: 0, commit: 1 });
    assert_eq!(bytes_after(&mut one, 2 * BEAT, N2), []);
    one.sync();
    assert_eq!(bytes_after(&mut one, 0, N3), []);
    assert_eq!(bytes_after(&mut one, 0, N2), [(N2, SIGN_OF_LIFE)]);
}

#[test]
fn follower_on_a_slow_link_stays_loyal_for_ten_election_timeouts() {
    for (silence, role) in [(10 * ET - 1, Role::Follower), (10 * ET, Role::PreCandidate)] {
        let mut one = patient();
        one.pass(silence);
        assert_eq!((one.role(), one.raft.is_sticky()), (role, role == Role::Follower));
    }
}

#[test]
fn patience_ends_only_if_the_leader_itself_disconnects_steps_down_or_is_replaced() {
    let heartbeat =
        |term| Event::Receive { from: N2, message: Message::Heartbeat { term, round: 0, commit: 1 } };
    for (event, stays) in [
        (Event::Unreachable { peer: N2 }, false),
        (Event::Unreachable { peer: N3 }, true),
        (pre_vote(N2, 2), false),
        (pre_vote(N2, 1), true),
        (pre_vote(N3, 2), true),
        (heartbeat(2), false),
        (heartbeat(1), true),
    ] {
        let mut one = patient();
        one.step(event.clone());
        one.pass(2 * ET);
        assert_eq!(one.role() == Role::Follower, stays, "{event:?}");
    }
}

#[test]
fn bytes_from_the_leader_postpone_the_election_unless_it_has_stepped_down() {
    for (has_stepped_down, role) in [(false, Role::Follower), (true, Role::PreCandidate)] {
        let mut one = following();
        if has_stepped_down {
            one.step(pre_vote(N2, 2));
        }
        bytes_after(&mut one, 2 * ET, N2);
        one.pass(0);
        assert_eq!(one.role(), role);
    }
}

#[test]
fn leader_excuses_the_silence_of_a_peer_that_has_sent_bytes_in_place_of_an_overdue_reply() {
    for sign in [Event::Contact { peer: N2 }, Event::Receive { from: N2, message: SIGN_OF_LIFE }] {
        for (delay, role) in [(2 * BEAT - 1, Role::Follower), (2 * BEAT, Role::Leader)] {
            let mut one = leader_with(usual());
            one.pass(BEAT);
            one.now += delay;
            one.step(sign.clone());
            one.pass(BEAT);
            one.pass(ET);
            assert_eq!(one.role(), role, "{sign:?}");
        }
    }
}

#[test]
fn first_heartbeat_of_a_new_leader_is_not_overdue_at_once() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.now = ET;
    one.receive(2, append(1, at(0, 1), &[], 1));
    assert_eq!(bytes_after(&mut one, 2 * BEAT - 1, N2), []);
}

#[test]
fn heartbeat_disproves_a_late_pre_vote_of_the_leader() {
    let mut one = following();
    one.step(pre_vote(N2, 2));
    one.receive(2, Message::Heartbeat { term: 1, round: 0, commit: 1 });
    assert_eq!(bytes_after(&mut one, 2 * BEAT, N2), [(N2, SIGN_OF_LIFE)]);
}

#[test]
fn patience_ends_with_the_term_even_if_no_new_leader_is_known() {
    let mut one = patient();
    one.now += ET;
    one.receive(3, Message::PreVoteReply { term: 2, granted: false });
    assert!(!one.raft.is_sticky());
}

#[test]
fn former_leader_does_not_follow_itself_after_bytes_under_its_own_id() {
    let mut one = leader_with(usual());
    one.pass(BEAT);
    one.pass(ET);
    assert_eq!((bytes_after(&mut one, 0, ME), one.raft.status().leader), (vec![], None));
}
