//! Tests of how a follower uploads a command that is longer than a log entry.

use super::*;
use crate::replica::parts::WINDOW;

/// Returns a follower whose entries have at most 1,000 bytes, and whose fragments therefore have 500.
fn follower() -> Lone {
    let mut follower = Lone::follower();
    follower.node.situation.config.raft.max_entry_bytes = 1_000;
    follower.node.defer_heavy_work(u64::MAX);
    follower
}

fn part(offset: usize, len: usize, bytes: usize) -> Request {
    Request::Part { offset: offset as u64, len: len as u64, bytes: vec![0; bytes].into() }
}

#[test]
fn write_that_just_fits_into_an_entry_is_not_uploaded() {
    let write = write_of_len(1_000 - ENTRY_OVERHEAD);
    assert_eq!(follower().ask(1, write.clone()).forwarded(), [write]);
}

#[test]
fn upload_keeps_a_window_of_fragments_in_flight_and_ends_with_an_empty_write() {
    let (mut follower, len) = (follower(), (WINDOW + 1) * 500);
    let output = follower.ask(1, write_of_len(len));
    assert_eq!(output.forwarded(), Vec::from_iter((0..WINDOW).map(|at| part(at * 500, len, 500))));
    let mut acknowledge = || follower.answer(output.forwards[0].id, reply("")).forwarded();
    assert_eq!(acknowledge(), [part(WINDOW * 500, len, 500)]);
    for _ in 1..WINDOW {
        assert_eq!(acknowledge(), []);
    }
    assert_eq!(acknowledge(), [part(len, len, 0), write("")]);
}

#[test]
fn upload_that_makes_progress_extends_the_deadline_of_its_write_by_the_time_taken() {
    let mut follower = follower();
    let id = follower.ask(1, write_of_len(1_500)).forwards[0].id;
    follower.node.situation.now.mono += HEARTBEAT;
    follower.answer(id, reply(""));
    follower.steps(Vec::new());
    assert_eq!(follower.expire_after(TIMEOUT - 1).replies, []);
    assert_eq!(follower.expire_after(1).replies, [(1, refused(Refused::Busy))]);
}

#[test]
fn leader_is_told_to_free_an_upload_once_its_write_has_ended() {
    let mut follower = follower();
    follower.ask(1, write_of_len(1_500));
    assert_eq!(follower.call(|node| node.requests.housekeep_upload(&mut lend!(node))).forwards, []);
    assert_eq!(follower.expire_after(TIMEOUT).replies, [(1, refused(Refused::Busy))]);
    assert_eq!(follower.after(0).forwarded(), [part(0, 0, 0)]);
}

#[test]
fn next_long_write_does_not_continue_the_upload_of_one_that_has_ended() {
    let mut follower = follower();
    follower.ask(1, write_of_len(1_500));
    follower.expire_after(TIMEOUT);
    let forwarded = follower.ask(2, write_of_len(1_000)).forwarded();
    assert_eq!(forwarded, [part(0, 0, 0), part(0, 1_000, 500), part(500, 1_000, 500)]);
}

#[test]
fn long_write_waits_until_no_other_write_is_in_flight() {
    let mut follower = follower();
    let tag = follower.ask(1, write("a")).forwards[0].id;
    assert_eq!(follower.ask(2, write_of_len(1_000)).forwards, []);
    assert_eq!(follower.answer(tag, reply("1")).forwarded(), [part(0, 1_000, 500), part(500, 1_000, 500)]);
}
