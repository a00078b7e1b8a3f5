//! The first calls of a new cluster, and of a node that has restarted.

use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::methods::*;
use quorate_core::raft::{CLUSTER_VERSION, Version};
use quorate_core::replica::{Outcome, Request, SessionError};

use crate::calls::Op;
use crate::cases::{check, is_done, ready};
use crate::program::Build;
use crate::world::{Ask, World};
use crate::{MS, SECOND};

fn restart_and_write(world: &mut World, host: usize) {
    world.kill(host);
    world.start(host);
    let write = world.call(host, Op::Write(0));
    world.finish_calls();
    assert!(is_done(&world.calls.all[write]), "{:?}", world.calls.all[write]);
}

#[test]
fn restart_with_the_same_random_number_gets_a_new_session() {
    check(&["new-start-adopts-a-session"], || {
        let mut world = World::new(1, |it| it.repeats_random = true);
        for host in [0, 0, 0, 1, 1, 2, 2] {
            restart_and_write(&mut world, host);
        }
        world.judge();
        assert_eq!(world.node(0).status().sessions, 3);
    });
}

#[test]
fn members_write_while_clients_hold_all_sessions() {
    let mut world = World::new(1, |it| it.max_sessions = Some(2));
    let opened = ["a", "b", "c"].map(|nonce| {
        world.finish_order(0, Ask::Call(Call::Other(Request::OpenSession { nonce: nonce.into() })))
    });
    assert!(matches!(opened, [Ok(_), Ok(_), Err(CallError::Session(SessionError::TooMany))]), "{opened:?}");
    for host in 0..3 {
        restart_and_write(&mut world, host);
    }
    assert!(world.node(2).health().warnings.concat().contains("new clients may be unable to write"));
}

#[test]
fn read_after_a_restart_shows_the_final_outcome_of_a_write() {
    fn run(hold_up: fn(&mut World, [usize; 2])) {
        let (mut world, [leader, other, host]) = ready(100);
        hold_up(&mut world, [leader, other]);
        world.run_for(10 * MS);
        let write = world.call(host, Op::Write(0));
        world.run_for(10 * MS);
        world.kill(host);
        world.start(host);
        world.call(host, Op::Find(write));
        assert_eq!(world.judge(), [0, 1]);
    }
    // The write waits in the leader's log, or else in its queue.
    check(&["read-overtakes-an-orphan"], || {
        run(|world, hosts| {
            hosts.into_iter().for_each(|it| world.hosts[it].drive.hangs_until = world.now + 2 * SECOND)
        });
    });
    check(&["read-overtakes-an-orphan"], || run(|world, [leader, _]| world.inspect(leader, 2 * SECOND)));
}

#[test]
fn new_cluster_answers_no_call_before_it_has_its_level() {
    check(&["call-overtakes-the-first-upgrade"], || {
        for size in [1, 3] {
            let mut world = World::empty(1);
            let hosts = world.add_cluster(size, Build::NextModel);
            world.start_all();
            for &host in &hosts {
                world.order(host, Ask::Call(Call::Other(Request::Barrier)));
            }
            world.run_until(|it| it.calls.orders.iter().all(Option::is_some));
            // The first three entries are the founders, the leader's empty entry, and the upgrade.
            assert_eq!(world.calls.orders, vec![Some(Ok(Outcome::Applied(3))); size]);
        }
    });
}

#[test]
fn founder_that_dies_just_after_its_election_still_gets_its_level() {
    let mut world = World::empty(1);
    world.add_cluster(1, Build::NextModel);
    world.start_all();
    let has_committed = |world: &World| world.node(0).consensus().is_some_and(|it| it.1.commit >= 2);
    world.run_at_most(10 * SECOND, has_committed);
    assert!(has_committed(&world));
    restart_and_write(&mut world, 0);
    assert_eq!(world.node(0).consensus().unwrap().0.raised(), Some(Version::new(CLUSTER_VERSION, 1)));
}

#[test]
fn sole_voter_does_not_wait_for_an_election_timeout() {
    let mut world = World::empty(1);
    world.add_cluster(1, Build::Model);
    world.form();
    for _ in 0..2 {
        let began = world.now;
        restart_and_write(&mut world, 0);
        assert!(world.now - began < 150 * MS, "{} µs", world.now - began);
    }
}
