//! Tests of how a follower installs the leader's snapshot: with little memory, and in a directory of an older format.

use super::*;
use crate::budget::MemoryBudget;
use crate::redis::pubsub::{Scope, Topic};

/// Returns a cluster, its leader, and a follower with at most `limit` bytes of memory that is about to get a snapshot.
fn needing_a_snapshot(limit: Option<u64>) -> (World, u64, u64) {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.raft.trailing_bytes = 0);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    world.run_for(100_000);
    let (leader, follower) = (world.leader(), world.follower());
    world.cut.insert((leader, follower));
    (0..3).for_each(|_| _ = world.write_through(leader, b"a"));
    world.tell(leader, Event::TakeSnapshot);
    world.run_for(50_000);
    world.cut.clear();
    world.break_links(leader, follower);
    let mut memory_budget = MemoryBudget::default();
    memory_budget.limit = limit;
    world.machine(follower).node.as_mut().unwrap().set_allowance(memory_budget);
    (world, leader, follower)
}

/// Like `needing_a_snapshot`, but the follower has just dropped its state to make room.
fn reloading() -> (World, u64, u64) {
    let (mut world, leader, follower) = needing_a_snapshot(Some(1));
    world.run_until(5_000_000, |world| world.node(follower).gauges().is_reloading());
    assert_eq!(world.machines[&follower].jobs_done.last(), Some(&"verify snapshot"));
    (world, leader, follower)
}

#[test]
fn installed_snapshot_of_an_upgraded_cluster_keeps_older_builds_out_of_the_directory() {
    let (mut world, leader, follower) = needing_a_snapshot(None);
    let format = |world: &World| world.machines[&follower].disk.files.bytes(FileName::Identity)[4];
    assert_eq!(format(&world), 1);
    run_until_alike(&mut world, leader, follower);
    assert_eq!((format(&world), count_of(&mut world, follower, "verify snapshot")), (2, 0));
}

#[test]
fn follower_without_memory_for_two_states_drops_its_own_once_the_file_is_verified() {
    let (mut world, _, follower) = reloading();
    assert!(world.machines[&follower].notes.last().unwrap().contains("memory cannot hold two states"));
    assert_eq!(world.query(follower, b"all"), reply("a,a,a,"));
    assert!(!world.node(follower).gauges().is_reloading());
}

#[test]
fn follower_that_has_dropped_its_state_halts_if_the_snapshot_is_lost_and_restarts_with_the_old_data() {
    let (mut world, leader, follower) = reloading();
    let disk = &mut world.machine(follower).disk;
    let file = disk.files.names().find(|it| matches!(it, FileName::Snapshot { .. })).unwrap();
    disk.remove(file);
    world.run_for(100);
    assert!(matches!(world.machines[&follower].halted, Some(Fault::Directory(_))));
    world.crash(follower);
    world.start(follower);
    run_until_alike(&mut world, leader, follower);
}

#[test]
fn follower_that_has_dropped_its_state_halts_if_the_snapshot_has_another_position() {
    let (mut world, leader, follower) = reloading();
    world.machine(follower).jobs_stall = true;
    world.write_through(leader, b"b");
    let replica = world.machine(leader).node.take().unwrap().member.unwrap().replica;
    let (snapshot, node) =
        (replica.status().snapshot.unwrap(), world.machine(follower).node.as_mut().unwrap());
    node.files.installed(snapshot, Ok(replica.into_state()), &mut lend!(node));
    assert_eq!(node.out.fault().as_ref().map(Fault::exit_code), Some(Fault::BROKEN));
}

#[test]
fn installed_snapshot_closes_the_subscribers_because_they_have_missed_its_messages() {
    let (mut world, leader, follower) = needing_a_snapshot(None);
    let topic = Topic::new(Scope::Channel, b"news");
    world.tell(follower, Event::Listen { connection: 7, topic, listens: true });
    world.round();
    assert_eq!(world.machines[&follower].dismissed, []);
    run_until_alike(&mut world, leader, follower);
    assert_eq!(world.machines[&follower].dismissed, [7]);
}
