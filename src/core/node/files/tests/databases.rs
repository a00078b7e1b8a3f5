//! Tests of the jobs of a state on disk, and of their failures.

use super::*;
use crate::node::Fault;
use crate::node::files::reserve::SaveCopy;
use crate::replica::Outcome;
use crate::replica::tests::durable::database::{Disk, Readers, disk, fail};
use crate::storage::{DiskJob, LoadError, SaveSnapshot};

fn only(readers: Readers) -> Lone {
    disk(|it| *it = Disk::new(readers));
    Lone::on_disk().upgraded()
}

/// Submits a write, and returns once its entry is committed and a batch is about to apply it.
fn begin_batch(only: &mut Lone) {
    only.ask(1, write("a"));
    assert_eq!(only.sync().jobs, ["batch"]);
}

#[test]
fn query_runs_in_a_lane_and_frozen_readers_without_a_query_are_dropped() {
    let mut only = only(Readers::Frozen);
    assert_eq!(only.ask(1, read()).jobs, ["batch"]);
    assert_eq!(only.jobs[0].query_lane(), None);
    let output = only.finish_job("batch");
    assert_eq!((output.jobs, output.discards, only.jobs[0].query_lane()), (vec!["queries"], 1, Some(0)));
    assert_eq!(only.finish_job("queries").replies, [(1, reply("0"))]);
}

#[test]
fn failed_query_halts_the_node_and_its_reply_stays_unsent() {
    let mut only = only(Readers::Live);
    assert!(only.node.files.shared_database().is_some());
    assert_eq!(only.ask(1, read()).jobs, ["queries"]);
    fail("statement", false);
    let output = only.finish_job("queries");
    assert_eq!(output.end, Some(Err(Fault::State("the disk is full".into()))));
    assert_eq!((output.replies, output.discards), (vec![(1, refused(Refused::Stopping))], 1));
}

#[test]
fn failed_command_halts_the_node_with_the_index_of_its_entry() {
    let mut only = only(Readers::None);
    begin_batch(&mut only);
    fail("statement", false);
    let (job, index) = (only.run_job("batch"), only.node.facts().unwrap().last);
    assert_eq!(job.interrupted_entry(), Some(index));
    let output = only.step(Event::JobDone(job));
    assert_eq!(output.notes, [format!("the database has failed in the log entry at index {index}")]);
    assert_eq!(output.end, Some(Err(Fault::State("the disk is full".into()))));
    assert_eq!((output.replies, output.discards), (vec![(1, Outcome::Undetermined)], 1));
}

#[test]
fn database_that_a_batch_finds_damaged_is_kept_for_its_repair() {
    let mut only = only(Readers::None);
    begin_batch(&mut only);
    // The only voter could not be repaired.
    *only.node.network.roster_mut() = Default::default();
    only.node.situation.options.repairs_itself = true;
    fail("statement", true);
    let job = only.run_job("batch");
    assert_eq!(only.call(|node| node.job_done(job)).discards, 0);
    assert!(only.node.out.fault().is_some() && only.node.startup.database().is_some());
}

#[test]
fn database_of_a_newer_format_halts_the_node_before_it_reads_its_directory() {
    let format = 2_u32.to_le_bytes();
    let record = [&format[..], &crate::checksum::of(&format, 0).to_le_bytes()].concat();
    disk(|it| {
        *it = Disk::new(Readers::None);
        it.records.insert(0, record);
    });
    let output = Lone::on_disk().settle();
    let outdated = Fault::Raft(crate::raft::Fault::Outdated { version: None });
    assert_eq!((output.end, output.jobs), (Some(Err(outdated)), vec![]));
}

/// The database may hold a part of the snapshot.
#[test]
fn import_of_a_corrupt_snapshot_halts_the_node() {
    let mut only = only(Readers::None);
    let error = LoadError::Corrupt { file: FileName::SpareSnapshot, what: "is torn" };
    only.call(|node| node.files.imported(snapshot(9, 9).id, Err(error), &mut lend!(node)));
    assert!(
        matches!(only.node.out.fault(), Some(Fault::Directory(text)) if text.contains("start this node again"))
    );
}

#[test]
fn copy_is_counted_and_its_failure_is_logged_with_the_cause() {
    for (is_readable, is_full, warning) in
        [(true, false, None), (false, false, Some("could not export")), (true, true, Some("could not copy"))]
    {
        let mut only = only(Readers::None);
        if !is_readable {
            fail("read", false);
        }
        only.node.files.disk.copies.as_mut().unwrap().reserve.free_before = 9;
        let (point, export) = only.node.replica().unwrap().export().unwrap();
        let (mut copy, mut last) =
            (SaveCopy::new(SaveSnapshot::new(&only.node.situation.identity.unwrap(), point, export)), None);
        while let Some(op) = copy.next(last) {
            last = Some(if is_full {
                Err(DiskError::NoSpace(FileName::SpareSnapshot))
            } else {
                only.disk.perform(op)
            });
        }
        let output = only.call(|node| node.files.copy_saved(copy, &mut lend!(node)));
        let (counters, copies) = (only.node.out.counters, only.node.files.disk.copies.unwrap());
        let counts = (counters.snapshots_saved, counters.snapshots_failed);
        if let Some(warning) = warning {
            assert_eq!((counts, output.count_notes(warning), copies.offered), ((0, 1), 1, None));
        } else {
            let file = FileName::snapshot(copies.offered.unwrap().last);
            assert_eq!((counts, copies.reserve.free_before), ((1, 0), 0));
            assert!(copies.len >= only.disk.bytes(file).len() as u64);
        }
    }
}

#[test]
fn stop_waits_for_the_batch_that_is_running() {
    let mut only = only(Readers::None);
    begin_batch(&mut only);
    let batch = only.run_job("batch");
    only.step(Event::Stop);
    only.after(2 * ELECTION);
    assert_eq!(only.settle().end, None);
    only.step(Event::JobDone(batch));
    assert_eq!(only.settle().end, Some(Ok(())));
}

#[test]
fn housekeeping_measures_the_free_space_for_an_open_backup() {
    let mut only = only(Readers::None);
    only.step(Event::DiskFree(1 << 30));
    let _backup = only.node.backup().unwrap();
    assert!(only.after(1_000_000).jobs.contains(&"measure space"));
}
