//! Tests of what a state and the Raft core are told when a state takes the place of another: at the founding, at a
//! start, after a task, and at a switch to a snapshot.

use super::cache::audience;
use super::cluster::{config, write};
use super::shelf::{HEAVY, Shelf};
use super::solo::{File, START, Solo, file, founded, log_after, restore};
use crate::raft::testing::configuration;
use crate::raft::{Entries, NodeId, Recovered};
use crate::replica::{
    Catalog, Config, Event, Fingerprint, Range, Recheck, Replay, Replayed, Replica, Request,
};

/// Returns a snapshot at index 4 that has a memory limit, a priority and a clock offset.
fn snapshot() -> File {
    let mut node = Solo::<Shelf>::leader(config(1));
    node.ask(node.amendment(&[(Catalog::MAXMEMORY, "9"), (b"priority/1", "5")]));
    node.machine.unix.correct(0, -5);
    assert_eq!(settings(&node), (9, 5, 0));
    let (mut meta, data) = file(node.view().unwrap());
    meta.configuration = configuration(&[1, 2, 3], &[]);
    (meta, data)
}

fn settings(replica: &Replica<Shelf>) -> (u64, u8, i64) {
    (replica.state().limit.bytes, replica.raft.priority(NodeId(1)), replica.raft.latest_offset())
}

/// Returns the check of a replay that awaits a fingerprint at index 3.
pub(super) fn unfinished_check() -> Recheck {
    let mut before = Recheck::default();
    before.add_state(3, Fingerprint::default());
    Recheck::new(before.results().clone(), Range { after: 2, last: 3 })
}

#[test]
fn settings_of_a_snapshot_are_in_force_before_the_first_step() {
    let file = snapshot();
    let replica = Replica::new(config(1), log_after(&file), Some(restore(&file, false)), START).unwrap();
    assert_eq!(settings(&replica), (9, 5, -5));
}

#[test]
fn switch_adopts_the_settings_of_the_snapshot_and_keeps_the_subscribers_and_the_counters() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.set_audience(audience("c"), true);
    node.set_recheck(unfinished_check());
    node.machine.state.usage.hits = 7;
    let installed = node.download(&snapshot());
    node.tell([installed]);
    assert_eq!((settings(&node), node.usage().hits), ((9, 5, -5), 7));
    assert!(node.state().events.is_some());
    assert!(node.recheck.has_passed(), "the entry that was to be checked is skipped");
}

#[test]
fn subscriber_outlasts_the_founding_and_gets_the_keyspace_events_that_are_enabled_later() {
    let mut replica = Replica::<Shelf>::new(config(1), founded(&[1], &[]), None, START).unwrap();
    replica.set_audience(audience("__keyspace@0__:k"), true);
    let mut node = Solo::of(replica);
    node.lead();
    assert_eq!(node.state().events, Some(vec![]));
    node.ask(node.amendment(&[(Catalog::KEYSPACE_EVENTS, "KA")]));
    assert_eq!(node.state().events, Some(b"KA".to_vec()));
}

#[test]
fn state_that_returns_from_a_task_learns_what_its_stand_in_was_told() {
    let mut node = Solo::<Shelf>::leader(config(1));
    node.defer_heavy_work(HEAVY);
    let tag = node.send(Request::Block { command: "pop".into(), is_query: false, waited: 0 });
    node.send(write("heavy"));
    node.settle();
    node.tell([Event::Unblock { tag }]);
    node.keep_invalidated(true);
    node.machine.see_time(9_000);
    node.finish_task();
    assert_eq!(
        (node.state().keeps_changes, node.state().keeps_invalidated, node.machine.read_time),
        (false, true, 9_000)
    );
}

#[test]
fn replica_goes_on_with_the_check_and_the_log_growth_of_its_replay() {
    let (log, mut replay) = (founded(&[1], &[]), Replay::<Shelf>::new(None, None).unwrap());
    replay.apply(&log.entries).unwrap();
    let configuration = configuration(&[1], &[]);
    let replayed =
        Replayed { replay, configuration, bytes: 500, nanos: 0, panic: None, recheck: unfinished_check() };
    let config = Config { snapshot_log_bytes: Some(500), ..config(1) };
    let replica =
        Replica::resume(config, Recovered { entries: Entries::empty(), ..log }, replayed, START).unwrap();
    assert_eq!((replica.recheck.awaited_state(), replica.policy.is_due()), (Some(3), true));
}
