//! Tests of writes that wait because their node has as many bytes in flight as it may.

use super::*;
use crate::node::RequestId;
use crate::time::Micros;

/// The time that a slow cluster needs to commit the writes in flight.
const COMMIT: Micros = 400_000;

/// Returns a cluster whose followers can write their logs only in `commit_once`. A follower may have three of
/// the writes of `ask` in flight.
fn slow_cluster() -> World {
    let mut world = World::new(3);
    for id in 1..=3 {
        let config = &mut world.machine(id).config;
        (config.raft.max_uncommitted_bytes, config.segment_bytes) = (36 << 10, 4 << 20);
        world.start(id);
    }
    world.settle();
    world.run_for(1_000_000);
    stall_followers(&mut world, true);
    world
}

fn stall_followers(world: &mut World, stalls: bool) {
    let leader = world.leader();
    (1..=3).for_each(|id| world.machine(id).disk_stalls = stalls && id != leader);
}

fn commit_once(world: &mut World) {
    world.run_for(COMMIT);
    stall_followers(world, false);
    world.round();
    stall_followers(world, true);
}

/// Sends `count` writes of 1,000 bytes to `node`, each on a connection of its own.
fn ask(world: &mut World, node: u64, count: u64, deadline: Option<Micros>) -> Vec<RequestId> {
    let ids: Vec<_> = (0..count).map(|n| RequestId { connection: world.now + n, number: 0 }).collect();
    for &id in &ids {
        let request = Request::Write(vec![b'x'; 1_000].into());
        world.tell(node, Event::Request { id, epoch: 0, deadline, request });
    }
    ids
}

/// Returns how many of `writes` have succeeded, were refused as busy, and are undetermined.
fn tally(world: &World, node: u64, writes: &[RequestId]) -> [usize; 3] {
    let outcomes = || writes.iter().filter_map(|id| world.machines[&node].replies.get(id)).flatten();
    [
        outcomes().filter(|it| matches!(it, Outcome::Reply(_))).count(),
        outcomes().filter(|it| **it == Outcome::Refused(Refused::Busy)).count(),
        outcomes().filter(|it| **it == Outcome::Undetermined).count(),
    ]
}

#[test]
fn leader_and_followers_complete_equally_many_writes_under_overload() {
    let mut world = slow_cluster();
    let writes = [1, 2, 3].map(|id| (id, ask(&mut world, id, 200, None)));
    let done = |world: &World| writes.each_ref().map(|(id, writes)| tally(world, *id, writes)[0]);
    (0..3).for_each(|_| commit_once(&mut world));
    let before = done(&world);
    (0..6).for_each(|_| commit_once(&mut world));
    let after = done(&world);
    assert_eq!([0, 1, 2].map(|at| after[at] - before[at]), [18; 3]);
}

#[test]
fn leader_has_a_larger_window_while_its_followers_forward_little() {
    let mut world = slow_cluster();
    let (leader, follower) = (world.leader(), world.follower());
    ask(&mut world, follower, 1, None);
    world.run_for(1_000);
    let writes = ask(&mut world, leader, 100, None);
    commit_once(&mut world);
    world.run_for(1_000);
    assert_eq!(tally(&world, leader, &writes), [15, 0, 0]);
}

#[test]
fn write_does_not_time_out_behind_writes_that_complete() {
    for (node, count) in [(World::leader as fn(&World) -> u64, 500), (World::follower, 120)] {
        let mut world = slow_cluster();
        let (node, began) = (node(&world), world.now);
        let writes = ask(&mut world, node, count, None);
        while tally(&world, node, &writes).iter().sum::<usize>() < writes.len() {
            commit_once(&mut world);
        }
        assert_eq!(tally(&world, node, &writes), [writes.len(), 0, 0]);
        assert!(world.now - began > 2 * world.node(node).situation.config.request_timeout);
    }
}

#[test]
fn writes_behind_a_standstill_are_refused_instead_of_being_sent_late() {
    for (node, window) in [(World::leader as fn(&World) -> u64, 15), (World::follower, 3)] {
        let mut world = slow_cluster();
        let node = node(&world);
        let first = ask(&mut world, node, window, None);
        world.run_for(1_000_000);
        let later = ask(&mut world, node, 10, None);
        world.run_for(5_500_000);
        assert_eq!(tally(&world, node, &first), [0, 0, first.len()]);
        assert_eq!(tally(&world, node, &later), [0, 10, 0]);
    }
}

#[test]
fn write_with_a_deadline_of_its_driver_ends_by_then_with_a_known_outcome() {
    let mut world = slow_cluster();
    let (follower, deadline) = (world.follower(), world.now + 3_100_000);
    let writes = ask(&mut world, follower, 100, Some(deadline));
    while world.now + COMMIT < deadline {
        commit_once(&mut world);
    }
    world.run_for(COMMIT);
    let [done, refused, undetermined] = tally(&world, follower, &writes);
    assert!(done >= 15 && (done + refused, undetermined) == (100, 0), "{done}, {refused}, {undetermined}");
}
