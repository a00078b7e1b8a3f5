//! Tests of the snapshot that a stopping replica saves, and of a state that is dropped for a leader's snapshot.

use super::cluster::{config, write};
use super::seams::perform;
use super::shelf::Shelf;
use super::solo::{File, Solo, file, restore, write_of};
use super::tasks::MILLISECOND;
use crate::budget::Pressure;
use crate::raft::{self, SnapshotMeta};
use crate::replica::{
    Action, Actions, Config, Event, Fingerprint, Garbage, Journaled, Phase, Range, Recheck,
};
use crate::time::Now;

/// Returns the snapshot of a node that has applied `commands` after the two founding entries.
fn snapshot(commands: &[&str]) -> File {
    let mut node: Solo = Solo::follower(config(1));
    node.follow(commands);
    file(node.view().unwrap())
}

fn discarded_states(node: &Solo) -> usize {
    node.actions.iter().filter(|it| matches!(it, Action::Discard(Garbage::State(_)))).count()
}

#[test]
fn state_is_not_dropped_for_a_snapshot_that_the_next_entry_reaches() {
    let mut node: Solo = Solo::follower(config(1));
    let (near, far) = (snapshot(&["a"]).0, snapshot(&["a", "b"]).0);
    assert!(node.drop_state(&near).is_none() && !node.is_state_lent());
    assert!(node.drop_state(&far).is_some() && node.is_state_lent());
    assert_eq!([near, far].map(|it| node.awaits_state_of(it.id)), [false, true]);
}

#[test]
fn dropped_state_is_replaced_by_the_snapshot_even_if_the_log_has_overtaken_that() {
    for (meanwhile, items) in [(&[][..], "a,b"), (&["a"], "a,b"), (&["a", "b", "c"], "a,b,c")] {
        let (mut node, file): (Solo, _) = (Solo::follower(config(1)), snapshot(&["a", "b"]));
        let installed = node.download(&file);
        node.drop_state(&file.0).unwrap();
        node.follow(meanwhile);
        assert_eq!((node.applied().index, node.is_state_dropped()), (2, true));
        node.tell([installed]);
        assert_eq!((&*node.items(), node.switches()), (items, 1));
        assert!(!node.is_state_dropped() && !node.is_state_lent());
    }
}

#[test]
fn halted_replica_discards_a_loaded_snapshot_and_stays_halted_at_a_stop() {
    let mut node: Solo = Solo::follower(config(1));
    let installed = node.download(&snapshot(&["a", "b"]));
    node.receive(vec![b"\xee"[..].into()]);
    assert!(matches!(node.actions.last(), Some(Action::Halt(_))));
    node.tell([Event::Stop, installed]);
    assert_eq!((node.phase, discarded_states(&node), node.aside.len()), (Phase::Halted, 1, 0));
}

fn saving() -> Config {
    Config { snapshot_log_bytes: Some(1 << 30), ..config(1) }
}

/// Stops the replica, and returns whether it begins to save a snapshot.
fn saves_at_stop(node: &mut Solo) -> bool {
    let before = node.saved();
    node.save_at_stop();
    node.tell([Event::Stop]);
    assert_eq!(node.is_saving_for_stop(), node.saved() > before);
    node.saved() > before
}

fn used(config: Config) -> Solo {
    let mut node = Solo::leader(config);
    node.ask(write("a"));
    node
}

fn take_snapshot(node: &mut Solo) -> Box<SnapshotMeta> {
    node.tell([Event::TakeSnapshot]);
    Box::new(file(node.view().unwrap()).0)
}

#[test]
fn stop_saves_a_snapshot_only_if_snapshots_are_on_and_the_cluster_was_used() {
    assert!(!saves_at_stop(&mut Solo::leader(saving())));
    assert!(!saves_at_stop(&mut used(config(1))));
    let mut node = used(saving());
    assert!(!node.is_snapshot_pressing());
    assert!(saves_at_stop(&mut node) && node.is_snapshot_pressing());
    node.tell([Event::SnapshotNotSaved]);
    assert_eq!((node.is_saving_for_stop(), node.saved()), (false, 1));
}

#[test]
fn stop_saves_no_snapshot_that_would_equal_the_last() {
    let mut node = used(saving());
    let snapshot = take_snapshot(&mut node);
    node.tell([Event::SnapshotSaved { snapshot }]);
    assert!(!saves_at_stop(&mut node));
}

#[test]
fn stop_waits_for_a_running_snapshot_and_then_saves_the_later_entries() {
    let mut node = used(saving());
    let snapshot = take_snapshot(&mut node);
    node.ask(write("b"));
    node.save_at_stop();
    node.tell([Event::Stop]);
    assert_eq!((node.is_saving_for_stop(), node.saved()), (true, 1));
    node.tell([Event::SnapshotSaved { snapshot }]);
    assert_eq!((node.is_saving_for_stop(), node.saved()), (true, 2));
}

/// The earlier build can restore the past only as long as no snapshot has kept the change.
#[test]
fn stop_saves_no_snapshot_of_a_replay_that_has_differed() {
    let (mut node, mut before) = (used(saving()), Recheck::default());
    before.add_state(1, Fingerprint::of_content(1, 0));
    node.recheck = Recheck::new(before.results().clone(), Range { after: 0, last: 1 });
    node.recheck.add_state(1, Fingerprint::of_content(2, 0));
    assert!(!saves_at_stop(&mut node));
    node.accept_state();
    assert!(saves_at_stop(&mut node));
}

#[test]
fn stop_does_not_wait_for_a_snapshot_of_a_dropped_state() {
    let mut node: Solo = Solo::follower(saving());
    node.follow(&["a"]);
    node.drop_state(&snapshot(&["a", "b", "c"]).0).unwrap();
    assert!(!saves_at_stop(&mut node));
}

#[test]
fn cluster_whose_log_has_been_cut_counts_as_used() {
    let mut node = Solo::leader(saving());
    node.withhold_first_entry();
    assert!(saves_at_stop(&mut node));
}

/// The next build of the program would have to replay that entry.
#[test]
fn program_applies_no_entry_after_the_snapshot_of_its_stop() {
    let mut node = Solo::<Shelf>::follower(saving());
    node.follow(&["push"]);
    node.save_at_stop();
    node.tell([Event::Stop]);
    node.follow(&["push"]);
    assert_eq!((node.saved(), node.state().items), (1, 1));
}

#[test]
fn replica_may_save_again_an_election_timeout_after_a_failure() {
    let mut node = used(saving());
    node.tell([Event::TakeSnapshot]);
    assert!(!node.may_save());
    node.tell([Event::SnapshotNotSaved]);
    node.pass(node.config.raft.election_timeout - 1);
    assert!(!node.may_save());
    node.pass(1);
    assert!(node.may_save());
}

#[test]
fn state_that_was_as_large_as_the_log_limit_is_saved_once_it_has_shrunk() {
    for (follows_size, peak, saved) in [(true, (1 << 30) - 1, 0), (true, 1 << 30, 1), (false, 1 << 30, 0)] {
        let mut node = Solo::<Shelf>::leader(saving());
        if follows_size {
            node.measure_log_by_restart(0);
        }
        for bytes in [peak, 1_000] {
            node.machine.state.usage.bytes = Some(bytes);
            node.tell([]);
        }
        assert_eq!(node.saved(), saved);
    }
}

#[test]
fn writes_wait_under_critical_memory_pressure_only_while_a_snapshot_is_saved() {
    let mut node = used(saving());
    node.policy.memory_budget.pressure = Pressure::Critical;
    assert!(!node.is_snapshot_behind(0));
    node.tell([Event::TakeSnapshot]);
    assert!(node.is_snapshot_behind(0));
}

#[test]
fn switch_to_a_snapshot_leaves_a_gap_in_the_journal() {
    let mut node: Solo = Solo::follower(config(1));
    node.keep_journal(true);
    let installed = node.download(&snapshot(&["a", "b"]));
    node.tell([installed]);
    node.follow(&["c"]);
    assert!(matches!(node.take_journal().unwrap()[..], [Journaled::Gap(4), Journaled::Command(..)]));
}

/// A view that counted for ever would prevent all further samples.
#[test]
fn switch_to_a_snapshot_forgets_a_sample_only_while_a_task_is_taking_it() {
    let mut leader = Solo::<Shelf>::follower(config(1));
    leader.follow(&["push"; 2]);
    for is_taken in [false, true] {
        let mut node = Solo::<Shelf>::follower(config(1));
        node.supervise(MILLISECOND);
        let installed = node.download(&file(leader.view().unwrap()));
        node.ask_for_sample(2);
        node.tell([]);
        if is_taken {
            node.finish_task();
        }
        node.tell([installed]);
        assert_eq!((node.state().items, node.has_copy()), (2, is_taken));
        assert_eq!(node.leftovers(), usize::from(!is_taken), "an open loan is written off");
    }
}

#[test]
fn replicated_entries_leave_the_memory_early_only_if_the_node_is_supervised_and_its_log_is_stored() {
    for (is_supervised, is_stored) in [(true, true), (true, false), (false, true)] {
        let mut node: Solo = Solo::leader(config(1));
        for _ in 0..3 {
            node.ask(write_of(256 << 10));
        }
        if is_supervised {
            node.supervise(MILLISECOND);
        }
        if is_stored {
            node.set_stored_log(1, 1);
        }
        node.tell([]);
        assert_eq!(node.raft.entries(1, 1).next().is_none(), is_supervised && is_stored);
    }
}

/// Reports a loaded snapshot to the replica, and keeps that from the Raft core.
fn load(node: &mut Solo, file: &File) {
    let mut out = Actions::new();
    node.installed(file.0.id, restore(file, false).into(), &mut out);
    node.inbox.clear();
    node.actions.extend(out);
}

#[test]
fn overtaken_snapshot_becomes_the_state_only_once_the_log_has_reached_it() {
    let (mut node, file): (Solo, _) = (Solo::follower(config(1)), snapshot(&["a", "b"]));
    node.drop_state(&file.0).unwrap();
    load(&mut node, &file);
    node.drop_snapshot(file.0.id, &mut Actions::new());
    node.follow(&["a"]);
    assert!(node.is_state_dropped());
    node.follow(&["b", "c"]);
    assert_eq!(node.items(), "a,b,c");
}

#[test]
fn loaded_states_that_are_never_used_are_freed_by_the_driver() {
    let (older, newer) = (snapshot(&["a", "b"]), snapshot(&["a", "b", "c"]));
    let mut node: Solo = Solo::follower(config(1));
    node.drop_state(&older.0).unwrap();
    for file in [&older, &older, &newer] {
        load(&mut node, file);
    }
    assert_eq!(discarded_states(&node), 1);
    let actions = perform(&mut node, raft::Action::SwitchSnapshot { snapshot: newer.0.into() });
    node.actions.extend(actions);
    // The older snapshot was loaded twice, and the stand-in for the dropped state is the third.
    assert_eq!((discarded_states(&node), node.aside.len()), (3, 0));
}

#[test]
fn time_without_a_state_does_not_count_for_deadlines() {
    let mut node: Solo = Solo::follower(config(1));
    node.drop_state(&snapshot(&["a", "b"]).0).unwrap();
    let (now, pause) = (node.now, node.config.raft.heartbeat_interval);
    assert_eq!(node.begin_step(Now::new(now + pause, 0)), Some(pause));
}

#[test]
fn snapshot_of_a_stop_begins_at_the_stop_which_then_waits_for_the_task_that_takes_the_view() {
    let mut node = used(saving());
    node.supervise(MILLISECOND);
    node.save_at_stop();
    node.tell([]);
    assert!(!node.is_state_lent());
    node.tell([Event::Stop]);
    assert_eq!((node.is_saving_for_stop(), node.saved()), (true, 0));
    node.finish_task();
    assert_eq!((node.is_saving_for_stop(), node.saved()), (true, 1));
}

#[test]
fn cluster_that_has_a_snapshot_counts_as_used() {
    let mut config = saving();
    config.raft.trailing_bytes = 1 << 20;
    let mut node = Solo::leader(config);
    let snapshot = take_snapshot(&mut node);
    node.tell([Event::SnapshotSaved { snapshot }]);
    node.save_at_stop();
    assert!(node.is_saving_for_stop());
}
