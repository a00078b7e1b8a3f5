//! Tests of long replies that the node streams in chunks: their order, their protocol conversion, and
//! backpressure from clients that do not read.

use super::*;
use crate::replica::Refused;

fn chunk(text: &str) -> Outcome {
    Outcome::Piece(Bytes::copy_from_slice(text.as_bytes()))
}

fn reply(text: &str) -> Outcome {
    Outcome::Reply(Bytes::copy_from_slice(text.as_bytes()))
}

/// Returns a harness whose connection does not batch commands, and has a soft output limit of ten bytes.
fn narrow() -> Harness {
    Harness::with(&Settings { max_joined: 0, output_soft_limit: 10, ..Settings::default() })
}

#[test]
fn chunked_replies_keep_pipeline_order_and_use_the_client_protocol_version() {
    let cases = [("2", "*2\r\n$1\r\na\r\n$3\r\n1.5\r\n"), ("3", "%1\r\n$1\r\na\r\n,1.5\r\n")];
    for (protocol, expected) in cases {
        let mut h = Harness::with(&Settings { max_joined: 0, ..Settings::default() });
        h.say(format!("HELLO {protocol}\r\n"));
        h.feed(b"GET a\r\nGET b\r\nGET c\r\nGET d\r\nSET e 1\r\nPING\r\n");
        for outcome in [reply(":1\r\n"), chunk(""), chunk(""), reply(":4\r\n")] {
            h.answer(outcome);
        }
        for outcome in [chunk("%1\r\n$1\r\na\r\n"), chunk(""), chunk(",1.5\r\n"), reply(""), reply(":3\r\n")]
        {
            assert_eq!(h.waiting(), "P");
            h.answer(outcome);
        }
        h.settle();
        assert_eq!(h.text(), format!(":1\r\n{expected}:3\r\n:4\r\n+OK\r\n+PONG\r\n"));
    }
}

#[test]
fn remaining_reads_of_a_batch_resume_after_a_chunked_reply() {
    let mut h = Harness::new();
    h.store_runs("MSET b 2 c 3");
    h.feed(b"GET a\r\nPING\r\nGET b\r\nGET c\r\nSET c 4\r\n");
    for (waiting, outcome) in [("R", chunk("")), ("P", chunk("*1\r\n")), ("P", reply(":1\r\n"))] {
        assert_eq!(h.waiting(), waiting);
        h.answer(outcome);
    }
    assert_eq!(h.waiting(), "R");
    h.settle();
    assert_eq!(h.text(), "*1\r\n:1\r\n+PONG\r\n$1\r\n2\r\n$1\r\n3\r\n+OK\r\n");
}

#[test]
fn client_is_disconnected_if_it_stops_reading_a_chunked_reply() {
    let mut h = narrow();
    h.feed(&b"GET a\r\n".repeat(100));
    (0..100).for_each(|_| h.answer(chunk("")));
    h.answer(chunk("*9\r\n:1\r\n:2\r\n"));
    h.feed(b"GET a\r\n");
    assert_eq!((h.waiting().as_str(), h.connection.wants_input()), ("", false));

    h.now.mono += 59_000_000;
    h.connection.written(4);
    assert_eq!(h.connection.wake_at(), Some(0));
    h.step(Event::Wake);
    assert_eq!((h.waiting().as_str(), h.connection.wake_at()), ("P", None));
    h.answer(chunk(":3\r\n"));

    assert_eq!(h.connection.wake_at(), Some(h.now.mono + 60_000_000));
    for (wait, is_closed) in [(59_999_999, false), (1, true)] {
        h.now.mono += wait;
        h.step(Event::Wake);
        assert_eq!(h.closed, is_closed);
    }
}

#[test]
fn interrupted_chunked_reply_closes_the_connection_without_further_output() {
    let ends = [Outcome::Undetermined, Outcome::Refused(Refused::Stopping), chunk(":5")];
    for end in ends.map(Some).into_iter().chain([None]) {
        let mut h = narrow();
        h.feed(b"GET a\r\nPING\r\n");
        h.answer(chunk(""));
        h.answer(chunk("*2\r\n"));
        match end {
            Some(outcome) => h.answer(outcome),
            None => h.step(Event::Kill),
        }
        assert!(h.closed);
        assert_eq!(h.text(), "*2\r\n");
    }
}

#[test]
fn half_closed_client_still_receives_the_whole_chunked_reply() {
    let mut h = narrow();
    h.feed(b"GET a\r\n");
    h.step(Event::InputEnded);
    h.answer(chunk(""));
    h.answer(chunk("*2\r\n:1000000\r\n"));
    assert_eq!(h.text(), "*2\r\n:1000000\r\n");
    assert_eq!((h.closed, h.connection.wake_at()), (false, Some(0)));
    h.step(Event::Wake);
    h.answer(reply(":2\r\n"));
    assert_eq!((h.text().as_str(), h.closed), (":2\r\n", true));
}
