//! Tests of client requests while the leader, or the connection to it, fails. Clients should normally see only
//! a delay, and no write may run twice or out of order.

use super::*;
use crate::node::RequestId;
use crate::time::Micros;

const TIMEOUT: Micros = 300_000;

/// Returns a running cluster of three at the newest cluster version, with the ids of its leader and of a
/// follower.
pub(super) fn cluster() -> (World, u64, u64) {
    let mut world = World::running(3);
    world.run_for(100_000);
    let (leader, follower) = (world.leader(), world.follower());
    (world, leader, follower)
}

/// Sends a write through `follower` while messages from the leader to it are dropped. The write commits, but
/// the follower receives neither the entry nor the reply.
fn commit_unseen(world: &mut World, leader: u64, follower: u64) -> RequestId {
    world.cut.insert((leader, follower));
    let write = world.write(follower, b"a");
    world.run_for(10_000);
    assert_eq!(world.query(leader, b"all"), reply("a,"));
    write
}

fn assert_ran_in_order(world: &mut World, node: u64, [a, b]: [RequestId; 2]) {
    assert_eq!([a, b].map(|write| world.answer(node, write)), [reply("1"), reply("2")]);
    assert_eq!(world.query(node, b"all"), reply("a,b,"));
}

#[test]
fn follower_answers_a_committed_write_from_the_log_after_the_leader_crashes() {
    let (mut world, leader, follower) = cluster();
    let a = commit_unseen(&mut world, leader, follower);
    world.crash(leader);
    let b = world.write(follower, b"b");
    assert_ran_in_order(&mut world, follower, [a, b]);
    assert_eq!(world.node(follower).status().counters.resent, 0);
}

#[test]
fn write_lost_in_a_leader_crash_is_resent_before_later_writes() {
    let (mut world, leader, follower) = cluster();
    world.cut.insert((follower, leader));
    let a = world.write(follower, b"a");
    world.run_for(1_000);
    world.crash(leader);
    let b = world.write(follower, b"b");
    assert_ran_in_order(&mut world, follower, [a, b]);
    assert_eq!(world.node(follower).status().counters.resent, 1);
}

#[test]
fn deposed_leader_forwards_its_pending_writes_and_reads_to_the_new_leader() {
    let (mut world, leader, _) = cluster();
    (1..=3).for_each(|other| world.cut.extend([(leader, other), (other, leader)]));
    let (a, read) = (world.write(leader, b"a"), world.ask_in(leader, 2, 0, Request::Read("size".into())));
    world.run_until(4 * TIMEOUT, |world| (1..=3).any(|id| id != leader && world.node(id).leads()));
    world.cut.clear();
    let b = world.write(leader, b"b");
    assert_ran_in_order(&mut world, leader, [a, b]);
    assert!(matches!(world.answer(leader, read), Outcome::Reply(_)));
}

#[test]
fn after_reconnecting_a_follower_resends_only_writes_the_leader_did_not_get() {
    let (mut world, leader, follower) = cluster();
    let term = world.node(leader).situation.term;
    let a = commit_unseen(&mut world, leader, follower);
    world.cut.insert((follower, leader));
    let b = world.write(follower, b"b");
    world.run_for(1_000);
    world.cut.clear();
    world.break_links(leader, follower);
    assert_ran_in_order(&mut world, follower, [a, b]);
    assert_eq!(
        (world.node(follower).status().counters.resent, world.node(follower).situation.term),
        (1, term)
    );
}

#[test]
fn leader_drops_a_forwarded_write_that_arrives_out_of_order() {
    let (mut world, leader, follower) = cluster();
    let (term, link) = (world.node(leader).situation.term, world.link(leader, follower));
    for (id, command) in [(8, "later"), (7, "earlier")] {
        let write = Forwarded {
            id,
            connection: 1,
            epoch: 0,
            budget: TIMEOUT,
            request: Request::Write(command.into()),
        };
        world.inject(leader, link, &PeerMessage::Submit { term, process: 5, requests: vec![write] });
    }
    world.run_for(10_000);
    assert_eq!(world.query(leader, b"all"), reply("later,"));
}

/// Regression test: a node came back with an empty disk and the same random seed. It mistook the log entries of
/// its previous incarnation for its new writes, and gave their replies to the wrong clients.
#[test]
fn nodes_with_different_disks_get_different_process_ids() {
    let origins = [7, 8].map(|disk| {
        let mut world = World::new(1);
        world.machine(1).config.fresh_disk = DiskId(disk);
        world.start(1);
        world.settle();
        world.node(1).situation.process_number
    });
    assert_ne!(origins[0], origins[1]);
}

#[test]
fn forwarded_write_has_an_unknown_outcome_after_a_snapshot_install() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.raft.trailing_bytes = 0);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    world.run_for(100_000);
    let (leader, follower) = (world.leader(), world.follower());
    let a = commit_unseen(&mut world, leader, follower);
    world.tell(leader, Event::TakeSnapshot);
    world.run_for(50_000);
    world.cut.clear();
    world.break_links(leader, follower);
    assert_eq!(world.answer(follower, a), Outcome::Undetermined);
    assert_eq!(world.query(follower, b"all"), reply("a,"));
}

#[test]
fn writes_beyond_max_uncommitted_bytes_are_queued_and_run_in_order() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.raft.max_uncommitted_bytes = 8 << 10);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    // Every second write has 5 KiB, so no two of the large writes fit into the limit of 8 KiB together, even if
    // they come from different nodes.
    let commands =
        |node| (0..20).map(move |n| (node, Bytes::from(vec![b'x'; if n % 2 == 0 { 5 << 10 } else { 1 }])));
    let writes: Vec<_> =
        (1..=3).flat_map(commands).map(|(node, it)| (node, world.ask(node, Request::Write(it)))).collect();
    let places = writes.into_iter().map(|(node, write)| match world.answer(node, write) {
        Outcome::Reply(place) => (node, core::str::from_utf8(&place).unwrap().parse::<u64>().unwrap()),
        other => panic!("{other:?}"),
    });
    assert!(places.collect::<Vec<_>>().is_sorted());
    assert_eq!(world.write_through(1, b"last"), reply("61"));
}

/// A write that has timed out is no request any more, but its entry still counts against the limit.
#[test]
fn short_write_does_not_overtake_a_long_one_behind_an_abandoned_entry() {
    fn test() {
        let mut world = World::new(3);
        (1..=3).for_each(|id| world.machine(id).config.raft.max_uncommitted_bytes = 8 << 10);
        (1..=3).for_each(|id| world.start(id));
        world.settle();
        world.run_for(100_000);
        let (leader, write) = (world.leader(), |len| Request::Write(vec![b'x'; len].into()));
        (1..=3).for_each(|id| world.machine(id).disk_stalls = id != leader);
        let abandoned = world.ask_in(leader, 9, 0, write(6_000));
        assert_eq!(world.answer(leader, abandoned), Outcome::Undetermined);
        let pipeline = [3_000, 1].map(|len| world.ask(leader, write(len)));
        world.run_for(10_000);
        (1..=3).for_each(|id| world.machine(id).disk_stalls = false);
        assert_eq!(pipeline.map(|write| world.answer(leader, write)), [reply("2"), reply("3")]);
    }
    test();
    crate::planted::assert_fails("only-requests-count-as-uncommitted", test);
}

#[test]
fn requests_survive_a_slow_election_but_are_refused_without_a_majority() {
    let (mut world, leader, follower) = cluster();
    world.crash(leader);
    (1..=3).for_each(|id| world.machine(id).disk_stalls = true);
    let a = world.write(follower, b"a");
    world.run_for(10 * TIMEOUT);
    assert!(!world.node(follower).gauges().is_stranded());
    (1..=3).for_each(|id| world.machine(id).disk_stalls = false);
    assert_eq!(world.answer(follower, a), reply("1"));
    world.isolate(follower, true);
    world.run_for(3 * TIMEOUT);
    let began = world.now;
    assert_eq!(world.write_through(follower, b"b"), Outcome::Refused(Refused::NoLeader));
    assert!(world.now - began <= 5 * TIMEOUT && !world.node(follower).gauges().is_stranded());
}

#[test]
fn follower_partitioned_from_only_the_leader_refuses_writes_immediately() {
    let (mut world, leader, follower) = cluster();
    world.cut.extend([(leader, follower), (follower, leader)]);
    world.run_until(8 * TIMEOUT, |world| world.node(follower).gauges().is_stranded());
    let write = world.write(follower, b"a");
    world.round();
    assert_eq!(world.machines[&follower].replies[&write], [Outcome::Refused(Refused::NoLeader)]);
    world.run_for(20 * TIMEOUT);
    assert_eq!(
        world.machines[&follower].notes.iter().filter(|note| note.contains("cannot reach")).count(),
        1
    );
    world.cut.clear();
    world.run_until(TIMEOUT, |world| !world.node(follower).gauges().is_stranded());
    let write = world.ask_in(follower, 1, 1, Request::Write("a".into()));
    assert_eq!((world.answer(follower, write), world.leader()), (reply("1"), leader));
}

#[test]
fn follower_with_a_stalled_disk_still_serves_its_clients() {
    let (mut world, _, follower) = cluster();
    world.machine(follower).disk_stalls = true;
    let writes = [b"a", b"b"].map(|command| world.write(follower, command));
    assert_ran_in_order(&mut world, follower, writes);
}

#[test]
fn process_stall_is_logged_once() {
    let (mut world, leader, _) = cluster();
    assert_eq!(world.node(leader).status().counters.stalls, 0);
    world.now += 10 * TIMEOUT;
    world.run_for(10 * TIMEOUT);
    let notes =
        world.machines[&leader].notes.iter().filter(|note| note.contains("stood still for at least "));
    assert_eq!((notes.count(), world.node(leader).status().counters.stalls), (1, 1));
}

/// Simulates a slow transfer in each (from, to) direction of `directions`, and asserts that no election
/// happens. The messages take ten election timeouts to arrive. Bytes keep trickling in, except during a stall
/// of three timeouts.
fn trickle(world: &mut World, directions: &[(u64, u64)]) {
    let term = world.node(1).situation.term;
    let ends: Vec<_> = directions.iter().map(|&(from, to)| (to, world.link(to, from))).collect();
    world.held = directions.iter().map(|&(from, to)| world.link(from, to)).collect();
    let began = world.now;
    while world.now < began + 10 * TIMEOUT {
        if !(3..6).contains(&((world.now - began) / TIMEOUT)) {
            ends.iter().for_each(|&(to, link)| world.tell(to, Event::LinkProgress { link }));
        }
        world.run_for(10_000);
    }
    world.release();
    world.run_for(10_000);
    assert!(
        (1..=3).all(|id| world.node(id).situation.term == term && world.node(id).situation.leader.is_some())
    );
}

#[test]
fn slow_large_message_from_the_leader_causes_no_election() {
    let (mut world, leader, _) = cluster();
    let write = world.write(leader, b"a");
    trickle(&mut world, &[leader % 3 + 1, (leader + 1) % 3 + 1].map(|follower| (leader, follower)));
    assert_eq!(world.answer(leader, write), reply("1"));
}

#[test]
fn slow_large_messages_from_the_followers_cause_no_election() {
    let (mut world, leader, _) = cluster();
    trickle(&mut world, &[leader % 3 + 1, (leader + 1) % 3 + 1].map(|follower| (follower, leader)));
}

#[test]
fn tests_detect_planted_bugs_in_failover() {
    let tests: [(&str, fn()); 8] = [
        (
            "write-is-sent-again-before-the-new-term",
            follower_answers_a_committed_write_from_the_log_after_the_leader_crashes,
        ),
        ("later-writes-do-not-wait", write_lost_in_a_leader_crash_is_resent_before_later_writes),
        (
            "write-is-sent-again-without-a-marker",
            after_reconnecting_a_follower_resends_only_writes_the_leader_did_not_get,
        ),
        ("overtaken-write-is-taken", leader_drops_a_forwarded_write_that_arrives_out_of_order),
        ("covered-write-is-sent-again", forwarded_write_has_an_unknown_outcome_after_a_snapshot_install),
        ("receiver-is-silent", slow_large_message_from_the_leader_causes_no_election),
        ("slow-link-gets-no-patience", slow_large_message_from_the_leader_causes_no_election),
        ("sender-is-silent", slow_large_messages_from_the_followers_cause_no_election),
    ];
    tests.into_iter().for_each(|(bug, test)| crate::planted::assert_fails(bug, test));
}

#[test]
fn draining_node_gives_up_leadership_without_refusing_writes() {
    let (mut world, leader, _) = cluster();
    world.tell(leader, Event::Drain);
    let a = world.write(leader, b"a");
    world.run_until(TIMEOUT, |world| {
        !world.node(leader).leads()
            && !world.node(leader).shutdown.is_handing_over(world.node(leader).scene())
    });
    world.run_for(TIMEOUT);
    let term = world.node(leader).situation.term;
    world.ask(world.leader(), Request::Transfer(Some(NodeId(leader))));
    let b = world.write(leader, b"b");
    world.run_for(2 * TIMEOUT);
    assert_eq!((world.node(leader).situation.term, world.node(leader).leads()), (term + 2, false));
    assert_ran_in_order(&mut world, leader, [a, b]);
}

#[test]
fn node_reports_isolation_when_it_has_no_leader_for_too_long() {
    let (mut world, leader, follower) = cluster();
    let mut states_after = |is_isolated, time| {
        world.isolate(leader, is_isolated);
        world.run_for(time);
        assert!(world.node(follower).gauges().can_serve() && !world.node(follower).gauges().is_cut_off());
        (world.node(leader).gauges().can_serve(), world.node(leader).gauges().is_cut_off())
    };
    assert_eq!(states_after(true, 4_000_000), (false, false));
    assert_eq!(states_after(true, 3_000_000), (false, true));
    assert_eq!(states_after(false, 5_000_000), (true, false));
}

/// Regression test: nodes that were all shutting down kept transferring the leadership to each other until they
/// exited.
#[test]
fn leadership_transfers_stop_when_all_nodes_are_draining() {
    let mut world = World::running(3);
    let before = world.node(1).situation.term;
    (1..=3).for_each(|id| world.tell(id, Event::Drain));
    world.run_for(3_000_000);
    let terms = world.node(1).situation.term - before;
    assert!((1..=9).contains(&terms), "{terms} terms");
}
