//! Tests of writes that may have run, and of the reads that wait for them.

use super::*;

#[test]
fn only_an_error_that_leaves_the_outcome_open_or_follows_a_success_may_have_run() {
    for (error, may_have_run) in [
        (CallError::Refused(Refused::Busy), false),
        (CallError::TimedOut, false),
        (CallError::Session(SessionError::TooMany), false),
        (CallError::Session(SessionError::ReplyDropped), true),
        (CallError::Session(SessionError::Expired), true),
        (CallError::UnreadableReply("?".into()), true),
        (CallError::Undetermined, true),
    ] {
        assert_eq!(error.may_have_run(), may_have_run, "{error}");
    }
}

#[test]
fn write_in_doubt_is_not_repeated_in_a_new_session_that_has_the_same_id() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    write(&mut clerk, 2);
    clerk.step(0, Event::Lost { attempt: 4 });
    answer(&mut clerk, 3, Outcome::Session(SessionError::Expired));
    answer(&mut clerk, 6, Outcome::SessionOpened(SESSION));
    clerk.step(0, Event::Lost { attempt: 5 });
    assert_eq!(endings(wake(&mut clerk)), [failed(2, CallError::Undetermined)]);
}

/// Loses the `attempt` of a write, and answers its next attempt with a full reply cache.
fn hold(clerk: &mut Clerk, attempt: AttemptId) {
    clerk.step(0, Event::Lost { attempt });
    let retry = clerk.last_attempt;
    assert_eq!(answer(clerk, retry, Outcome::Session(SessionError::RepliesFull)), []);
}

#[test]
fn held_writes_go_on_in_the_order_of_their_numbers_and_before_any_run() {
    for attempts in [[4, 5], [5, 4]] {
        let mut clerk = opened();
        for tag in 1..=3 {
            write(&mut clerk, tag);
        }
        for attempt in attempts {
            hold(&mut clerk, attempt);
        }
        clerk.config.run_bytes = 1_000;
        write(&mut clerk, 4);
        assert_eq!(seal(&mut clerk), []);
        assert_eq!(writes(&answer(&mut clerk, 3, reply())), [(2, SESSION, 3, 3)]);
    }
}

#[test]
fn held_write_ends_at_its_timeout_and_a_write_until_known_goes_on() {
    let mut clerk = opened();
    clerk.step(0, Event::Call { tag: 1, call: Call::WriteUntilKnown("w".into()) });
    write(&mut clerk, 2);
    hold(&mut clerk, 4);
    assert_eq!(endings(clerk.step(9_999_999, Event::Wake)), []);
    assert_eq!(endings(clerk.step(10_000_000, Event::Wake)), [failed(2, CallError::Undetermined)]);
    assert_eq!(endings(clerk.step(60_000_000, Event::Wake)), []);
    assert_eq!(writes(&wake(&mut clerk)), [(3, SESSION, 2, 2)]);
}

#[test]
fn joined_write_remembers_whether_it_goes_on_until_its_outcome_is_known() {
    for (call, pending) in [(Call::Write("w".into()), 0), (Call::WriteUntilKnown("w".into()), 1)] {
        let mut clerk = opened();
        clerk.config.run_bytes = 1_000;
        clerk.step(0, Event::Call { tag: 1, call });
        seal(&mut clerk);
        clerk.step(0, Event::Lost { attempt: 3 });
        answer(&mut clerk, 4, Outcome::Refused(Refused::DiskFull));
        assert_eq!(clerk.pending(), pending);
    }
}

#[test]
fn joined_write_settles_the_undetermined_write_that_it_acknowledges() {
    let mut clerk = in_doubt();
    clerk.config.run_bytes = 1_000;
    write(&mut clerk, 2);
    seal(&mut clerk);
    assert!(!clerk.may_read());
    clerk.take_answers(0, [(5, reply())].into_iter(), |_, _| {}, &mut Vec::new());
    assert!(clerk.may_read());
}

#[test]
fn only_a_member_that_was_joined_after_a_write_became_undetermined_settles_it() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    clerk.step(0, Event::Lost { attempt: 3 });
    clerk.config.run_bytes = 1_000;
    write(&mut clerk, 2);
    answer(&mut clerk, 4, Outcome::Refused(Refused::DiskFull));
    write(&mut clerk, 3);
    assert_eq!(writes(&seal(&mut clerk)), [(1, SESSION, 3, 2), (1, SESSION, 4, 3)]);
    answer(&mut clerk, 5, reply());
    assert!(!clerk.may_read());
    answer(&mut clerk, 6, reply());
    assert!(clerk.may_read());
}

#[test]
fn write_outside_the_session_is_settled_only_by_a_write_that_was_sent_after_it_has_ended() {
    let mut clerk = opened();
    clerk.step(0, Event::Call { tag: 1, call: Call::Other(Request::Write("w".into())) });
    write(&mut clerk, 2);
    clerk.step(0, Event::Lost { attempt: 3 });
    answer(&mut clerk, 4, reply());
    assert!(!clerk.may_read());
    write(&mut clerk, 3);
    answer(&mut clerk, 5, reply());
    assert!(clerk.may_read());
}

#[test]
fn success_of_another_request_does_not_count_for_the_fence() {
    let mut clerk = in_doubt();
    read(&mut clerk);
    clerk.step(0, Event::Call { tag: 2, call: Call::Other(Request::Transfer(None)) });
    assert_eq!(requests(answer(&mut clerk, 6, Outcome::Transferred)), []);
    assert_eq!(requests(answer(&mut clerk, 5, Outcome::SessionClosed)), [Request::Read("r".into())]);
}

#[test]
fn clerk_that_is_closed_during_a_fence_does_not_close_its_session_twice() {
    let mut clerk = in_doubt();
    read(&mut clerk);
    assert_eq!(clerk.step(0, Event::Close), [failed(9, CallError::Refused(Refused::Stopping))]);
    assert_eq!(answer(&mut clerk, 5, Outcome::SessionClosed), []);
}

#[test]
fn second_undetermined_write_does_not_free_the_read_that_waits_for_the_first() {
    for attempts in [[3, 4], [4, 3]] {
        let mut clerk = opened();
        write(&mut clerk, 1);
        clerk.step(0, Event::Abandoned);
        read(&mut clerk);
        write(&mut clerk, 2);
        let sent = attempts.map(|attempt| {
            clerk.step(0, Event::Lost { attempt });
            let retry = clerk.last_attempt;
            requests(answer(&mut clerk, retry, Outcome::Refused(Refused::DiskFull)))
        });
        assert_eq!(sent, [vec![], vec![Request::CloseSession { session: SESSION }]]);
    }
}

#[test]
fn failure_of_a_fence_goes_to_the_writes_and_the_reads_that_wait_for_it() {
    let mut clerk = in_doubt();
    read(&mut clerk);
    write(&mut clerk, 2);
    let actions = answer(&mut clerk, 5, Outcome::Refused(Refused::DiskFull));
    assert_eq!(actions, [2, 9].map(|tag| failed(tag, CallError::Refused(Refused::DiskFull))));
}

#[test]
fn failed_opening_of_a_session_does_not_end_a_fence() {
    let mut clerk = clerk();
    clerk.step(0, Event::Call { tag: 1, call: Call::Other(Request::Write("w".into())) });
    clerk.step(0, Event::Lost { attempt: 1 });
    write(&mut clerk, 2);
    clerk.step(9_900_000, Event::Lost { attempt: 2 });
    read(&mut clerk);
    // The write times out, while the second attempt to open its session is still in flight.
    assert_eq!(requests(clerk.step(10_000_000, Event::Wake)), [Request::CloseSession { session: 0 }]);
    assert_eq!(answer(&mut clerk, 3, Outcome::Refused(Refused::DiskFull)), []);
    assert_eq!(requests(answer(&mut clerk, 4, Outcome::SessionClosed)), [Request::Read("r".into())]);
}

#[test]
fn held_write_ends_as_undetermined_when_its_session_expires() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    write(&mut clerk, 2);
    hold(&mut clerk, 4);
    let actions = answer(&mut clerk, 3, Outcome::Session(SessionError::Expired));
    assert_eq!(endings(actions), [failed(2, CallError::Undetermined)]);
}

#[test]
fn write_is_held_until_its_deadline_unless_the_clerk_is_closed() {
    for (is_closed, expected) in
        [(false, Action::WakeAt(10_000_000)), (true, failed(2, CallError::Undetermined))]
    {
        let mut clerk = opened();
        clerk.config.attempt_timeout = clerk.config.call_timeout;
        write(&mut clerk, 1);
        write(&mut clerk, 2);
        wake(&mut clerk);
        clerk.step(0, Event::Lost { attempt: 4 });
        if is_closed {
            clerk.step(0, Event::Close);
        }
        assert_eq!(answer(&mut clerk, 5, Outcome::Session(SessionError::RepliesFull)), [expected]);
    }
}

#[test]
fn refusal_of_a_retry_does_not_prove_that_the_lost_attempt_has_not_run() {
    let once = Request::Once { session: 9, seq: 1, ack: 1, command: "w".into() };
    for (call, outcome) in [
        (Call::Write("w".into()), Outcome::Unreadable("?".into())),
        (Call::Other(once), Outcome::Session(SessionError::BeyondWindow)),
    ] {
        let mut clerk = opened();
        clerk.step(0, Event::Call { tag: 1, call });
        clerk.step(0, Event::Lost { attempt: 3 });
        assert_eq!(answer(&mut clerk, 4, outcome), [failed(1, CallError::Undetermined)]);
    }
}

#[test]
fn write_whose_number_the_session_has_passed_may_have_run() {
    let mut clerk = opened();
    write(&mut clerk, 1);
    let actions = answer(&mut clerk, 3, Outcome::Session(SessionError::Stale));
    assert_eq!(actions, [failed(1, CallError::Undetermined)]);
}
