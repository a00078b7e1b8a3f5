//! Tests that a write that waits behind slow entries gets its timestamp only when it can run, so that the wait
//! does not shorten its TTL.

use bytes::BytesMut;

use super::cluster::{Cluster, config, write};
use crate::replica::envelope::Envelope;
use crate::replica::{Config, Outcome, Refused, Request, Tag, Wrapped};
use crate::time::Micros;

const HEAVY: &str = "toil 1000";
const PAUSE: Micros = 2_000_000;

/// Creates a three-node cluster in which the command [`HEAVY`] runs as a background task. Returns the cluster
/// and its leader.
fn cluster() -> (Cluster, u64) {
    cluster_of(3)
}

fn cluster_of(size: u64) -> (Cluster, u64) {
    let mut cluster = Cluster::new(size, |id| Config { step_work: 300, ..config(id) });
    let replicas = cluster.nodes.values_mut().flat_map(|node| &mut node.replica);
    replicas.for_each(|replica| replica.defer_heavy_work(1000));
    let leader = cluster.elect();
    (cluster, leader)
}

/// Returns a write request that is already encoded as the data of a log entry, as a node does for long
/// commands.
fn wrapped(command: &str) -> Request {
    Request::Wrapped(Wrapped(Envelope::Write(command.as_bytes()).encode(&mut BytesMut::new())))
}

/// Lets `pauses` heavy entries finish, each after [`PAUSE`] microseconds. Then asserts that the write `tag`,
/// which is the last entry, has been answered, and that its timestamp is not earlier than the end of the last
/// heavy entry.
fn assert_fresh_after(pauses: usize, cluster: &mut Cluster, leader: u64, tag: Tag) {
    let mut end = 0;
    for _ in 0..pauses {
        cluster.advance(PAUSE);
        assert_eq!(cluster.end(tag), None);
        end = cluster.replica(leader).raft().next_entry().expect("it leads").1.cluster_ms;
        cluster.finish_tasks();
    }
    cluster.advance(10_000);
    assert!(matches!(cluster.end(tag), Some(Outcome::Reply(_))), "{:?}", cluster.end(tag));
    let raft = cluster.replica(leader).raft();
    let time = raft.stamp_of(raft.last_id()).expect("it is in memory").cluster_ms;
    assert!(time >= end, "the write has a time {} ms before it ran", end - time);
}

#[test]
fn write_is_timestamped_after_a_running_slow_command_finishes() {
    for lock in [write("lock"), wrapped("lock")] {
        let (mut cluster, leader) = cluster();
        cluster.request(leader, write(HEAVY));
        cluster.settle();
        assert!(cluster.replica(leader).is_state_lent());
        let tag = cluster.request(leader, lock);
        assert_fresh_after(1, &mut cluster, leader, tag);
    }
}

#[test]
fn write_is_timestamped_after_queued_slow_commands_finish() {
    // The three heavy entries together take longer than the request timeout, so this also checks that deadlines
    // are extended.
    for heavy in [write(HEAVY), wrapped(HEAVY)] {
        let (mut cluster, leader) = cluster();
        let requests = [heavy.clone(), heavy.clone(), heavy, write("lock")];
        let (tags, events): (Vec<_>, _) = requests.map(|it| cluster.event(it)).into_iter().unzip();
        cluster.step(leader, events);
        assert_fresh_after(3, &mut cluster, leader, tags[3]);
    }
}

#[test]
fn new_leader_delays_writes_until_an_inherited_slow_command_finishes() {
    let (mut cluster, old) = cluster();
    // The followers receive the entry, but the leader crashes before it can tell them that the entry is
    // committed.
    cluster.request(old, write(HEAVY));
    cluster.kill(old);
    cluster.settle();
    // Stop as soon as there is a new leader, so that the write arrives before that leader has committed
    // anything.
    let leader = loop {
        cluster.advance_until(10_000, |cluster| cluster.leader().is_some());
        if let Some(leader) = cluster.leader() {
            break leader;
        }
    };
    assert!(!cluster.replica(leader).is_state_lent());
    let tag = cluster.request(leader, write("lock"));
    assert_fresh_after(1, &mut cluster, leader, tag);
}

/// A new leader holds its queue until its first commit, by which time the transfer may have failed.
#[test]
fn held_write_is_refused_with_an_earlier_write_that_a_transfer_has_stopped() {
    let (mut cluster, old) = cluster_of(5);
    cluster.advance(100_000);
    cluster.kill(old);
    while cluster.leader().is_none() {
        cluster.advance_until(10_000, |cluster| cluster.leader().is_some());
    }
    let leader = cluster.leader().unwrap();
    // One follower answers, which suffices for a transfer, but not for a commit.
    (1..=5).filter(|id| ![old, leader].contains(id)).take(2).for_each(|id| cluster.kill(id));
    cluster.settle();
    let requests = [Request::Transfer(None), write("a"), write(HEAVY)];
    let (tags, events): (Vec<_>, _) = requests.into_iter().map(|it| cluster.event(it)).unzip();
    cluster.step(leader, events);
    assert_eq!(cluster.end(tags[0]), None, "the transfer is under way");
    let refusals = [Refused::Transferring, Refused::AfterRefusal].map(Outcome::Refused);
    assert_eq!([cluster.end(tags[1]), cluster.end(tags[2])], refusals.each_ref().map(Some));
}

#[test]
fn leader_limits_the_total_cost_of_unapplied_writes() {
    let (mut cluster, leader) = cluster();
    let (tags, events): (Vec<_>, _) = (0..100).map(|_| cluster.event(write("toil 500"))).unzip();
    cluster.step(leader, events);
    let replica = cluster.replica(leader);
    assert_eq!(replica.raft().last_id().index - replica.applied().index, 32);
    cluster.advance(10_000);
    assert!(tags.into_iter().all(|tag| matches!(cluster.end(tag), Some(Outcome::Reply(_)))));
}
