//! Checks health itself: what it promises under faults that last, and that a rolling restart can rely on it.

use quorate_core::storage::DiskOp;
use quorate_core::time::Micros;

use crate::SECOND;
use quorate_core::internal::planted::assert_fails;

use crate::calls::Op;
use crate::cases::{check, is_done, ready};
use crate::effort::is_thorough;
use crate::faults::Fault;
use crate::program::Build;
use crate::random::seeds;
use crate::world::{Input, World};

/// The time for which faults must stand still before health is held to its word. A call can take ten seconds to fail.
const SETTLING: Micros = 15 * SECOND;

const FOR_EVER: Micros = 3600 * SECOND;

/// Returns a cluster of three or five with up to three lasting faults, which writes have met, and its faulty hosts.
fn afflicted(seed: u64) -> (World, Vec<usize>) {
    let mut world = World::random(seed);
    let build = if world.rng.chance(1, 3) { Build::Database } else { Build::Model };
    let size = if world.rng.chance(1, 3) { 5 } else { 3 };
    world.add_cluster(size, build);
    world.form();
    let faulty = Vec::from_iter((0..world.rng.below(4)).map(|_| world.any_host()));
    for &host in &faulty {
        match world.rng.below(5) {
            0 => world.inject(Fault::Kill, host, FOR_EVER),
            1 => world.inject(Fault::Partition, host, FOR_EVER),
            2 => world.inject(Fault::HungDisks, host, FOR_EVER),
            3 => world.hosts[host].drive.log_is_full_until = FOR_EVER,
            _ => world.inspect(host, FOR_EVER),
        }
    }
    // A disk shows that it hangs or is full only when it is written to.
    for host in 0..size {
        world.call(host, Op::Write(0));
    }
    world.run_for(SETTLING);
    (world, faulty)
}

fn completes_a_write(world: &mut World, host: usize) -> bool {
    let write = world.call(host, Op::Write(0));
    world.run_until(|it| it.calls.all[write].result.is_some());
    is_done(&world.calls.all[write])
}

#[test]
fn ready_node_without_warnings_completes_a_write() {
    for seed in seeds(12) {
        let (mut world, faulty) = afflicted(seed);
        let hosts = 0..world.hosts.len();
        let has_majority = 2 * hosts.clone().filter(|it| !faulty.contains(it)).count() > hosts.len();
        for host in hosts {
            let Some(health) = world.hosts[host].process.as_ref().map(|it| it.health()) else { continue };
            let is_spotless = health.is_ready() && health.warnings.is_empty();
            assert_eq!(is_spotless, faulty.is_empty(), "host {host} is {health}");
            // Beside a sound majority, readiness alone decides.
            if has_majority {
                assert_eq!(health.is_ready(), !faulty.contains(&host), "host {host} is {health}");
                assert!(
                    !health.is_ready() || completes_a_write(&mut world, host),
                    "host {host} was {health}"
                );
            }
        }
    }
}

/// Stops each sound node as soon as it allows that, without waiting for the previous node.
fn roll(seed: u64) {
    let (mut world, faulty) = afflicted(seed);
    let sound = Vec::from_iter((0..world.hosts.len()).filter(|it| !faulty.contains(it)));
    for &host in &sound {
        world.run_at_most(8 * SECOND, |it| it.node(host).health().can_stop());
        let (health, has_spare) = (world.node(host).health(), 2 * (sound.len() - 1) > world.hosts.len());
        assert_eq!(health.can_stop(), has_spare, "host {host}: {:?}", health.needed);
        if !has_spare {
            return;
        }
        let others = Vec::from_iter(sound.iter().copied().filter(|it| *it != host && world.is_ready(*it)));
        assert!(2 * others.len() > world.hosts.len(), "only {others:?} are ready");
        world.hosts[host].tell(Input::Stop);
        world.run_until(|it| it.hosts[host].process.is_none());
        assert!(completes_a_write(&mut world, others[0]), "the stop of host {host} has cost the majority");
        world.start(host);
    }
}

#[test]
fn rolling_restart_that_obeys_health_keeps_the_majority() {
    seeds(12).for_each(roll);
    if is_thorough() {
        assert_fails("any-connected-voter-counts", || (0..12).for_each(roll));
    }
}

#[test]
fn leader_with_a_blocked_closure_hands_over() {
    check(&["stalled-database-leads"], || {
        let (mut world, [leader, follower, _]) = ready(100);
        world.inspect(leader, 20 * SECOND);
        world.run_for(SECOND);
        assert!(completes_a_write(&mut world, follower));
        assert_eq!(world.node(leader).health().not_ready.as_deref(), Some("its state has stalled"));
        world.judge();
    });
}

#[test]
fn leader_whose_database_is_held_by_an_inspection_hands_over() {
    // Nothing is committed without the leader's state, so the writes of the followers wait too.
    let mut world = World::random(1);
    world.add_cluster(3, Build::Database);
    world.form();
    let leader = world.leader();
    world.inspect(leader, FOR_EVER);
    world.run_for(SECOND);
    assert!(completes_a_write(&mut world, (leader + 1) % 3));
}

/// A database runs only the entries that its own log has, so this leader can try no command.
#[test]
fn leader_of_a_database_hands_over_if_its_log_hangs_or_is_full() {
    check(&["transfer-awaits-a-failing-disk"], || {
        for is_full in [true, false] {
            let mut world = World::empty(1);
            world.add_cluster(3, Build::Database);
            world.form();
            let leader = world.leader();
            if is_full {
                world.hosts[leader].drive.log_is_full_until = FOR_EVER;
            } else {
                world.hosts[leader].drive.hangs_until = FOR_EVER;
            }
            assert!(completes_a_write(&mut world, (leader + 1) % 3));
        }
    });
}

fn delete_files(world: &mut World) {
    for host in &mut world.hosts {
        for (file, _) in host.drive.disk.list() {
            host.drive.disk.perform(&DiskOp::Remove { file }, &mut world.rng).unwrap();
        }
    }
}

#[test]
fn deleted_files_are_written_again() {
    check(&["deleted-files-go-unnoticed"], || {
        let (mut world, hosts) = ready(100);
        world.run_for(5 * SECOND);
        delete_files(&mut world);
        world.run_for(10 * SECOND);
        hosts.into_iter().for_each(|host| world.kill(host));
        world.judge();
    });
}

#[test]
fn stop_waits_until_the_deleted_files_are_written_again() {
    check(&["stop-leaves-missing-files"], || {
        let mut world = World::empty(1);
        world.add_cluster(1, Build::Model);
        world.form();
        assert!(completes_a_write(&mut world, 0));
        world.run_for(5 * SECOND);
        delete_files(&mut world);
        while world.is_ready(0) {
            world.run_for(10);
        }
        world.hosts[0].tell(Input::Stop);
        world.run_until(|it| it.hosts[0].process.is_none());
        world.judge();
    });
}
