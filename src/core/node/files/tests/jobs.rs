//! Tests of what a driver learns about a job, and of the node's answer to a job that fails.

use super::*;
use crate::node::{Fault, Job, Pace};
use crate::replica::testing::Tape;
use crate::storage::testing::MemoryDisk;
use crate::storage::{DiskJob, DiskOp};

/// Runs `job`, and returns the number of its fsyncs of files. If the disk `is_full`, those fail.
fn run(job: &mut Job<Tape>, disk: &mut MemoryDisk, is_full: bool) -> usize {
    let (mut last, mut fsyncs) = (None, 0);
    while let Some(op) = job.next(last) {
        fsyncs += usize::from(matches!(op, DiskOp::Sync { .. }));
        last = Some(match op {
            DiskOp::Sync { file } if is_full => Err(DiskError::NoSpace(file)),
            op => disk.perform(op),
        });
    }
    fsyncs
}

#[test]
fn each_job_tells_the_driver_how_to_run_it() {
    let traits = |lone: &Lone| {
        let of = |it: &Job<Tape>| (it.name(), it.pace(), it.is_needed_to_start(), it.reads_past_cache());
        Vec::from_iter(lone.jobs.iter().map(of))
    };
    let expected = [
        ("recovery", Pace::Long, true, false),
        ("read promises", Pace::Short, false, false),
        ("early load", Pace::Short, false, false),
    ];
    assert_eq!(traits(&Lone::starting(1, MemoryDisk::default())), expected);

    let mut only = Lone::only();
    assert!(!only.node.is_spare_pressing());
    drop_spares(&mut only);
    only.node.start_scrub();
    only.after(0);
    assert_eq!(traits(&only), [("scrub", Pace::Leisure, false, true), ("upkeep", Pace::Ahead, false, false)]);
    assert!(only.node.is_spare_pressing());
}

#[test]
fn removal_of_an_old_snapshot_is_a_short_job() {
    let mut only = Lone::only();
    save(&mut only);
    commit(&mut only, write("a"));
    only.step(Event::TakeSnapshot);
    assert!(!only.node.is_snapshot_pressing());
    only.finish_job("save snapshot");
    only.sync();
    assert_eq!(Vec::from_iter(only.jobs.iter().map(|it| (it.name(), it.pace()))), [("upkeep", Pace::Short)]);
}

#[test]
fn snapshot_that_keeps_pace_with_the_log_needs_fewer_fsyncs() {
    let fsyncs = [0, 8 << 20].map(|log_bytes| {
        let mut only = Lone::only();
        (0..4).for_each(|_| commit(&mut only, write_of_len(200 << 10)));
        only.step(Event::TakeSnapshot);
        only.jobs[0].keep_pace(log_bytes);
        run(&mut only.jobs[0], &mut only.disk, false)
    });
    assert!(fsyncs[0] > fsyncs[1], "{fsyncs:?}");
}

/// A failed fsync may have dropped the data, so the same file must not be continued.
#[test]
fn full_disk_in_an_fsync_is_told_apart_from_one_in_a_write() {
    let mut only = Lone::only();
    only.step(Event::TakeSnapshot);
    let mut job = only.jobs.remove(0);
    run(&mut job, &mut only.disk, true);
    only.step(Event::JobDone(job));
    assert!(matches!(only.node.files.disk.save_error, Some(DiskError::NotSynced(_))));
}

#[test]
fn full_disk_is_logged_when_it_first_refuses_a_segment_and_when_that_ends() {
    let mut only = Lone::only();
    drop_spares(&mut only);
    for (is_full, warnings, all_clears) in [(true, 1, 0), (true, 0, 0), (false, 0, 1)] {
        only.disk.full = is_full;
        only.call(|node| node.files.housekeep_disk(&mut lend!(node)));
        only.steps(Vec::new());
        let output = only.settle();
        assert_eq!(output.count_notes("could not create the log's next segment"), warnings);
        assert_eq!(output.count_notes("has space for the log's next segment again"), all_clears);
    }
}

#[test]
fn state_that_was_unfit_for_a_snapshot_is_tried_again_once_it_has_changed() {
    let mut only = Lone::only();
    let is_retried = |only: &mut Lone| {
        only.call(|node| node.files.housekeep_disk(&mut lend!(node)));
        asks_for_snapshot(only)
    };
    assert!(!is_retried(&mut only));
    only.node.files.disk.view_error = Some("a value is too deep".into());
    assert_eq!([is_retried(&mut only), is_retried(&mut only)], [true, false]);
    commit(&mut only, write("a"));
    assert!(is_retried(&mut only));
    commit(&mut only, write("b"));
    only.step(Event::TakeSnapshot);
    assert!(!is_retried(&mut only), "a snapshot is being saved");
}

#[test]
fn segment_that_cannot_be_read_for_a_follower_counts_as_damaged() {
    let mut only = Lone::only();
    let segment = newest_segment(&only);
    only.disk.spoil(segment, |bytes| bytes.fill(0xaa));
    only.call(|node| node.files.read_entries(NodeId(2), (1, 2), 1_000, &mut lend!(node)));
    only.finish_job("read entries");
    assert_eq!(Vec::from_iter(only.node.files.damaged_files()), [segment]);
}

#[test]
fn backup_has_the_applied_state_whether_it_is_taken_at_once_or_in_a_visit() {
    let bytes = |mut backup: crate::storage::Backup| {
        let mut bytes = Vec::new();
        while backup.read(1 << 20, &mut bytes) {}
        bytes
    };
    let (mut only, (sender, receiver)) = (Lone::only(), std::sync::mpsc::channel());
    commit(&mut only, write("needle"));
    only.node.visit_for_backup(only.now() + TIMEOUT, move |result| sender.send(result).unwrap());
    only.steps(Vec::new());
    let (visited, last, digest) = receiver.try_recv().unwrap().unwrap();
    let replica = only.node.replica().unwrap();
    assert_eq!((last, digest), (replica.applied(), replica.digest()));
    let direct = bytes(only.node.backup().unwrap());
    assert!(direct.windows(6).any(|it| it == b"needle") && direct == bytes(visited));
}

#[test]
fn idle_mark_is_written_once_after_a_second_without_log_writes() {
    let mut only = Lone::only();
    commit(&mut only, write("a"));
    assert_eq!(
        [(); 3].map(|()| only.call(|node| node.files.housekeep_disk(&mut lend!(node))).log_writes),
        [0, 1, 0]
    );
    assert!(!only.node.files.disk.is_quiet());
}

/// Returns a node whose first segment is obsolete as soon as its pending log write completes.
fn with_an_obsolete_segment() -> (Lone, FileName) {
    let mut only = Lone::only();
    let first = newest_segment(&only);
    (0..2).for_each(|_| commit(&mut only, write_of_len(150 << 10)));
    only.step(Event::TakeSnapshot);
    only.finish_job("save snapshot");
    (only, first)
}

#[test]
fn obsolete_segment_becomes_a_spare_unless_segments_are_archived() {
    for (keeps_segments, spares) in [(false, 3), (true, 2)] {
        let (mut only, _) = with_an_obsolete_segment();
        only.node.keep_segments(keeps_segments);
        only.settle();
        assert_eq!(only.node.member.unwrap().log.segments(), (1, spares));
    }
}

#[test]
fn log_that_is_kept_for_followers_is_given_up_once_a_snapshot_has_found_the_disk_full() {
    for save_error in [None, Some(DiskError::NoSpace(FileName::SpareSnapshot))] {
        let ((mut only, segment), is_kept) = (with_an_obsolete_segment(), save_error.is_none());
        (only.node.files.disk.copies, only.node.files.disk.save_error) = (Some(Box::default()), save_error);
        only.settle();
        assert_eq!(only.disk.names().any(|it| it == segment), is_kept);
    }
}

#[test]
fn io_error_in_a_job_halts_the_node_even_after_a_full_disk() {
    for name in ["remove file", "save snapshot", "upkeep"] {
        let mut only = Lone::only();
        drop_spares(&mut only);
        only.steps(Vec::new());
        only.fail_job("upkeep", &DiskError::NoSpace(FileName::Spare(1)));
        // The next housekeeping starts the upkeep again.
        only.after(1_000_000);
        only.call(|node| node.files.remove_spare_snapshot(&mut node.out));
        only.step(Event::TakeSnapshot);
        let error = DiskError::Io(None, 5);
        assert_eq!(only.fail_job(name, &error).end, Some(Err(Fault::Disk(error))), "{name}");
    }
}

#[test]
fn end_of_a_save_releases_the_older_snapshot_of_an_absent_follower_even_on_a_full_disk() {
    for is_full in [false, true] {
        let mut only = Lone::only();
        only.node.files.transfers.sending.insert(NodeId(2), snapshot(1, 9).id);
        only.step(Event::TakeSnapshot);
        let output = if is_full {
            only.fail_job("save snapshot", &DiskError::NoSpace(FileName::SpareSnapshot))
        } else {
            only.finish_job("save snapshot")
        };
        assert_eq!(output.count_notes("could not save a snapshot"), usize::from(is_full));
        assert_eq!(
            (only.node.files.transfers.sending.len(), only.node.status().saves.last_failed),
            (0, is_full)
        );
    }
}

#[test]
fn log_writes_are_counted_with_their_entries_and_bytes() {
    let mut only = Lone::only();
    only.node.out.counters = Default::default();
    only.steps(vec![piped(1, write_of_len(500)), piped(2, write_of_len(500))]);
    let counters = only.node.out.counters;
    assert_eq!((counters.log_batches, counters.log_entries, counters.log_bytes / 1_000), (1, 2, 1));
}
