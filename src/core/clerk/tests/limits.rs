//! Tests of the clerk's queues, of the window of its session, and of the limits on a run.

use super::*;
use crate::replica::ENTRY_OVERHEAD;

/// Like `opened`, but only one write is in flight at a time, and its first attempt gets the whole timeout.
fn narrow() -> Clerk {
    let mut clerk = opened();
    clerk.config.attempt_timeout = clerk.config.call_timeout;
    clerk.writes = Lane::new(clerk.config.call_timeout, false, 1);
    clerk
}

#[test]
fn call_may_take_exactly_the_bytes_that_are_left() {
    let mut clerk = Clerk::new(Config { max_calls: 5, max_bytes: 10, ..Config::new([NodeId(1)], 42) });
    let actions = clerk.step(0, Event::Call { tag: 1, call: Call::Read("just right".into()) });
    assert_eq!(requests(actions), [Request::Read("just right".into())]);
    assert_eq!(clerk.room(), Room { writes: 4, reads: 4, bytes: 0 });
}

#[test]
fn queued_call_fails_as_busy_only_if_another_has_succeeded_after_a_quarter_of_its_timeout() {
    for (success, error) in [(2_499_999, CallError::TimedOut), (2_500_000, CallError::Refused(Refused::Busy))]
    {
        let mut clerk = narrow();
        for tag in 1..=3 {
            write(&mut clerk, tag);
        }
        clerk.step(success, Event::Answer { attempt: 3, outcome: reply() });
        assert_eq!(endings(clerk.step(9_999_999, Event::Wake)), []);
        assert_eq!(endings(clerk.step(10_000_000, Event::Wake)), [failed(3, error)]);
    }
}

#[test]
fn after_an_undetermined_write_the_next_needs_more_than_an_eighth_of_its_timeout() {
    for (left, sent) in [(1_250_000, 0), (1_250_001, 1)] {
        let mut clerk = narrow();
        write(&mut clerk, 1);
        clerk.step(GRACE + left, Event::Call { tag: 2, call: Call::Write("w".into()) });
        let actions = clerk.step(10_000_000 + GRACE, Event::Wake);
        assert_eq!(writes(&actions).len(), sent);
        assert_eq!(actions.contains(&failed(2, CallError::TimedOut)), sent == 0);
    }
}

/// Lets all writes succeed, and returns how many of ten new writes are then sent at once.
fn window(clerk: &mut Clerk) -> usize {
    for _ in 0..clerk.pending() {
        let (attempt, _) = clerk.sent.iter().next().unwrap();
        answer(clerk, attempt, reply());
    }
    (0..10).map(|tag| writes(&write(clerk, tag)).len()).sum()
}

#[test]
fn window_grows_again_after_a_full_reply_cache_but_never_beyond_that_of_the_session() {
    for (error, windows) in [(SessionError::RepliesFull, [2, 3, 4]), (SessionError::BeyondWindow, [2, 2, 2])]
    {
        let mut clerk = opened();
        for tag in 1..=3 {
            write(&mut clerk, tag);
        }
        answer(&mut clerk, 5, Outcome::Session(error));
        assert_eq!([(); 3].map(|()| window(&mut clerk)), windows, "{error:?}");
    }
}

#[test]
fn run_is_full_when_its_entries_reach_the_limit() {
    let fitting = 1_000 - 3 * ENTRY_OVERHEAD - 2;
    for (len, sent) in [(fitting - 1, 0), (fitting, 1)] {
        let actions =
            with_open_run(true).step(0, Event::Call { tag: 3, call: Call::Write(vec![0; len].into()) });
        assert_eq!(requests(actions).len(), sent);
    }
}

#[test]
fn each_run_of_replies_to_a_run_is_a_sample_of_the_round_trip() {
    let mut clerk = with_open_run(false);
    clerk.forget_round_trips();
    clerk.step(900, Event::Call { tag: 3, call: Call::Write("w".into()) });
    seal(&mut clerk);
    clerk.take_answers(1_000, [(5, reply()), (4, reply())].into_iter(), |_, _| {}, &mut Vec::new());
    assert_eq!(clerk.load(WRITES).round_trip, 100);
}

#[test]
fn new_call_does_not_overtake_a_queued_call() {
    let (mut clerk, mut out) = (narrow(), Vec::new());
    write(&mut clerk, 1);
    write(&mut clerk, 2);
    let late = Event::Call { tag: 3, call: Call::Write("late".into()) };
    clerk.step_into(0, [Event::Answer { attempt: 3, outcome: reply() }, late], &mut out);
    assert_eq!(requests(out), [Request::Once { session: SESSION, seq: 3, ack: 3, command: "w".into() }]);
}

#[test]
fn call_is_refused_at_once_if_it_would_wait_for_more_than_half_of_its_timeout() {
    let mut clerk = narrow();
    for tag in 1..=10 {
        write(&mut clerk, tag);
    }
    // One write succeeds in each second, so five fit into half a timeout. Six are still queued.
    for second in 1..=3 {
        clerk.step(second * 1_000_000, Event::Answer { attempt: 2 + second, outcome: reply() });
    }
    assert_eq!(write(&mut clerk, 11), [failed(11, CallError::Refused(Refused::Busy))]);
}

#[test]
fn clerk_wakes_at_the_deadline_of_a_queued_call() {
    let mut clerk = narrow();
    write(&mut clerk, 1);
    write(&mut clerk, 2);
    assert_eq!(wake(&mut clerk), [Action::WakeAt(10_000_000)]);
}

#[test]
fn neither_an_attempt_nor_the_wait_for_a_session_outlasts_the_call() {
    let mut clerk = clerk();
    clerk.config.call_timeout = 1_000;
    let actions = write(&mut clerk, 1);
    assert!(
        matches!(actions[..], [Action::Send { timeout: 1_000, .. }, Action::WakeAt(1_000)]),
        "{actions:?}"
    );
}

#[test]
fn session_without_a_window_still_takes_one_write_at_a_time() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    answer(&mut clerk, 3, Outcome::Session(SessionError::BeyondWindow));
    assert_eq!(writes(&write(&mut clerk, 2)), []);
    assert_eq!(writes(&answer(&mut clerk, 4, reply())), [(1, SESSION, 3, 3)]);
}

#[test]
fn joined_write_does_not_overtake_a_write_that_waits_for_the_session() {
    let (mut clerk, mut out) = (clerk(), Vec::new());
    clerk.config.run_bytes = 1_000;
    write(&mut clerk, 1);
    let opened = Event::Answer { attempt: 1, outcome: Outcome::SessionOpened(SESSION) };
    clerk.step_into(0, [opened, Event::Call { tag: 2, call: Call::Write("late".into()) }], &mut out);
    let once =
        |seq, command: &'static str| Request::Once { session: SESSION, seq, ack: 1, command: command.into() };
    assert_eq!(requests(out), [once(1, "w"), once(2, "late")]);
}

#[test]
fn timer_sends_the_open_run_and_the_next_run_starts_empty() {
    let mut clerk = with_open_run(false);
    assert_eq!(writes(&clerk.step(0, Event::Wake)).len(), 2);
    let call = Call::Write(vec![0; 999 - ENTRY_OVERHEAD].into());
    assert_eq!(requests(clerk.step(0, Event::Call { tag: 3, call })), []);
    // A single call leaves as an ordinary request, even at a node that takes runs.
    clerk.begin_step(0, [true; 2]);
    assert_eq!(writes(&seal(&mut clerk)), [(1, SESSION, 4, 2)]);
}

#[test]
fn only_replies_end_runed_calls_and_take_them_out_of_the_load() {
    let (mut clerk, mut done, mut out) = (with_open_run(false), Vec::new(), Vec::new());
    clerk.forget_round_trips();
    seal(&mut clerk);
    let answers = [(3, reply()), (4, Outcome::Refused(Refused::Busy))].into_iter();
    clerk.take_answers(700, answers, |tag, _| done.push(tag), &mut out);
    assert_eq!((done, writes(&out)), (vec![1], vec![(1, SESSION, 3, 3)]));
    let load = clerk.load(WRITES);
    assert_eq!((load.total, load.open, load.flying, load.round_trip), (2, 0, 1, 700));
}

#[test]
fn eight_joined_replies_grow_a_shrunken_window_by_one_write() {
    let mut clerk = opened();
    clerk.config.run_bytes = 1_000;
    clerk.session.shrink_window(1);
    for attempt in 3..11 {
        write(&mut clerk, attempt);
        seal(&mut clerk);
        clerk.take_answers(0, [(attempt, reply())].into_iter(), |_, _| {}, &mut Vec::new());
    }
    write(&mut clerk, 1);
    write(&mut clerk, 2);
    assert_eq!(clerk.load(WRITES).open, 2);
}

#[test]
fn round_trip_of_reads_is_forgotten_with_its_leader() {
    let mut clerk = clerk();
    read(&mut clerk);
    clerk.step(100, Event::Answer { attempt: 1, outcome: reply() });
    assert_eq!(clerk.load(READS).round_trip, 100);
    clerk.forget_round_trips();
    assert_eq!(clerk.load(READS).round_trip, Micros::MAX);
}
