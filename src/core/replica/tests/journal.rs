//! Tests of the journal, from which watchers get the changes of the state.

use super::cluster::config;
use super::seams::entry;
use super::solo::Solo;
use crate::replica::apply::{Effect, Machine};
use crate::replica::testing::Tape;
use crate::replica::{Context, Journaled, Replay, StateKind};

pub(super) fn changed_at(node: &mut Solo) -> Vec<u64> {
    node.take_journal().iter().flatten().map(Journaled::index).collect()
}

#[test]
fn change_is_reported_once_it_is_applied_whether_in_a_step_or_in_a_task() {
    let mut node: Solo = Solo::follower(config(1));
    node.defer_heavy_work(1_000);
    node.keep_journal(true);
    node.follow(&["a"]);
    assert_eq!(changed_at(&mut node), [3]);
    node.follow(&["b", "toil 1000"]);
    assert_eq!(changed_at(&mut node), [4]);
    node.finish_task();
    assert_eq!(changed_at(&mut node), [5]);
}

#[test]
fn journal_that_begins_during_a_task_has_the_first_entry_after_that_task() {
    let mut node: Solo = Solo::follower(config(1));
    node.defer_heavy_work(1_000);
    node.follow(&["toil 1000", "a"]);
    node.keep_journal(true);
    node.finish_task();
    assert_eq!(changed_at(&mut node), [4]);
}

/// `Tape` streams the reply to `long` only if somebody waits for it.
#[test]
fn state_is_told_that_a_watcher_awaits_every_reply() {
    let mut machine = Machine::<Tape>::empty(StateKind::of_type());
    machine.journal = Some(Vec::new());
    assert!(matches!(machine.apply(&entry(1, 1, b"long"), &mut Vec::new()), Ok(Effect::Pieces(_))));
}

#[test]
fn replay_returns_the_changes_of_an_entry_only_if_it_is_watched() {
    let mut replay = Replay::<Tape>::new(None, None).unwrap();
    let change = Journaled::Command(Context { term: 1, ..Context::at(1, 0) }, "a".into(), "1".into());
    assert_eq!(replay.apply_entry(&entry(1, 1, b"a"), true), Ok(vec![change]));
    assert_eq!(replay.apply_entry(&entry(1, 2, b"b"), false), Ok(vec![]));
}
