//! Tests that a node splits large amounts of work over several steps, and that writes wait when a snapshot
//! cannot keep up with them.

use super::*;
use crate::redis::pubsub::{Scope, Topic};

/// Runs until `node` knows exactly `wanted` pub/sub channels. Returns the largest change of that number in a
/// single step.
fn greatest_change(world: &mut World, node: u64, wanted: usize) -> usize {
    let known = |world: &World| world.node(node).listeners.audience().topics(Scope::Channel);
    let (mut most, end) = (0, world.now + 5_000_000);
    while known(world) != wanted {
        let before = known(world);
        world.round();
        most = most.max(known(world).abs_diff(before));
        assert!(world.now < end, "{before} of {wanted}");
    }
    most
}

#[test]
fn pubsub_channels_are_propagated_and_removed_in_batches_of_1024() {
    let mut world = World::running(3);
    for n in 0..5_000_u32 {
        let topic = Topic::new(Scope::Channel, &n.to_be_bytes());
        world.tell(1, Event::Listen { connection: 7, topic, listens: true });
    }
    greatest_change(&mut world, 2, 5_000);
    world.isolate(1, true);
    world.break_links(1, 2);
    assert_eq!(greatest_change(&mut world, 2, 0), 1024);
    world.isolate(1, false);
    assert_eq!(greatest_change(&mut world, 2, 5_000), 1024);
    world.tell(1, Event::ConnectionClosed { connection: 7 });
    assert_eq!(greatest_change(&mut world, 1, 0), 1024);
    greatest_change(&mut world, 2, 0);
}

#[test]
fn writes_wait_when_the_log_grows_faster_than_the_snapshot_is_saved() {
    for is_leader in [true, false] {
        let mut world = World::new(3);
        for id in 1..=3 {
            let config = &mut world.machine(id).config;
            (config.snapshot_log_bytes, config.segment_bytes) = (Some(16 << 10), 128 << 10);
            world.start(id);
        }
        world.settle();
        let (leader, slow) = (world.leader(), if is_leader { world.leader() } else { world.follower() });
        world.machine(slow).jobs_stall = true;
        let write = |_| {
            world.run_for(20_000);
            world.write(leader, &[b'a'; 8 << 10])
        };
        let writes: Vec<_> = (0..30).map(write).collect();
        // In units of 8 KiB: the threshold that starts the snapshot (2), the threshold again until the next
        // snapshot is due (2), and one segment of tolerated growth (16).
        assert_eq!(world.node(slow).status().counters.log_bytes / (8 << 10), 2 + 2 + 16);
        world.machine(slow).jobs_stall = false;
        for (n, write) in (1..).zip(writes) {
            assert_eq!(world.answer(leader, write), reply(&format!("{n}")));
        }
        world.run_until(5_000_000, |world| {
            world.node(slow).status().digest == world.node(leader).status().digest
        });
    }
}

#[test]
fn tests_detect_a_planted_bug_in_snapshot_backpressure() {
    crate::planted::assert_fails(
        "writers-never-wait",
        writes_wait_when_the_log_grows_faster_than_the_snapshot_is_saved,
    );
}
