//! Another program fills the disk of a database's leader for a while. A follower that needs a copy must get it as soon as
//! the space is free again.

use crate::calls::Op;
use crate::cases::{check, offer};
use crate::program::Build;
use crate::world::World;
use crate::{MS, SECOND};

/// Returns a world with its leader, and with a follower that is down and lags behind the leader's log.
fn with_absent_follower() -> (World, usize, usize) {
    let mut world = World::empty(1);
    world.add_cluster(3, Build::Database);
    world.has_small_files = true;
    world.form();
    let leader = (0..3).find(|host| world.leads(*host)).expect("a leader");
    let follower = (leader + 1) % 3;
    world.kill(follower);
    // The leader makes no copies for a follower that has long been silent.
    world.run_for(70 * SECOND);
    offer(&mut world, &[leader], Op::Write(0), 5, 1);
    (world, leader, follower)
}

fn fill_for_a_while(world: &mut World, leader: usize) {
    world.hosts[leader].drive.disk.fill_up(4 << 20);
    world.call(leader, Op::Write(0));
    world.run_for(5 * SECOND);
    world.hosts[leader].drive.disk.set_capacity(None);
}

#[test]
fn copy_begins_although_the_last_report_was_of_a_full_disk() {
    check(&["old-shortage-holds-back-a-copy"], || {
        let (mut world, leader, follower) = with_absent_follower();
        fill_for_a_while(&mut world, leader);
        // No other job reports the free space first.
        world.hosts[leader].drive.hangs_until = world.now + 200 * MS;
        world.start(follower);
        world.judge();
    });
}

#[test]
fn copy_that_was_cut_short_is_made_again() {
    check(&["copy-is-charged-for-other-files"], || {
        let (mut world, leader, follower) = with_absent_follower();
        world.hosts[leader].database.lock().padding = 6;
        let used = world.hosts[leader].drive.disk.used();
        world.start(follower);
        world.run_at_most(SECOND, |it| it.hosts[leader].drive.disk.used() > used + (256 << 10));
        world.hosts[leader].database.lock().padding = 0;
        fill_for_a_while(&mut world, leader);
        world.judge();
    });
}

#[test]
fn finished_copy_that_was_given_up_is_made_again() {
    let (mut world, leader, follower) = with_absent_follower();
    let copies = |world: &World| world.node(leader).status().counters.snapshots_saved;
    let before = copies(&world);
    world.start(follower);
    world.run_at_most(SECOND, |it| copies(it) > before);
    world.kill(follower);
    fill_for_a_while(&mut world, leader);
    world.judge();
    assert_eq!(copies(&world), before + 2);
}
