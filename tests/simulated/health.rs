//! Tests what a single node can report about the health of the whole cluster.

use quorate::gateway::{Health, Process};
use quorate::internal::methods::*;
use quorate::node::{Event, Vitals};
use quorate::raft::{Change, MemberChange, NodeId};
use quorate::replica::Request;
use quorate::sim::{Crash, Settings};

use crate::support::{SECOND, Sim, formed};

/// Runs the cluster for two seconds while each of `nodes` reports the given fsync latency in microseconds.
/// Returns the cluster's health as the first of these nodes sees it.
fn judged(sim: &mut Sim, nodes: &[(NodeId, u64)]) -> Health {
    for _ in 0..2 {
        for &(id, sync_us) in nodes {
            let mut own = Vitals::default();
            own.sync_us = sync_us;
            sim.tell(id, Event::Vitals(own.into()));
        }
        sim.run_for(SECOND).unwrap();
    }
    let (node, mut process) = (sim.machine(nodes[0].0).node().unwrap(), Process::default());
    process.follow(node);
    Health::of(&node.status(), &process)
}

#[test]
fn follower_health_check_reports_slow_disks_and_unreachable_nodes() {
    let mut slot = None;
    let sim = formed(Settings::new(1, 3), &mut slot).unwrap();
    let leader = sim.leader().unwrap();
    let ([own, other], well) = ([0, 1].map(|n| NodeId((leader.0 + n) % 3 + 1)), |id| (id, 0));
    let health = judged(sim, &[own, leader, other].map(well));
    assert_eq!((health.refusal, health.warnings.len(), health.heard.len()), (None, 0, 3));

    let health = judged(sim, &[well(own), (other, 130_000)]);
    assert_eq!(health.warnings, [format!("the disk of node {other} is slow: a sync takes 130 ms")]);

    sim.crash(leader, Crash::Process);
    let health = judged(sim, &[own, other].map(well));
    assert_eq!(health.warnings, [format!("node {leader} is not connected: it is down, or cut off")]);
    assert!(
        sim.machine(own).node().unwrap().reports().incidents[0]
            .1
            .ends_with(&format!("the connection to node {leader} was lost"))
    );

    sim.crash(other, Crash::Process);
    let (_, why) = judged(sim, &[well(own)]).refusal.unwrap();
    assert_eq!(why, format!("no majority: node {own} reaches 1 of 3 voters; start the others"));
}

#[test]
fn health_check_names_the_cause_of_a_failed_snapshot_at_another_node() {
    let mut slot = None;
    let sim = formed(Settings::new(1, 3), &mut slot).unwrap();
    let leader = sim.leader().unwrap();
    let [own, other] = [0, 1].map(|n| NodeId((leader.0 + n) % 3 + 1));
    sim.run_for(SECOND).unwrap();
    sim.machine(other).disk.fill_up(0);
    sim.tell(other, Event::TakeSnapshot);
    let warnings = judged(sim, &[own, leader, other].map(|id| (id, 0))).warnings;
    let expected = format!("node {other} cannot save a snapshot: ");
    assert!(warnings.iter().any(|it| it.starts_with(&expected) && it.contains("space")), "{warnings:?}");
}

#[test]
fn joining_node_learns_the_acl_users_only_after_it_is_added() {
    let (mut slot, mut process, id) = (None, Process::default(), NodeId(4));
    let sim = formed(Settings { spares: 1, ..Settings::new(1, 3) }, &mut slot).unwrap();
    let mut later = |sim: &mut Sim| {
        sim.run_for(2 * SECOND).unwrap();
        let node = sim.machine(id).node().unwrap();
        process.follow(node);
        assert!(!process.loading);
        (node.gauges().lacks_catalog(), process.access.generation())
    };
    let members = sim.committed_configuration().unwrap().clone();
    let member = sim.enrol(id, &members, false).unwrap();
    let (lacked, logins) = later(sim);
    let change = Change::one(MemberChange::AddLearner { id, member });
    sim.request(sim.leader().unwrap(), Request::Reconfigure(change));
    let (lacks, new_logins) = later(sim);
    assert!(lacked && !lacks && new_logins > logins, "logins are judged again");
}
