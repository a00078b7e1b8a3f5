//! Tests of the clerk in isolation: each test supplies the cluster's answers by hand. `node/testing/tests.rs`
//! tests the clerk against real nodes.

mod doubts;
mod limits;
mod retries;

use super::*;
use crate::planted::assert_fails;
use crate::raft::{Change, MemberChange};
use crate::replica::SessionError;

const SESSION: u64 = 70;

fn clerk() -> Clerk {
    Clerk::new(Config::new([1, 2, 3].map(NodeId), 42))
}

/// Returns a clerk that has opened its session and finished one write. Its next attempt has id 3, and its next
/// write gets sequence number 2.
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

/// Returns `(node, session, seq, ack)` for each write that `actions` sends.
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

fn endings(actions: Vec<Action<u64>>) -> Vec<Action<u64>> {
    actions.into_iter().filter(|it| matches!(it, Action::Done { .. })).collect()
}

#[test]
fn client_never_acknowledges_past_its_oldest_unanswered_write() {
    let mut clerk = opened();
    assert_eq!(writes(&write(&mut clerk, 1)), [(1, SESSION, 2, 2)]);
    assert_eq!(writes(&write(&mut clerk, 2)), [(1, SESSION, 3, 2)]);
    answer(&mut clerk, 4, reply());
    assert_eq!(writes(&write(&mut clerk, 3)), [(1, SESSION, 4, 2)]);
    answer(&mut clerk, 3, reply());
    assert_eq!(writes(&write(&mut clerk, 4)), [(1, SESSION, 5, 4)]);
}

#[test]
fn client_delays_new_writes_while_too_many_are_unacknowledged() {
    let mut clerk = opened();
    let sent: usize = (0..300).map(|tag| writes(&write(&mut clerk, tag)).len()).sum();
    assert_eq!(sent, 256);
    assert_eq!(writes(&answer(&mut clerk, 4, reply())), []);
    assert_eq!(writes(&answer(&mut clerk, 3, reply())), [(1, SESSION, 258, 4), (1, SESSION, 259, 4)]);
}

#[test]
fn clerk_follows_a_redirect_and_tries_the_next_node_after_a_timeout() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    let redirected = answer(&mut clerk, 3, Outcome::Refused(Refused::NotLeader(NodeId(3))));
    assert_eq!(writes(&redirected), [(3, SESSION, 2, 2)]);
    assert_eq!(writes(&[wake(&mut clerk), wake(&mut clerk)].concat()), [(1, SESSION, 2, 2)]);
    assert_eq!(answer(&mut clerk, 4, reply()), [], "the attempt that timed out is forgotten");
}

#[test]
fn write_outcome_is_unknown_if_a_retry_is_refused_after_a_lost_reply() {
    let refuse = |clerk: &mut Clerk, attempt| answer(clerk, attempt, Outcome::Refused(Refused::DiskFull));
    let mut clerk = opened();
    write(&mut clerk, 1);
    assert_eq!(refuse(&mut clerk, 3), [failed(1, CallError::Refused(Refused::DiskFull))]);
    write(&mut clerk, 2);
    clerk.step(0, Event::Lost { attempt: 4 });
    assert_eq!(refuse(&mut clerk, 5), [failed(2, CallError::Undetermined)]);
}

#[test]
fn after_session_expiry_only_writes_that_never_ran_are_retried() {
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
fn client_resends_a_write_with_a_new_number_if_the_reply_cache_is_full() {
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
fn client_holds_back_writes_while_the_reply_cache_is_full() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    write(&mut clerk, 2);
    clerk.step(0, Event::Lost { attempt: 4 });
    assert_eq!(answer(&mut clerk, 5, Outcome::Session(SessionError::RepliesFull)), []);
    assert_eq!(writes(&write(&mut clerk, 3)), []);
    assert_eq!(writes(&answer(&mut clerk, 3, reply())), [(2, SESSION, 3, 3), (2, SESSION, 4, 3)]);
}

#[test]
fn non_idempotent_request_is_not_retried_after_a_lost_answer() {
    let removal = Request::Reconfigure(Change::one(MemberChange::Remove(NodeId(3))));
    for request in [Request::Write("w".into()), removal] {
        let mut clerk = clerk();
        clerk.step(0, Event::Call { tag: 1, call: Call::Other(request) });
        assert_eq!(clerk.step(0, Event::Lost { attempt: 1 }), [failed(1, CallError::Undetermined)]);
    }
}

#[test]
fn timeout_while_opening_a_session_reports_the_last_server_error() {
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
fn each_write_keeps_its_own_deadline_while_the_session_cannot_be_opened() {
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
fn calls_beyond_max_calls_or_max_bytes_are_refused_without_being_sent() {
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
fn client_tests_detect_planted_bugs_in_the_retry_logic() {
    assert_fails(
        "clerk-forgets-its-doubt",
        write_outcome_is_unknown_if_a_retry_is_refused_after_a_lost_reply,
    );
    assert_fails(
        "clerk-repeats-in-a-new-session",
        after_session_expiry_only_writes_that_never_ran_are_retried,
    );
}

/// Returns a clerk whose write with the number 2 has ended as undetermined. Its next attempt has id 5.
fn in_doubt() -> Clerk {
    let mut clerk = opened();
    write(&mut clerk, 1);
    clerk.step(0, Event::Lost { attempt: 3 });
    assert_eq!(
        answer(&mut clerk, 4, Outcome::Refused(Refused::DiskFull)),
        [failed(1, CallError::Undetermined)]
    );
    clerk
}

fn requests(actions: Vec<Action<u64>>) -> Vec<Request> {
    actions
        .into_iter()
        .filter_map(|it| if let Action::Send { request, .. } = it { Some(request) } else { None })
        .collect()
}

fn read(clerk: &mut Clerk) -> Vec<Request> {
    requests(clerk.step(0, Event::Call { tag: 9, call: Call::Read("r".into()) }))
}

#[test]
fn read_waits_until_a_later_write_has_acknowledged_an_undetermined_one() {
    let mut clerk = in_doubt();
    write(&mut clerk, 2);
    assert_eq!(read(&mut clerk), []);
    assert_eq!(requests(answer(&mut clerk, 5, reply())), [Request::Read("r".into())]);
}

#[test]
fn session_that_a_fence_may_have_closed_gets_no_further_write() {
    let (mut clerk, fence) = (in_doubt(), [Request::CloseSession { session: SESSION }]);
    assert_eq!(read(&mut clerk), fence);
    clerk.step(0, Event::Lost { attempt: 5 });
    assert_eq!(answer(&mut clerk, 6, Outcome::Refused(Refused::DiskFull)), [failed(9, CallError::TimedOut)]);
    assert_eq!(requests(write(&mut clerk, 2)), fence);
    assert!(matches!(
        requests(answer(&mut clerk, 7, Outcome::SessionClosed))[..],
        [Request::OpenSession { .. }]
    ));
    assert_eq!(read(&mut clerk), [Request::Read("r".into())]);
}

/// A door passes the result on as the outcome of one attempt. `Expired` would make its client repeat the write.
#[test]
fn write_of_a_remote_client_stays_in_doubt_when_its_session_has_expired() {
    let once = Request::Once { session: 9, seq: 1, ack: 1, command: "w".into() };
    let remote = crate::replica::Owner::identified(b"ann", 0).sign(once.clone());
    for (request, error) in
        [(once, CallError::Session(SessionError::Expired)), (remote, CallError::Undetermined)]
    {
        let mut clerk = clerk();
        assert!(Call::Other(request.clone()).is_command());
        clerk.step(0, Event::Call { tag: 1, call: Call::Other(request) });
        assert!(matches!(clerk.step(0, Event::Lost { attempt: 1 })[..], [Action::Send { attempt: 2, .. }]));
        assert_eq!(answer(&mut clerk, 2, Outcome::Session(SessionError::Expired)), [failed(1, error)]);
    }
}

#[test]
fn rejection_ends_a_write_unless_an_earlier_attempt_may_have_run_and_another_node_could_tell() {
    let (unreadable, denied) = (CallError::UnreadableCommand("?".into()), CallError::Denied("no".into()));
    for (is_lost, error, ending) in [
        (false, unreadable.clone(), Some(unreadable.clone())),
        (true, denied, Some(CallError::Undetermined)),
        (true, unreadable, None),
    ] {
        let mut clerk = opened();
        write(&mut clerk, 1);
        if is_lost {
            clerk.step(0, Event::Lost { attempt: 3 });
        }
        let actions = clerk.step(0, Event::Rejected { attempt: 3 + u64::from(is_lost), error });
        assert_eq!(
            actions.into_iter().find(|it| matches!(it, Action::Done { .. })),
            ending.map(|it| failed(1, it))
        );
    }
}

#[test]
fn write_until_known_outlasts_a_final_refusal_only_while_it_is_in_doubt() {
    for outcome in [Outcome::Refused(Refused::DiskFull), Outcome::Unreadable("?".into())] {
        for is_lost in [false, true] {
            let mut clerk = opened();
            clerk.step(0, Event::Call { tag: 1, call: Call::WriteUntilKnown("w".into()) });
            if is_lost {
                clerk.step(0, Event::Lost { attempt: 3 });
            }
            answer(&mut clerk, 3 + u64::from(is_lost), outcome.clone());
            assert_eq!(clerk.pending(), usize::from(is_lost), "{outcome:?}");
        }
    }
}

/// Returns a clerk that forms runs, with the writes 1 and 2 in its open run. They are the attempts 3 and 4.
fn with_open_run(takes_runs: bool) -> Clerk {
    let mut clerk = opened();
    clerk.config.run_bytes = 1_000;
    clerk.begin_step(0, [takes_runs; 2]);
    assert_eq!(requests([write(&mut clerk, 1), write(&mut clerk, 2)].concat()), []);
    clerk
}

fn seal(clerk: &mut Clerk) -> Vec<Action<u64>> {
    let mut out = Vec::new();
    clerk.seal(runs::WRITES, &mut out);
    out
}

#[test]
fn run_leaves_as_one_request_only_at_a_node_that_takes_runs() {
    assert!(matches!(&requests(seal(&mut with_open_run(true)))[..], [Request::Run(it)] if it.len() == 2));
    assert_eq!(writes(&seal(&mut with_open_run(false))), [(1, SESSION, 2, 2), (1, SESSION, 3, 2)]);
}

#[test]
fn command_of_another_session_joins_the_run_and_keeps_its_number_when_that_fails() {
    let (mut clerk, foreign) =
        (with_open_run(true), Request::Once { session: 77, seq: 9, ack: 9, command: "a".into() });
    assert_eq!(requests(clerk.step(0, Event::Call { tag: 3, call: Call::Other(foreign.clone()) })), []);
    assert!(
        matches!(&requests(seal(&mut clerk))[..], [Request::Run(it)] if it.requests().last().as_ref() == Some(&foreign))
    );
    assert_eq!(requests(answer(&mut clerk, 6, Outcome::Undetermined)).last(), Some(&foreign));
}

#[test]
fn run_leaves_when_it_is_full_and_before_a_write_that_is_too_long_for_it() {
    for (len, sent) in [(1, 0), (999, 1), (1_000, 2)] {
        let actions =
            with_open_run(true).step(0, Event::Call { tag: 3, call: Call::Write(vec![0; len].into()) });
        let requests = requests(actions);
        assert_eq!(requests.len(), sent);
        assert!(requests.first().is_none_or(|it| matches!(it, Request::Run(_))));
    }
}

#[test]
fn replies_to_a_run_end_its_calls_and_are_acknowledged_by_the_next_write() {
    let (mut clerk, mut done) = (with_open_run(false), Vec::new());
    let room = opened().room().bytes;
    seal(&mut clerk);
    let answers = [(3, reply()), (4, reply())].into_iter();
    assert_eq!(clerk.take_answers(0, answers, |tag, _| done.push(tag), &mut Vec::new()), [2, 0]);
    assert_eq!((done, clerk.pending(), clerk.room().bytes), (vec![1, 2], 0, room));
    write(&mut clerk, 3);
    assert_eq!(writes(&seal(&mut clerk)), [(1, SESSION, 4, 4)]);
}

#[test]
fn calls_of_a_failed_run_are_sent_again_singly_under_their_numbers() {
    let deposed = Outcome::Refused(Refused::NotLeader(NodeId(9)));
    for outcome in [Outcome::Unreadable("?".into()), Outcome::Undetermined, deposed] {
        let mut clerk = with_open_run(true);
        seal(&mut clerk);
        let numbers = Vec::from_iter(writes(&answer(&mut clerk, 5, outcome)).iter().map(|it| it.2));
        assert_eq!(numbers, [2, 3]);
    }
}

#[test]
fn closed_clerk_refuses_the_calls_of_its_open_run() {
    let actions = with_open_run(true).step(0, Event::Close);
    assert_eq!(actions[..2], [1, 2].map(|tag| failed(tag, CallError::Refused(Refused::Stopping))));
}
