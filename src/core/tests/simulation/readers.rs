//! Reads that run on their callers' threads. `calls.rs` holds them to the same promises as the node's own reads.

use quorate_core::clerk::CallError;
use quorate_core::node::embedded::Freshness;
use quorate_core::time::Micros;

use crate::calls::Op;
use crate::cases::{check, is_done, keeps_its_leader, offer, ready};
use crate::faults::Fault;
use crate::program::{Build, CLONE_COST, EXPIRES, Query};
use crate::random::seeds;
use crate::world::{Ask, Input, World};
use crate::{MS, SECOND};

fn ready_with_readers(delay: Micros) -> (World, [usize; 3]) {
    let (mut world, hosts) = ready(delay);
    world.has_readers = true;
    (world, hosts)
}

#[test]
fn readers_keep_their_promises_under_random_faults_pauses_and_expiries() {
    let mut installs = 0;
    for seed in seeds(12) {
        let mut world = World::random(seed);
        world.has_readers = true;
        EXPIRES.set(true);
        world.add_cluster(3, Build::Model);
        world.form();
        CLONE_COST.set(world.rng.below(SECOND));
        for _ in 0..20 {
            world.run_at_random(3, &Fault::ALL);
            let host = world.any_host();
            world.hosts[host].busy_until =
                world.hosts[host].busy_until.max(world.now + world.rng.below(SECOND));
            let age = world.rng.below(2 * SECOND);
            world.call(host, Op::Recent(age));
        }
        world.judge();
        installs += world.processes().map(|it| it.status().counters.snapshots_installed).sum::<u64>();
    }
    assert!(installs > 0 || seeds(12).count() < 12, "no reader has met a snapshot");
}

#[test]
fn slow_reader_delays_writes_but_causes_no_election() {
    check(&["reader-is-not-awaited"], || {
        keeps_its_leader(|world, leader| {
            world.has_readers = true;
            world.call(leader, Op::Read(2 * SECOND));
            world.run_for(100 * MS);
            let write = world.call(leader, Op::Write(0));
            world.finish_calls();
            assert!(world.calls.all[write].took > SECOND);
        });
    });
}

#[test]
fn overlapping_readers_do_not_starve_writes() {
    let (mut world, [leader, ..]) = ready_with_readers(100);
    offer(&mut world, &[leader], Op::Read(50 * MS), 1, 1);
    let write = world.call(leader, Op::Write(0));
    offer(&mut world, &[leader], Op::Read(50 * MS), 1, 1);
    assert!(is_done(&world.calls.all[write]) && world.calls.all[write].took < 60 * MS);
}

#[test]
fn slow_commands_do_not_starve_readers() {
    check(&["readers-get-no-recess"], || {
        let (mut world, [leader, ..]) = ready_with_readers(100);
        for _ in 0..200 {
            world.call(leader, Op::Write(20 * MS));
        }
        world.run_for(500 * MS);
        for _ in 0..20 {
            let read = world.call(leader, Op::Recent(9 * SECOND));
            world.run_for(100 * MS);
            assert!(is_done(&world.calls.all[read]));
        }
        world.judge();
    });
}

#[test]
fn readers_go_on_while_the_state_is_cloned_and_while_the_node_is_paused() {
    let (mut world, [leader, ..]) = ready_with_readers(100);
    world.call(leader, Op::Recent(9 * SECOND));
    world.call(leader, Op::Write(0));
    world.finish_calls();
    CLONE_COST.set(2 * SECOND);
    world.order(leader, Ask::Snapshot);
    world.run_for(100 * MS);
    let exact = world.call(leader, Op::Read(0));
    world.run_for(100 * MS);
    world.hosts[leader].busy_until = world.now + SECOND;
    let local = world.call(leader, Op::Recent(9 * SECOND));
    world.run_for(MS);
    assert!(is_done(&world.calls.all[exact]) && is_done(&world.calls.all[local]));
}

#[test]
fn reader_at_a_paused_leader_notices_the_age_of_the_state() {
    check(&["reader-ignores-the-age"], || {
        let (mut world, [leader, follower, _]) = ready_with_readers(100);
        world.call(leader, Op::Recent(SECOND));
        world.finish_calls();
        world.hosts[leader].busy_until = world.now + 5 * SECOND;
        world.call(follower, Op::Write(0));
        world.run_for(3 * SECOND);
        world.call(leader, Op::Recent(SECOND));
        world.judge();
    });
}

#[test]
fn reader_shares_only_a_barrier_that_begins_after_it() {
    check(&["reader-joins-a-running-barrier"], || {
        let (mut world, [leader, follower, _]) = ready_with_readers(40 * MS);
        for _ in 0..100 {
            world.call(leader, Op::Write(0));
            world.call(follower, Op::Read(0));
            world.run_for(5 * MS);
        }
        world.finish_calls();
        assert!(world.calls.all.iter().all(is_done));
    });
}

#[test]
fn reader_shows_the_final_outcome_of_an_abandoned_write() {
    check(&["shared-barrier-overtakes-a-doubted-write"], || {
        let (mut world, [leader, ..]) = ready_with_readers(100);
        (0..3).for_each(|host| world.hosts[host].drive.hangs_until = world.now + 100 * MS);
        let write = world.call(leader, Op::Write(0));
        world.hosts[leader].tell(Input::AbandonWrite);
        world.call(leader, Op::Find(write));
        world.judge();
    });
}

#[test]
fn readers_at_a_node_that_is_cut_off_fail_in_time() {
    let (mut world, [leader, ..]) = ready_with_readers(100);
    world.hosts[leader].cut_until = world.now + 30 * SECOND;
    let reads = [Op::Read(0), Op::Recent(0)].map(|op| world.call(leader, op));
    world.finish_calls();
    for record in reads.map(|it| &world.calls.all[it]) {
        assert!(
            matches!(record.result, Some(Err(CallError::Refused(_)))) && record.took >= 9 * SECOND,
            "{record:?}"
        );
    }
}

#[test]
fn snapshot_replaces_the_state_under_a_slow_reader() {
    check(&["replaced-state-stays-shared"], || {
        let mut world = World::new(1, |it| it.has_small_files = true);
        world.has_readers = true;
        world.call(1, Op::Read(0));
        world.finish_calls();
        world.hosts[1].cut_until = world.now + 30 * SECOND;
        world.run_for(20 * SECOND);
        for _ in 0..5 {
            (0..100).for_each(|_| _ = world.call(0, Op::Write(0)));
            world.finish_calls();
        }
        world.finish_order(0, Ask::Snapshot).expect("it is saved");
        world.run_for(world.hosts[1].cut_until - world.now);
        let slow = world.order(1, Ask::Reader(Query::Count(60 * SECOND), Some(Freshness::Any)));
        world.run_for(5 * SECOND);
        let read = world.call(1, Op::Read(0));
        world.finish_calls();
        assert!(is_done(&world.calls.all[read]) && world.calls.orders[slow].is_none());
        assert!(world.node(1).status().counters.snapshots_installed > 0);
    });
}
