//! Databases with a shared side, as `quorate-sqlite` has one: they find their own damage, and are read beside a batch.

use quorate_core::internal::sim_parts::journal::{BadPage, Readers, Style};

use crate::calls::Op;
use crate::cases::{check, is_done, offer};
use crate::effort::is_thorough;
use crate::program::Build;
use crate::random::seeds;
use crate::world::World;
use crate::{MS, SECOND};

/// Returns three nodes that have data, with the leader first.
fn cluster(mut world: World) -> (World, [usize; 3]) {
    world.add_cluster(3, Build::Database);
    for host in &mut world.hosts {
        let mut database = host.database.lock();
        (database.style, database.readers, database.is_shared) = (Style::Atomic, Some(Readers::Live), true);
    }
    world.form();
    offer(&mut world, &[0, 1, 2], Op::Write(0), 1, 2);
    world.finish_calls();
    let leader = (0..3).find(|host| world.leads(*host)).expect("a leader");
    (world, [0, 1, 2].map(|offset| (leader + offset) % 3))
}

fn spoil(world: &World, host: usize, page: BadPage) {
    world.hosts[host].database.lock().bad_page = Some(page);
}

fn is_sound(world: &World, host: usize) -> bool {
    world.hosts[host].database.lock().bad_page.is_none()
}

/// Writes at `hosts` for the `seconds` within which all databases must be repaired. A quick run stops a second after that.
fn write_through_repairs(world: &mut World, hosts: &[usize], seconds: u64) {
    for _ in 0..seconds {
        let is_over = (0..3).all(|host| is_sound(world, host));
        offer(world, hosts, Op::Write(0), 1, 1);
        if is_over && !is_thorough() {
            break;
        }
    }
    assert!((0..3).all(|host| is_sound(world, host)));
}

const UNSEEN: BadPage = BadPage { is_in_use: false, is_found: false };
const FOUND: BadPage = BadPage { is_found: true, ..UNSEEN };

#[test]
fn local_read_does_not_wait_for_a_running_command() {
    check(&["queries-wait-for-a-batch"], || {
        let (mut world, hosts) = cluster(World::empty(1));
        world.call(hosts[0], Op::Write(3 * SECOND));
        world.run_for(SECOND);
        let reads = hosts.map(|host| world.call(host, Op::Recent(10 * SECOND)));
        world.run_for(10 * MS);
        assert!(reads.iter().all(|it| is_done(&world.calls.all[*it])));
        world.judge();
    });
}

#[test]
fn damage_that_no_call_meets_is_found_and_repaired() {
    check(&["database-is-not-scrubbed"], || {
        let (mut world, [_, follower, _]) = cluster(World::empty(1));
        spoil(&world, follower, UNSEEN);
        world.kill(follower);
        world.start(follower);
        world.run_for(30 * SECOND);
        assert!(is_sound(&world, follower));
        world.judge();
    });
}

#[test]
fn damaged_leader_hands_over_and_gets_a_copy() {
    check(&["damaged-database-leads"], || {
        let (mut world, hosts) = cluster(World::empty(1));
        spoil(&world, hosts[0], FOUND);
        write_through_repairs(&mut world, &hosts[1..], 20);
        world.judge();
        assert!(world.calls.all.iter().all(is_done));
    });
}

#[test]
fn damaged_node_serves_on_while_the_majority_needs_it() {
    check(&["damaged-database-costs-the-majority"], || {
        let (mut world, [leader, damaged, absent]) = cluster(World::empty(1));
        world.kill(absent);
        spoil(&world, damaged, FOUND);
        offer(&mut world, &[leader, damaged], Op::Write(0), 1, if is_thorough() { 20 } else { 8 });
        world.finish_calls();
        assert!(world.calls.all.iter().all(|it| is_done(it) && it.took < 100 * MS));
        assert!(world.node(damaged).health().warnings.concat().contains("has a damaged database"));
        world.start(absent);
        world.run_until(|it| is_sound(it, damaged));
        world.judge();
    });
}

#[test]
fn two_damaged_nodes_are_repaired_in_turn() {
    let (mut world, hosts) = cluster(World::empty(1));
    hosts[..2].iter().for_each(|host| spoil(&world, *host, FOUND));
    write_through_repairs(&mut world, &hosts[2..], 40);
    world.judge();
    assert!(world.calls.all.iter().all(is_done));
}

#[test]
fn queries_that_meet_the_same_damage_at_any_stage_of_its_repair_halt_nothing() {
    check(&["second-finding-of-damage-halts"], || {
        for later in (0..12).step_by(if is_thorough() { 1 } else { 4 }).map(|power| 50 << power) {
            let (mut world, [_, damaged, _]) = cluster(World::empty(1));
            spoil(&world, damaged, BadPage { is_in_use: true, is_found: false });
            world.call(damaged, Op::Read(10 * MS));
            world.call(damaged, Op::Read(10 * MS + later));
            world.run_until(|it| is_sound(it, damaged));
            world.judge();
        }
    });
}

#[test]
fn repair_of_a_page_in_use_survives_crashes() {
    for seed in seeds(12) {
        let (mut world, hosts) = cluster(World::random(seed));
        let damaged = world.any_host();
        spoil(&world, damaged, BadPage { is_in_use: true, is_found: false });
        for _ in 0..4 {
            for host in hosts {
                let op = if world.rng.chance(1, 2) { Op::Write(0) } else { Op::Read(0) };
                world.call(host, op);
            }
            let (pause, victim) = (1 << world.rng.below(21), world.any_host());
            world.run_for(pause);
            let victim = if world.rng.chance(1, 2) { damaged } else { victim };
            world.crash(victim);
            world.start(victim);
        }
        world.call(damaged, Op::Read(0));
        world.run_until(|it| is_sound(it, damaged));
        world.judge();
    }
}
