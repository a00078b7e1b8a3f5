//! Tests of how the leader keeps writes that would not fit into memory out of the log.

use super::*;
use crate::budget::MemoryBudget;

/// Leaves the node `id` a headroom of `mebibytes`.
pub(super) fn leave(world: &mut World, id: u64, mebibytes: u64) {
    let mut budget = MemoryBudget::default();
    budget.limit = Some(256 << 20);
    budget.measure((240 - mebibytes) << 20, 0);
    world.machine(id).node.as_mut().unwrap().set_allowance(budget);
}

pub(super) fn report(world: &mut World, nodes: &[u64]) {
    for _ in 0..2 {
        nodes.iter().for_each(|id| world.tell(*id, Event::Vitals(Default::default())));
        world.run_for(10_000);
    }
}

fn applied(world: &mut World) -> Outcome {
    world.query(world.leader(), b"all")
}

#[test]
fn heavy_read_is_refused_if_it_does_not_fit_however_much_memory_is_free() {
    for (headroom, work, runs) in [(20, 20, true), (20, 21, false), (200, 200, true), (200, 201, false)] {
        let mut world = World::running(3);
        let leader = world.leader();
        leave(&mut world, leader, headroom);
        world.machine(leader).node.as_mut().unwrap().defer_heavy_work(1_000);
        let read = world.ask(leader, Request::Read(alloc::format!("toil {}", work << 20).into()));
        world.run_for(100_000);
        let task = world.machine(leader).tasks.pop().expect("the read is heavy");
        world.tell(leader, Event::TaskDone(task.run()));
        assert_eq!(world.answer(leader, read) != reply("refused"), runs, "{work} of {headroom} MiB");
    }
}

#[test]
fn write_that_does_not_fit_is_replaced_on_every_path_into_the_log() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    leave(&mut world, leader, 20);
    // A long command with spare capacity is encoded in its own buffer before it reaches the replica.
    let mut long = Vec::with_capacity(101_000);
    long.extend(b"take 21".iter().chain(&[b' '; 100_000]));
    let blocked = Request::Block { command: "take 21".into(), is_query: false, waited: 0 };
    for (node, request) in [
        (leader, Request::Write("take 21".into())),
        (follower, Request::Write("take 21".into())),
        (leader, Request::Write(long.into())),
        (follower, blocked),
        (follower, Request::Write("take 20".into())),
    ] {
        let asked = world.ask(node, request);
        assert!(matches!(world.answer(node, asked), Outcome::Reply(_)));
    }
    assert_eq!(applied(&mut world), reply("refused,refused,refused,refused,take 20,"));
}

#[test]
fn retry_of_a_write_that_has_run_gets_its_first_reply_although_it_would_not_fit_again() {
    let mut world = World::running(3);
    let leader = world.leader();
    let opening = world.ask(leader, Request::OpenSession { nonce: Bytes::new() });
    let Outcome::SessionOpened(session) = world.answer(leader, opening) else { panic!("no session") };
    for headroom in [20, 0] {
        leave(&mut world, leader, headroom);
        let write = world.ask(leader, Request::Once { session, seq: 1, ack: 0, command: "take 9".into() });
        assert_eq!(world.answer(leader, write), reply("1"));
    }
    assert_eq!(applied(&mut world), reply("take 9,"));
}

#[test]
fn write_must_fit_into_a_majority_of_the_voters_that_respond() {
    let mut world = World::running(3);
    let (leader, small) = (world.leader(), world.follower());
    let other = 6 - leader - small;
    leave(&mut world, small, 20);
    leave(&mut world, other, 30);
    report(&mut world, &[1, 2, 3]);
    world.write_through(leader, b"take 31");
    world.write_through(leader, b"take 30");
    world.isolate(other, true);
    world.run_for(10_000_000);
    report(&mut world, &[leader, small]);
    world.write_through(leader, b"take 21");
    assert_eq!(applied(&mut world), reply("refused,take 30,refused,"));
}

#[test]
fn writes_that_fit_only_one_by_one_are_weighed_one_after_the_other() {
    let mut world = World::running(3);
    let leader = world.leader();
    leave(&mut world, leader, 20);
    (1..=3).for_each(|id| world.machine(id).disk_stalls = true);
    let writes = [b"take 15", b"take 14", b"take 4 "].map(|command| world.write(leader, command));
    world.run_for(10_000);
    // The process grows when the first write is applied.
    leave(&mut world, leader, 5);
    (1..=3).for_each(|id| world.machine(id).disk_stalls = false);
    world.answer(leader, writes[2]);
    assert_eq!(applied(&mut world), reply("take 15,refused,take 4 ,"));
}

#[test]
fn growth_since_the_report_of_a_member_is_deducted_unless_it_has_taken_no_memory() {
    let logs = [200, 185].map(|headroom_afterwards| {
        let mut world = World::running(3);
        let leader = world.leader();
        (1..=3).for_each(|id| leave(&mut world, id, if id == leader { 200 } else { 20 }));
        (0..2).for_each(|_| report(&mut world, &[1, 2, 3]));
        world.write_through(leader, b"take 15");
        leave(&mut world, leader, headroom_afterwards);
        world.write_through(leader, b"take 14");
        applied(&mut world)
    });
    assert_eq!(logs, [reply("take 15,take 14,"), reply("take 15,refused,")]);
}
