//! Tests of nodes whose digests differ, and of the verdict that such a node stores.

use super::world::World;
use super::*;
use crate::replica::testing::Tape;
use crate::storage::FileName;

/// Returns a cluster in which all nodes have applied a write, and the index of that write.
fn written() -> (World, u64) {
    let mut world = World::running(3);
    let leader = world.leader();
    world.write_through(leader, b"a");
    world.run_for(10_000);
    let index = world.node(leader).replica().unwrap().context().index;
    (world, index)
}

/// Makes each peer of node `id` claim the digest that `digest` returns for it.
fn claim(world: &mut World, id: u64, index: u64, digest: impl Fn(u64) -> u128) {
    for peer in (1..=3).filter(|it| *it != id) {
        let link = world.link(id, peer);
        world.inject(id, link, &PeerMessage::Digest { index, digest: digest(peer) });
    }
}

#[test]
fn node_that_has_diverged_serves_nothing_while_it_stores_that_nor_after_a_restart() {
    let (mut world, index) = written();
    let odd = world.leader();
    world.machine(odd).jobs_stall = true;
    claim(&mut world, odd, index, |_| 99);
    assert_eq!(world.query(odd, b"count"), Outcome::Refused(Refused::Stopping));
    assert!(world.node(odd).backup().is_none() && world.machines[&odd].halted.is_none());
    world.machine(odd).jobs_stall = false;
    world.run_until(1_000_000, |world| world.machines[&odd].halted.is_some());

    world.crash(odd);
    let files = world.machines[&odd].disk.contents();
    world.start(odd);
    world.run_for(1_000_000);
    assert_eq!(world.machines[&odd].halted, Some(Fault::Diverged { index }));
    assert!(world.node(odd).replica().is_none() && world.machines[&odd].disk.contents() == files);
    assert!(world.machines[&odd].disk.has(FileName::Diverged { index }));
}

#[test]
fn difference_without_a_majority_is_logged_counted_and_shown_until_the_digests_agree() {
    let (mut world, index) = written();
    let (leader, id) = (world.leader(), world.follower());
    // Keep the peers' real answers away.
    let links = (1..=3).filter(|it| *it != id).map(|peer| world.link(peer, id)).collect();
    world.held = links;
    claim(&mut world, id, index, |peer| 90 + u128::from(peer));
    world.run_for(1_000);
    let logged =
        world.machines[&id].notes.iter().filter(|it| it.starts_with("this node differs from node")).count();
    assert_eq!(
        (logged, world.node(id).status().counters.disagreements, world.node(id).warnings().len()),
        (2, 2, 2)
    );
    world.release();
    world.write_through(leader, b"b");
    world.run_for(3_000_000);
    assert_eq!((&world.machines[&id].halted, world.node(id).warnings()), (&None, Vec::new()));
}

#[test]
fn majority_without_a_digest_halts_nobody() {
    let (mut world, index) = written();
    let id = world.follower();
    claim(&mut world, id, index, |_| 0);
    world.run_for(100_000);
    assert_eq!(world.machines[&id].halted, None);
}

/// Regression test: the leader waited for a second without entries, or for 4,096 entries.
#[test]
fn digests_are_compared_every_second_while_writes_trickle_in() {
    let (mut world, index) = written();
    let (leader, id) = (world.leader(), world.follower());
    claim(&mut world, id, index, |peer| 90 + u128::from(peer));
    for _ in 0..8 {
        world.write_through(leader, b"a");
        world.run_for(300_000);
    }
    assert_eq!((world.node(id).status().counters.disagreements, world.node(id).warnings()), (2, Vec::new()));
}

#[test]
fn restarted_node_is_compared_in_an_idle_cluster() {
    let (mut world, _) = written();
    let id = world.follower();
    world.run_for(3_000_000);
    world.crash(id);
    world.start(id);
    world.held = (1..1000).collect();
    let is_digest = |(to, event): &(u64, Event<Tape>)| {
        let Event::LinkFrame { frame, .. } = event else { return false };
        *to == id && matches!(PeerMessage::open(frame), Ok((PeerMessage::Digest { .. }, _)))
    };
    let mut claims = 0;
    for _ in 0..200 {
        world.round();
        claims += world.kept.iter().filter(|it| is_digest(it)).count();
        world.release();
        world.held = (1..1000).collect();
    }
    assert!(claims >= 2, "the node has got {claims} digests");
}
