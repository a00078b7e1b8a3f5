//! Tests of a member that lacks the memory for what the others have committed.

use super::headroom::{leave, report};
use super::*;
use crate::budget::MemoryBudget;

fn measure(world: &mut World, id: u64, limit: u64, used: u64) {
    let mut budget = MemoryBudget::default();
    budget.limit = Some(limit << 20);
    budget.measure(used << 20, 0);
    world.machine(id).node.as_mut().unwrap().set_allowance(budget);
}

fn has_applied_all(world: &World, id: u64) -> bool {
    world.node(id).status().digest == world.node(world.leader()).status().digest
}

fn is_waiting(world: &World, id: u64) -> bool {
    world.node(id).why_not_ready().as_deref() == Some("it waits for memory")
}

/// Lets all nodes report once a second.
fn run_seconds(world: &mut World, seconds: u64) {
    for _ in 0..seconds {
        (1..=3).for_each(|id| world.tell(id, Event::Vitals(Box::default())));
        world.run_for(1_000_000);
    }
}

/// Returns a cluster, its leader, and a follower whose data has grown by 10 MiB after its memory was exhausted.
fn outgrown() -> (World, u64, u64) {
    let mut world = World::running(3);
    let (leader, small) = (world.leader(), world.follower());
    world.write_through(leader, b"take 200");
    world.run_for(100_000);
    measure(&mut world, small, 256, 241);
    report(&mut world, &[1, 2, 3]);
    world.write_through(leader, b"take 10");
    world.run_for(100_000);
    measure(&mut world, small, 256, 251);
    (world, leader, small)
}

#[test]
fn follower_without_memory_waits_alone_says_so_and_goes_on_with_a_higher_limit() {
    let (mut world, leader, small) = outgrown();
    let last = world.node(small).status().raft.unwrap().last;
    world.write_through(leader, b"take 50");
    run_seconds(&mut world, 2);
    assert!(is_waiting(&world, small) && !has_applied_all(&world, small));
    assert_eq!(world.node(small).status().raft.unwrap().last, last);
    assert!(world.machines[&small].notes.iter().any(|it| it.contains("give it more memory")));
    assert!((1..=3).all(|id| world.node(id).reports().lacks_memory.is_none()));
    assert_eq!(world.query(small, b"all"), reply("take 200,take 10,take 50,"));
    measure(&mut world, small, 512, 251);
    run_until_alike(&mut world, leader, small);
    assert!(!is_waiting(&world, small));
}

#[test]
fn follower_that_waits_for_memory_declines_the_leadership() {
    let (mut world, leader, small) = outgrown();
    let transfer = world.ask(leader, Request::Transfer(Some(NodeId(small))));
    assert!(matches!(world.answer(leader, transfer), Outcome::Refused(Refused::Transfer(_))));
}

#[test]
fn full_nodes_with_equal_limits_keep_their_leader_and_apply_what_was_accepted() {
    let mut world = World::running(3);
    let leader = world.leader();
    world.write_through(leader, b"take 200");
    world.run_for(100_000);
    (1..=3).for_each(|id| measure(&mut world, id, 256, if id == leader { 230 } else { 241 }));
    world.write_through(leader, b"take 10");
    (1..=3).for_each(|id| measure(&mut world, id, 256, if id == leader { 240 } else { 251 }));
    run_seconds(&mut world, 3);
    (1..=3).for_each(|id| measure(&mut world, id, 256, if id == leader { 240 } else { 251 }));
    assert_eq!(world.write_through(leader, b"delete"), reply("3"));
    world.run_for(100_000);
    assert!(world.leader() == leader && (1..=3).all(|id| has_applied_all(&world, id)));
    assert_eq!(world.node(world.follower()).reports().lacks_memory, Some(NodeId(leader)));
}

#[test]
fn heavy_entry_does_not_begin_at_a_follower_at_which_it_does_not_fit() {
    for (command, runs) in [(b"take 28", true), (b"take 29", false)] {
        let mut world = World::running(3);
        let (leader, small) = (world.leader(), world.follower());
        leave(&mut world, small, 20);
        world.machine(small).node.as_mut().unwrap().defer_heavy_work(0);
        world.write_through(leader, command);
        world.run_for(100_000);
        assert_eq!((world.machine(small).tasks.len(), is_waiting(&world, small)), (runs.into(), !runs));
        leave(&mut world, small, 30);
        world.run_for(100_000);
        assert_eq!(world.machine(small).tasks.len(), 1);
    }
}

#[test]
fn leader_at_its_limit_hands_over_to_voters_with_more_memory() {
    let mut world = World::running(3);
    let small = world.leader();
    (1..=3).for_each(|id| measure(&mut world, id, if id == small { 256 } else { 1024 }, 230));
    run_seconds(&mut world, 3);
    assert_ne!(world.leader(), small);
    assert_eq!(world.write_through(world.leader(), b"take 100"), reply("1"));
}

#[test]
fn follower_that_waits_gets_a_snapshot_once_the_data_fits() {
    let (mut world, leader, small) = outgrown();
    world.write_through(leader, b"take 50");
    for (used, installed) in [(300, 0), (100, 1)] {
        measure(&mut world, leader, 1024, used);
        run_seconds(&mut world, 8);
        assert_eq!(world.node(small).status().counters.snapshots_installed, installed);
    }
    assert!(has_applied_all(&world, small) && !is_waiting(&world, small));
}

#[test]
fn follower_takes_only_a_snapshot_that_fits() {
    let (mut world, leader, small) = left_behind();
    measure(&mut world, leader, 1024, 300);
    world.start(small);
    measure(&mut world, small, 16, 1);
    world.tell(small, Event::Vitals(Box::default()));
    // The leader's report comes later than the first chunks.
    world.run_for(1_000_000);
    run_seconds(&mut world, 3);
    assert!(is_waiting(&world, small) && count_of(&mut world, small, "install snapshot") == 0);
    assert!(!world.node(small).gauges().is_reloading());

    world.write_through(leader, b"delete");
    measure(&mut world, leader, 1024, 10);
    run_seconds(&mut world, 4);
    assert!(has_applied_all(&world, small) && !is_waiting(&world, small));
}
