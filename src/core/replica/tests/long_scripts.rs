//! Tests of scripts that run on another thread: their timestamps, their deadlines, and who waits for them.

use super::cluster::{reply, write};
use super::queue::{Echo, depose, scripting};
use super::solo::{Solo, TIMEOUT, local, refused};
use crate::replica::{Action, Event, Refused, Tag};

/// Returns a leader whose long script is running, and the tag of that script.
fn running() -> (Solo, Tag) {
    let mut node = scripting();
    let tag = node.send(write("script long"));
    node.settle();
    (node, tag)
}

fn finish_script(node: &mut Solo) {
    let Some(Action::RunScript(script)) = node.actions.pop() else { panic!("no script runs") };
    node.tell([Event::ScriptDone(script.run(&mut Echo::default()))]);
}

#[test]
fn time_stands_still_for_reads_and_for_the_entry_of_a_long_script_until_that_is_appended() {
    let (mut node, _) = running();
    let (id, began) = node.raft.next_entry().unwrap();
    assert!(!node.do_reads_advance());
    finish_script(&mut node);
    assert_eq!(node.raft.stamp_of(id), Some(began));
    assert!(node.do_reads_advance());
}

#[test]
fn time_goes_on_for_reads_once_a_long_script_has_timed_out() {
    let (mut node, tag) = running();
    node.pass(TIMEOUT);
    assert_eq!(node.ends(), [(tag, refused(Refused::Busy))]);
    assert!(node.do_reads_advance());
}

#[test]
fn long_script_ends_in_the_step_that_deposes_its_leader() {
    let (mut node, tag) = running();
    depose(&mut node);
    assert_eq!(node.ends(), [(tag, refused(Refused::NoLeader))]);
}

#[test]
fn refused_effects_of_a_long_script_are_not_taken_for_those_of_the_next_script() {
    let (mut node, long) = running();
    let [next] = node.send_all([(2, write("script a"))]);
    node.config.raft.max_entry_bytes = 4;
    finish_script(&mut node);
    node.settle();
    assert_eq!(node.ends(), [(long, refused(Refused::TooLarge)), (next, reply("1"))]);
}

#[test]
fn other_clients_go_first_when_a_script_turns_out_to_be_long() {
    let mut node = scripting();
    let [_, other] = node.send_all([(1, write("script long")), (2, write("a"))]);
    node.settle();
    assert_eq!(node.ends(), [(other, reply("1"))]);
}

#[test]
fn running_read_only_script_has_no_deadline_if_the_driver_defers_heavy_work() {
    let mut node = scripting();
    node.defer_heavy_work(u64::MAX);
    let tag = node.send(local("script long"));
    node.pass(2 * TIMEOUT);
    finish_script(&mut node);
    assert_eq!(node.ends(), [(tag, reply("1"))]);
}

#[test]
fn long_read_ends_at_the_earliest_deadline_among_itself_and_the_reads_behind_it() {
    for (timeout, earliest) in [(10, 10), (2 * TIMEOUT, TIMEOUT)] {
        let mut node = scripting();
        node.send(local("script long"));
        let deadline = node.now + timeout;
        node.tell([Event::Request { tag: 9, client: 1, deadline, request: local("all") }]);
        assert_eq!(node.wake_for_scripts(), Some(node.now + earliest));
    }
}
