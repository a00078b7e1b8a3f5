//! Tests of the copy that a leader's database exports for a follower, and of its import.

use super::database::fail;
use super::*;
use crate::raft::{SnapshotMeta, StateHealth};
use crate::redis::pubsub::Audience;
use crate::replica::tests::cluster::open;
use crate::replica::tests::stalls::health_after;
use crate::replica::{Imported, Importer, Restorer, StateError, Unpacker, View};

/// Returns a leader whose log has been cut, and whose learner has no entry.
fn awaited() -> Solo {
    let mut node = started(config(1), founded(&[1], &[2]), Readers::None);
    node.pass(2 * node.config.raft.election_timeout);
    node.sync();
    node.sync();
    node.run_batch();
    node.make_learner_await_a_snapshot();
    node
}

#[test]
fn database_syncs_and_exports_once_for_a_follower_that_needs_a_copy() {
    let mut node = awaited();
    assert!(node.next_batch(None).is_none(), "the node can save no file");
    assert_eq!(node.run_batch().unwrap(), "sync export");
    let (point, export) = node.take_export().unwrap();
    assert!(point.last == node.applied() && node.take_export().is_none() && node.run_batch().is_none());
    let (meta, _) = file((point, export.ok().unwrap()));
    node.export_saved(Some(meta.clone()));
    assert_eq!(node.raft.offered_snapshot(), Some(&meta));
    node.withdraw_export();
    assert_eq!(node.raft.offered_snapshot(), None);
}

#[test]
fn export_begins_only_if_it_fits_on_the_disk() {
    let mut node = awaited();
    for (len, calls, misfit) in [(1_000, "sync", Some(1_000)), (999, "sync export", None)] {
        disk(|it| it.export_len = Some(len));
        assert_eq!(node.run_batch().unwrap(), calls);
        assert_eq!(node.take_export().unwrap().1.err(), misfit);
    }
}

#[test]
fn export_that_was_not_saved_is_repeated_after_an_election_timeout() {
    let mut node = awaited();
    node.run_batch();
    node.take_export();
    node.export_saved(None);
    node.now += node.config.raft.election_timeout - 1;
    assert_eq!(node.run_batch(), None);
    node.now += 1;
    node.tell([Event::Contact { peer: NodeId(2) }]);
    assert_eq!(node.run_batch().unwrap(), "sync export");
}

#[test]
fn first_entry_is_withheld_only_once_it_is_applied() {
    let mut node = started(config(1), founded(&[1, 2, 3], &[]), Readers::None);
    for first_index in [1, 2] {
        node.withhold_first_entry();
        assert_eq!(node.status().first_index, first_index);
        node.run_batch();
    }
}

#[test]
fn failed_export_ends_with_its_error_and_is_no_whole_snapshot() {
    for (call, is_whole) in [("export", false), ("read", false), ("none", true)] {
        let node = follower();
        fail(call, false);
        let (mut view, mut bytes) = (node.export().unwrap().1, Vec::new());
        while view.read(100, &mut bytes) {}
        let (mut unpacker, mut chunks) = (Unpacker::new(), 0);
        unpacker.push(&bytes, &mut |_| chunks += 1).unwrap();
        assert_eq!(
            (view.take_error().is_none(), unpacker.finish().is_ok(), chunks == 1),
            (is_whole, is_whole, is_whole)
        );
    }
}

/// Returns the export of a node that has applied `commands`, and its digest.
pub(super) fn copy(commands: &[&str]) -> (File, u128) {
    let mut node = follower();
    node.follow(commands);
    node.run_batch();
    (file(node.export().unwrap()), node.digest())
}

fn switch(node: &mut Solo, file: &File) {
    let installed = node.download(file);
    node.tell([installed]);
    node.sync();
}

fn import(
    (meta, mut importer): (SnapshotMeta, Importer<Tape>),
    file: &File,
) -> Result<Imported<Tape>, StateError> {
    assert_eq!(meta, file.0);
    file.1.chunks(7).for_each(|bytes| importer.push(bytes).unwrap());
    importer.finish().unwrap()
}

/// Runs the import that must be due, and returns the calls that the database has had.
pub(super) fn finish_import(node: &mut Solo, file: &File) -> String {
    let imported = import(node.next_import(|_| true).unwrap(), file).unwrap();
    node.import_done(file.0.id, imported);
    node.tell([]);
    calls()
}

#[test]
fn copy_is_imported_after_the_switch_is_durable_and_nothing_runs_until_then() {
    let (file, digest) = copy(&["a", "b"]);
    let mut node = started(config(1), founded(&[1, 2, 3], &[]), Readers::Live);
    node.set_audience(Audience::default(), true);
    switch(&mut node, &file);
    node.follow(&["c"]);
    node.send(local("all"));
    assert_eq!((node.applied().index, node.digest(), node.is_database_outdated()), (4, digest, true));
    assert!(node.begin().is_none() && node.next_queries().is_none() && node.next_import(|_| false).is_none());
    assert!(!node.is_database_busy());
    assert_eq!(finish_import(&mut node, &file), "import chunk end sync begin commit sync");
    assert_eq!((node.digest(), node.is_database_outdated(), node.is_database_busy()), (digest, false, false));
    assert!(node.next_import(|_| true).is_none() && node.next_queries().is_some());
    assert_eq!((node.switches(), node.machine.listening.is_some()), (1, true));
    assert_ne!(node.status().snapshot, Some(file.0.id), "a checkpoint has replaced the file");
    node.run_batch();
    assert_eq!(node.items(), "a,b,c");
}

#[test]
fn batch_that_a_snapshot_has_overtaken_does_not_take_the_replica_back() {
    let (file, _) = copy(&["a", "b", "c"]);
    let mut node = follower();
    node.follow(&["a"]);
    let batch = node.begin().unwrap();
    switch(&mut node, &file);
    assert!(node.is_database_outdated() && node.next_import(|_| true).is_none());
    node.finish(batch);
    assert_eq!((node.applied().index, node.is_state_lent(), node.leftovers()), (5, true, 1));
    finish_import(&mut node, &file);
    assert_eq!(health_after(node.patience(), &mut node), StateHealth::Fit);
    assert_eq!(node.items(), "a,b,c");
}

#[test]
fn import_that_a_newer_snapshot_has_overtaken_is_followed_by_another() {
    let (older, newer) = (copy(&["a", "b"]).0, copy(&["a", "b", "c", "d"]).0);
    let mut node = follower();
    switch(&mut node, &older);
    let running = node.next_import(|_| true).unwrap();
    switch(&mut node, &newer);
    node.import_done(older.0.id, import(running, &older).unwrap());
    node.tell([]);
    assert_eq!((node.applied().index, node.is_state_lent()), (6, true));
    finish_import(&mut node, &newer);
    assert_eq!(node.items(), "a,b,c,d");
}

#[test]
fn import_stops_at_the_first_error_and_does_not_begin_at_a_stopping_node() {
    let (file, _) = copy(&["a", "b"]);
    for (call, expected) in
        [("import", "import"), ("chunk", "import chunk"), ("sync", "import chunk end sync")]
    {
        let mut node = follower();
        switch(&mut node, &file);
        fail(call, false);
        assert!(import(node.next_import(|_| true).unwrap(), &file).is_err());
        assert_eq!(calls(), expected);
        assert!(node.into_replica().into_database().is_none());
    }
    let mut node = follower();
    switch(&mut node, &file);
    node.tell([Event::Stop]);
    assert!(node.next_import(|_| true).is_none() && node.into_replica().into_database().is_some());
}

#[test]
fn import_replaces_the_records_of_the_sessions() {
    let mut exporter = leader();
    let Outcome::SessionOpened(session) = exporter.commit(open("n")) else { panic!("no session") };
    exporter.commit(open("so that the head has two chunks"));
    let file = file(exporter.export().unwrap());
    let mut node = follower();
    disk(|it| it.records.extend([1, 2, session, 99].map(|key| (key, b"outdated".to_vec()))));
    switch(&mut node, &file);
    finish_import(&mut node, &file);
    assert_eq!(disk(|it| Vec::from_iter(it.records.keys().copied())), [0, 1, session, session + 1]);
    assert_eq!(handed().cluster_of(HOME.node), Some(HOME.cluster));

    // The snapshot has made this node the only voter.
    node.lead();
    assert_eq!(node.commit(Request::CloseSession { session }), Outcome::SessionClosed);
    assert_eq!(disk(|it| Vec::from_iter(it.records.keys().copied())), [0, 1, session + 1]);
}

#[test]
fn long_export_leaves_the_leader_in_office_and_a_long_import_is_no_stall() {
    let mut node = awaited();
    let _export = node.begin().unwrap();
    assert_eq!((health_after(node.patience(), &mut node), node.stall().is_some()), (StateHealth::Slow, true));

    let (file, _) = copy(&["a", "b"]);
    let mut node = follower();
    switch(&mut node, &file);
    let _import = node.next_import(|_| true).unwrap();
    assert_eq!((health_after(node.patience(), &mut node), node.stall()), (StateHealth::Slow, None));
}
