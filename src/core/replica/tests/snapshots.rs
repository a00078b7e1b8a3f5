//! Tests of when a running replica saves a snapshot, what waits for it, and which entries stay in memory.

use super::cluster::{config, write};
use super::shelf::{HEAVY, Shelf};
use super::solo::{START, Solo, write_of};
use super::tasks::MILLISECOND;
use crate::replica::policy::SnapshotPolicy;
use crate::replica::{Action, Config, Event, Garbage};
use crate::time::Now;

#[test]
fn follower_that_needs_a_snapshot_gets_one_at_a_time_and_in_a_hurry() {
    let mut node: Solo = Solo::leader_of_learner(config(1));
    node.make_learner_await_a_snapshot();
    node.tell([]);
    node.tell([Event::SnapshotNotSaved]);
    assert_eq!((node.saved(), node.is_snapshot_pressing()), (1, true));
}

#[test]
fn requested_snapshot_begins_in_the_same_step_and_counts_as_a_copy() {
    let mut node: Solo = Solo::follower(config(1));
    assert!(node.step(START, Event::TakeSnapshot).iter().any(|it| matches!(it, Action::SaveSnapshot { .. })));
    assert!(node.has_copy());
}

#[test]
fn stopping_replica_takes_no_view_for_a_requested_snapshot() {
    let mut node: Solo = Solo::follower(config(1));
    node.supervise(MILLISECOND);
    node.tell([Event::TakeSnapshot, Event::Stop]);
    assert!(!node.is_state_lent());
}

#[test]
fn log_that_is_quick_to_replay_is_compacted_once_the_disk_is_short_of_space() {
    let mut node: Solo = Solo::leader(Config { snapshot_log_bytes: Some(2_000), ..config(1) });
    node.measure_log_by_restart(0);
    node.ask(write_of(2_000));
    assert_eq!(node.saved(), 0);
    node.set_free_disk_bytes(0);
    node.tell([]);
    assert_eq!(node.saved(), 1);
}

#[test]
fn heavy_entry_waits_for_a_snapshot_only_if_a_copy_of_the_state_might_not_fit() {
    for (bytes, waits) in [(1_000, false), (64 << 20, true)] {
        let mut node = Solo::<Shelf>::follower(config(1));
        node.defer_heavy_work(HEAVY);
        node.policy.memory_budget.limit = Some(64 << 20);
        node.machine.state.usage.bytes = Some(bytes);
        node.tell([Event::TakeSnapshot]);
        node.follow(&["heavy"; 2]);
        assert_eq!(
            (node.is_state_lent(), node.is_snapshot_pressing(), node.is_impatient()),
            (!waits, waits, false)
        );
        let (now, pause) = (node.now, node.config.raft.heartbeat_interval);
        assert_eq!(
            node.begin_step(Now::new(now + pause, 0)),
            Some(pause),
            "either wait extends the deadlines"
        );
    }
}

#[test]
fn supervised_leader_keeps_its_trailing_entries_and_those_that_a_follower_lacks() {
    for (has_learner, trailing_bytes) in [(true, 0), (false, 16 << 20)] {
        let mut node =
            if has_learner { Solo::<Shelf>::leader_of_learner(config(1)) } else { Solo::leader(config(1)) };
        node.config.raft.trailing_bytes = trailing_bytes;
        node.ask(write_of(4 << 20));
        node.ask(write("push"));
        node.supervise(MILLISECOND);
        node.set_stored_log(1, 1);
        node.tell([]);
        assert_eq!(node.status().first_index, 1);
    }
}

#[test]
fn many_entries_that_leave_the_memory_at_once_are_freed_by_the_driver() {
    for is_supervised in [true, false] {
        let mut node = Solo::<Shelf>::follower(config(1));
        for _ in 0..128 {
            node.follow(&["a"; 8]);
        }
        node.follow(&[&"a".repeat(300 << 10)]);
        node.set_stored_log(1, 1);
        if is_supervised {
            node.supervise(MILLISECOND);
        } else {
            node.policy = SnapshotPolicy::new(Some(1), 0, 0);
            node.measure_log_by_restart(0);
        }
        node.tell([]);
        let Some(Action::Discard(mut garbage @ Garbage::Entries(_))) = node.actions.pop() else {
            panic!("no garbage")
        };
        assert_eq!([(); 3].map(|()| garbage.drop_some()), [true, true, false], "a call frees 64 runs");
    }
}

#[test]
fn unapplied_entry_stays_in_memory_although_all_members_have_it() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.measure_log_by_restart(0);
    node.defer_heavy_work(HEAVY);
    node.follow(&["heavy"]);
    node.release_log(3);
    assert_eq!(node.status().first_index, 3);
}
