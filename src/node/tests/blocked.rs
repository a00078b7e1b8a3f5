//! When a blocked request ends with an error.

use super::failovers::cluster;
use super::*;
use crate::node::RequestId;

const SECOND: u64 = 1_000_000;

fn block(world: &mut World, node: u64, connection: u64, command: &Bytes) -> RequestId {
    world.ask_in(node, connection, 0, Request::Block { command: command.clone(), is_query: false, waited: 0 })
}

fn outcomes(world: &World, node: u64, request: RequestId) -> &[Outcome] {
    world.machines[&node].replies.get(&request).map_or(&[], |outcomes| outcomes)
}

#[test]
fn a_waiter_outlasts_a_failover_but_not_the_loss_of_the_majority() {
    let (mut world, leader, follower) = cluster();
    let waiter = block(&mut world, follower, 1, &"never".into());
    world.run_for(SECOND / 10);
    world.crash(leader);
    world.run_for(10 * SECOND);
    assert_eq!((outcomes(&world, follower, waiter), world.node(follower).blocked_clients()), (&[][..], 1));
    world.isolate(follower, true);
    world.run_for(10 * SECOND);
    let ended = outcomes(&world, follower, waiter);
    assert!(matches!(ended, [Outcome::Undetermined | Outcome::Refused(Refused::NoLeader)]), "{ended:?}");
    assert_eq!(world.node(follower).blocked_clients(), 0);
}

#[test]
fn a_waiter_is_undetermined_if_a_snapshot_may_have_skipped_its_entry() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.raft.trailing_bytes = 0);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    world.run_for(SECOND / 10);
    let (leader, follower) = (world.leader(), world.follower());
    world.cut.insert((leader, follower));
    let waiter = block(&mut world, follower, 1, &"ready".into());
    world.run_for(SECOND / 100);
    world.tell(leader, Event::TakeSnapshot);
    world.run_for(SECOND / 20);
    world.cut.clear();
    world.break_links(leader, follower);
    assert_eq!(world.answer(follower, waiter), Outcome::Undetermined);
    assert_eq!(world.query(follower, b"all"), reply("ready,"));
}

#[test]
fn waiters_above_64_mib_are_refused() {
    let mut world = World::running(1);
    world.run_for(SECOND / 10);
    let command = Bytes::from([&b"never"[..], &alloc::vec![0; 1 << 20]].concat());
    let ended: Vec<_> = (1..=64)
        .flat_map(|connection| {
            let waiter = block(&mut world, 1, connection, &command);
            world.round();
            outcomes(&world, 1, waiter).to_vec()
        })
        .collect();
    assert_eq!(
        (ended, world.node(1).blocked_clients()),
        ([Outcome::Refused(Refused::TooManyBlocked)].into(), 63)
    );
}
