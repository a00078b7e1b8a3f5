//! Tests of flow control for the replies that a leader sends to a follower that reads its connection slowly.
//! The leader limits the reply bytes whose receipt the follower has not yet confirmed.
//!
//! Without the limit, 200 short commands with replies of 1 MiB each made the driver close the connection, and
//! the leader lost its majority.

use super::*;
use crate::budget::UNREAD_REPLIES;
use crate::node::RequestId;

const ITEM: usize = 100 << 10;

/// Sends enough copies of `request` through `follower` that the replies total twice `UNREAD_REPLIES`, while the
/// follower receives nothing. Asserts that the leader stops sending at that limit. Returns the request ids.
fn flood(world: &mut World, leader: u64, follower: u64, request: &Request) -> Vec<RequestId> {
    let Outcome::Reply(all) = world.query(leader, b"all") else { panic!("it is answered") };
    world.held.insert(world.link(leader, follower));
    let ids = (0..2 * UNREAD_REPLIES / all.len()).map(|_| world.ask(follower, request.clone())).collect();
    world.run_for(100_000);
    let len = |(_, event): &(u64, Event<_>)| match event {
        Event::LinkFrame { frame, .. } => frame.len(),
        _ => 0,
    };
    let waiting: usize = world.kept.iter().map(len).sum();
    assert!(waiting.abs_diff(UNREAD_REPLIES) < 2 << 20, "{waiting} bytes wait on the link");
    world.release();
    ids
}

#[test]
fn slow_follower_answers_a_flood_of_forwarded_writes_correctly() {
    let (mut world, leader, follower) = failovers::cluster();
    world.write_through(leader, &[b'a'; ITEM]);
    let mut all = [&[b'a'; ITEM][..], b","].concat();
    for _ in 0..2 {
        for id in flood(&mut world, leader, follower, &Request::Write("all".into())) {
            all.extend(b"all,");
            assert!(matches!(world.answer(follower, id), Outcome::Reply(it) if it == all));
        }
    }
}

#[test]
fn slow_follower_with_a_full_disk_answers_a_flood_of_reads() {
    let (mut world, leader, follower) = failovers::cluster();
    fill_disk(&mut world, leader, follower);
    let all = world.query(follower, b"all");
    assert!(matches!(all, Outcome::Reply(_)));
    for id in flood(&mut world, leader, follower, &Request::Read("all".into())) {
        assert!(world.answer(follower, id) == all);
    }
}
