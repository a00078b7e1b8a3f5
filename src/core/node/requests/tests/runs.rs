//! Tests of the calls that a follower forwards as one request.

use super::*;
use crate::replica::SessionError;
use crate::replica::run::{CALL, run_of};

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
    let answers = leader.after(TIMEOUT).answers;
    assert_eq!(
        answers,
        [(CALL | 7, Outcome::Undetermined), (CALL | 8, Outcome::Undetermined), (3, reply(""))]
    );
    assert_eq!(*leader.node.requests.for_clerk(), []);
}

#[test]
fn follower_takes_the_answers_to_calls_only_while_it_has_forwarded_a_run() {
    let mut follower = Lone::follower();
    let forwards = follower.ask(1, run()).forwards;
    assert_eq!(Vec::from_iter(forwards.iter().map(|it| &it.request)), [&run()]);
    follower.answer(CALL | 7, reply("1"));
    assert_eq!(follower.answer(forwards[0].id, reply("")).replies, [(1, reply(""))]);
    follower.answer(CALL | 8, reply("2"));
    assert_eq!(*follower.node.requests.for_clerk(), [(7, reply("1"))]);
}

#[test]
fn follower_does_not_look_for_a_run_in_its_log() {
    let mut follower = Lone::follower();
    let id = follower.ask(1, run()).forwards[0].id;
    assert_eq!(follower.answer(id, Outcome::Undetermined).replies, [(1, Outcome::Undetermined)]);
}

#[test]
fn run_that_exceeds_an_entry_is_refused_as_a_whole() {
    let mut leader = Lone::leader();
    leader.node.situation.config.raft.max_entry_bytes = 300;
    assert_eq!(leader.forward(3, run()).answers, [(3, refused(Refused::TooLarge))]);
}
