//! The clerk alone, with the test as its cluster. `node/testing/tests.rs` runs it against real nodes.

use super::*;
use crate::planted::assert_fails;
use crate::raft::{Change, MemberChange};
use crate::replica::SessionError;

const SESSION: u64 = 70;

fn clerk() -> Clerk {
    Clerk::new(Config::new([1, 2, 3].map(NodeId), 42))
}

/// A clerk whose first write has been answered, so that the next attempt is 3 and the next number is 2.
fn opened() -> Clerk {
    let mut clerk = clerk();
    write(&mut clerk, 0);
    answer(&mut clerk, 1, Outcome::SessionOpened(SESSION));
    answer(&mut clerk, 2, reply());
    clerk
}

fn reply() -> Outcome {
    Outcome::Reply("done".into())
}

fn write(clerk: &mut Clerk, tag: u64) -> Vec<Action<u64>> {
    clerk.step(clerk.now, Event::Call { tag, call: Call::Write("w".into()) })
}

fn answer(clerk: &mut Clerk, attempt: AttemptId, outcome: Outcome) -> Vec<Action<u64>> {
    clerk.step(clerk.now, Event::Answer { attempt, outcome })
}

fn wake(clerk: &mut Clerk) -> Vec<Action<u64>> {
    clerk.step(clerk.wake_at.expect("a timer is set"), Event::Wake)
}

/// The node, session, number and acknowledgement of each write among the actions.
fn writes(actions: &[Action<u64>]) -> Vec<(u64, u64, u64, u64)> {
    let numbers = |action: &Action<u64>| match *action {
        Action::Send { to, request: Request::Once { session, seq, ack, .. }, .. } => {
            Some((to.0, session, seq, ack))
        }
        _ => None,
    };
    actions.iter().filter_map(numbers).collect()
}

fn failed(tag: u64, error: CallError) -> Action<u64> {
    Action::Done { tag, result: Err(error) }
}

#[test]
fn a_write_acknowledges_only_the_numbers_below_the_lowest_awaited_one() {
    let mut clerk = opened();
    assert_eq!(writes(&write(&mut clerk, 1)), [(1, SESSION, 2, 2)]);
    assert_eq!(writes(&write(&mut clerk, 2)), [(1, SESSION, 3, 2)]);
    answer(&mut clerk, 4, reply());
    assert_eq!(writes(&write(&mut clerk, 3)), [(1, SESSION, 4, 2)]);
    answer(&mut clerk, 3, reply());
    assert_eq!(writes(&write(&mut clerk, 4)), [(1, SESSION, 5, 4)]);
}

#[test]
fn writes_beyond_the_window_wait_for_the_oldest() {
    let mut clerk = opened();
    let sent: usize = (0..300).map(|tag| writes(&write(&mut clerk, tag)).len()).sum();
    assert_eq!(sent, 256);
    assert_eq!(writes(&answer(&mut clerk, 4, reply())), []);
    assert_eq!(writes(&answer(&mut clerk, 3, reply())), [(1, SESSION, 258, 4), (1, SESSION, 259, 4)]);
}

#[test]
fn the_clerk_follows_a_redirect_and_leaves_a_silent_node() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    let redirected = answer(&mut clerk, 3, Outcome::Refused(Refused::NotLeader(NodeId(3))));
    assert_eq!(writes(&redirected), [(3, SESSION, 2, 2)]);
    assert_eq!(writes(&[wake(&mut clerk), wake(&mut clerk)].concat()), [(1, SESSION, 2, 2)]);
    assert_eq!(answer(&mut clerk, 4, reply()), [], "the attempt that timed out is forgotten");
}

#[test]
fn a_refusal_after_a_lost_answer_is_no_proof_that_the_write_has_not_run() {
    let refuse = |clerk: &mut Clerk, attempt| answer(clerk, attempt, Outcome::Refused(Refused::DiskFull));
    let mut clerk = opened();
    write(&mut clerk, 1);
    assert_eq!(refuse(&mut clerk, 3), [failed(1, CallError::Refused(Refused::DiskFull))]);
    write(&mut clerk, 2);
    clerk.step(0, Event::Lost { attempt: 4 });
    assert_eq!(refuse(&mut clerk, 5), [failed(2, CallError::Undetermined)]);
}

#[test]
fn only_writes_that_have_certainly_not_run_move_to_the_next_session() {
    let expired = Outcome::Session(SessionError::Expired);
    let mut clerk = opened();
    write(&mut clerk, 1);
    write(&mut clerk, 2);
    clerk.step(0, Event::Lost { attempt: 4 });
    answer(&mut clerk, 3, expired.clone());
    answer(&mut clerk, 5, expired);
    assert!(wake(&mut clerk).contains(&failed(2, CallError::Undetermined)));
    assert_eq!(writes(&answer(&mut clerk, 6, Outcome::SessionOpened(90))), [(2, 90, 1, 1)]);
}

#[test]
fn a_write_that_later_replies_have_locked_out_takes_a_new_number_unless_it_is_in_doubt() {
    let full = Outcome::Session(SessionError::RepliesFull);
    let mut clerk = opened();
    write(&mut clerk, 1);
    write(&mut clerk, 2);
    answer(&mut clerk, 4, reply());
    assert_eq!(writes(&answer(&mut clerk, 3, full.clone())), [(1, SESSION, 4, 4)]);
    assert_eq!(writes(&clerk.step(0, Event::Lost { attempt: 5 })), [(2, SESSION, 4, 4)]);
    assert_eq!(answer(&mut clerk, 6, full), [failed(1, CallError::Undetermined)]);
}

#[test]
fn a_write_in_doubt_that_a_full_session_refuses_waits_for_lower_numbers_and_is_not_overtaken() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    write(&mut clerk, 2);
    clerk.step(0, Event::Lost { attempt: 4 });
    assert_eq!(answer(&mut clerk, 5, Outcome::Session(SessionError::RepliesFull)), []);
    assert_eq!(writes(&write(&mut clerk, 3)), []);
    assert_eq!(writes(&answer(&mut clerk, 3, reply())), [(2, SESSION, 3, 3), (2, SESSION, 4, 3)]);
}

#[test]
fn a_request_that_is_not_safe_to_repeat_is_sent_once() {
    let removal = Request::Reconfigure(Change::one(MemberChange::Remove(NodeId(3))));
    for request in [Request::Write("w".into()), removal] {
        let mut clerk = clerk();
        clerk.step(0, Event::Call { tag: 1, call: Call::Other(request) });
        assert_eq!(clerk.step(0, Event::Lost { attempt: 1 }), [failed(1, CallError::Undetermined)]);
    }
}

#[test]
fn a_call_that_was_never_sent_fails_as_not_done_with_the_last_reason() {
    let mut clerk = clerk();
    let mut actions = VecDeque::from(write(&mut clerk, 1));
    let done = loop {
        let next = match actions.pop_front() {
            Some(Action::Send { attempt, .. }) => {
                answer(&mut clerk, attempt, Outcome::Refused(Refused::NoLeader))
            }
            Some(Action::WakeAt(_)) => Vec::new(),
            Some(done) => break done,
            None => wake(&mut clerk),
        };
        actions.extend(next);
    };
    assert_eq!(done, failed(1, CallError::Refused(Refused::NoLeader)));
    assert!((9_900_000..=10_000_000).contains(&clerk.now) && clerk.last_attempt < 140);
    assert_eq!((clerk.pending(), clerk.bytes), (0, 0));
}

#[test]
fn a_late_write_keeps_its_own_timeout_while_the_session_cannot_be_opened() {
    let mut clerk = clerk();
    write(&mut clerk, 1);
    clerk.step(9_000_000, Event::Call { tag: 2, call: Call::Write("w".into()) });
    let mut ended = Vec::new();
    while ended.len() < 2 {
        let done = wake(&mut clerk).into_iter().filter(|it| matches!(it, Action::Done { .. }));
        ended.extend(done.map(|it| (it, clerk.now)));
    }
    let expected =
        [(failed(1, CallError::TimedOut), 10_000_000), (failed(2, CallError::TimedOut), 19_000_000)];
    assert_eq!(ended, expected);
}

#[test]
fn calls_beyond_the_budget_are_refused_before_they_are_sent() {
    let mut clerk = Clerk::new(Config { max_calls: 2, max_bytes: 10, ..Config::new([NodeId(1)], 42) });
    let mut read =
        |query: &'static str| clerk.step(0, Event::Call { tag: 1, call: Call::Read(query.into()) });
    assert_eq!(read("eleven long"), [failed(1, CallError::Refused(Refused::TooLarge))]);
    read("six...");
    assert_eq!(read("five."), [failed(1, CallError::Refused(Refused::Busy))]);
    read("");
    assert_eq!(read(""), [failed(1, CallError::Refused(Refused::Busy))]);
}

#[test]
fn a_closed_clerk_waits_for_its_writes_and_then_closes_the_session() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    assert_eq!(clerk.step(0, Event::Close), []);
    assert_eq!(write(&mut clerk, 2), [failed(2, CallError::Refused(Refused::Stopping))]);
    let actions = answer(&mut clerk, 3, reply());
    assert!(matches!(
        actions[..],
        [
            Action::Done { tag: 1, result: Ok(_) },
            Action::Send { request: Request::CloseSession { session: SESSION }, .. }
        ]
    ));
    assert_eq!((answer(&mut clerk, 4, Outcome::SessionClosed), clerk.pending()), (Vec::new(), 0));
}

#[test]
fn the_tests_fail_without_their_guards() {
    assert_fails(
        "clerk-forgets-its-doubt",
        a_refusal_after_a_lost_answer_is_no_proof_that_the_write_has_not_run,
    );
    assert_fails(
        "clerk-repeats-in-a-new-session",
        only_writes_that_have_certainly_not_run_move_to_the_next_session,
    );
}
