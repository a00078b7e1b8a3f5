//! Replies in pieces: their order, their form, and clients that do not read.

use super::*;
use crate::replica::Refused;

fn chunk(text: &str) -> Outcome {
    Outcome::Piece(Bytes::copy_from_slice(text.as_bytes()))
}

fn reply(text: &str) -> Outcome {
    Outcome::Reply(Bytes::copy_from_slice(text.as_bytes()))
}

/// A connection that joins no commands, and has space for ten bytes.
fn narrow() -> Harness {
    Harness::with(&Settings { max_joined: 0, output_soft_limit: 10, ..Settings::default() })
}

#[test]
fn pieces_keep_their_place_and_take_the_protocol_of_their_command() {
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
fn reads_that_were_joined_behind_a_long_one_are_sent_again_after_it() {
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
fn a_client_that_does_not_read_gets_no_more_pieces_and_is_closed_after_a_minute() {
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
fn nothing_follows_a_reply_that_was_cut() {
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
fn a_client_that_has_stopped_sending_gets_the_whole_reply() {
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
