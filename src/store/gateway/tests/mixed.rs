//! Tests of pipelines that mix reads and writes. A cheap read next to a write goes through the Raft log with
//! it, as a *logged read*, so that neither has to wait for the other.

use bytes::Bytes;

use super::super::Event;
use super::Harness;
use crate::replica::{Outcome, Refused};
use crate::rng::Rng;

/// Takes the output, and returns the first word of each line, separated by spaces.
fn codes(h: &mut Harness) -> String {
    h.text().lines().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" ")
}

#[test]
fn pipeline_of_reads_and_writes_is_sent_as_one_write_request() {
    let mut h = Harness::new();
    h.feed(b"GET a\r\nSET a 1\r\nGET a\r\nINCR a\r\nGET a\r\n");
    assert_eq!(h.waiting(), "W");
    assert_eq!(h.say(""), "$-1\r\n+OK\r\n$1\r\n1\r\n:2\r\n$1\r\n2\r\n");
    h.feed(b"GET a\r\nGET b\r\n");
    assert_eq!(h.waiting(), "R");
}

#[test]
fn pipelined_expire_shares_a_request() {
    let mut h = Harness::new();
    h.feed(b"INCR a\r\nEXPIRE a 100\r\nINCR a\r\nPEXPIRE b 100\r\n");
    assert_eq!(h.waiting(), "W");
    assert_eq!(h.say(""), ":1\r\n:1\r\n:2\r\n:0\r\n");
    assert_eq!(h.say("TTL a\r\n"), ":100\r\n");
}

#[test]
fn pipelined_reads_do_not_wait_for_transactions_or_session_writes() {
    let mut h = Harness::new();
    h.feed(b"GET a\r\nMULTI\r\nINCR a\r\nEXEC\r\nGET a\r\nONCE 100 1 1 INCR a\r\nMULTI\r\nGET a\r\nEXEC\r\n");
    h.feed(b"GET a\r\n");
    assert_eq!(h.waiting(), "WWWOWW");
    h.settle();
    assert_eq!(codes(&mut h), "$-1 +OK +QUEUED *1 :1 $1 1 :2 +OK +QUEUED *1 $1 2 $1 2");
}

#[test]
fn expensive_read_waits_for_earlier_writes_in_its_pipeline() {
    let mut h = Harness::new();
    h.feed(b"SET a 1\r\nBITCOUNT a\r\nSET a 2\r\n");
    assert_eq!(h.waiting(), "W");
    assert_eq!(h.say(""), "+OK\r\n:3\r\n+OK\r\n");
    h.feed(b"GET a\r\n");
    h.feed(b"GET a\r\nSET a 3\r\n");
    assert_eq!(h.waiting(), "RR");
}

#[test]
fn reads_bypass_the_log_again_after_a_connection_stops_writing() {
    let mut h = Harness::new();
    h.feed(b"SET a 1\r\n");
    let logged = (0..1_000).take_while(|_| {
        h.feed(b"GET a\r\n");
        let (number, _, request) = h.requests.pop_front().expect("one is pending");
        let outcome = h.outcome(&request);
        h.step(Event::Reply { number, outcome });
        h.waiting() == "W"
    });
    assert_eq!(logged.count(), 257);
    assert_eq!(h.waiting(), "R");
}

#[test]
fn full_disk_does_not_fail_reads_that_precede_the_first_pipelined_write() {
    for (write, requests) in [("SET a 1", 1), ("DEL a", 2)] {
        let mut h = Harness::new();
        h.feed(format!("GET a\r\nEXISTS a\r\n{write}\r\n").as_bytes());
        h.answer(Outcome::Refused(Refused::DiskFull));
        assert_eq!(h.requests.len(), 1, "the reads wait for a write that is pending");
        (1..requests).for_each(|_| h.answer(Outcome::Refused(Refused::AfterRefusal)));
        assert_eq!(h.waiting(), "R");
        h.settle();
        assert_eq!(codes(&mut h), "$-1 :0 -MISCONF");
        h.feed(b"SET a 1\r\n");
        assert_eq!(h.requests[0].1, 1, "the node has noted a refusal, so a new epoch begins");
    }
}

#[test]
fn failed_read_in_a_write_pipeline_returns_tryagain() {
    let mut h = Harness::new();
    h.feed(b"GET a\r\nSET a 1\r\nGET a\r\n");
    h.answer(Outcome::Undetermined);
    assert_eq!(codes(&mut h), "-TRYAGAIN -UNDETERMINED -TRYAGAIN");
    h.feed(b"SET a 1\r\n");
    h.feed(b"GET a\r\n");
    h.answer(Outcome::Reply(Bytes::from_static(b"+OK\r\n")));
    h.answer(Outcome::Refused(Refused::DiskFull));
    assert_eq!(codes(&mut h), "+OK -TRYAGAIN");
    h.feed(b"SET a 1\r\n");
    assert_eq!(h.requests[0].1, 1);
}

#[test]
fn chunked_replies_are_matched_to_the_right_batch_of_commands() {
    let mut h = Harness::new();
    h.feed(b"SET a 1\r\nGET a\r\nGET b\r\nPING\r\nGET a\r\n");
    assert_eq!(h.waiting(), "WW");
    h.answer(Outcome::Piece(Bytes::new()));
    h.answer(Outcome::Reply(Bytes::from_static(b"$4\r\nlast\r\n")));
    h.answer(Outcome::Piece(Bytes::from_static(b"+OK\r\n$1\r\n1\r\n")));
    h.answer(Outcome::Reply(Bytes::from_static(b"_\r\n")));
    assert_eq!((codes(&mut h).as_str(), h.waiting().as_str()), ("+OK $1 1 $-1 +PONG $4 last", ""));
}

#[test]
fn replies_are_identical_whether_or_not_reads_go_through_the_log() {
    let mut rng = Rng::new(58);
    for _ in 0..200 {
        let script: String = (0..1 + rng.below(150))
            .map(|_| match (rng.below(16), rng.below(4)) {
                (0, key) => format!("DEL k{key}\r\n"),
                (1, key) => format!("BITCOUNT k{key}\r\n"),
                (2, key) => format!("HELLO {}\r\n", 2 + key % 2),
                (3, key) => format!("MULTI\r\nINCR k{key}\r\nGET k{key}\r\nEXEC\r\n"),
                (4, key) => format!("MULTI\r\nGET k{key}\r\nEXEC\r\n"),
                (5, key) => format!("WATCH k{key}\r\n"),
                (6..12, key) => format!("GET k{key}\r\n"),
                (_, key) => format!("INCR k{key}\r\n"),
            })
            .collect();
        let [waited, logged] = [Harness::new().without_logged_reads(), Harness::new()].map(|mut h| {
            let mut text = String::new();
            for chunk in script.as_bytes().chunks(1 + rng.below(900) as usize) {
                h.feed(chunk);
                if rng.chance(1, 2) {
                    h.settle();
                }
                text += &h.text();
            }
            text + &h.say("")
        });
        assert_eq!(waited, logged, "{script}");
    }
}
