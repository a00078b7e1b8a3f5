//! A write that waits behind slow entries gets the time at which it runs, so its TTL starts then.

use bytes::BytesMut;

use super::cluster::{Cluster, config, write};
use crate::replica::envelope::Envelope;
use crate::replica::{Config, Outcome, Request, Tag, Wrapped};
use crate::time::Micros;

const HEAVY: &str = "toil 1000";
const PAUSE: Micros = 2_000_000;

/// Three nodes that run [`HEAVY`] as a task, and their leader.
fn cluster() -> (Cluster, u64) {
    let mut cluster = Cluster::new(3, |id| Config { step_work: 300, ..config(id) });
    let replicas = cluster.nodes.values_mut().flat_map(|node| &mut node.replica);
    replicas.for_each(|replica| replica.defer_heavy_work(1000));
    let leader = cluster.elect();
    (cluster, leader)
}

/// A write that its node has already packed as the data of an entry.
fn wrapped(command: &str) -> Request {
    Request::Wrapped(Wrapped(Envelope::Write(command.as_bytes()).encode(&mut BytesMut::new())))
}

/// Lets so many heavy entries take a [`PAUSE`] each. Then the write `tag`, which is the last entry, must be
/// answered, and its time must not be older than the end of the pauses.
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
fn a_write_that_arrives_during_a_pause_gets_its_time_afterwards() {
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
fn a_write_that_arrives_before_heavy_entries_are_committed_waits_for_all_of_them() {
    // Together the pauses are longer than the timeout of a request.
    for heavy in [write(HEAVY), wrapped(HEAVY)] {
        let (mut cluster, leader) = cluster();
        let requests = [heavy.clone(), heavy.clone(), heavy, write("lock")];
        let (tags, events): (Vec<_>, _) = requests.map(|it| cluster.event(it)).into_iter().unzip();
        cluster.step(leader, events);
        assert_fresh_after(3, &mut cluster, leader, tags[3]);
    }
}

#[test]
fn a_new_leader_holds_writes_behind_a_heavy_entry_of_the_old_one() {
    let (mut cluster, old) = cluster();
    // The followers get the entry, and never hear that it is committed.
    cluster.request(old, write(HEAVY));
    cluster.kill(old);
    cluster.settle();
    // The write arrives before the new leader has committed anything.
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

#[test]
fn light_entries_get_their_time_only_a_bounded_amount_of_work_ahead() {
    let (mut cluster, leader) = cluster();
    let (tags, events): (Vec<_>, _) = (0..100).map(|_| cluster.event(write("toil 500"))).unzip();
    cluster.step(leader, events);
    let replica = cluster.replica(leader);
    assert_eq!(replica.raft().last_id().index - replica.applied().index, 32);
    cluster.advance(10_000);
    assert!(tags.into_iter().all(|tag| matches!(cluster.end(tag), Some(Outcome::Reply(_)))));
}
