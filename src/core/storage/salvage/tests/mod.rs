//! Tests of salvage on directories that a model cluster has written. Nodes are numbered from 0 here.

#![expect(clippy::single_range_in_vec_init, reason = "a plan lists its missing entries as ranges")]

mod cluster;
mod random;

use self::cluster::Cluster;
use super::*;
use crate::raft::{DiskId, LogId, Promise};
use crate::storage::{DiskOp, FileName, WritePromises};

const ALL: &[usize] = &[0, 1, 2];

/// Returns a cluster in which node 0 has written the entries 2 to 25 in records of four entries. Node 1 has
/// them in records of one entry, and node 2 in records of two.
fn written() -> Cluster {
    let mut cluster = Cluster::new();
    assert!(cluster.elect(0, 1));
    (0..6).for_each(|_| write_four(&mut cluster));
    cluster.stop();
    cluster
}

fn write_four(cluster: &mut Cluster) {
    cluster.append(0, 4);
    (0..4).for_each(|_| cluster.replicate(0, 1, 1));
    (0..2).for_each(|_| cluster.replicate(0, 2, 2));
}

/// Returns the terms of the log that `plan` rebuilds from its last base.
fn terms(cluster: &Cluster, plan: &Plan) -> Vec<u64> {
    cluster.rebuild(plan, plan.bases.last().unwrap()).iter().map(|it| it.id.term).collect()
}

fn assert_whole(cluster: &Cluster, plan: &Plan) {
    assert!(plan.is_proven && plan.is_complete(), "{plan:#?}");
    assert_eq!(cluster.rebuild(plan, plan.bases.last().unwrap()), cluster.acknowledged);
}

#[test]
fn three_directories_with_different_damaged_records_give_every_write() {
    for in_header in [false, true] {
        let mut cluster = written();
        for (node, index) in [(0, 7), (1, 8), (2, 20)] {
            cluster.nodes[node].damage(index, in_header);
        }
        assert_whole(&cluster, &cluster.plan(ALL));
    }
}

#[test]
fn plan_names_the_entry_that_every_directory_lacks_and_where() {
    let mut cluster = written();
    let places: Vec<_> = (0..3).map(|node| cluster.nodes[node].damage(8, node == 1)).collect();
    let plan = cluster.plan(ALL);
    assert_eq!((&plan.missing[..], plan.reach(), plan.is_proven), (&[8..=8][..], 7, false));
    let found: Vec<_> =
        plan.directories.iter().flat_map(|it| &it.damage).map(|it| (it.file, it.offset)).collect();
    assert_eq!(found, places);
    assert_eq!(cluster.plan(&[0]).missing, [6..=9]);
}

#[test]
fn older_snapshot_of_another_directory_replaces_a_damaged_snapshot() {
    let mut cluster = written();
    cluster.compact(1);
    write_four(&mut cluster);
    cluster.compact(0);
    cluster.stop();
    let snapshot = FileName::snapshot(LogId::new(1, 29));
    cluster.nodes[0].disk.spoil(snapshot, |bytes| bytes[400] ^= 1);
    cluster.nodes[1].damage(27, false);
    let plan = cluster.plan(&[0, 1]);
    assert_whole(&cluster, &plan);
    assert_eq!(plan.bases.last().unwrap().last.index, 24);
    assert_eq!(plan.directories[0].damage[0].file, snapshot);
}

#[test]
fn damaged_identity_vote_and_segment_header_lose_no_entry() {
    let mut cluster = written();
    for node in &mut cluster.nodes {
        node.disk.spoil(FileName::Identity, Vec::clear);
        node.disk.spoil(FileName::Vote, |bytes| bytes.fill(0));
        node.disk.spoil(FileName::Segment(1), |bytes| bytes[30] ^= 1);
    }
    let plan = cluster.plan(ALL);
    assert_whole(&cluster, &plan);
    assert!(plan.directories.iter().all(|it| it.damage.len() == 3));
}

/// Returns a cluster in which node 0 wrote the entries 2 to 4 in term 1, of which only entry 2 was committed.
/// One record of node 0 then replaces the entries 3 and 4 with those of term 2, and the next holds entry 5.
fn truncated() -> Cluster {
    let mut cluster = Cluster::new();
    assert!(cluster.elect(0, 1));
    cluster.append(0, 1);
    cluster.replicate(0, 1, 1);
    cluster.append(0, 2);
    assert!(cluster.elect(1, 2));
    cluster.append(1, 3);
    cluster.replicate(1, 0, 2);
    cluster.replicate(1, 0, 1);
    cluster.stop();
    cluster
}

#[test]
fn entries_that_a_damaged_record_replaced_are_never_used() {
    for in_header in [false, true] {
        let mut cluster = truncated();
        cluster.nodes[0].damage(3, in_header);
        let alone = cluster.plan(&[0]);
        assert_eq!((terms(&cluster, &alone), &alone.missing[..]), (vec![0, 1], &[3..=4][..]));
        assert_whole(&cluster, &cluster.plan(&[0, 1]));
    }
}

#[test]
fn highest_term_loses_against_a_committed_entry() {
    // As in figure 8 of the Raft paper, node 2 has entry 2 of term 2, but entry 2 of term 1 is committed.
    let mut cluster = Cluster::new();
    assert!(cluster.elect(0, 1));
    cluster.append(0, 1);
    assert!(cluster.elect(2, 1));
    cluster.append(2, 1);
    assert!(cluster.elect(0, 1));
    cluster.append(0, 1);
    cluster.replicate(0, 1, 1);
    cluster.replicate(0, 1, 1);
    cluster.add_learner();
    cluster.replicate(0, 3, 1);
    cluster.stop();
    let plan = cluster.plan(&[2, 3]);
    assert_eq!((terms(&cluster, &plan), plan.is_proven), (vec![0, 1], false));
}

#[test]
fn majority_proves_that_a_damaged_last_entry_was_never_acknowledged() {
    let mut cluster = written();
    cluster.append(0, 1);
    cluster.stop();
    cluster.nodes[0].damage(26, false);
    assert_whole(&cluster, &cluster.plan(ALL));
    assert_eq!(cluster.plan(&[0, 1]).missing, [26..=26], "node 2 might have acknowledged the entry");
}

#[test]
fn directory_with_a_cut_log_does_not_count_towards_the_proof() {
    let mut cluster = written();
    for node in &mut cluster.nodes[..2] {
        let record = node.records.last().unwrap().clone();
        node.disk.spoil(record.file, |bytes| bytes.truncate(record.bytes.start));
    }
    let plan = cluster.plan(ALL);
    assert!(plan.is_complete() && !plan.is_proven && plan.reach() == 25);
    let plan = cluster.plan(&[0, 1]);
    assert!(plan.is_end_lost && plan.missing.is_empty() && plan.reach() == 24);
}

#[test]
fn last_record_without_proof_of_a_sync_is_dropped_but_not_proven_harmless() {
    let mut cluster = written();
    cluster.append(0, 1);
    cluster.replicate(0, 1, 1);
    cluster.nodes[0].damage(26, true);
    cluster.nodes[1].damage(26, false);
    let plan = cluster.plan(ALL);
    assert!(plan.is_complete() && !plan.is_proven && plan.reach() == 25);
}

#[test]
fn log_that_only_names_a_snapshot_does_not_count_towards_the_proof() {
    let mut cluster = Cluster::new();
    assert!(cluster.elect(0, 1));
    // These entries fill the first segment of node 1, so its snapshot switch starts the second segment.
    cluster.append(0, 26);
    cluster.replicate(0, 1, 26);
    cluster.compact(1);
    cluster.stop();
    assert_eq!(cluster.nodes[1].records.last().unwrap().file, FileName::Segment(1 << 32));
    cluster.nodes[1].disk.perform(DiskOp::Remove { file: FileName::Segment(1) }).unwrap();
    let plan = cluster.plan(&[1, 2]);
    assert_eq!((plan.reach(), plan.is_proven), (1, false));
}

#[test]
fn promises_reveal_that_another_directory_is_an_old_copy() {
    let mut cluster = written();
    let identity = cluster.nodes[0].scan().unwrap().identity;
    let promises = [(DiskId(2), Promise::of_log(30))].into_iter();
    cluster.nodes[0].disk.finish(WritePromises::new(&identity, promises, 0, false));
    let plan = cluster.plan(ALL);
    assert_eq!((&plan.missing[..], plan.directories[1].end), (&[26..=30][..], LogEnd::Lost));
}

#[test]
fn plan_refuses_directories_that_are_not_different_disks_of_one_history() {
    let (one, mut other) = (written(), Cluster::new());
    let [first, second] = [0, 1].map(|node| one.nodes[node].scan().unwrap());
    let refusal = |all: &[&Directory]| Plan::new(all.iter().copied().cloned().collect()).unwrap_err();
    assert_eq!(refusal(&[&first, &second, &first]), Mismatch::SameDisk(0, 2));
    let mut foreign = second.clone();
    foreign.owner.cluster += 1;
    assert_eq!(refusal(&[&first, &foreign]), Mismatch::Clusters(0, 1));

    assert!(other.elect(0, 1) && other.elect(1, 2));
    other.append(1, 1);
    other.replicate(1, 2, 1);
    other.stop();
    assert_eq!(refusal(&[&first, &other.nodes[1].scan().unwrap()]), Mismatch::Histories(2));
}

#[test]
fn bare_majority_of_directories_does_not_confirm_that_nothing_is_lost() {
    let cluster = written();
    let verdicts =
        [&[0][..], &[0, 1], ALL].map(|nodes| cluster.plan(nodes)).map(|it| (it.is_proven, it.is_confirmed()));
    assert_eq!(verdicts, [(false, false), (true, false), (true, true)]);
}
