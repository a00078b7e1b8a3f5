//! Tests of large replies that are streamed in chunks. The chunks come from a point-in-time view of the state,
//! the client pulls them at its own pace, and the view is always freed in the end.

use super::*;
use crate::node::RequestId;

const LONG: Bytes = Bytes::from_static(b"long");

/// Writes enough data that the reply to the query `long` spans several chunks. Returns the cluster and the
/// complete expected reply.
fn filled(mut world: World) -> (World, Bytes) {
    let leader = world.leader();
    for item in [&[b'a'; 100 << 10], &[b'b'; 100 << 10]].repeat(3) {
        world.write_through(leader, item);
    }
    let Outcome::Reply(all) = world.query(leader, b"all") else { panic!("it is answered") };
    world.run_for(100_000);
    (world, all)
}

/// Sends a follow-up `request` (such as `NextPiece`) under the id of the request that began the streamed reply,
/// and waits for its outcome.
fn follow(world: &mut World, node: u64, id: RequestId, request: Request) -> Outcome {
    world.machine(node).replies.remove(&id);
    world.tell(node, Event::Request { id, epoch: 0, deadline: None, request });
    world.answer(node, id)
}

fn begin(world: &mut World, node: u64, request: Request) -> RequestId {
    let id = world.ask(node, request);
    assert_eq!(world.answer(node, id), Outcome::Piece(Bytes::new()));
    id
}

/// Reads and concatenates all remaining chunks of a reply, and commits an unrelated write between every two
/// chunks.
fn finish(world: &mut World, node: u64, id: RequestId) -> Vec<u8> {
    let mut all = Vec::new();
    loop {
        match follow(world, node, id, Request::NextPiece) {
            Outcome::Piece(chunk) if chunk.len() <= 128 << 10 => all.extend(chunk),
            Outcome::Reply(last) => return [&all[..], &last].concat(),
            other => panic!("{other:?}"),
        }
        let leader = world.leader();
        world.write_through(leader, b"meanwhile");
    }
}

/// Fills the disk of a follower so that it lags and forwards its reads to the leader. Returns the follower's
/// id.
fn slow_follower(world: &mut World) -> u64 {
    let (leader, follower) = (world.leader(), world.follower());
    world.machine(follower).disk.full = true;
    while !world.node(follower).gauges().is_disk_full() {
        world.write_through(leader, &[b'a'; 30 << 10]);
        world.run_for(100_000);
    }
    (0..3).for_each(|_| _ = world.write_through(leader, &[b'a'; 100 << 10]));
    follower
}

#[test]
fn streamed_reply_is_unaffected_by_later_writes() {
    for (is_leader, request) in [true, false]
        .into_iter()
        .flat_map(|is_leader| [(is_leader, Request::Read(LONG)), (is_leader, Request::ReadLocal(LONG))])
    {
        let (mut world, all) = filled(World::running(3));
        let node = if is_leader { world.leader() } else { world.follower() };
        let id = begin(&mut world, node, request);
        assert!(finish(&mut world, node, id) == all);
        assert_eq!(world.machines[&node].discarded_views, 1);
        assert_eq!(follow(&mut world, node, id, Request::NextPiece), Outcome::Undetermined);
    }
}

#[test]
fn node_serves_reply_chunks_two_at_a_time_in_request_order() {
    let (mut world, _) = filled(World::running(1));
    let ids = [(); 5].map(|()| begin(&mut world, 1, Request::Read(LONG)));
    world.machine(1).replies.clear();
    for id in ids {
        world.tell(1, Event::Request { id, epoch: 0, deadline: None, request: Request::NextPiece });
    }
    for answered in [2, 4, 5] {
        world.round();
        assert_eq!(world.machines[&1].replies.keys().copied().collect::<Vec<_>>(), ids[..answered]);
    }
}

#[test]
fn closing_a_connection_frees_only_its_own_streamed_replies() {
    let (mut world, all) = filled(World::running(1));
    let ids = [(); 3].map(|()| begin(&mut world, 1, Request::Read(LONG)));
    let other = world.ask_in(1, 2, 0, Request::Read(LONG));
    world.answer(1, other);
    assert_eq!(follow(&mut world, 1, ids[0], Request::DropPieces), reply(""));
    assert_eq!(world.machines[&1].discarded_views, 1);
    world.tell(1, Event::ConnectionClosed { connection: 1 });
    world.round();
    assert_eq!(world.machines[&1].discarded_views, 3);
    assert!(finish(&mut world, 1, other) == all);
}

#[test]
fn follower_relays_the_reply_chunks_of_a_forwarded_read() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), slow_follower(&mut world));
    let Outcome::Reply(all) = world.query(leader, b"all") else { panic!("it is answered") };
    let id = begin(&mut world, follower, Request::Read(LONG));
    assert!(finish(&mut world, follower, id) == all);
    assert_eq!([leader, follower].map(|node| world.machines[&node].discarded_views), [1, 0]);
    assert!(!world.node(follower).requests.streams_from_peers());
}

#[test]
fn leader_frees_a_streamed_reply_when_the_client_or_follower_disconnects() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), slow_follower(&mut world));
    begin(&mut world, follower, Request::Read(LONG));
    world.tell(follower, Event::ConnectionClosed { connection: 1 });
    world.run_until(10_000, |world| world.machines[&leader].discarded_views == 1);

    let id = begin(&mut world, follower, Request::Read(LONG));
    world.break_links(leader, follower);
    assert_eq!(follow(&mut world, follower, id, Request::NextPiece), Outcome::Undetermined);
    assert_eq!(world.machines[&leader].discarded_views, 2);
}

#[test]
fn leader_frees_a_streamed_reply_when_the_forwarded_read_times_out() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), slow_follower(&mut world));
    world.query(follower, b"size");
    let link = world.link(leader, follower);
    world.held.insert(link);
    let (id, deadline) = (RequestId { connection: 2, number: 0 }, Some(world.now + 10_000));
    world.tell(follower, Event::Request { id, epoch: 0, deadline, request: Request::Read(LONG) });
    assert_eq!(world.answer(follower, id), Outcome::Refused(Refused::TimedOut));
    assert_eq!(world.machines[&leader].discarded_views, 0);
    world.release();
    world.run_until(10_000, |world| world.machines[&leader].discarded_views == 1);
}

#[test]
fn large_reply_is_sent_whole_when_streaming_is_disabled() {
    let mut world = World::new(1);
    world.machine(1).takes_chunks = false;
    world.start(1);
    world.settle();
    let (mut world, all) = filled(world);
    assert!(world.query(1, b"long") == Outcome::Reply(all));
}

#[test]
fn stopping_node_answers_all_pending_requests_for_reply_chunks() {
    let (mut world, _) = filled(World::running(1));
    let ids = [(); 5].map(|()| begin(&mut world, 1, Request::Read(LONG)));
    world.machine(1).replies.clear();
    for id in ids {
        world.tell(1, Event::Request { id, epoch: 0, deadline: None, request: Request::NextPiece });
    }
    world.tell(1, Event::Stop);
    world.run_until(1_000_000, |world| world.machines[&1].stopped);
    assert!(ids.iter().all(|id| world.machines[&1].replies[id].len() == 1));
    assert_eq!(follow(&mut world, 1, ids[0], Request::NextPiece), Outcome::Refused(Refused::Stopping));
}

#[test]
fn follower_keeps_streaming_a_write_reply_after_the_leader_crashes() {
    let (mut world, leader, follower) = failovers::cluster();
    let own = begin(&mut world, leader, Request::Write(LONG));
    assert_eq!(finish(&mut world, leader, own), b"1");
    let forwarded = begin(&mut world, follower, Request::Write(LONG));
    assert_eq!(world.machines[&leader].discarded_views, 2);
    world.crash(leader);
    assert_eq!(follow(&mut world, follower, forwarded, Request::NextPiece), Outcome::Piece("3".into()));
}
