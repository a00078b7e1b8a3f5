//! Tests of the way of a request to the leader and back, and of pipelines in which a write is refused.

use super::*;

#[test]
fn row_20_single_node_commits_a_write_only_after_its_fsync() {
    let mut world = World::running(1);
    world.machine(1).disk_stalls = true;
    let name = world.write(1, b"a");
    world.run_for(1_000_000);
    assert!(!world.machines[&1].replies.contains_key(&name));
    world.machine(1).disk_stalls = false;
    assert_eq!(world.answer(1, name), reply("1"));
}

#[test]
fn writes_and_reads_succeed_at_the_leader_and_through_followers() {
    let mut world = World::running(3);
    let leader = world.leader();
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    for (n, id) in (1..=3).enumerate() {
        assert_eq!(world.write_through(id, b"b"), reply(&format!("{}", n + 2)));
    }
    for id in 1..=3 {
        assert_eq!(world.query(id, b"all"), reply("a,b,b,b,"));
    }
    let follower = world.follower();
    assert!(world.node(follower).status().counters.forwarded > 0);
    assert_eq!(world.node(follower).status().connected.len(), 3);
}

#[test]
fn follower_serves_reads_after_read_index() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    let read = world.ask(follower, Request::Read(Bytes::from_static(b"all")));
    assert_eq!(world.answer(follower, read), reply("a,"));
    assert_eq!(world.node(follower).status().counters.forwarded, 0);
}

#[test]
fn follower_read_waits_for_a_new_leader_if_the_leader_is_partitioned() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    world.isolate(leader, true);
    let read = world.ask(follower, Request::Read(Bytes::from_static(b"all")));
    assert_eq!(world.answer(follower, read), reply("a,"));
    assert_ne!(world.node(follower).situation.leader, Some(NodeId(leader)));
}

#[test]
fn follower_with_forwarding_disabled_redirects_to_the_leader() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.forward = false);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    let (leader, follower) = (world.leader(), world.follower());
    let refused = Outcome::Refused(Refused::NotLeader(NodeId(leader)));
    assert_eq!(world.write_through(follower, b"a"), refused);
    assert_eq!(world.query(follower, b"all"), refused);
    let local = world.ask(follower, Request::ReadLocal(Bytes::from_static(b"all")));
    assert_eq!(world.answer(follower, local), reply(""));
}

#[test]
fn follower_learns_the_outcome_of_a_write_after_a_lost_connection() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    // Stall all disks, so that the write stays uncommitted.
    (1..=3).for_each(|id| world.machine(id).disk_stalls = true);
    let write = world.write(follower, b"a");
    world.run_for(100);
    world.cut.insert((leader, follower));
    let read = world.ask_in(follower, 2, 0, Request::Read(Bytes::from_static(b"count")));
    world.run_for(100);
    assert!(world.machines[&follower].replies.is_empty());
    world.cut.clear();
    world.break_links(follower, leader);
    (1..=3).for_each(|id| world.machine(id).disk_stalls = false);
    assert_eq!(world.answer(follower, write), reply("1"));
    // The read is sent again, and is concurrent with the write.
    assert!([reply("0"), reply("1")].contains(&world.answer(follower, read)));
    assert_eq!(world.query(follower, b"count"), reply("1"));
}

#[test]
fn write_forwarded_to_a_partitioned_leader_is_applied_exactly_once() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    world.machine(leader).disk_stalls = true;
    let other = (1..=3).find(|id| *id != leader && *id != follower).expect("three");
    world.machine(other).disk_stalls = true;
    let write = world.write(follower, b"a");
    world.run_for(100);
    world.machine(other).disk_stalls = false;
    world.isolate(leader, true);
    assert_eq!(world.answer(follower, write), reply("1"));
    world.machine(leader).disk_stalls = false;
    world.run_until(20_000_000, |world| {
        let now = |id: u64| world.node(id).situation.leader;
        now(follower).is_some_and(|l| l != NodeId(leader)) && now(follower) == now(other)
    });
    world.isolate(leader, false);
    world.settle();
    assert_eq!(world.query(follower, b"count"), reply("1"));
}

#[test]
fn requests_wait_for_an_election_but_are_refused_if_it_takes_too_long() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    world.crash(leader);
    // The follower has lost its connection but does not know yet that the leader is dead. It holds the request,
    // and forwards it to the next leader.
    let held = world.write(follower, b"a");
    assert_eq!(world.answer(follower, held), reply("1"));
    let other = (1..=3).find(|id| *id != leader && *id != follower).expect("three");
    world.crash(other);
    world.run_for(1_000_000);
    let start = world.now;
    let first = world.ask_in(follower, 5, 0, Request::Write(Bytes::from_static(b"b")));
    assert_eq!(world.answer(follower, first), Outcome::Refused(Refused::NoLeader));
    assert!(world.now - start <= 4 * 300_000 + 1000, "{}", world.now - start);
    // After a refusal, the remaining requests of the same pipeline (same epoch) are refused immediately. A
    // request with the next epoch waits for a leader again.
    let rest = world.ask_in(follower, 5, 0, Request::Write(Bytes::from_static(b"c")));
    world.round();
    assert_eq!(world.machines[&follower].replies[&rest], [Outcome::Refused(Refused::AfterRefusal)]);
    let next = world.ask_in(follower, 5, 1, Request::Write(Bytes::from_static(b"d")));
    world.round();
    assert!(!world.machines[&follower].replies.contains_key(&next));
}

#[test]
fn refused_write_makes_the_rest_of_its_pipeline_fail() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    // Lower the entry size limit only on the leader, so that the follower forwards the oversized write.
    world.machine(leader).node.as_mut().unwrap().situation.config.raft.max_entry_bytes = 2 << 10;
    for id in [leader, follower] {
        let first = world.ask_in(id, 7, 0, Request::Write(Bytes::from(vec![b'x'; 3 << 10])));
        let second = world.ask_in(id, 7, 0, Request::Write(Bytes::from_static(b"small")));
        let other = world.ask_in(id, 8, 0, Request::Write(Bytes::from_static(b"other")));
        assert_eq!(world.answer(id, first), Outcome::Refused(Refused::TooLarge));
        assert_eq!(world.answer(id, second), Outcome::Refused(Refused::AfterRefusal));
        assert!(matches!(world.answer(id, other), Outcome::Reply(_)), "another stream goes on");
    }
}

#[test]
fn requests_in_one_step_are_batched_into_one_log_write() {
    let mut world = World::running(3);
    // A new cluster first appends an upgrade entry. Let that finish, so that it is not counted below.
    world.run_for(10_000);
    let leader = world.leader();
    let before = world.node(leader).status().counters;
    let names: Vec<_> = (0..50).map(|_| world.write(leader, b"a")).collect();
    names.into_iter().for_each(|name| drop(world.answer(leader, name)));
    let after = world.node(leader).status().counters;
    assert_eq!(after.log_batches - before.log_batches, 1);
    assert_eq!(after.log_entries - before.log_entries, 50);
    let frames = after.frames_out - before.frames_out;
    assert!(frames <= 6, "{frames} frames: an append and a commit for each of two peers, and a heartbeat");
}

#[test]
fn leader_refuses_a_write_that_was_forwarded_in_an_earlier_term() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    let (term, link) = (world.node(leader).situation.term, world.link(leader, follower));
    let request = Request::Write(Bytes::from_static(b"late"));
    let late = Forwarded { id: 1, connection: 1, epoch: 0, budget: 1_000_000, request };
    world.inject(
        leader,
        link,
        &PeerMessage::Submit { term: term - 1, process: 5, requests: vec![late.clone()] },
    );
    world.run_for(200_000);
    assert_eq!(world.query(leader, b"count"), reply("0"));
    world.inject(leader, link, &PeerMessage::Submit { term, process: 5, requests: vec![late] });
    world.run_for(200_000);
    assert_eq!(world.query(leader, b"count"), reply("1"));
}

/// Without the process, the leader could not notice that the write was overtaken.
#[test]
fn leader_takes_no_write_without_the_process_of_its_sender() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    let (term, link) = (world.node(leader).situation.term, world.link(leader, follower));
    let write =
        Forwarded { id: 1, connection: 1, epoch: 0, budget: 1_000_000, request: Request::Write("a".into()) };
    world.inject(leader, link, &PeerMessage::Forward { term, requests: vec![write] });
    world.run_for(200_000);
    assert_eq!(world.query(leader, b"count"), reply("0"));
}

#[test]
fn leader_refuses_the_rest_of_a_forwarded_pipeline_after_one_refusal() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.raft.max_entry_bytes = 4 << 10);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    let (leader, follower) = (world.leader(), world.follower());
    let (term, link) = (world.node(leader).situation.term, world.link(leader, follower));
    let mut forward = |id, epoch, len| {
        let request = Request::Write(Bytes::from(vec![b'x'; len]));
        let one = Forwarded { id, connection: 1, epoch, budget: 1_000_000, request };
        world.inject(leader, link, &PeerMessage::Submit { term, process: 5, requests: vec![one] });
        world.run_for(100_000);
        world.query(leader, b"count")
    };
    assert_eq!(forward(1, 0, 8 << 10), reply("0"), "too large");
    assert_eq!(forward(2, 0, 10), reply("0"), "after a refusal");
    assert_eq!(forward(3, 1, 10), reply("1"), "another epoch");
}

#[test]
fn state_machine_timers_fire_without_client_writes() {
    let mut world = World::running(3);
    let leader = world.leader();
    let at = 1_700_000_000_000 + world.now / 1000 + 500;
    assert_eq!(world.write_through(leader, format!("alarm {at}").leak().as_bytes()), reply("1"));
    world.run_for(400_000);
    let items = |world: &World| world.node(leader).replica().expect("it runs").state().items().len();
    assert_eq!(items(&world), 1);
    world.run_for(200_000);
    assert_eq!(items(&world), 2);
}
