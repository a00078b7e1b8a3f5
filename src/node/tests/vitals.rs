//! What each node can say about the whole cluster.

use super::*;
use crate::gateway::{Health, Process};
use crate::node::Vitals;

/// These nodes report for two seconds, and the first one judges.
fn judged(world: &mut World, nodes: &[(u64, Vitals)]) -> Health {
    for _ in 0..2 {
        nodes.iter().for_each(|(id, own)| world.tell(*id, Event::Vitals(own.clone().into())));
        world.run_for(1_000_000);
    }
    let (node, mut process) = (world.node(nodes[0].0), Process::default());
    process.follow(node);
    Health::of(&node.status(), &process)
}

#[test]
fn a_follower_names_the_slow_disk_of_another_node_a_lost_leader_and_a_lost_majority() {
    let mut world = World::running(3);
    let (leader, own) = (world.leader(), world.follower());
    let (other, well) = (6 - leader - own, |id| (id, Vitals::default()));
    let health = judged(&mut world, &[own, leader, other].map(well));
    assert_eq!((health.refusal, health.warnings.len(), health.heard.len()), (None, 0, 3));

    let health = judged(&mut world, &[well(own), (other, Vitals { sync_us: 130_000, ..Vitals::default() })]);
    assert_eq!(health.warnings, [format!("the disk of node {other} is slow: a sync takes 130 ms")]);

    world.crash(leader);
    let health = judged(&mut world, &[own, other].map(well));
    assert_eq!(health.warnings, [format!("node {leader} is not connected: it is down, or cut off")]);
    assert!(
        world.node(own).reports().incidents[0]
            .1
            .ends_with(&format!("the connection to node {leader} was lost"))
    );

    world.crash(other);
    let (_, why) = judged(&mut world, &[well(own)]).refusal.unwrap();
    assert_eq!(why, format!("no majority: node {own} reaches 1 of 3 voters; start the others"));
}
