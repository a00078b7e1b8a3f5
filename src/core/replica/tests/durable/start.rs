//! Tests of a start: whether the database fits the log, and what the replica takes from its records.

use bytes::BytesMut;

use super::copies::{copy, finish_import};
use super::database::{fail, open};
use super::*;
use crate::checksum;
use crate::internal::Survivor;
use crate::raft::testing::entries;
use crate::raft::{Configuration, Entry, LogId, SnapshotId, SnapshotMeta, Stamp, Term};
use crate::replica::envelope::Envelope;
use crate::replica::tests::cluster::{self, once};
use crate::replica::tests::seams::entry;
use crate::replica::tests::solo::{log_after, restore};
use crate::replica::{Catalog, SessionError, Start};

/// Leaves a database that has applied the entries up to index 4, in term 1.
fn use_database() {
    copy(&["a", "b"]);
}

/// Returns a log that begins after the index `start`, with a snapshot file or a checkpoint.
fn log(start: u64, has_file: bool, terms: &[Term]) -> Recovered {
    let snapshot = (start > 0).then(|| SnapshotMeta {
        id: SnapshotId { last: LogId::new(1, start), checksum: 0 },
        len: has_file.into(),
        stamp: Stamp::default(),
        configuration: Configuration::default(),
    });
    Recovered { snapshot, entries: entries(start + 1, terms), ..founded(&[1], &[]) }
}

/// Asserts that the plan is `expected`. An error is a part of the finding.
#[track_caller]
fn assert_plan(
    database: &Handed<Tape>,
    home: Home,
    log: Recovered,
    repairs: bool,
    expected: Result<Start, &str>,
) {
    match (database.plan(home, &log, repairs).map_err(|it| it.finding), expected) {
        (Err(finding), Err(part)) => assert!(finding.contains(part), "{finding}"),
        (plan, _) => assert_eq!(plan, expected.map_err(String::from)),
    }
}

#[test]
fn own_database_resumes_at_a_position_of_the_log_and_imports_a_later_snapshot_file() {
    use_database();
    let cases = [
        (log(0, false, &[1; 4]), Ok(Start::Resume)),
        (log(4, false, &[]), Ok(Start::Resume)),
        (log(4, true, &[1]), Ok(Start::Resume)),
        (log(5, true, &[]), Ok(Start::Import)),
        (log(5, false, &[]), Err("at index 4, but the log has been cut and begins at index 6")),
        (log(2, true, &[1]), Err("at index 4, but the log ends at index 3")),
        (log(3, true, &[2]), Err("another entry at index 4")),
    ];
    for (log, expected) in cases {
        assert_plan(&handed(), HOME, log, false, expected);
    }
    for has_file in [false, true] {
        let mut log = log(4, has_file, &[]);
        log.snapshot.as_mut().unwrap().id.last.term = 2;
        assert_plan(&handed(), HOME, log, false, Err("another entry at index 4"));
    }
}

#[test]
fn new_database_needs_the_whole_log_or_a_snapshot_file() {
    disk(|it| *it = Disk::default());
    let database = handed();
    assert!(database.is_new() && !database.is_damaged() && database.fits_empty_directory().is_ok());
    assert_plan(&database, HOME, log(0, false, &[1]), false, Ok(Start::Resume));
    assert_plan(&database, HOME, log(3, true, &[]), false, Ok(Start::Import));
    assert_plan(&database, HOME, log(3, false, &[]), false, Err("is new, but the log has been cut"));
}

#[test]
fn database_of_another_directory_is_replaced_only_if_an_import_or_a_repair_explains_it() {
    use_database();
    let database = handed();
    assert_eq!((database.disk(), database.cluster_of(NodeId(2))), (Some(HOME.disk), None));
    assert!(!database.is_new() && database.fits_empty_directory().unwrap_err().contains("of node 1"));
    let cluster = Home { cluster: 8, ..HOME };
    let (node, disk) = (Home { node: NodeId(2), ..HOME }, Home { disk: DiskId(2), ..HOME });
    let cases = [
        (cluster, log(4, true, &[]), false, Ok(Start::Import)),
        (cluster, log(5, true, &[]), false, Err("belongs to node 1 of another cluster")),
        (node, log(5, true, &[]), false, Ok(Start::Import)),
        (node, log(3, true, &[1]), false, Err("belongs to node 1")),
        (disk, log(4, false, &[]), false, Err("an earlier data directory")),
        (disk, log(0, false, &[]), false, Err("an earlier data directory")),
        (disk, log(3, true, &[1]), true, Ok(Start::Import)),
        (disk, log(0, false, &[]), true, Ok(Start::Resume)),
        (disk, log(0, false, &[1]), true, Err("an earlier data directory")),
        (disk, log(4, false, &[]), true, Err("an earlier data directory")),
    ];
    for (home, log, repairs, expected) in cases {
        assert_plan(&database, home, log, repairs, expected);
    }
}

#[test]
fn damaged_database_halts_the_node_unless_a_copy_is_there_or_awaited() {
    use_database();
    fail("records", false);
    assert!(Handed::new(open()).read_records().is_err(), "another error is no damage");
    fail("records", true);
    let database = handed();
    assert!(database.is_damaged() && !database.is_too_new() && database.fits_empty_directory().is_err());
    assert_plan(&database, HOME, log(2, true, &[]), false, Ok(Start::Import));
    assert_plan(&database, HOME, log(2, false, &[]), true, Err("page 7"));
    assert_plan(&database, HOME, log(0, false, &[]), true, Ok(Start::Resume));
    let replica =
        Replica::with_database(config(1), log(0, false, &[]), None, (database, HOME), START).unwrap();
    assert!(replica.is_database_outdated() && replica.is_state_lent());
}

#[test]
fn records_that_are_changed_missing_or_too_new_are_refused() {
    type Records = alloc::collections::BTreeMap<u64, Vec<u8>>;
    fn raise_format(records: &mut Records) {
        let value = [2, 0, 0, 0];
        records.insert(0, [&value[..], &checksum::of(&value, 0).to_le_bytes()].concat());
    }
    type Case = (fn(&mut Records), &'static str);
    let cases: [Case; 4] = [
        (|it| it.get_mut(&0).unwrap()[9] ^= 1, "a wrong checksum"),
        (|it| _ = it.pop_first(), "the position is missing"),
        (|it| _ = it.pop_last(), "the number of sessions is wrong"),
        (raise_format, "damaged"),
    ];
    for (change, finding) in cases {
        leader().commit(cluster::open("n"));
        disk(|it| change(&mut it.records));
        assert_plan(&handed(), HOME, log(2, false, &[]), false, Err(finding));
        assert_plan(&handed(), HOME, log(2, true, &[]), false, Ok(Start::Import));
        assert_eq!(handed().is_too_new(), finding == "damaged");
        assert!(Survivor::open(open()).is_err());
    }
}

#[test]
fn restart_applies_nothing_twice_and_keeps_the_sessions_and_the_catalog() {
    let mut node = leader();
    let [kept, closed] = ["kept", "closed"].map(|nonce| match node.commit(cluster::open(nonce)) {
        Outcome::SessionOpened(id) => id,
        other => panic!("{other:?}"),
    });
    node.commit(once(kept, 1, 0, "a"));
    node.commit(node.amendment(&[(Catalog::MAXMEMORY, "9")]));
    node.commit(Request::CloseSession { session: closed });
    node.send(write("b"));

    let mut log = founded(&[1], &[]);
    log.vote.term = 1;
    log.entries = node.raft.entries(1, u64::MAX).cloned().collect();
    let mut node = Solo::of(Replica::with_database(config(1), log, None, (handed(), HOME), START).unwrap());
    assert_eq!((node.items(), node.catalog().memory_limit().bytes), ("a".into(), 9));
    node.lead();
    assert_eq!(node.commit(once(kept, 1, 0, "a")), reply("1"));
    assert_eq!(node.commit(once(closed, 1, 0, "c")), Outcome::Session(SessionError::Expired));
    assert_eq!(node.items(), "a,b");
}

#[test]
fn start_from_a_snapshot_file_imports_it_or_else_replaces_it_by_a_checkpoint() {
    for is_imported in [false, true] {
        let (file, _) = copy(&["a", "b"]);
        calls();
        let (log, snapshot) = (log_after(&file), (!is_imported).then(|| restore(&file, true)));
        let mut node =
            Solo::of(Replica::with_database(config(1), log, snapshot, (handed(), HOME), START).unwrap());
        if !is_imported {
            finish_import(&mut node, &file);
        }
        assert_eq!(node.run_batch(), is_imported.then(|| "sync".into()));
        assert_eq!((node.applied().index, node.items()), (4, "a,b".into()));
    }
}

#[test]
fn survivor_commits_the_rest_of_the_log_in_as_many_batches_as_the_database_wants() {
    disk(|it| *it = Disk::default());
    assert_eq!(Survivor::open(open()).unwrap_err().to_string(), "the database is new; check its path");
    use_database();
    calls();
    disk(|it| it.is_batch_full = true);
    let survivor = Survivor::open(open()).unwrap().apply(&[entry(1, 5, b"c"), entry(2, 6, b"d")]).unwrap();
    assert_eq!((survivor.cluster(), survivor.position().0), (HOME.cluster, LogId::new(2, 6)));
    assert_eq!((&*calls(), open().items().concat()), ("begin commit begin commit", b"abcd".to_vec()));
    let unknown = Entry { data: b"\xee"[..].into(), ..entry(2, 7, b"") };
    assert!(
        survivor.apply(&[unknown]).unwrap_err().to_string().contains("cannot read the log entry at index 7")
    );
}

#[test]
fn founding_entry_does_not_replace_the_database_by_an_empty_state() {
    assert_eq!(follower().state().seed(), 0);
}

#[test]
fn entries_that_the_database_held_before_a_restart_count_toward_the_next_checkpoint() {
    let mut node = follower();
    node.follow(&["a"]);
    node.run_batch();
    node.follow(&["b"]);
    let mut log = founded(&[1, 2, 3], &[]);
    log.vote.term = 1;
    log.entries = node.raft.entries(1, u64::MAX).cloned().collect();
    let applied_bytes = node.raft.entries(1, 3).map(Entry::packed_len).sum::<usize>() as u64;
    for (interval, calls) in [(applied_bytes + 1, None), (applied_bytes, Some("sync"))] {
        let config = Config { snapshot_log_bytes: Some(8 * interval), ..config(1) };
        let replica = Replica::with_database(config, log.clone(), None, (handed(), HOME), START).unwrap();
        assert_eq!(Solo::of(replica).run_batch().as_deref(), calls);
    }
}

#[test]
fn start_with_an_outdated_database_takes_its_position_and_settings_from_the_snapshot() {
    let mut exporter = leader();
    exporter.commit(exporter.amendment(&[(b"priority/1", "5")]));
    exporter.machine.unix.correct(0, -5);
    let file = file(exporter.export().unwrap());
    follower();
    let replica = Replica::with_database(
        config(1),
        log_after(&file),
        Some(restore(&file, true)),
        (handed(), HOME),
        START,
    )
    .unwrap();
    assert_eq!(
        (replica.applied(), replica.raft.priority(HOME.node), replica.raft.latest_offset()),
        (file.0.id.last, 5, -5)
    );
}

#[test]
fn position_of_a_database_is_ignored_while_an_empty_log_awaits_its_repair() {
    use_database();
    let replica =
        Replica::with_database(config(1), log(0, false, &[]), None, (handed(), HOME), START).unwrap();
    assert_eq!(replica.applied(), LogId::ZERO);
}

#[test]
fn survivor_stores_what_its_entries_do_to_the_sessions() {
    let Outcome::SessionOpened(session) = leader().commit(cluster::open("n")) else { panic!("no session") };
    let data = Envelope::CloseSession { session }.encode(&mut BytesMut::new());
    Survivor::open(open()).unwrap().apply(&[Entry { data, ..entry(1, session + 1, b"") }]).unwrap();
    assert!(!disk(|it| it.records.contains_key(&session)));
}
