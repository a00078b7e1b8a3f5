//! Tests of the pace of scrubs, and of the replacement of damaged files.

use super::*;
use crate::storage::Damage;

fn find(lone: &mut Lone, file: FileName, is_missing: bool) -> Output {
    lone.call(|node| {
        node.files.damage_found(&Damage { file, is_missing, what: "is damaged".into() }, &mut lend!(node))
    })
}

/// Runs the housekeeping of scrubs, and returns whether all damaged files have been replaced.
fn is_replaced(lone: &mut Lone) -> bool {
    lone.call(|node| node.files.housekeep_scrubs(&mut lend!(node)));
    lone.node.files.damaged_files().count() == 0
}

#[test]
fn shorter_interval_brings_the_next_scrub_forward() {
    let mut only = Lone::only();
    only.node.files.scrubs.read_at = only.now();
    for (interval, time, begins) in [(1_000_000, 0, false), (1, 0, false), (1, 1, true)] {
        only.node.scrub_every(Some(interval));
        only.node.situation.now.mono += time;
        only.call(|node| node.files.housekeep_scrubs(&mut lend!(node)));
        assert_eq!(only.node.files.next_slice_at().is_some(), begins);
    }
}

#[test]
fn scrub_takes_a_fortieth_of_the_time_of_a_busy_node_and_all_that_of_an_idle_one() {
    let mut only = Lone::only();
    add_database(&mut only);
    only.node.start_scrub();
    only.after(0);
    for (is_busy, reading, rest) in [(true, 1_000, 39_000), (false, 1_000, 0), (true, 10_000, 250_000)] {
        if is_busy {
            only.ask(1, read());
        }
        only.node.situation.now.mono += reading;
        let output = only.finish_job(only.jobs[0].name());
        assert_eq!(output.jobs.is_empty(), rest > 0);
        if rest > 0 {
            assert_eq!((only.after(rest - 1).jobs.len(), only.after(1).jobs.len()), (0, 1));
        }
    }
}

#[test]
fn node_takes_no_writes_until_a_deleted_file_that_a_restart_needs_is_back() {
    for (file, is_missing, is_needed) in
        [(FileName::Vote, true, true), (FileName::Vote, false, false), (FileName::Spare(1), true, false)]
    {
        let mut only = Lone::only();
        find(&mut only, file, is_missing);
        assert_eq!(only.node.files.lacks_files(), is_needed, "{file}");
        only.settle();
        assert!(is_replaced(&mut only) && !only.node.files.lacks_files());
    }
}

/// The format version 2 keeps release 0.1.0 out of the directory of an upgraded cluster.
#[test]
fn rewritten_identity_has_the_format_of_the_cluster_version() {
    for (mut lone, format) in [(Lone::old_follower(), 1), (Lone::only(), 2)] {
        lone.disk.spoil(FileName::Identity, |bytes| bytes.fill(0xaa));
        find(&mut lone, FileName::Identity, false);
        lone.settle();
        assert_eq!(lone.disk.bytes(FileName::Identity)[4..6], [format, 0]);
    }
}

#[test]
fn damaged_segment_causes_a_snapshot_only_if_that_would_cover_the_segment() {
    for (is_written, is_applied, saves) in [(false, false, false), (true, false, false), (true, true, true)] {
        let mut only = Lone::only();
        save(&mut only);
        if is_written {
            only.ask(1, write("a"));
        }
        if is_applied {
            only.settle();
        }
        let segment = newest_segment(&only);
        find(&mut only, segment, false);
        assert_eq!(asks_for_snapshot(&mut only), saves, "{is_written}, {is_applied}");
    }
}

#[test]
fn damaged_snapshot_counts_as_replaced_only_once_the_log_has_switched_to_a_new_one() {
    let mut only = Lone::only();
    let file = FileName::snapshot(save(&mut only).last);
    commit(&mut only, write("a"));
    find(&mut only, file, false);
    assert!(!is_replaced(&mut only), "the replica does not know yet");
    only.steps(Vec::new());
    assert!(!is_replaced(&mut only), "the new snapshot is being saved");
    only.finish_job("save snapshot");
    assert!(!is_replaced(&mut only), "the switch is not durable");
    only.sync();
    assert!(is_replaced(&mut only));
}

#[test]
fn health_report_notices_a_deleted_file_and_the_next_one_names_it() {
    let mut only = Lone::only();
    only.disk.perform(crate::storage::DiskOp::Remove { file: FileName::Vote }).unwrap();
    let report = |only: &mut Lone| only.step(Event::Vitals(Box::default())).jobs;
    assert_eq!([report(&mut only), report(&mut only)], [vec!["check names"], vec![]]);
    only.finish_job("check names");
    assert!(only.node.gauges().is_disk_full());
    report(&mut only);
    assert_eq!(only.node.reports().vitals[&NodeId(1)].damaged_files, ["vote"]);
    assert_eq!(only.ask(1, write("a")).replies, [(1, refused(Refused::DiskFull))]);
    only.settle();
    assert_eq!(
        only.call(|node| node.files.housekeep_scrubs(&mut lend!(node))).notes,
        ["the damaged file vote has been replaced"]
    );
    assert!(!only.node.gauges().is_disk_full());
}

#[test]
fn damage_is_reported_once_together_with_its_remedy() {
    for (file, remedy) in [
        (FileName::Identity, "it is written again"),
        (FileName::Vote, "it is written again"),
        (FileName::Spare(1), "a new spare replaces it"),
        (FileName::Segment(1), "a snapshot from memory replaces it"),
    ] {
        let mut only = Lone::only();
        assert_eq!(
            find(&mut only, file, false).notes,
            [format!("{file} is damaged; {remedy}; check this disk")]
        );
        assert_eq!(find(&mut only, file, false).notes, [""; 0]);
        assert_eq!(only.node.out.counters.damaged_files, 1);
    }
}

/// The volume may have been unmounted, and the files would then land on another disk.
#[test]
fn no_file_is_written_again_while_the_directory_is_gone() {
    let mut only = Lone::only();
    only.node.files.space.lacks_directory = true;
    assert_eq!(
        (find(&mut only, FileName::Vote, true).log_writes, only.node.files.damaged_files().count()),
        (0, 0)
    );
}

#[test]
fn damaged_spare_is_removed_and_never_becomes_a_segment() {
    let mut only = Lone::only();
    let spares = |only: &Lone| only.node.member.as_ref().unwrap().log.segments().1;
    let (before, file) =
        (spares(&only), only.disk.names().find(|it| matches!(it, FileName::Spare(_))).unwrap());
    assert_eq!((find(&mut only, file, false).jobs, spares(&only)), (vec!["remove file"], before - 1));
}

#[test]
fn identity_that_could_not_be_written_again_is_tried_at_the_next_housekeeping() {
    let mut only = Lone::only();
    find(&mut only, FileName::Identity, false);
    assert_eq!(only.call(|node| node.files.housekeep_scrubs(&mut lend!(node))).jobs, [""; 0]);
    only.fail_job("rewrite identity", &DiskError::NoSpace(FileName::Identity));
    assert_eq!(only.call(|node| node.files.housekeep_scrubs(&mut lend!(node))).jobs, ["rewrite identity"]);
}

#[test]
fn scrub_in_progress_counts_as_the_regular_one_and_its_age_counts_from_its_end() {
    let mut only = Lone::only();
    only.node.scrub_every(Some(1));
    only.node.start_scrub();
    only.after(10);
    only.call(|node| node.files.housekeep_scrubs(&mut lend!(node)));
    only.settle();
    only.node.situation.now.mono += 7;
    let mut own = crate::node::Vitals::default();
    only.node.files.report_scrubs(&mut own, &only.node.out.counters, &only.node.situation);
    assert_eq!((own.scrubs, own.scrub_age_us), (1, 7));
}
