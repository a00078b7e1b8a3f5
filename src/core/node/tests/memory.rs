//! Tests of how much log a node keeps in memory, after a restart and while idle, and of how it handles writes
//! near its memory limit.

use super::*;
use crate::budget::{MemoryBudget, Pressure};

fn log_bytes(world: &World, id: u64) -> usize {
    world.node(id).status().raft.unwrap().log_bytes
}

/// Returns a cluster with 10 KiB of log and no snapshot, whose nodes keep only 4 KiB of log in memory after a
/// restart.
fn with_a_long_log() -> World {
    let mut world = World::new(3);
    for id in 1..=3 {
        let config = &mut world.machine(id).config;
        (config.snapshot_log_bytes, config.raft.trailing_bytes) = (Some(16 << 10), 0);
        world.start(id);
        world.machine(id).node.as_mut().unwrap().situation.options.entry_cost = Some(0);
    }
    world.settle();
    (0..10).for_each(|_| _ = world.write_through(world.leader(), &[b'a'; 1000]));
    world.run_for(1_000_000);
    world
}

#[test]
fn restarted_node_keeps_only_the_log_tail_in_memory() {
    let mut world = with_a_long_log();
    let digest = world.node(1).status().digest;
    (1..=3).for_each(|id| world.crash(id));
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    world.run_for(100_000);
    assert_eq!((count_of(&mut world, 1, "apply log"), world.node(1).status().digest), (1, digest));
    assert!(log_bytes(&world, 1) < 5 << 10);
}

#[test]
fn restarted_node_does_not_apply_uncommitted_entries() {
    holds_only_without("restart-applies-what-is-not-committed", || {
        let mut world = with_a_long_log();
        let (old, other) = (world.leader(), world.follower());
        world.isolate(old, true);
        (0..10).for_each(|_| _ = world.write(old, &[b'b'; 1000]));
        world.run_for(100_000);
        world.crash(old);
        world.run_for(2_000_000);
        world.write_through(other, b"c");
        world.isolate(old, false);
        world.start(old);
        run_until_alike(&mut world, old, other);
    });
}

#[test]
fn log_entries_stay_in_memory_until_all_members_have_them() {
    let mut world = with_a_long_log();
    let held = [1..=2, 1..=3].map(|reporters| {
        for _ in 0..3 {
            reporters.clone().for_each(|id| world.tell(id, Event::Vitals(Default::default())));
            world.run_for(100_000);
        }
        log_bytes(&world, 1) / 1000
    });
    assert_eq!(held, [10, 0]);
}

#[test]
fn writes_wait_for_the_running_snapshot_under_critical_memory_pressure() {
    let mut world = compacting();
    let leader = world.leader();
    world.machine(leader).jobs_stall = true;
    world.write_through(leader, &[b'a'; 5000]);
    let mut memory_budget = MemoryBudget::default();
    memory_budget.pressure = Pressure::Critical;
    world.machine(leader).node.as_mut().unwrap().set_allowance(memory_budget);
    let write = world.write(leader, b"b");
    // A deletion at a full node must not time out, however long the snapshot takes.
    world.run_for(2 * world.node(leader).situation.config.request_timeout);
    assert!(world.node(leader).is_snapshot_pressing() && !world.machine(leader).replies.contains_key(&write));
    world.machine(leader).jobs_stall = false;
    assert!(matches!(world.answer(leader, write), Outcome::Reply(_)));
}

#[test]
fn requests_wait_for_the_defragmenter_without_a_timeout_or_an_election() {
    let mut world = World::running(3);
    let leader = world.leader();
    let pause = |world: &mut World, is_paused| {
        let mut memory_budget = MemoryBudget::default();
        memory_budget.is_paused = is_paused;
        for id in 1..=3 {
            world.machine(id).node.as_mut().unwrap().set_allowance(memory_budget);
            world.tell(id, Event::Wake);
        }
    };
    let digest = world.node(leader).status().digest;
    // The first write is in the leader's log before the nodes stop, and the second is not.
    let first = world.write(leader, b"a");
    pause(&mut world, true);
    let (second, logged) = (world.write(leader, b"b"), log_bytes(&world, leader));
    let read = world.ask(leader, Request::Read(Bytes::new()));
    world.run_for(2 * world.node(leader).situation.config.request_timeout);
    assert!((1..=3).all(|id| world.node(id).status().digest == digest));
    assert_eq!((world.leader(), log_bytes(&world, leader)), (leader, logged));
    assert!(!world.machine(leader).replies.contains_key(&read));
    pause(&mut world, false);
    assert!(
        [first, second, read].into_iter().all(|it| matches!(world.answer(leader, it), Outcome::Reply(_)))
    );
}

#[test]
fn write_batching_does_not_wait_for_a_stalled_leader_disk() {
    let mut world = World::running(3);
    let leader = world.leader();
    world.write_through(leader, b"a");
    world.machine(leader).node.as_mut().unwrap().situation.options.gathering = 60_000_000;
    (1..=3).for_each(|id| world.machine(id).disk_stalls = true);
    let [(_, first), (write, second)] = [b"b", b"c"].map(|command| {
        let write = world.write(leader, command);
        world.run_for(10_000);
        (write, log_bytes(&world, leader))
    });
    assert_eq!(first, second);
    (1..=3).for_each(|id| world.machine(id).disk_stalls = id == leader);
    assert!(matches!(world.answer(leader, write), Outcome::Reply(_)));
}

#[test]
fn follower_takes_few_entries_while_it_runs_a_heavy_entry() {
    static VALUE: [u8; 100_000] = [b'a'; 100_000];
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    let mut memory_budget = MemoryBudget::default();
    memory_budget.limit = Some(128 << 20);
    let node = world.machine(follower).node.as_mut().unwrap();
    node.set_allowance(memory_budget);
    node.defer_heavy_work(1_000);

    world.write_through(leader, b"toil 1000");
    (0..150).for_each(|_| _ = world.write_through(leader, &VALUE));
    world.run_for(1_000_000);
    let held = log_bytes(&world, follower) >> 20;
    assert!((8..10).contains(&held), "{held} MiB of entries wait, and the budget is 8 MiB");

    let task = world.machine(follower).tasks.pop().expect("the heavy entry is still to run");
    world.tell(follower, Event::TaskDone(task.run()));
    run_until_alike(&mut world, leader, follower);
    assert_eq!(world.leader(), leader);
}

#[test]
fn follower_without_a_memory_limit_has_a_budget_for_unapplied_entries() {
    static VALUE: [u8; 500_000] = [b'a'; 500_000];
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    world.machine(follower).node.as_mut().unwrap().defer_heavy_work(1_000);
    world.write_through(leader, b"toil 1000");
    (0..145).for_each(|_| _ = world.write_through(leader, &VALUE));
    assert_eq!(log_bytes(&world, follower) >> 21, 32, "the budget is 64 MiB");
}

#[test]
fn heavy_entry_waits_for_a_snapshot_if_its_copies_might_not_fit() {
    let mut world = compacting();
    let (leader, mut memory_budget) = (world.leader(), MemoryBudget::default());
    world.machine(leader).jobs_stall = true;
    world.write_through(leader, &[b'a'; 5000]);
    memory_budget.limit = Some(256 << 20);
    memory_budget.measure(190 << 20, 0);
    let node = world.machine(leader).node.as_mut().unwrap();
    node.set_allowance(memory_budget);
    node.defer_heavy_work(1_000);
    let write = world.write(leader, b"toil 90000000");
    for (is_saving, tasks) in [(true, 0), (false, 1)] {
        world.machine(leader).jobs_stall = is_saving;
        world.run_for(2 * world.node(leader).situation.config.request_timeout);
        assert_eq!(
            (world.machine(leader).tasks.len(), world.machine(leader).replies.get(&write)),
            (tasks, None)
        );
    }
}
