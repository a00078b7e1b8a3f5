//! Tests of the free space that the copies of a database need. `testing/cluster/copy_tests.rs` makes real copies.

use super::*;
use crate::node::files::reserve::Guarded;
use crate::replica::Exported;

const MIB: u64 = 1 << 20;

/// The reserve beside an empty copy: 8 MiB and two segments.
const RESERVE: u64 = 8 * MIB + MIB / 2;

/// Returns a node that applies the rules for a state on disk, and has `free` bytes.
fn with_free(free: u64) -> Lone {
    let mut only = Lone::only();
    only.node.pretend_database(None);
    only.node.files.disk_free(free, &mut lend!(only.node));
    only
}

#[test]
fn copy_fits_if_a_sixteenth_of_its_length_and_the_reserve_stay_free() {
    let node = with_free(RESERVE + 17 * MIB).node;
    assert_eq!(node.files.room_for_copy(&node.situation), Some(16 * MIB));
}

#[test]
fn copy_that_did_not_fit_is_tried_again_with_enough_space_or_after_a_minute() {
    for (free, time, is_tried) in
        [(30 * MIB - 1, 59_999_999, false), (30 * MIB, 0, true), (0, 60_000_000, true)]
    {
        let mut only = with_free(20 * MIB);
        let output =
            only.call(|node| node.files.note_shortage("makes no copy", 30 * MIB, 20 * MIB, &mut lend!(node)));
        assert_eq!(output.count_notes(&format!("lacks at least {} bytes", 10 * MIB)), 1);
        only.node.files.disk_free(free, &mut lend!(only.node));
        only.node.situation.now.mono += time;
        assert_eq!(only.node.files.room_for_copy(&only.node.situation).is_some(), is_tried, "{free}, {time}");
    }
}

/// The copy began with 50 MiB and seemed to need 60 MiB. Without it only 20 MiB are free, so others took 30 MiB.
#[test]
fn abandoned_copy_is_not_charged_for_the_space_that_other_files_took() {
    let mut only = with_free(50 * MIB);
    only.call(|node| node.files.note_shortage("has abandoned a copy", 60 * MIB, 50 * MIB, &mut lend!(node)));
    only.node.files.disk.copies.as_mut().unwrap().reserve.free_before = 50 * MIB;
    for (making, needed) in [(Some(7), 60 * MIB), (None, 30 * MIB), (None, 30 * MIB)] {
        only.node.files.disk.copies.as_mut().unwrap().making = making;
        only.node.files.disk_free(20 * MIB, &mut lend!(only.node));
        assert_eq!(only.node.files.disk.copies.as_ref().unwrap().reserve.shortage.unwrap().0, needed);
    }
}

#[test]
fn backup_ends_below_the_reserve_or_below_half_of_the_space_that_it_found() {
    for (at_start, least) in [(100 * MIB, RESERVE), (4 * MIB, 2 * MIB)] {
        let mut only = with_free(at_start);
        let export = Exported::founding(Box::new(std::iter::repeat_with(|| Ok(vec![0]))));
        let mut backup = Guarded::new(export, only.node.files.backup_guard(&only.node.situation));
        for (free, goes_on) in [(least, true), (least - 1024, false)] {
            only.node.files.disk_free(free, &mut lend!(only.node));
            assert_eq!(backup.read(1, &mut Vec::new()), goes_on);
        }
        assert!(backup.take_error().unwrap().to_string().contains("lacks 1024 bytes"));
    }
}

#[test]
fn idle_node_measures_its_free_space_only_while_a_backup_is_open() {
    let mut only = with_free(100 * MIB);
    let guard = only.node.files.backup_guard(&only.node.situation);
    assert_eq!(only.call(|node| node.files.housekeep_database(&mut lend!(node))).jobs, ["measure space"]);
    drop(guard);
    assert_eq!(only.call(|node| node.files.housekeep_database(&mut lend!(node))).jobs, [""; 0]);
}

#[test]
fn copy_is_received_only_while_its_rest_and_its_import_fit() {
    let (mut only, copy) = (with_free(0), snapshot(99, 16 * MIB));
    let mut receive = |offset, free| {
        only.node.files.disk_free(free, &mut lend!(only.node));
        let output =
            only.call(|node| node.files.write_chunk(copy.clone(), offset, "chunk".into(), &mut lend!(node)));
        let is_lost =
            only.node.out.inbox.drain(..).any(|it| matches!(it, replica::Event::SnapshotLost { .. }));
        (output.jobs, is_lost, output.notes.len(), only.node.files.snapshot_trouble(only.node.scene()))
    };
    let (needed, written) = (RESERVE + 33 * MIB, (vec!["write chunk"], false, 0, None));
    assert_eq!(receive(0, needed), written);
    assert_eq!(receive(5, needed - 5), written);

    let (jobs, is_lost, warnings, trouble) = receive(10, needed - 11);
    assert_eq!((jobs, is_lost, warnings), (vec!["remove file"], true, 1));
    assert!(trouble.as_ref().unwrap().contains("lacks at least 1 bytes"));
    assert_eq!(receive(15, needed), (vec![], false, 0, trouble.clone()), "the file would have a gap");
    assert_eq!(receive(0, needed - 1), (vec!["remove file"], true, 0, trouble), "it warns only once");
    assert_eq!(receive(0, needed), written);
}

#[test]
fn chunk_of_a_refused_copy_is_not_acknowledged() {
    let (mut only, copy) = (with_free(100 * MIB), snapshot(99, 16 * MIB));
    only.call(|node| node.files.write_chunk(copy.clone(), 0, "chunk".into(), &mut lend!(node)));
    only.node.files.disk_free(0, &mut lend!(only.node));
    only.call(|node| node.files.write_chunk(copy, 5, "chunk".into(), &mut lend!(node)));
    let job = only.run_job("write chunk");
    only.call(|node| node.job_done(job));
    assert!(matches!(only.node.out.inbox[..], [replica::Event::SnapshotLost { .. }]));
    assert_eq!(only.node.out.counters.snapshots_failed, 1);
}

#[test]
fn snapshot_of_a_state_in_memory_needs_no_reserve() {
    let mut only = Lone::only();
    only.node.files.disk_free(0, &mut lend!(only.node));
    assert_eq!(only.node.files.reception_shortage(&snapshot(99, MIB), 0, &only.node.situation), None);
}

/// Without this rule, a copy whose length is underestimated would be tried again at once, and for ever.
#[test]
fn copy_that_was_given_up_needs_at_least_a_slice_more_than_was_free() {
    let mut only = with_free(20 * MIB);
    only.call(|node| node.files.note_shortage("has abandoned a copy", MIB, 20 * MIB, &mut lend!(node)));
    for (free, is_tried) in [(22 * MIB - 1, false), (22 * MIB, true)] {
        only.node.files.disk_free(free, &mut lend!(only.node));
        assert_eq!(only.node.files.room_for_copy(&only.node.situation).is_some(), is_tried);
    }
}
