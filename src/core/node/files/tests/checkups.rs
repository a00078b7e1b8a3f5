//! Tests of what follows from the condition that a database reports.

use super::*;
use crate::codec::peer::PeerMessage;
use crate::node::Vitals;
use crate::replica::Damaged;

/// Runs one checkup, without a step of the replica.
fn check(lone: &mut Lone) -> Output {
    let mut start =
        || lone.call(|node| node.files.check_database(&mut Vitals::default(), &mut node.out)).jobs;
    assert_eq!([start(), start()], [vec!["check database"], vec![]], "one checkup runs at a time");
    let job = lone.run_job("check database");
    lone.call(|node| node.job_done(job))
}

#[test]
fn each_warning_of_a_database_is_logged_when_it_begins() {
    let mut only = Lone::only();
    let database = add_database(&mut only);
    for (warning, is_logged) in [("is slow", true), ("is slow", false), ("is large", true)] {
        database.condition.lock().unwrap().warnings = vec![warning.into()];
        assert_eq!(check(&mut only).notes, is_logged.then(|| format!("this node {warning}")).as_slice());
    }
}

#[test]
fn deleted_database_is_written_again_and_takes_no_writes_meanwhile() {
    let mut only = Lone::only();
    let database = add_database(&mut only);
    for is_missing in [true, false] {
        database.condition.lock().unwrap().is_missing = is_missing;
        check(&mut only);
        assert_eq!(
            (asks_for_snapshot(&mut only), only.node.gauges().is_disk_full()),
            (is_missing, is_missing)
        );
    }
}

/// Lets a node with a damaged database get a report from each of its `reporting` peers, and run two checkups. Returns
/// whether the node gives its database up.
fn replaces_database(mut lone: Lone, reporting: usize, damaged: Option<NodeId>) -> bool {
    // A node takes reports only after it has made its own.
    lone.step(Event::Vitals(Box::default()));
    add_database(&mut lone).condition.lock().unwrap().damage = Some(Damaged("page 7".into()));
    for peer in Vec::from_iter(lone.node.network.links.peers().take(reporting)) {
        let has_damaged_database = damaged == Some(peer);
        let vitals = Vitals { leader: lone.node.situation.leader, has_damaged_database, ..Vitals::default() };
        lone.link = lone.node.network.links.link_of(peer).unwrap();
        lone.receive(&PeerMessage::Vitals(vitals.into()));
    }
    let advice = if lone.node.situation.options.repairs_itself {
        "it replaces the database"
    } else {
        "replace the node"
    };
    assert_eq!((check(&mut lone).count_notes(advice), lone.node.out.fault()), (1, &None));
    check(&mut lone);
    lone.node.out.fault().is_some()
}

fn repairing(mut lone: Lone) -> Lone {
    lone.node.situation.options.repairs_itself = true;
    lone
}

#[test]
fn damaged_database_is_replaced_only_while_the_cluster_can_spare_the_node() {
    assert!(replaces_database(repairing(Lone::follower()), 2, None));
    assert!(!replaces_database(Lone::follower(), 2, None), "self-repair is off");
    assert!(!replaces_database(repairing(Lone::follower()), 1, None), "the majority may need it");
    assert!(!replaces_database(repairing(Lone::leader()), 2, None), "it leads");
}

#[test]
fn damaged_follower_waits_for_a_damaged_leader_and_for_damaged_nodes_with_lower_ids() {
    for (own, damaged, replaces) in [(1, 3, false), (2, 1, false), (1, 2, true), (2, 9, true)] {
        let follower = repairing(Lone::follower_of(own, 3));
        assert_eq!(replaces_database(follower, 2, Some(NodeId(damaged))), replaces, "{own}, {damaged}");
    }
}

#[test]
fn database_is_interrupted_when_its_node_stops_or_halts() {
    for event in [Event::Stop, Event::DiskDone { batch: 0, result: Err(DiskError::Io(None, 5)) }] {
        let mut only = Lone::only();
        let database = add_database(&mut only);
        only.step(event);
        assert!(database.is_interrupted.load(Relaxed));
    }
}

#[test]
fn damage_is_counted_once_and_appears_in_the_next_health_report() {
    let mut only = Lone::only();
    let damage = Some(Damaged("page 7".into()));
    *add_database(&mut only).condition.lock().unwrap() =
        Condition { engine: "v1".into(), damage, ..Condition::default() };
    check(&mut only);
    assert!(only.node.out.is_replica_due, "a leader must hand over without waiting for an event");
    check(&mut only);
    let mut own = Vitals::default();
    only.call(|node| node.files.check_database(&mut own, &mut node.out));
    assert_eq!((own.engine.as_deref(), own.has_damaged_database), (Some("v1"), true));
    assert_eq!(only.node.out.counters.damaged_files, 1);
}

#[test]
fn first_checkup_starts_a_scrub_unless_scrubs_are_off() {
    for interval in [None, Some(u64::MAX)] {
        let mut only = Lone::only();
        add_database(&mut only);
        only.node.scrub_every(interval);
        for begins in [interval.is_some(), false] {
            check(&mut only);
            assert_eq!(only.node.files.next_slice_at().is_some(), begins);
            only.node.files.scrubs.slice_at = None;
        }
    }
}
