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
    only.node.disk.copies = Some(Box::default());
    only.node.disk_free(free);
    only
}

#[test]
fn copy_fits_if_a_sixteenth_of_its_length_and_the_reserve_stay_free() {
    assert_eq!(with_free(RESERVE + 17 * MIB).node.room_for_copy(), Some(16 * MIB));
}

#[test]
fn copy_that_did_not_fit_is_tried_again_with_enough_space_or_after_a_minute() {
    for (free, time, is_tried) in
        [(30 * MIB - 1, 59_999_999, false), (30 * MIB, 0, true), (0, 60_000_000, true)]
    {
        let mut only = with_free(20 * MIB);
        let output = only.call(|node, out| node.note_shortage("makes no copy", 30 * MIB, 20 * MIB, out));
        assert_eq!(output.count_notes(&format!("lacks at least {} bytes", 10 * MIB)), 1);
        only.node.disk_free(free);
        only.node.now.mono += time;
        assert_eq!(only.node.room_for_copy().is_some(), is_tried, "{free}, {time}");
    }
}

/// The copy began with 50 MiB and seemed to need 60 MiB. Without it only 20 MiB are free, so others took 30 MiB.
#[test]
fn abandoned_copy_is_not_charged_for_the_space_that_other_files_took() {
    let mut only = with_free(50 * MIB);
    only.call(|node, out| node.note_shortage("has abandoned a copy", 60 * MIB, 50 * MIB, out));
    only.node.disk.copies.as_mut().unwrap().reserve.free_before = 50 * MIB;
    for (making, needed) in [(Some(7), 60 * MIB), (None, 30 * MIB), (None, 30 * MIB)] {
        only.node.disk.copies.as_mut().unwrap().making = making;
        only.node.disk_free(20 * MIB);
        assert_eq!(only.node.disk.copies.as_ref().unwrap().reserve.shortage.unwrap().0, needed);
    }
}

#[test]
fn backup_ends_below_the_reserve_or_below_half_of_the_space_that_it_found() {
    for (at_start, least) in [(100 * MIB, RESERVE), (4 * MIB, 2 * MIB)] {
        let mut only = with_free(at_start);
        let export = Exported::founding(Box::new(std::iter::repeat_with(|| Ok(vec![0]))));
        let mut backup = Guarded::new(export, only.node.backup_guard());
        for (free, goes_on) in [(least, true), (least - 1024, false)] {
            only.node.disk_free(free);
            assert_eq!(backup.read(1, &mut Vec::new()), goes_on);
        }
        assert!(backup.take_error().unwrap().to_string().contains("lacks 1024 bytes"));
    }
}

#[test]
fn idle_node_measures_its_free_space_only_while_a_backup_is_open() {
    let mut only = with_free(100 * MIB);
    let guard = only.node.backup_guard();
    assert_eq!(only.call(Node::housekeep_database).jobs, ["measure space"]);
    drop(guard);
    assert_eq!(only.call(Node::housekeep_database).jobs, [""; 0]);
}

#[test]
fn copy_is_received_only_while_its_rest_and_its_import_fit() {
    let (mut only, copy) = (with_free(0), snapshot(99, 16 * MIB));
    let mut receive = |offset, free| {
        only.node.disk_free(free);
        let output = only.call(|node, out| node.write_chunk(copy.clone(), offset, "chunk".into(), out));
        let is_lost = only.node.inbox.drain(..).any(|it| matches!(it, replica::Event::SnapshotLost { .. }));
        (output.jobs, is_lost, output.notes.len(), only.node.snapshot_trouble())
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
    only.call(|node, out| node.write_chunk(copy.clone(), 0, "chunk".into(), out));
    only.node.disk_free(0);
    only.call(|node, out| node.write_chunk(copy, 5, "chunk".into(), out));
    let job = only.run_job("write chunk");
    only.call(|node, out| node.job_done(job, out));
    assert!(matches!(only.node.inbox[..], [replica::Event::SnapshotLost { .. }]));
    assert_eq!(only.node.counters.snapshots_failed, 1);
}

#[test]
fn snapshot_of_a_state_in_memory_needs_no_reserve() {
    let mut only = Lone::only();
    only.node.disk_free(0);
    assert_eq!(only.node.reception_shortage(&snapshot(99, MIB), 0), None);
}

/// Without this rule, a copy whose length is underestimated would be tried again at once, and for ever.
#[test]
fn copy_that_was_given_up_needs_at_least_a_slice_more_than_was_free() {
    let mut only = with_free(20 * MIB);
    only.call(|node, out| node.note_shortage("has abandoned a copy", MIB, 20 * MIB, out));
    for (free, is_tried) in [(22 * MIB - 1, false), (22 * MIB, true)] {
        only.node.disk_free(free);
        assert_eq!(only.node.room_for_copy().is_some(), is_tried);
    }
}
