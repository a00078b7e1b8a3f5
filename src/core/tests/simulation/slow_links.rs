//! Links on which one message takes many election timeouts. A retry must not add to what is on its way.

use crate::SECOND;
use crate::calls::Op;
use crate::cases::check;
use crate::program::Build;
use crate::world::World;

/// Lets a follower miss many writes, and returns the bytes that are carried until it is ready again.
fn bytes_to_catch_up(build: Build, needs_snapshot: bool, bandwidth: Option<u64>) -> usize {
    let mut world = World::empty(1);
    world.has_small_files = needs_snapshot;
    world.add_cluster(3, build);
    world.form();
    let leader = (0..3).find(|host| world.leads(*host)).expect("a leader");
    let follower = (leader + 1) % 3;
    world.kill(follower);
    for _ in 0..30 {
        (0..200).for_each(|_| _ = world.call(leader, Op::Write(0)));
        world.finish_calls();
    }
    world.run_for(SECOND);
    (world.network.bandwidth, world.network.carried) = (bandwidth, 0);
    world.start(follower);
    world.run_until(|it| it.is_ready(follower));
    assert!(world.leads(leader));
    world.network.carried
}

#[test]
fn snapshots_copies_and_appends_cross_a_slow_link_once() {
    check(&["retry-ignores-a-slow-link"], || {
        for (build, needs_snapshot) in [(Build::Model, true), (Build::Database, true), (Build::Model, false)]
        {
            let needed = bytes_to_catch_up(build, needs_snapshot, None);
            // All of it takes two seconds, in which heartbeats and reports add a little.
            let carried = bytes_to_catch_up(build, needs_snapshot, Some(needed as u64 / 2));
            assert!(carried < needed * 3 / 2, "{build:?}, {needs_snapshot}: {carried} bytes for {needed}");
        }
    });
}
