//! Commands that block: their requests, timeouts and replies.

use super::*;

fn not_run() -> Outcome {
    Outcome::Reply(Bytes::new())
}

/// A connection whose command is blocked at the node.
fn blocked(input: &str) -> Harness {
    let mut h = Harness::new();
    h.process.version.machine = 1;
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
fn a_pop_waits_for_earlier_commands_and_later_ones_wait_for_it() {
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
fn a_timeout_is_null_only_after_a_read_and_a_reply_under_way_wins() {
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
fn xread_fixes_its_dollar_once_and_reads_again_when_it_is_woken() {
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
fn the_smallest_timeout_is_not_for_ever() {
    let h = blocked("BZPOPMAX a 0.0000001\r\n");
    assert_eq!(h.connection.wake_at(), Some(h.now.mono + 1_000));
}

#[test]
fn a_pop_that_the_leader_has_ended_blocks_again_with_its_rank() {
    let mut h = blocked("BLMPOP 0 1 a LEFT\r\n");
    h.now.mono += 7;
    h.answer(not_run());
    h.answer(Outcome::Reply(":0\r\n".into()));
    assert!(matches!(h.requests[0].2, Request::Block { waited: 7, is_query: false, .. }));
}

#[test]
fn client_unblock_ends_the_wait_as_a_timeout_or_with_an_error() {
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
fn a_client_that_leaves_is_withdrawn_and_its_later_commands_do_not_run() {
    for event in [Event::InputEnded, Event::Kill] {
        let mut h = blocked("BLPOP a 0\r\nSET k v\r\n");
        h.step(event);
        h.answer(not_run());
        assert_eq!((h.unblocks, h.closed, h.waiting().as_str(), h.text().as_str()), (1, true, "", ""));
    }
}

#[test]
fn nothing_blocks_in_a_transaction_and_a_wrong_timeout_is_an_error() {
    let mut h = blocked("BLPOP a 0\r\n");
    h.answer(Outcome::Reply("+x\r\n".into()));
    let reply = h.say("MULTI\r\nBLPOP a 0\r\nBLMOVE a b LEFT LEFT 0\r\nBZMPOP 0 1 a MIN\r\nEXEC\r\n");
    assert!(reply.ends_with("*3\r\n*-1\r\n$-1\r\n*-1\r\n"), "{reply}");
    assert_eq!(h.say("BLPOP a -1\r\n"), "-ERR timeout is negative\r\n");
    assert_eq!(h.say("BLPOP a x\r\n"), "-ERR timeout is not a float or out of range\r\n");
    assert_eq!(h.say("BLMPOP x 0 a LEFT\r\n"), "-ERR numkeys should be greater than 0\r\n");
}

/// Counterexample: a thousand pops ran at once, and the connection was closed with their replies.
#[test]
fn pipelined_pops_wait_until_their_replies_have_space() {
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
