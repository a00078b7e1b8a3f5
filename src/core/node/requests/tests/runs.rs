//! Tests of the calls that a follower forwards as one request.

use super::*;
use crate::replica::SessionError;
use crate::replica::run::run_of;

/// Returns two commands, with the ids 7 and 8, in a session that does not exist.
fn run() -> Request {
    run_of(7, [([9, 1, 1], "a"), ([9, 2, 1], "b")])
}

#[test]
fn calls_of_a_local_run_end_at_the_clerk() {
    let (mut only, expired) = (Lone::only(), Outcome::Session(SessionError::Expired));
    assert_eq!(only.ask(1, run()).replies, []);
    assert_eq!(only.node.status().pending, 2);
    assert_eq!(only.settle().replies, [(1, reply(""))]);
    assert_eq!(*only.node.requests.for_clerk(), [(7, expired.clone()), (8, expired)]);
}

#[test]
fn leader_answers_each_call_of_a_forwarded_run_and_then_the_run() {
    let mut leader = Lone::leader();
    assert_eq!(leader.forward(3, run()).answers, []);
    assert_eq!(
        leader.after(TIMEOUT).answers,
        [(4, Outcome::Undetermined), (5, Outcome::Undetermined), (3, reply(""))]
    );
    assert_eq!(*leader.node.requests.for_clerk(), []);
}

#[test]
fn forwarded_run_takes_one_outcome_for_each_call_and_ends_with_the_last() {
    let mut follower = Lone::follower();
    let tag = follower.ask(1, run()).forwards[0].id;
    assert_eq!(follower.node.status().pending, 2);
    assert_eq!(follower.ask(2, write("c")).forwards[0].id, tag + 3);
    for text in ["2", "again"] {
        assert_eq!(follower.answer(tag + 2, reply(text)).replies, []);
    }
    assert_eq!(follower.answer(tag + 1, reply("1")).replies, [(1, reply(""))]);
    assert_eq!(*follower.node.requests.for_clerk(), [(8, reply("2")), (7, reply("1"))]);
}

#[test]
fn follower_takes_a_withheld_reply_from_its_log() {
    let mut follower = Lone::follower();
    let tag = follower.ask(1, run()).forwards[0].id;
    for (id, outcome) in [(tag + 1, reply("1")), (tag + 2, Outcome::Undetermined), (tag, reply(""))] {
        assert_eq!(follower.answer(id, outcome).replies, []);
    }
    assert_eq!(follower.call(|node| node.finish(tag + 2, reply("2"))).replies, [(1, reply(""))]);
    assert_eq!(*follower.node.requests.for_clerk(), [(7, reply("1")), (8, reply("2"))]);
}

#[test]
fn run_that_exceeds_an_entry_is_refused_as_a_whole() {
    let mut leader = Lone::leader();
    leader.node.situation.config.raft.max_entry_bytes = 300;
    assert_eq!(leader.forward(3, run()).answers, [(3, refused(Refused::TooLarge))]);
}
