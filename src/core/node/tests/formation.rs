//! Tests of the formation of a cluster, and of nodes that start again.

use super::*;

#[test]
fn cluster_forms_only_once_all_founding_members_are_up() {
    for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
        let mut world = World::new(3);
        world.start(order[0]);
        world.run_for(2_000_000);
        world.start(order[1]);
        world.run_for(5_000_000);
        for id in &order[..2] {
            assert_eq!(world.machines[id].phase(), Some(Phase::Forming), "{order:?}");
            assert_eq!(world.node(*id).status().cluster, None);
        }
        world.start(order[2]);
        world.settle();
        let clusters: Vec<_> = (1..=3).map(|id| world.node(id).status().cluster).collect();
        assert!(clusters[0].is_some() && clusters.iter().all(|c| *c == clusters[0]), "{clusters:?}");
        assert!((1..=3).all(|id| world.machines[&id].phase() == Some(Phase::Running)));
    }
}

#[test]
fn restarted_founder_learns_from_one_peer_that_the_formation_is_complete() {
    let mut world = World::new(3);
    // A Raft message of node 1 would complete the formation too.
    world.machine(1).config.raft.election_timeout = 60_000_000;
    (1..=3).for_each(|id| world.start(id));
    world
        .run_until(10_000_000, |world| (1..=3).all(|id| world.machines[&id].phase() == Some(Phase::Running)));
    world.crash(2);
    world.crash(3);
    world.isolate(2, true);
    world.start(2);
    world.run_for(100_000);
    assert_eq!(world.machines[&2].phase(), Some(Phase::Forming));
    world.isolate(2, false);
    world.run_until(5_000_000, |world| world.node(2).network.links.link_of(NodeId(1)).is_some());
    assert_eq!(world.machines[&2].phase(), Some(Phase::Running));
}

/// Two of the three founders are a majority, but they must not start an election yet. The third founder has not
/// persisted its disk id, so a crash could still make it forget that id.
#[test]
pub(in crate::node) fn trap_25_first_election_waits_until_all_nodes_persist_their_identity() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.start(id));
    world.run_until(10_000_000, |world| world.machines[&3].phase() == Some(Phase::Forming));
    world.machine(3).jobs_stall = true;
    world.run_for(5_000_000);
    let formed = |world: &World, id| world.node(id).status().cluster.is_some();
    assert!(formed(&world, 1) && formed(&world, 2) && !formed(&world, 3));
    assert!(
        (1..=2)
            .all(|id| world.node(id).situation.term == 0
                && world.machines[&id].phase() == Some(Phase::Forming))
    );
    // Restarting a node while it waits for the third founder must not start an election either.
    world.crash(1);
    world.start(1);
    world.run_for(5_000_000);
    assert!(
        (1..=2)
            .all(|id| world.node(id).situation.term == 0
                && world.machines[&id].phase() == Some(Phase::Forming))
    );
    world.machine(3).jobs_stall = false;
    world.settle();
    assert_eq!(world.write_through(1, b"a"), reply("1"));
}

#[test]
fn acknowledged_writes_survive_a_crash_of_all_nodes() {
    let mut world = World::running(3);
    let leader = world.leader();
    for n in 1..=20 {
        assert_eq!(world.write_through(leader, b"x"), reply(&format!("{n}")));
    }
    (1..=3).for_each(|id| world.crash(id));
    world.run_for(100_000);
    // Formation needed all three nodes, but after a restart a majority is enough.
    world.start(1);
    world.start(3);
    world.settle();
    assert_eq!(world.query(1, b"count"), reply("20"));
    world.start(2);
    world.settle();
    assert_eq!(world.write_through(2, b"y"), reply("21"));
}
