//! Tests of blocking requests (waiters, such as BLPOP): when they survive a failover or a lost connection, and
//! when they end with an error.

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
fn blocked_request_survives_a_failover_but_not_the_loss_of_the_majority() {
    let (mut world, leader, follower) = cluster();
    let waiter = block(&mut world, follower, 1, &"never".into());
    world.run_for(SECOND / 10);
    world.crash(leader);
    world.run_for(10 * SECOND);
    assert_eq!(
        (outcomes(&world, follower, waiter), world.node(follower).requests.blocked_clients()),
        (&[][..], 1)
    );
    world.isolate(follower, true);
    world.run_for(10 * SECOND);
    let ended = outcomes(&world, follower, waiter);
    assert!(matches!(ended, [Outcome::Undetermined | Outcome::Refused(Refused::NoLeader)]), "{ended:?}");
    assert_eq!(world.node(follower).requests.blocked_clients(), 0);
}

#[test]
fn blocked_request_has_an_unknown_outcome_after_a_snapshot_install() {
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
fn blocking_requests_are_refused_once_they_total_64_mib() {
    let mut world = World::running(1);
    world.run_for(SECOND / 10);
    let command = Bytes::from([&b"never"[..], &vec![0; 1 << 20]].concat());
    let ended: Vec<_> = (1..=64)
        .flat_map(|connection| {
            let waiter = block(&mut world, 1, connection, &command);
            world.round();
            outcomes(&world, 1, waiter).to_vec()
        })
        .collect();
    assert_eq!(
        (ended, world.node(1).requests.blocked_clients()),
        ([Outcome::Refused(Refused::TooManyBlocked)].into(), 63)
    );
}

/// Sets up a follower with a full disk, whose blocking `command` was forwarded on a connection that then broke.
/// Asserts that a later write succeeds although the follower cannot apply the log. Returns the cluster, the
/// follower and the blocked request.
fn with_stray(command: &'static str) -> (World, u64, RequestId) {
    let (mut world, leader, follower) = cluster();
    fill_disk(&mut world, leader, follower);
    world.cut.insert((leader, follower));
    let waiter = block(&mut world, follower, 7, &command.into());
    world.run_for(SECOND / 100);
    world.cut.clear();
    world.break_links(leader, follower);
    assert!(matches!(world.write_through(follower, b"other"), Outcome::Reply(_)));
    assert_eq!(outcomes(&world, follower, waiter), []);
    (world, follower, waiter)
}

#[test]
fn blocked_request_does_not_delay_writes_at_a_follower_with_a_full_disk() {
    holds_only_without("waiter-holds-back-its-node", || {
        let (mut world, follower, waiter) = with_stray("never");
        assert_eq!(world.answer(follower, waiter), Outcome::Undetermined);
    });
}

#[test]
fn blocked_request_gets_its_outcome_from_the_log_after_a_lost_connection() {
    for (command, has_run) in [("never", false), ("ready", true)] {
        let (mut world, follower, waiter) = with_stray(command);
        world.machine(follower).disk.full = false;
        let outcome = world.answer(follower, waiter);
        assert!(matches!(&outcome, Outcome::Reply(it) if it.is_empty() != has_run), "{command}: {outcome:?}");
    }
}

/// Regression test: after a broken connection, a follower waits for its marker entry to learn which writes
/// arrived. A snapshot covered that entry, so later writes waited until the lost write timed out.
#[test]
fn follower_answers_a_lost_write_after_catching_up_from_a_snapshot() {
    holds_only_without("covered-marker-is-awaited", || {
        let mut world = World::new(3);
        (1..=3).for_each(|id| world.machine(id).config.raft.trailing_bytes = 0);
        (1..=3).for_each(|id| world.start(id));
        world.settle();
        world.run_for(SECOND / 10);
        let (leader, follower) = (world.leader(), world.follower());
        fill_disk(&mut world, leader, follower);
        world.cut.insert((follower, leader));
        let lost = world.write(follower, b"lost");
        world.run_for(SECOND / 100);
        world.cut.clear();
        world.break_links(leader, follower);
        world.run_for(SECOND / 2);
        world.tell(leader, Event::TakeSnapshot);
        world.run_for(SECOND / 10);
        world.machine(follower).disk.full = false;
        world.run_for(3 * SECOND);
        assert_eq!(outcomes(&world, follower, lost), [Outcome::Undetermined]);
    });
}
