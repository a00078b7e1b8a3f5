//! A leader stops or leaves, and the others must not wait for an election timeout. Each test also fails with the planted
//! bugs that it names.

use quorate_core::clerk::Call;
use quorate_core::internal::methods::*;
use quorate_core::raft::{NodeId, Role};
use quorate_core::replica::Request;
use quorate_core::time::Micros;

use crate::calls::Op;
use crate::cases::{check, is_done, stride};
use crate::program::Build;
use crate::world::{Ask, Input, World};
use crate::{MS, SECOND};

const ELECTION_TIMEOUT: Micros = 300 * MS;

/// Returns five nodes that host 0 leads. Its first choice of a successor is host 1. Only the hosts 0 and 4 have
/// sessions, so the others stop without a round trip.
fn cluster() -> World {
    seeded_cluster(1)
}

fn seeded_cluster(seed: u64) -> World {
    let mut world = World::empty(seed);
    world.add_cluster(5, Build::Model);
    world.network.delay = MS;
    world.form();
    if !world.leads(0) {
        world.finish_order(0, transfer(0)).expect("it leads");
    }
    for host in [0, 4] {
        world.call(host, Op::Write(0));
    }
    world.run_for(200 * MS);
    world
}

fn transfer(host: u64) -> Ask {
    Ask::Call(Call::Other(Request::Transfer(Some(NodeId(host + 1)))))
}

/// Writes at host 4 for a second, and checks that no write takes `limit`, and that host 0 has ended.
#[track_caller]
fn assert_pause_below(limit: Micros, world: &mut World) {
    for _ in 0..100 {
        world.call(4, Op::Write(0));
        world.run_for(10 * MS);
    }
    world.finish_calls();
    assert!(world.calls.all.iter().all(is_done) && world.hosts[0].process.is_none());
    let longest = world.calls.all.iter().map(|it| it.took).max().expect("there are writes");
    println!("the longest write took {longest} µs");
    assert!(longest < limit);
}

/// Lets host 0 leave, and runs until it has committed its removal. Returns its first choice of a successor.
fn remove_leader(world: &mut World) -> usize {
    world.order(0, Ask::Leave);
    world.run_at_most(SECOND, |it| it.committed(0).1.members.len() == 4);
    let successor = world.node(0).consensus().and_then(|it| it.0.transferring()).expect("it hands over");
    assert_ne!(successor, NodeId(5), "host 4 must stay for the writes");
    successor.0 as usize - 1
}

/// Lets host 0 leave while a write follows its removal in the log. The voters need 60 ms to store that write, and learn
/// meanwhile that the removal is committed. Returns the number of the order.
fn remove_leader_ahead_of_its_voters(world: &mut World) -> usize {
    let order = world.order(0, Ask::Leave);
    world.run_at_most(SECOND, |it| it.node(0).status().roster.configuration.members.len() == 4);
    // A command would wait for a question to the new voters, but the opening of a session does not.
    world.call(3, Op::Write(0));
    world.run_for(2 * MS);
    for host in 1..5 {
        world.hosts[host].drive.hangs_until = world.now + 60 * MS;
    }
    order
}

fn is_candidate(world: &World, host: usize) -> bool {
    world.hosts[host].process.as_ref().is_some_and(|it| it.role().role == Role::Candidate)
}

/// Depending on the delay, host 1 is gone, declines in time, declines after `TimeoutNow` has left, is a candidate, or
/// leads already.
#[test]
fn successor_may_stop_at_any_moment_of_the_transfer() {
    check(&["retiring-successor-is-awaited", "stop-abandons-a-change-of-leader"], || {
        for delay in (0..14).step_by(stride(5)).map(|it| it * MS / 2) {
            let mut world = cluster();
            world.hosts[0].tell(Input::Stop);
            world.run_for(delay);
            world.hosts[1].tell(Input::Stop);
            assert_pause_below(ELECTION_TIMEOUT / 4, &mut world);
        }
    });
}

#[test]
fn leader_that_leaves_passes_over_a_successor_that_stops() {
    check(&["retiring-successor-is-awaited"], || {
        let mut world = cluster();
        let successor = remove_leader(&mut world);
        world.hosts[successor].tell(Input::Stop);
        assert_pause_below(ELECTION_TIMEOUT / 4, &mut world);
    });
}

#[test]
fn leader_passes_over_a_successor_that_has_just_died() {
    check(&["lost-successor-is-awaited"], || {
        for delay in [0, 10 * MS] {
            let mut world = cluster();
            world.kill(1);
            world.run_for(delay);
            world.hosts[0].tell(Input::Stop);
            assert_pause_below(ELECTION_TIMEOUT / 4, &mut world);
        }
    });
}

#[test]
fn leader_passes_over_a_silent_successor_after_one_timeout() {
    check(&["late-successor-is-the-last"], || {
        let mut world = cluster();
        world.hosts[1].cut_until = world.now + 5 * SECOND;
        world.hosts[0].tell(Input::Stop);
        assert_pause_below(3 * ELECTION_TIMEOUT / 2, &mut world);
    });
}

#[test]
fn leader_that_leaves_passes_over_a_silent_successor_after_one_timeout() {
    check(&["late-successor-is-the-last"], || {
        let mut world = cluster();
        let successor = remove_leader(&mut world);
        world.hosts[successor].busy_until = world.now + 5 * SECOND;
        assert_pause_below(3 * ELECTION_TIMEOUT / 2, &mut world);
    });
}

#[test]
fn stop_hands_over_after_an_earlier_transfer_has_failed() {
    let mut world = cluster();
    world.hosts[1].drive.hangs_until = world.now + 50 * MS;
    world.call(4, Op::Write(0));
    world.run_for(10 * MS);
    world.order(4, transfer(1));
    world.run_at_most(SECOND, |it| it.node(0).consensus().is_some_and(|it| it.0.transferring().is_some()));
    world.hosts[0].tell(Input::Stop);
    world.run_for(5 * MS);
    world.hosts[1].tell(Input::Stop);
    assert_pause_below(ELECTION_TIMEOUT / 4, &mut world);
}

#[test]
fn leader_that_leaves_waits_until_its_successor_has_the_whole_log() {
    check(&["leaving-leader-halts-at-once"], || {
        let mut world = cluster();
        remove_leader_ahead_of_its_voters(&mut world);
        assert_pause_below(ELECTION_TIMEOUT / 2, &mut world);
    });
}

/// The successor closes its link to the removed leader long before its requests for votes can leave.
#[test]
fn leader_that_leaves_tells_only_one_voter_to_campaign() {
    check(&["closed-link-means-a-failed-successor"], || {
        let mut world = cluster();
        let term = world.node(0).role().term;
        let order = remove_leader_ahead_of_its_voters(&mut world);
        world.run_at_most(SECOND, |it| (1..5).any(|host| is_candidate(it, host)));
        for host in 1..5 {
            world.hosts[host].drive.hangs_until = world.now + 60 * MS;
        }
        world.run_for(50 * MS);
        assert_eq!((1..5).filter(|host| is_candidate(&world, *host)).count(), 1);
        assert!(matches!(world.calls.orders[order], Some(Ok(_))), "the leader need not wait for a timeout");
        assert_pause_below(2 * ELECTION_TIMEOUT / 3, &mut world);
        assert_eq!(world.node(4).role().term, term + 1);
    });
}

#[test]
fn node_that_stops_does_not_campaign_while_its_leader_stalls() {
    check(&["stopping-node-campaigns"], || {
        for seed in 1..=4 {
            // The node may end before its election timer fires, so the test needs several timers.
            let mut world = seeded_cluster(seed);
            for host in 0..4 {
                world.hosts[host].busy_until = world.now + 2 * SECOND;
            }
            // The request that closes the node's session stays open, and keeps the node running.
            world.hosts[4].tell(Input::Stop);
            let campaigns =
                |it: &World| it.hosts[4].process.as_ref().is_some_and(|it| it.role().role != Role::Follower);
            world.run_at_most(SECOND, campaigns);
            assert!(world.hosts[4].process.is_none());
        }
    });
}
