//! Tests of the copy that a leader makes of its database for a follower: when it is made, kept and given up.

use std::sync::{Arc, Mutex};

use super::*;
use crate::node::testing::conformance::tests::{Adder, Content, Flaw};
use crate::node::{Action, Event};
use crate::raft::LogIndex;
use crate::storage::FileName;
use crate::typed::OnDisk;

const LEADER: NodeId = NodeId(1);
const BEHIND: NodeId = NodeId(3);

const MIB: u64 = 1 << 20;

/// The space that stays free beside an empty copy: 8 MiB and two segments.
const RESERVE: u64 = 8 * MIB + (128 << 10);

type Databases = Cluster<OnDisk<Adder>>;

/// Returns a cluster whose follower `BEHIND` needs a copy, and whose leader has `free` bytes. The follower's disk is
/// stalled, so that it takes no copy until the test allows it.
fn needing_a_copy(flaw: Flaw, free: u64) -> Databases {
    let files: [Arc<Mutex<Content>>; 4] = Default::default();
    let keep_no_log =
        |config: &mut Config| (config.snapshot_log_bytes, config.segment_bytes) = (None, 64 << 10);
    let mut cluster =
        Cluster::on_disk(3, keep_no_log, move |id| Adder::open(flaw, &files[id.0 as usize]).into());
    cluster.crash(BEHIND);
    cluster.write(7).unwrap();
    // The leader would make a copy at once for a follower that it has heard within an election timeout.
    cluster.run_for(300_001);
    cluster.step(LEADER, Event::TakeSnapshot);
    cluster.settle();
    leader(&mut cluster).member.as_mut().unwrap().replica.set_stored_log(LogIndex::MAX, LogIndex::MAX);
    cluster.step(LEADER, Event::DiskFree(free));
    cluster.start(BEHIND);
    cluster.run_until(|it| it.node(BEHIND).is_running());
    cluster.stall_disk(BEHIND, true);
    cluster
}

fn leader(cluster: &mut Databases) -> &mut Node<Recorded<OnDisk<Adder>>> {
    cluster.machine_mut(LEADER).process.as_mut().unwrap().embedded.node_mut()
}

fn has_job(cluster: &Databases, name: &str) -> bool {
    cluster.process(LEADER).jobs.iter().any(|job| job.name() == name)
}

fn is_offered(cluster: &Databases) -> bool {
    cluster.node(LEADER).replica().unwrap().raft().offered_snapshot().is_some()
}

fn has_file(cluster: &Databases) -> bool {
    cluster.machine(LEADER).disk.names().any(|it| matches!(it, FileName::Snapshot { .. }))
}

fn count_notes(cluster: &Databases, text: &str) -> usize {
    cluster.notes(LEADER).iter().filter(|note| note.contains(text)).count()
}

/// Runs the leader's housekeeping as if `time` had passed, and returns whether the copy is still offered.
fn is_offered_after(cluster: &mut Databases, time: Micros) -> bool {
    let node = leader(cluster);
    node.situation.now.mono += time;
    node.files.housekeep_database(&mut lend!(node));
    is_offered(cluster)
}

#[test]
fn copy_is_deleted_once_the_follower_has_imported_it() {
    let mut cluster = needing_a_copy(Flaw::None, u64::MAX);
    cluster.run_until(is_offered);
    cluster.run_for(10_000);
    assert!(has_file(&cluster) && cluster.node(LEADER).files.sending().contains_key(&BEHIND));
    cluster.stall_disk(BEHIND, false);
    cluster.run_for(10_000);
    assert!(!is_offered_after(&mut cluster, 0));
    cluster.step(LEADER, Event::Wake);
    cluster.settle();
    assert_eq!((has_file(&cluster), cluster.node(BEHIND).out.counters.snapshots_installed), (false, 1));
}

#[test]
fn copy_is_kept_for_a_minute_after_its_follower_has_last_answered() {
    let mut cluster = needing_a_copy(Flaw::None, u64::MAX);
    cluster.run_until(is_offered);
    cluster.run_for(10_000);
    cluster.crash(BEHIND);
    let used_at = cluster.node(LEADER).situation.now.mono;
    assert!(is_offered_after(&mut cluster, 0));
    leader(&mut cluster).timers.housekeep_from(used_at);
    cluster.run_for(400_000);
    let left = used_at + 60_000_000 - cluster.node(LEADER).situation.now.mono;
    assert_eq!([left - 1, 1].map(|time| is_offered_after(&mut cluster, time)), [true, false]);
}

#[test]
fn finished_copy_is_deleted_once_the_reserve_is_not_free() {
    let mut cluster = needing_a_copy(Flaw::None, u64::MAX);
    cluster.run_until(is_offered);
    cluster.run_for(10_000);
    for (free, is_kept) in [(RESERVE, true), (RESERVE - 1, false)] {
        cluster.step(LEADER, Event::DiskFree(free));
        cluster.settle();
        assert_eq!(
            (has_file(&cluster), count_notes(&cluster, "has abandoned a copy")),
            (is_kept, usize::from(!is_kept))
        );
    }
}

#[test]
fn copy_that_would_not_fit_is_made_once_there_is_space() {
    let mut cluster = needing_a_copy(Flaw::NoneWithLongExport, RESERVE + 3 * MIB);
    cluster.run_until(|it| count_notes(it, "makes no copy") > 0);
    assert!(cluster.node(LEADER).warnings().concat().contains("cannot copy its database"));
    // An idle node has no other job after which the driver would report the free space.
    let node = leader(&mut cluster);
    node.files.housekeep_database(&mut lend!(node));
    assert!(
        matches!(node.take_actions().iter().next(), Some(Action::Job(job)) if job.name() == "measure space")
    );
    assert_eq!((has_file(&cluster), cluster.node(LEADER).out.counters.snapshots_failed), (false, 1));
    cluster.step(LEADER, Event::DiskFree(RESERVE + 6 * MIB));
    cluster.run_until(|it| has_job(it, "copy database"));
}

#[test]
fn shortage_that_has_ended_during_the_batch_is_not_reported() {
    // An export of exactly 3 MiB needs a sixteenth more, and that alone is not enough to go on.
    for (more, failures) in [(0, 1), (17, 0)] {
        let mut cluster = needing_a_copy(Flaw::NoneWithLongExport, 0);
        cluster.run_until(|it| has_job(it, "batch"));
        cluster.step(LEADER, Event::DiskFree(RESERVE + 3 * MIB / 16 * 17 + more));
        cluster.sync(LEADER);
        assert_eq!(cluster.node(LEADER).out.counters.snapshots_failed, failures);
    }
}

#[test]
fn long_copy_looks_at_the_free_space_after_each_slice() {
    for (free, saved) in [(RESERVE + MIB, 1), (RESERVE, 0)] {
        let mut cluster = needing_a_copy(Flaw::NoneWithLongExport, 100 * MIB);
        cluster.run_until(|it| has_job(it, "copy database"));
        cluster.step(LEADER, Event::DiskFree(free));
        for is_paused in [true, false] {
            cluster.sync(LEADER);
            assert_eq!(has_job(&cluster, "copy database"), is_paused);
        }
        let counters = cluster.node(LEADER).out.counters;
        assert_eq!((counters.snapshots_saved, counters.snapshots_failed), (saved, 1 - saved));
        let notes = ["has abandoned a copy", "could not copy"].map(|text| count_notes(&cluster, text) as u64);
        assert_eq!(notes, [1 - saved, 0]);
    }
}

#[test]
fn copy_that_finds_the_disk_full_is_logged() {
    let mut cluster = needing_a_copy(Flaw::None, u64::MAX);
    cluster.run_until(|it| has_job(it, "copy database"));
    cluster.machine_mut(LEADER).disk.full_in_sync = Some(0);
    cluster.sync(LEADER);
    assert_eq!((count_notes(&cluster, "could not copy the database"), is_offered(&cluster)), (1, false));
}
