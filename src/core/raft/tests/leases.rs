//! Tests of read leases, which let a leader serve reads without a heartbeat round (Raft dissertation §6.4.1).

use super::super::*;
use super::cluster::{Cluster, WALL, configuration};
use super::membership::{N4, acknowledge, add, change, leader};
use super::one::*;

/// Returns a leader that holds a fresh lease of 200 ms: node 2 has just granted the lease for the current
/// heartbeat round.
fn leased() -> One {
    let mut one = One::with(Config { lease: Some(200_000), ..Config::new(ME, 1) }, &[1, 2, 3], &[], 0, &[]);
    one.lead();
    acknowledge(&mut one);
    one.pass(50_000);
    let State::Leader(lead) = &one.raft.state else { panic!() };
    let round = lead.round;
    one.receive(2, Message::LeaseGranted { term: 1, round });
    one
}

fn is_served_at_once(one: &mut One) -> bool {
    one.step(Event::Read { read: 9 }).contains(&Action::ReadReady { read: 9, index: 2 })
}

#[test]
pub(super) fn leader_serves_reads_immediately_until_its_lease_expires() {
    let mut one = leased();
    one.now += 199_999;
    assert!(is_served_at_once(&mut one));
    one.now += 1;
    assert!(!is_served_at_once(&mut one));
    let mut off = leader(&[1, 2, 3], &[]);
    off.pass(50_000);
    off.receive(2, Message::HeartbeatReply { term: 1, round: 1, wall: WALL });
    assert!(!is_served_at_once(&mut off), "it is off by default");
}

#[test]
pub(super) fn leadership_transfer_revokes_the_lease_even_if_the_transfer_fails() {
    let mut one = leased();
    one.step(Event::Transfer { transfer: 7, to: Some(N2) });
    assert!(!is_served_at_once(&mut one));
    for _ in 0..8 {
        one.pass(50_000);
        let State::Leader(lead) = &one.raft.state else { panic!() };
        let round = lead.round;
        one.receive(3, Message::HeartbeatReply { term: 1, round, wall: WALL });
        one.receive(3, Message::LeaseGranted { term: 1, round });
    }
    // The transfer has timed out, but its `TimeoutNow` may still reach node 2 and start an election, so the
    // lease must stay disabled.
    assert!(!is_served_at_once(&mut one));
}

#[test]
pub(super) fn membership_change_revokes_the_read_lease() {
    let mut one = leased();
    one.step(change(vec![add(N4)]));
    assert!(!is_served_at_once(&mut one));
}

/// An unreachable voter may have restarted, and forgotten that it granted a lease.
#[test]
fn lease_is_revoked_when_a_voter_that_granted_it_becomes_unreachable() {
    let mut one = leased();
    one.step(Event::Unreachable { peer: N3 });
    assert!(is_served_at_once(&mut one), "that one had promised nothing");
    one.step(Event::Unreachable { peer: N2 });
    assert!(!is_served_at_once(&mut one));
}

#[test]
fn voter_grants_only_leases_shorter_than_its_election_timeout() {
    for (length, check_quorum, grants) in [(ET - 1, true, true), (ET, true, false), (1, false, false)] {
        let mut one = One::with(Config { check_quorum, ..Config::new(ME, 1) }, &[1, 2, 3], &[], 1, &[]);
        let out = sent(&one.receive(2, Message::Lease { term: 1, round: 4, length }));
        let granted = (N2, Message::LeaseGranted { term: 1, round: 4 });
        assert_eq!(out.contains(&granted), grants, "{length} {out:?}");
        let later = sent(&one.receive(2, Message::Lease { term: 2, round: 4, length: 1 }));
        assert_eq!(later, [], "its term is not on disk");
    }
}

/// Node 1 has a longer election timeout than the others, and a lease that fits only its own timeout. This
/// happens while settings are changed node by node.
#[test]
pub(super) fn lease_reads_are_not_stale_if_peers_have_shorter_election_timeouts() {
    for seed in 0..50 {
        let mut cluster = Cluster::new(&configuration(&[1, 2, 3], &[]), |id| match id {
            NodeId(1) => Config { lease: Some(250_000), ..Config::new(id, seed) },
            _ => Config { election_timeout: 100_000, heartbeat_interval: 30_000, ..Config::new(id, seed) },
        });
        [1, 2, 3].into_iter().for_each(|id| cluster.start(NodeId(id)));
        cluster.run_for(2_000_000);
        let first = cluster.leader().unwrap();
        if first != ME {
            let event = cluster.transfer(Some(ME));
            cluster.step(first, vec![event]);
            cluster.run_for(2_000_000);
        }
        assert_eq!(cluster.leader(), Some(ME));
        cluster.cut.extend([N2, N3].into_iter().flat_map(|other| [(ME, other), (other, ME)]));
        for _ in 0..60 {
            cluster.run_for(5_000);
            if let Some(next) = cluster.leader().filter(|&id| id != ME) {
                let event = cluster.proposal("new".into());
                cluster.step(next, vec![event]);
                cluster.settle();
                // Read at the old leader. The test cluster panics if the read index is below what any node has
                // committed.
                let event = cluster.read();
                cluster.step(ME, vec![event]);
            }
        }
    }
}

#[test]
fn config_rejects_a_lease_that_is_zero_too_long_or_without_check_quorum() {
    for (lease, check_quorum) in [(0, true), (300_000, true), (200_000, false)] {
        let config = Config { lease: Some(lease), check_quorum, ..Config::new(ME, 1) };
        assert!(config.validate().is_err());
    }
}

#[test]
fn lease_ends_when_a_voter_that_granted_it_restarts() {
    let mut one = leased();
    one.step(Event::Restarted { peer: N2 });
    assert!(!is_served_at_once(&mut one));
}

#[test]
fn lease_serves_no_read_while_reads_are_paused() {
    let mut one = leased();
    one.raft.pause_reads(true);
    assert!(!is_served_at_once(&mut one));
}

#[test]
fn leader_records_only_the_latest_grant_of_each_peer() {
    let mut one = leased();
    one.receive(2, Message::LeaseGranted { term: 1, round: 0 });
    one.receive(9, Message::LeaseGranted { term: 1, round: 1 });
    assert_eq!(leading(&mut one.raft).lease.granted, [(N2, 1)].into());
}
