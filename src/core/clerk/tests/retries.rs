//! Tests of the node that gets the next attempt, and of the last attempt of a call.

use super::*;
use crate::replica::Key;

fn reading() -> Clerk {
    let mut clerk = clerk();
    read(&mut clerk);
    clerk
}

#[test]
fn no_attempt_begins_at_the_deadline() {
    let lost = Event::Lost { attempt: 1 };
    assert_eq!(requests(reading().step(9_999_999, lost.clone())), [Request::Read("r".into())]);
    assert_eq!(reading().step(10_000_000, lost), [failed(9, CallError::TimedOut)]);
}

#[test]
fn panic_of_a_query_is_an_error_and_is_not_retried() {
    let panic = Outcome::Reply(b"\xff\x00the query has panicked: oh"[..].into());
    assert_eq!(answer(&mut reading(), 1, panic), [failed(9, CallError::Panicked("oh".into()))]);
}

#[test]
fn rejection_moves_the_clerk_to_the_next_node_unless_that_would_deny_the_call_too() {
    for (error, node) in [(CallError::Denied("no".into()), 1), (CallError::UnreadableCommand("?".into()), 2)]
    {
        let mut clerk = opened();
        write(&mut clerk, 1);
        clerk.step(0, Event::Rejected { attempt: 3, error });
        assert_eq!(writes(&write(&mut clerk, 2)), [(node, SESSION, 3, 3)]);
    }
}

#[test]
fn closed_clerk_tries_each_node_once_to_close_its_session() {
    let (mut clerk, close) = (opened(), [Request::CloseSession { session: SESSION }]);
    assert_eq!(requests(clerk.step(0, Event::Close)), close);
    assert_eq!(requests(clerk.step(0, Event::Unsent { attempt: 3 })), close);
    clerk.step(0, Event::Unsent { attempt: 4 });
    assert_eq!(requests(wake(&mut clerk)), close);
    clerk.step(0, Event::Unsent { attempt: 5 });
    assert_eq!(clerk.pending(), 0);
}

#[test]
fn joined_read_without_an_answer_is_refused_only_if_the_clerk_is_closed() {
    for (is_closed, error) in [(false, CallError::TimedOut), (true, CallError::Refused(Refused::Stopping))] {
        let mut clerk = clerk();
        clerk.config.run_bytes = 1_000;
        read(&mut clerk);
        clerk.seal(READS, &mut Vec::new());
        if is_closed {
            clerk.step(0, Event::Close);
        }
        assert_eq!(wake(&mut clerk), [failed(9, error)]);
    }
}

#[test]
fn closed_clerk_repeats_neither_a_close_that_was_lost_nor_an_unsent_opening() {
    let mut opening = clerk();
    write(&mut opening, 1);
    for (mut clerk, event) in
        [(opened(), Event::Lost { attempt: 3 }), (opening, Event::Unsent { attempt: 1 })]
    {
        clerk.step(0, Event::Close);
        assert_eq!((clerk.step(0, event), clerk.pending()), (vec![], 0));
    }
}

#[test]
fn clerk_keeps_its_target_while_that_is_among_the_nodes() {
    for (nodes, target) in [([4, 5, 1], 1), ([4, 5, 6], 4)] {
        let mut clerk = opened();
        clerk.set_nodes(nodes.map(NodeId));
        assert_eq!(writes(&write(&mut clerk, 1)), [(target, SESSION, 2, 2)]);
    }
}

#[test]
fn write_that_times_out_behind_the_opening_of_the_session_gets_its_last_refusal() {
    let mut clerk = clerk();
    write(&mut clerk, 1);
    clerk.step(9_900_000, Event::Answer { attempt: 1, outcome: Outcome::Refused(Refused::NoLeader) });
    let actions = clerk.step(10_000_000, Event::Wake);
    assert_eq!(endings(actions), [failed(1, CallError::Refused(Refused::NoLeader))]);
}

#[test]
fn refusal_moves_the_clerk_to_the_next_node_only_if_this_node_cannot_help() {
    for (why, node) in [(Refused::NoLeader, 2), (Refused::Stopping, 2), (Refused::Busy, 1)] {
        let mut clerk = opened();
        write(&mut clerk, 1);
        assert_eq!(writes(&answer(&mut clerk, 3, Outcome::Refused(why))), [(node, SESSION, 2, 2)]);
    }
}

#[test]
fn closed_clerk_does_not_repeat_the_close_of_a_session_that_its_caller_manages() {
    let mut clerk = clerk();
    clerk.step(0, Event::Call { tag: 1, call: Call::Other(Request::CloseSession { session: 9 }) });
    clerk.step(0, Event::Close);
    assert_eq!(clerk.step(0, Event::Unsent { attempt: 1 }), [failed(1, CallError::TimedOut)]);
}

/// With the nonce of an expired session, a late copy of that session's opening could stand in for the new opening.
#[test]
fn failed_opening_is_repeated_with_the_same_nonce_and_an_expired_session_with_another() {
    let mut clerk = clerk();
    let opening = requests(write(&mut clerk, 1));
    let actions = answer(&mut clerk, 1, Outcome::Session(SessionError::TooMany));
    assert_eq!(actions, [failed(1, CallError::Session(SessionError::TooMany))]);
    assert_eq!(requests(write(&mut clerk, 2)), opening);
    answer(&mut clerk, 2, Outcome::SessionOpened(SESSION));
    let next = requests(answer(&mut clerk, 3, Outcome::Session(SessionError::Expired)));
    assert!(matches!(next[..], [Request::OpenSession { .. }]) && next != opening, "{next:?}");
}

/// Makes a call under `key`, and returns its first attempt.
fn keyed(clerk: &mut Clerk, key: Key) -> Vec<Request> {
    requests(clerk.step(0, Event::Call { tag: 1, call: Call::Other(key.request("w".into())) }))
}

fn key_for(seconds: u64) -> Key {
    Key::new(b"click").kept_for(core::time::Duration::from_secs(seconds))
}

#[test]
fn key_outlasts_the_retries_of_its_call() {
    fn test() {
        for (timeout, seconds, kept) in [(10_000_000, 2, 12), (1, 60, 61), (Micros::MAX, 1, 3_601)] {
            let mut clerk = Clerk::new(Config { call_timeout: timeout, ..Config::new([NodeId(1)], 42) });
            assert_eq!(keyed(&mut clerk, key_for(seconds)), [key_for(kept).request("w".into())]);
            let last = clerk.step((kept - seconds) * 1_000_000, Event::Lost { attempt: 1 });
            assert_eq!(last, [failed(1, CallError::Undetermined)]);
        }
    }
    test();
    assert_fails("retry-outlasts-its-key", test);
}

#[test]
fn key_stops_matching_if_the_cluster_takes_it_for_an_unknown_session() {
    let (mut clerk, expired) = (clerk(), Outcome::Session(SessionError::Expired));
    let sent = keyed(&mut clerk, key_for(2).matching(b"body"));
    assert_eq!(sent, [key_for(12).matching(b"body").request("w".into())]);
    assert_eq!(requests(answer(&mut clerk, 1, expired.clone())), [key_for(12).request("w".into())]);
    assert_eq!(answer(&mut clerk, 2, expired), [failed(1, CallError::Session(SessionError::Expired))]);
}
