//! Tests of blocking commands such as BLPOP: the requests that they send, their timeouts and their replies.

use super::*;
use quorate_core::internal::Hooks;

fn not_run() -> Outcome {
    Outcome::Reply(Bytes::new())
}

/// Returns a harness whose connection has sent `input`, and whose first command is blocked at the node.
fn blocked(input: &str) -> Harness {
    let mut h = Harness::new();
    h.store.raised(1);
    h.feed(input.as_bytes());
    assert_eq!((h.waiting().as_str(), h.connection.is_waiting()), ("B", true));
    h
}

fn time_out(h: &mut Harness) {
    h.now.mono = h.connection.wake_at().expect("it has a timeout");
    h.step(Event::Wake);
    assert_eq!((h.unblocks, h.connection.wake_at()), (1, None));
}

#[test]
fn blocking_pop_runs_in_pipeline_order_and_delays_later_commands() {
    let mut h = blocked("BLPOP a b 0\r\nRPUSH a y\r\nBRPOP a 0\r\nPING\r\n");
    assert_eq!(h.connection.wake_at(), None);
    h.store_runs("RPUSH b x");
    for waiting in ["W", "B", ""] {
        let request = h.requests[0].2.clone();
        let outcome = h.outcome(&request);
        h.answer(outcome);
        assert_eq!(h.waiting(), waiting);
    }
    assert_eq!(h.text(), "*2\r\n$1\r\nb\r\n$1\r\nx\r\n:1\r\n*2\r\n$1\r\na\r\n$1\r\ny\r\n+PONG\r\n");
}

#[test]
fn blocking_pop_checks_for_data_once_more_when_it_times_out() {
    let mut h = blocked("BLMOVE a b LEFT LEFT 0.25\r\n");
    let began = h.now.mono;
    time_out(&mut h);
    h.answer(not_run());
    assert_eq!((h.waiting().as_str(), h.now.mono - began), ("R", 250_000));
    h.settle();
    assert_eq!(h.text(), "*-1\r\n");

    let mut h = blocked("BZPOPMIN a 1\r\n");
    time_out(&mut h);
    h.store_runs("ZADD a 1 x");
    h.answer(not_run());
    h.settle();
    assert_eq!(h.text(), "*3\r\n$1\r\na\r\n$1\r\nx\r\n$1\r\n1\r\n");

    let mut h = blocked("BRPOPLPUSH a b 1\r\n");
    time_out(&mut h);
    h.answer(Outcome::Reply("$1\r\nx\r\n".into()));
    assert_eq!(h.text(), "$1\r\nx\r\n");
}

#[test]
fn blocking_xread_resolves_the_dollar_id_only_once() {
    let mut h = blocked("BLPOP a 0\r\n");
    h.answer(Outcome::Reply("+x\r\n".into()));
    h.say("SELECT 1\r\nXADD s 1 f v\r\n");
    h.feed(b"XREAD BLOCK 0 STREAMS none s 0 $\r\n");
    let anchor = h.requests[0].2.clone();
    let ids = h.outcome(&anchor);
    h.answer(ids);
    let Request::Block { command, is_query: true, .. } = h.requests[0].2.clone() else { panic!() };
    assert!(!h.store.is_ready(&command, true));
    ["XADD none 3 f x", "MOVE none 1"].iter().for_each(|line| h.store_runs(line));
    h.answer(not_run());
    assert_eq!(h.waiting(), "R");
    h.settle();
    assert_eq!(h.text(), "*1\r\n*2\r\n$4\r\nnone\r\n*1\r\n*2\r\n$3\r\n3-0\r\n*2\r\n$1\r\nf\r\n$1\r\nx\r\n");
}

#[test]
fn tiny_blocking_timeout_rounds_up_to_1_ms_instead_of_blocking_forever() {
    let h = blocked("BZPOPMAX a 0.0000001\r\n");
    assert_eq!(h.connection.wake_at(), Some(h.now.mono + 1_000));
}

#[test]
fn retried_blocking_pop_keeps_its_elapsed_wait_time() {
    let mut h = blocked("BLMPOP 0 1 a LEFT\r\n");
    h.now.mono += 7;
    h.answer(not_run());
    h.answer(Outcome::Reply(":0\r\n".into()));
    assert!(matches!(h.requests[0].2, Request::Block { waited: 7, is_query: false, .. }));
}

#[test]
fn client_unblock_ends_a_blocked_command_with_a_timeout_or_an_error() {
    for (is_error, reply) in
        [(false, "*-1\r\n"), (true, "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")]
    {
        let mut h = blocked("BLPOP a 0\r\n");
        h.step(Event::Unblock { is_error });
        assert_eq!((h.unblocks, h.connection.is_waiting()), (1, false));
        h.answer(not_run());
        assert_eq!(h.text(), reply);
    }
}

#[test]
fn disconnect_cancels_a_blocked_pop_and_discards_the_commands_after_it() {
    for event in [Event::InputEnded, Event::Kill] {
        let mut h = blocked("BLPOP a 0\r\nSET k v\r\n");
        h.step(event);
        h.answer(not_run());
        assert_eq!((h.unblocks, h.closed, h.waiting().as_str(), h.text().as_str()), (1, true, "", ""));
    }
}

#[test]
fn blocking_commands_do_not_block_in_multi_and_reject_invalid_timeouts() {
    let mut h = blocked("BLPOP a 0\r\n");
    h.answer(Outcome::Reply("+x\r\n".into()));
    let reply = h.say("MULTI\r\nBLPOP a 0\r\nBLMOVE a b LEFT LEFT 0\r\nBZMPOP 0 1 a MIN\r\nEXEC\r\n");
    assert!(reply.ends_with("*3\r\n*-1\r\n$-1\r\n*-1\r\n"), "{reply}");
    assert_eq!(h.say("BLPOP a -1\r\n"), "-ERR timeout is negative\r\n");
    assert_eq!(h.say("BLPOP a x\r\n"), "-ERR timeout is not a float or out of range\r\n");
    assert_eq!(h.say("BLMPOP x 0 a LEFT\r\n"), "-ERR numkeys should be greater than 0\r\n");
}

/// Regression test: a thousand pipelined pops ran at once. Their replies exceeded the output limit, so the
/// connection was closed and the popped elements were lost.
#[test]
fn pipelined_pops_are_throttled_to_stay_below_the_output_limit() {
    let mut h = blocked("BLPOP a 0\r\n");
    h.answer(Outcome::Reply("+x\r\n".into()));
    (0..800).for_each(|_| h.store_runs(&format!("RPUSH jobs {}", "j".repeat(100_000))));
    h.store.raised(2);
    h.connection.settings.output_hard_limit = 64 << 20;
    h.output();
    let mut bytes = h.say("LPOP jobs\r\n".repeat(800)).len();
    while h.connection.wake_at() == Some(0) {
        h.step(Event::Wake);
        h.settle();
        bytes += h.output().len();
    }
    assert_eq!((bytes, h.closed), (800 * 100_011, false));
}
